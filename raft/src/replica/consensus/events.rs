//! What the Raft task is told: by clients, by other members, and by the other tasks.

use crate::log::Place;
use crate::replica::apply::events::{Query, Waiter};
use crate::replica::error::{ChangeError, TransferError};
use crate::store::Snapshot;
use raft_protocol::{
    Change, Entry, Index, Membership, Message, NodeId, Payload, SnapshotMeta, Term,
};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use world::net::WayBack;

/// Limit for the events that wait for the Raft task. Beyond it, clients wait and messages are
/// dropped.
pub(crate) const INBOX: usize = 8192;

/// Takes the result of [`Event::Transfer`].
pub(crate) type TransferDone = oneshot::Sender<Result<NodeId, TransferError>>;

/// Takes the result of [`Event::Change`].
pub(crate) type ChangeDone = oneshot::Sender<Result<NodeId, ChangeError>>;

/// Events for the Raft task from clients and other members; at most [`INBOX`] wait.
pub(crate) enum Event {
    Messages {
        from: NodeId,
        messages: Vec<Message>,
        /// Its share of [`Options::max_mail_bytes`](crate::replica::Options::max_mail_bytes).
        share: OwnedSemaphorePermit,
        /// The connection that has brought them.
        way_back: WayBack,
    },
    /// A start of a member has connected.
    Opened {
        from: NodeId,
        boot: u64,
    },
    /// A connection of such a start has ended, behind its messages.
    Closed {
        from: NodeId,
        boot: u64,
        way_back: WayBack,
    },
    Propose {
        /// In its envelope, without its log time.
        command: Payload,
        waiter: Waiter,
    },
    Read(Query),
    /// Decline leadership from now on, and hand it over. `done` is answered when that has succeeded
    /// or failed.
    StepAside {
        done: oneshot::Sender<()>,
    },
    /// Hand over to this member, or to any. The answer is the new leader.
    Transfer {
        to: Option<NodeId>,
        done: TransferDone,
    },
    /// Change the members. The answer is the member that this concerns.
    Change {
        change: Change,
        done: ChangeDone,
    },
}

/// Events for the Raft task from the other tasks of this replica. There is at most one per write to
/// the log, per batch of applied entries, per flush and per transfer, so the queue needs no limit.
pub(crate) enum Internal {
    /// The writes through this number are synced.
    Persisted(u64),
    /// Entries of this many bytes are applied.
    Applied { bytes: usize },
    /// The state on disk covers the log through here.
    Durable(SnapshotMeta),
    /// The answer to `Apply::TakeSnapshot`.
    SnapshotTaken(Result<Arc<Snapshot>, String>),
    /// Entries read from disk for a follower; see [`Fetch`](raft_protocol::Fetch).
    Fetched {
        to: NodeId,
        entries: Vec<Entry>,
        /// Where the next read of this follower's entries should start.
        place: Option<Place>,
    },
    /// A transfer to a follower has ended.
    SnapshotSent {
        to: NodeId,
        /// The term in which this node led when the transfer began.
        term: Term,
        /// The index that the follower reported, or `None` if it did not take the snapshot.
        installed: Option<Index>,
    },
    /// A leader offers a snapshot. The reply says whether to accept it.
    Offered {
        from: NodeId,
        term: Term,
        meta: SnapshotMeta,
        reply: oneshot::Sender<bool>,
    },
    /// A received snapshot is complete and durable, and can replace the state.
    Ready(SnapshotMeta),
    /// All initial members have met. This node may vote.
    Bootstrapped(Membership),
}
