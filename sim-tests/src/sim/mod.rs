//! Clusters inside one deterministic simulation (madsim): machines with disks, networks that
//! misbehave, clients that record their histories, and invariants judged at every event.
//!
//! Scenarios in `tests/` build a [`KvCluster`] or a [`RaftCluster`] and break it step by step;
//! [`campaign`] runs a drawn plan of faults against a whole cluster.

pub mod activity;
pub mod archives;
pub mod autopilot;
pub mod backups;
mod bounds;
pub mod bucket;
pub mod busy_loops;
pub mod campaign;
pub mod conditions;
pub mod crowd;
pub mod cuts;
pub mod faults;
pub mod first_release;
mod inside;
pub mod invariants;
pub mod kv_cluster;
pub mod ledger;
mod levels;
mod members;
pub mod nodes;
pub mod ownership;
pub mod probe;
pub mod raft_cluster;
mod reads;
pub mod recorder;
pub mod redis;
mod sessions;
mod settings;
mod sickness;
pub mod trace;
pub mod upgrades;
pub mod wire;
pub mod workload;
pub mod zones;

pub use kv_cluster::{KvCluster, KvOptions};
pub use nodes::{Key, Nodes};
pub use raft_cluster::{RaftCluster, RaftOptions};
pub use recorder::Recorder;
pub use redis::RedisPort;
pub use workload::{Load, Mix};
