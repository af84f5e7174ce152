//! The simulated clusters.

mod activity;
mod campaign;
mod clocks;
mod follow;
mod invariants;
mod kv_scenarios;
mod raft_scenarios;
mod redis;
mod replay;
mod rows;
mod supervised;
