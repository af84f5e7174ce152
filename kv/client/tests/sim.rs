//! The tests of the client. Those that are asynchronous run in the simulation.

mod fake;
mod slot;
