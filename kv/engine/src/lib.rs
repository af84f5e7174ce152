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
mod cluster;
mod cluster_level;
mod drive;
mod driver;
mod engine;
mod failure;
pub mod gather;
mod job;
mod jobs;
pub mod local;
pub mod locking;
mod overload;
pub mod pops;
mod priority;
mod room;
pub mod route;
mod router;
mod shared;
pub mod stream;
pub mod timeouts;
pub mod write_handle;
mod writers;

pub use cluster::{
    Attempt, Cluster, Computation, Fanout, Fits, LONG_RUN, Locked, Options, Pulled, Reader, Seat,
    Settings, Waits,
};
pub use cluster_level::ClusterLevel;
pub use engine::{
    Burst, Caller, Came, Context, Doubts, Engine, Joined, Port, Programs, Read, Reads, Results,
    RunSize, Sent, Tentative, Work, Write, Writes, are_spread, one_slot,
};
pub use failure::Failure;
pub use job::{Allowance, Done, Job, Plain};
pub use jobs::{HomeQueue, SenderTimes};
pub use priority::Priority;
pub use room::Room;
