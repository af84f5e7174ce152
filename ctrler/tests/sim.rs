//! The asynchronous tests of the controllers, run again in the simulation.

mod client;
mod common;
mod server;
