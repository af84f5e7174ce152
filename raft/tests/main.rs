//! The tests of the log, the store, sessions and identities. Those that wait for a simulated disk
//! run in the simulation, where a seed repeats them: `cargo sim -- log_`.

mod identity;
mod store;
mod store_common;

#[cfg(not(madsim))]
mod session;
#[cfg(not(madsim))]
mod session_walk;
#[cfg(not(madsim))]
mod store_checksums;
#[cfg(not(madsim))]
mod store_checksums_real;

#[cfg(madsim)]
mod log_damage;
#[cfg(madsim)]
mod log_kept;
#[cfg(madsim)]
mod log_overwrite;
#[cfg(madsim)]
mod log_read;
#[cfg(madsim)]
mod log_room;
#[cfg(madsim)]
mod log_support;
#[cfg(madsim)]
mod log_walk;
#[cfg(madsim)]
mod store_direct;
#[cfg(madsim)]
mod store_install;
#[cfg(madsim)]
mod store_lost;
#[cfg(madsim)]
mod store_rewrite;
#[cfg(madsim)]
mod store_walk;
