//! Searches within small bounds. `.ci/long explore` runs the ignored ones too.

mod raft;
mod shards;
mod transactions;
