//! A member of a replica group: the tasks around the state machine ([`kv_machine`]).
//!
//! | Module | Job |
//! |---|---|
//! | [`server`] | starts the replica, and serves the native port |
//! | [`redis`] | the two Redis ports |
//! | [`mover`] | the work that needs other groups or the controllers |
//!
//! The package `kv` re-exports these modules, and has the program that runs them.

mod access;
mod gather;
pub mod mover;
pub mod redis;
pub mod server;
