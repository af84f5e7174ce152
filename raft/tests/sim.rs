//! The tests of the log, the store, sessions and identities in the simulation, where a seed repeats
//! them: `cargo sim -- log_`.

mod identity;
mod log_damage;
mod log_kept;
mod log_overwrite;
mod log_read;
mod log_room;
mod log_support;
mod log_walk;
mod session;
mod session_walk;
mod store;
mod store_common;
mod store_difference;
mod store_family;
mod store_former;
mod store_index;
mod store_install;
mod store_lost;
mod store_merge;
mod store_pin;
mod store_walk;
