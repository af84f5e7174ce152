//! The tests of the controllers.
//! Asynchronous ones run on real tokio, and again in the simulation.

mod client;
mod common;
mod server;

#[cfg(not(madsim))]
mod changes;
#[cfg(not(madsim))]
mod files;
#[cfg(not(madsim))]
mod history;
#[cfg(not(madsim))]
mod log;
#[cfg(not(madsim))]
mod rebalance;
