//! The tests of the client on real tokio.

mod fake;
mod slot;
mod stream;
