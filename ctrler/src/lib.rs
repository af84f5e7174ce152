//! The shard controllers: which replica group owns which shard.
//!
//! Three or five controllers form one Raft group. Its state machine is a list of *configurations*,
//! numbered from 0. Each assigns every shard to a group. An accepted change (join, leave, move,
//! unpin) appends the next configuration, and none is ever changed. Groups and clients read the
//! list, and the groups move the shards among themselves. `kv/docs/shards.md` explains the model
//! and the life cycle of a moving shard.
//!
//! A change passes through these modules, from top to bottom:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`command`] | the program `ctrler`: flags, start, health checks |
//! | [`server`] | answers requests, bootstraps the cluster, raises its level on request |
//! | [`access`] | logins and rights, for the ports of all servers |
//! | [`machine`] | the replicated state machine: commands, sessions, queries |
//! | [`change`] | accepts or refuses a change, and computes its effect |
//! | [`rebalance`] | assigns shards to groups: balanced, with the fewest moves |
//! | [`history`] | stores every configuration compactly |
//!
//! [`rebalance`] is a pure function, so all replicas compute the same assignment:
//!
//! ```
//! use ctrler::rebalance::rebalance;
//!
//! // Group 1 owns four shards when group 2 joins. No shard is pinned.
//! let owners = rebalance(&[Some(1); 4], &[1, 2].into(), &[].into());
//! assert_eq!(owners, [Some(1), Some(1), Some(2), Some(2)]);
//! ```
//!
//! [`report`] is what any server, also a member of a group, says of its own health.
//! [`finding`] is how it keeps up with where all others are, and [`joined`] whether they serve.
//! The [`autopilot`] repairs and balances the cluster, and [`cancel`] ends moves that are stuck.
//! [`leases`] is the setting by which the leaders of groups read without a round trip.
//!
//! Requests, answers and the types of a configuration are in the package `ctrler-client`, which
//! programs can use without compiling a server.

pub mod access;
pub mod autopilot;
pub mod cancel;
pub mod change;
#[cfg(feature = "command")]
pub mod command;
pub mod finding;
pub mod history;
pub mod joined;
pub mod leases;
pub mod machine;
pub mod rebalance;
pub mod report;
pub mod server;
