//! The searches that `cargo test` has time for.

mod raft;
mod shards;
