//! The tests of the controllers on real tokio.

mod changes;
mod client;
mod common;
mod history;
mod levels;
mod log;
mod rebalance;
mod report;
mod server;
