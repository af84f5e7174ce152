//! The asynchronous tests of the controllers, run again on real tokio: `.ci/long real`.

mod client;
mod common;
mod levels;
mod server;
