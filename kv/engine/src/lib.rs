//! Carries commands on keys to the groups that have those keys, each write exactly once. The Redis
//! ports of a server and the Rust client both use it. Programs use `kv-client`.
//!
//! ```text
//!  Burst ───────────────────────────────────┐
//!    ▼ what it has left                     ▼
//!  Engine::execute ─▶ route ─┬─ Shared ───▶ shared: one entry or query for many callers ─┐
//!                      ▲     ├─ Job ──────▶ jobs: an attempt, or else a round at a home ─┤
//!                      │     └─ Alone, Unlocked, Staged, Parts ──────────────────────────┤
//!                      │                                                                 ▼
//!                      └─ a Failure that another route may overcome ◀── Cluster: sessions, leaders
//! ```
//!
//! [`Engine`] knows callers: their time, and the order of their writes. [`Cluster`] knows groups:
//! it finds their leaders, numbers requests, and coordinates transactions.

pub mod answer;
pub mod batcher;
mod cluster;
mod cluster_level;
mod drive;
mod engine;
mod failure;
mod job;
mod jobs;
pub mod local;
pub mod locking;
mod overload;
pub mod pops;
mod priority;
mod reply_budget;
pub mod route;
mod router;
mod session_task;
mod shared;
pub mod timeouts;
pub mod write_handle;
pub mod write_session;
mod writers;

pub use cluster::{
    Attempt, BatchWaiter, Cluster, Computation, Fanout, Fits, LONG_RUN, LockedKeys, Options,
    Pulled, Reader, Settings, WaitPolicy,
};
pub use cluster_level::ClusterLevel;
pub use engine::{
    Burst, BurstResult, BurstResults, Caller, Context, Engine, InDoubtWrites, Joined, Port,
    Programs, Read, Reads, RunSize, SentBurst, Tentative, Work, Write, Writes, are_spread,
    one_slot,
};
pub use failure::Failure;
pub use job::{Allowance, Done, Job, Plain};
pub use jobs::{BatchLeaderQueue, SenderTimes};
pub use priority::Priority;
pub use reply_budget::ReplyBudget;
