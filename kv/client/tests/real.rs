//! The asynchronous tests of the client, run again on real tokio: `.ci/long real`.

mod fake;
