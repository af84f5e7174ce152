//! How commands on keys reach a group. [`kv_client::route`] chooses the way, and this drives it.
//!
//! ```text
//!  writes ─┬─ Shared ──▶ entries ──▶ one entry per group and turn ◀── effects ─┐
//!          ├─ Alone, Older, Staged, Parts                                      │
//!          └─ Locks ───▶ batches ─┬─ Locks: one transaction per batch          │
//!  scripts ────────────▶          └─ Leader ──▶ queries ───────────────────────┘
//!  reads ────────────────────────────────────▶ queries ──▶ one query per group and turn
//! ```
//!
//! Everything here belongs to the server. The part of one connection is in [`store`](super::store).

mod batches;
mod entries;
mod forming;
mod job;
mod learned;
mod queries;
mod transact;

pub(super) use batches::Batches;
pub(super) use entries::{Carried, Entries, NOT_COMMITTED};
pub(super) use job::{Done, Job, Plain};
pub(super) use queries::Queries;

use super::levels::ClusterLevel;
use crate::server::service::KvService;
use ctrler_client::config::GroupId;
use kv_client::Client;
use std::sync::Arc;
use std::time::Duration;

/// Work with more time than this is a blocking pop, whose element is lost if it gives up.
const PATIENT: Duration = Duration::from_secs(600);

/// Where shared requests go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum To {
    /// To this server's replica, without a session.
    Here,
    /// To a group, through the server's own client.
    Group(GroupId),
}

/// What all connections of a server share on their way to the groups.
pub(super) struct Routing {
    pub(super) entries: Entries,
    pub(super) queries: Queries,
    pub(super) batches: Arc<Batches>,
    pub(super) level: ClusterLevel,
}

impl Routing {
    /// `timeout` is that of a command.
    pub(super) fn new(service: &KvService, client: &Client, timeout: Duration) -> Arc<Routing> {
        let entries = Entries::new(service.clone(), client.clone());
        let queries = Queries::new(service.clone(), client.with_timeout(timeout / 4));
        let batches = Batches::new(client.clone(), entries.clone(), queries.clone());
        Arc::new(Routing {
            entries,
            queries,
            batches,
            level: ClusterLevel::default(),
        })
    }
}
