//! Searches within small bounds. `.ci/long searches` runs the ignored ones too.

mod raft;
mod rounds;
mod shards;
mod transactions;
