//! The tests of the engine. Those that are asynchronous run in the simulation.

mod fake;
mod routes;
mod write_session;
