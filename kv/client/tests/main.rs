//! The tests of the client.
//! Asynchronous ones run on real tokio, and again in the simulation.

mod fake;

#[cfg(not(madsim))]
mod slot;
#[cfg(not(madsim))]
mod stream;
