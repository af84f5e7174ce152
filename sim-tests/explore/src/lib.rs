//! Bounded exhaustive checks: every state that the production code can reach within a bound.
//!
//! A model wraps the production code, takes one step at a time in every order that the bound
//! allows, and judges every state that it reaches. The model defines the steps and the properties;
//! [`search`] does the walk. `cargo test` walks small bounds, the program `explore` larger ones.

pub mod raft;
pub mod search;
pub mod shards;
pub mod transactions;

/// A search allocates all the time, and is faster with the servers' allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
