//! The tests of the controllers. Those that are asynchronous run in the simulation.

mod changes;
mod client;
mod common;
mod history;
mod levels;
mod log;
mod rebalance;
mod released;
mod report;
mod server;
mod users;
