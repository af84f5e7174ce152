//! The asynchronous tests of the client, run again in the simulation.

mod fake;
