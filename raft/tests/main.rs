//! The tests of the log, the store, sessions and identities.
//! Asynchronous ones run on real tokio, and again in the simulation.

mod identity;
mod log_damage;
mod log_kept;
mod log_overwrite;
mod log_read;
mod log_room;
mod log_support;
mod log_walk;
mod store;
mod store_common;
mod store_direct;
mod store_install;
mod store_lost;
mod store_rewrite;
mod store_walk;

#[cfg(not(madsim))]
mod session;
#[cfg(not(madsim))]
mod session_walk;
#[cfg(not(madsim))]
mod store_checksums;
#[cfg(not(madsim))]
mod store_checksums_real;
