//! What the apply task is asked to do.

use super::loads::Misses;
use super::typed::{TypedCommand, TypedQuery};
use crate::measure::Stopwatch;
use crate::replica::error::{ProposeError, ReadError};
use crate::replica::flow::admission::Admitted;
use crate::store::{Install, Installed, Stamp, StoreError};
use bytes::Bytes;
use raft_protocol::{Entry, Index, Membership, SnapshotMeta, Term};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::oneshot;

/// Limit for the committed entries that the apply task has received and not applied yet, in bytes.
pub(crate) const APPLY_WINDOW_BYTES: usize = 1 << 20;

/// A client that waits for the reply to a command.
pub(crate) struct Waiter {
    pub(crate) reply: oneshot::Sender<Result<Bytes, ProposeError>>,
    /// Takes the reply as a value. Then `reply` only says that it is there.
    pub(crate) typed: Option<Weak<dyn TypedCommand>>,
    pub(crate) watch: Stopwatch,
    pub(crate) _admitted: Admitted,
}

/// A query, and the client that waits for its answer.
pub(crate) struct Query {
    pub(crate) query: Asked,
    pub(crate) reply: oneshot::Sender<Result<Bytes, ReadError>>,
    pub(crate) watch: Stopwatch,
    pub(crate) quorum: Quorum,
    pub(crate) confirmation: Confirmation,
}

/// What may confirm for a read that the leader still leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// Only the answers of a quorum. No clock can make the read stale.
    Quorum,
    /// Also a lease, if this member leads and has one. A wrong clock can make the read stale, so no
    /// write and no decision may depend on it.
    Lease,
}

/// When a quorum confirms the leader for a linearizable read.
pub(crate) enum Quorum {
    /// Before the query is answered.
    Before,
    /// Only if the caller asks for it afterwards. A leader puts what it has assumed into the cell.
    /// Any other member leaves the cell empty, and does as for [`Quorum::Before`].
    Deferred(Arc<OnceLock<Assumed>>),
    /// Now, for a deferred query that has been answered. The reply is empty.
    After(Arc<OnceLock<Assumed>>),
}

/// A read index that a leader has taken without a quorum. It is valid if a quorum later confirms
/// that leader in the same term.
#[derive(Clone, Copy)]
pub(crate) struct Assumed {
    /// The id of the read, for the simulation's checkers.
    pub(crate) read: u64,
    pub(crate) term: Term,
    pub(crate) index: Index,
}

impl Query {
    /// One whose stages are not timed.
    pub(crate) fn new(query: Asked, reply: oneshot::Sender<Result<Bytes, ReadError>>) -> Query {
        let watch = Stopwatch::default();
        Query {
            query,
            reply,
            watch,
            quorum: Quorum::Before,
            confirmation: Confirmation::Quorum,
        }
    }
}

/// A query that may be answered.
pub(crate) struct Attempt {
    pub(crate) query: Query,
    /// It is refused while so many bytes of replies wait to be sent.
    pub(crate) max_unsent: usize,
    pub(crate) misses: Misses,
}

/// The two forms of a query.
pub(crate) enum Asked {
    Bytes(Bytes),
    /// It takes the answer as a value. The reply only says that this is there.
    Typed(Weak<dyn TypedQuery>),
}

/// A committed entry, and the client that waits for its reply.
pub(crate) struct Committed {
    pub(crate) entry: Entry,
    pub(crate) waiter: Option<Waiter>,
}

/// Events for the apply task. [`APPLY_WINDOW_BYTES`] bounds the entries. Of the others there is at
/// most one per request of a client, and the server bounds those.
pub(crate) enum Apply {
    Entries(Vec<Committed>),
    /// Queries to answer once `index` is applied.
    Reads {
        index: Index,
        queries: Vec<Query>,
    },
    /// The disk hangs, so the queries that wait for entries should go to another member.
    RefuseReads,
    /// A query to answer from the present state.
    Inspect(Query),
    /// A query that has waited for a block of the disk.
    Again(Attempt),
    /// A round of loads for the entry at this index has ended.
    Loaded(Index),
    /// The initial members have met, and this is the membership.
    Membership(Membership),
    /// Take a snapshot for followers.
    TakeSnapshot,
    /// Begin the runs of a snapshot that another member sends.
    Install {
        stamp: Stamp,
        /// About as many bytes as its rows have.
        bytes: u64,
        reply: oneshot::Sender<Result<Install, StoreError>>,
    },
    /// A received snapshot is complete.
    Filled(Installed),
    /// Replace the state by the received snapshot `meta`. The reply comes when that is durable.
    Switch {
        meta: SnapshotMeta,
        reply: oneshot::Sender<()>,
    },
    /// The disk has no space for the log's next batch. The reply comes when no copy of the state
    /// takes any that can be given up.
    MakeRoom(oneshot::Sender<()>),
    Stop,
}
