//! The client side of a Holdfast cluster: it takes commands on keys to the Raft groups that have
//! those keys, and executes each write exactly once. The Redis ports of a server and the Rust
//! client are both built on it. Applications use `kv-client`, and not this crate.
//!
//! # The life of a command
//!
//! ```text
//!  Burst ───────────────────────────────────┐
//!    ▼ what it has not executed             ▼
//!  Engine::execute ─▶ route ─┬─ Shared ───▶ shared: one entry or query for many callers ─┐
//!                      ▲     ├─ Job ──────▶ jobs: an attempt, or a transaction batch ────┤
//!                      │     └─ Alone, Unlocked, Staged, Parts ──────────────────────────┤
//!                      │                                                                 ▼
//!                      └─ a Failure that has a retry reason ◀────── Cluster: sessions, leaders
//! ```
//!
//! 1. A connection collects its pipelined commands for one group in a [`Burst`]. The writes of all
//!    connections then share one log entry (group commit), and their reads share one query. Most
//!    commands end here.
//! 2. Any other command goes to [`Engine::execute`]. The module [`route`] chooses the cheapest
//!    route for it, and a fallback when a lock, a shard move or a limit gets in the way.
//! 3. A script, or a write of several groups, is a [`Job`]. A script of one group is executed
//!    optimistically at that group's leader, and validated when its effects are committed. Work
//!    across groups uses two-phase locking, with one commit record in a primary shard.
//! 4. Jobs that conflict on hot keys are forwarded to one *batch leader*, whose
//!    [`BatchLeaderQueue`] commits all that wait as one transaction.
//!
//! # The two layers
//!
//! [`Engine`] knows callers: their deadlines, and the order of their writes. It batches their
//! commands, and applies admission control, which is the backpressure under overload.
//!
//! [`Cluster`] knows groups: it finds their leaders, and coordinates transactions. It gives each
//! write a sequence number in a [session](write_session), which makes retries idempotent. If a
//! write's time runs out after it was sent, its outcome is [unknown](Failure::Unknown), and the
//! caller's later writes wait until that is settled.
#![allow(
    missing_docs,
    reason = "an internal crate, in which a comment must say more than the name"
)]

pub mod answer;
pub mod batcher;
mod cluster;
mod cluster_level;
mod engine;
mod failure;
mod in_doubt;
mod job;
mod jobs;
pub mod local;
pub mod locking;
mod overload;
pub mod pops;
mod priority;
mod reply_budget;
mod retry_loop;
pub mod route;
mod router;
mod session_task;
mod shared;
pub mod timeouts;
pub mod write_handle;
pub mod write_session;
mod writers;

pub use cluster::{
    Attempt, BatchWaiter, Cluster, Computation, Fanout, LONG_RUN, LockedKeys, Options, PulledEntry,
    Reader, ReplyFits, Settings, WaitPolicy,
};
pub use cluster_level::ClusterLevel;
pub use engine::{
    Burst, BurstResult, BurstResults, Caller, Context, Engine, JoinResult, LoadShare, Mixed, Port,
    Programs, Progress, Read, Reads, RunSize, SentBurst, Setbacks, TentativeWrite, Work, Write,
    Writes, are_spread, one_slot,
};
pub use failure::Failure;
pub use in_doubt::InDoubtWrites;
pub use job::{Allowance, Job, JobResult, PlainJob};
pub use jobs::{BatchLeaderQueue, SenderTimes};
pub use priority::Priority;
pub use reply_budget::ReplyBudget;
