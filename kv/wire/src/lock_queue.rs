//! The messages with which a transaction waits for its keys in the lock queue of a group's leader.
//!
//! A coordinator that has conflicted with another transaction long-polls the leader of each of its
//! groups with a [`NumberedQueueRequest`], and locks when every [`QueueStatus`] gives it the turn.
//! All queues are ordered by [`Ticket`], so older commands go first in every group. The queues
//! exist only in the leaders' memory.
//!
//! A *place* is a waiter's entry in a queue. It has the *turn* when its keys are free and no waiter
//! is ahead of it. A *lasting lock* is one that has been held for a second.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The longest time for which a leader holds a poll open. A group whose answer is late by this much
/// again counts as unresponsive.
pub const HOLD: Duration = Duration::from_millis(250);

/// The priority of a transaction in all lock queues. The lower ticket goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// When the transaction's command began, in microseconds since 1970. As with a Lamport clock,
    /// the owner advances its clock past every ticket that it hears of.
    pub time: u64,
    /// The [secret](crate::txn::TxnId::secret) with which the transaction will lock. It also
    /// identifies its place in a queue.
    pub name: u64,
}

/// Takes, renews or gives up a place in the lock queue. A transaction has one place in each group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRequest {
    /// The transaction's keys in this group. An empty list gives the place up.
    pub keys: Vec<Bytes>,
    pub ticket: Ticket,
    /// The transaction locks shard after shard, so it may hold locks while it waits.
    pub is_in_order: bool,
    /// The sender already knows of the lasting locks, so they do not end the poll early.
    pub is_patient: bool,
}

/// A [`QueueRequest`] with a sequence number, so that a late or duplicate copy leaves no stale
/// place in the queue. Leaders of 0.5.0 answer `Malformed`, and are then sent `queue` alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedQueueRequest {
    pub queue: QueueRequest,
    /// Rises with each request under the same ticket name. A leader ignores a request that is older
    /// than the last one.
    pub number: u32,
    /// How long the leader may hold the poll, up to [`HOLD`].
    pub hold_ms: u32,
    /// What ends the poll, and whether its answer lists the blocked keys.
    pub condition: WaitCondition,
}

/// What the sender of a [`NumberedQueueRequest`] waits for. A key is *blocked* while it is locked,
/// or while another waiter is ahead in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitCondition {
    /// Waits for the turn at all keys.
    Turn,
    /// Waits for the turn at all keys. If the poll ends earlier, the answer lists the blocked keys.
    TurnOrBlockedKeys,
    /// Waits for the turn at any one key. The answer lists the blocked keys.
    AnyKey,
}

/// The answer to a [`QueueRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    /// The transaction may lock now: its keys are free, and no waiter is ahead of it.
    pub is_turn: bool,
    /// The highest [`Ticket::time`] that this leader has seen. The sender advances its clock past
    /// it.
    pub highest_ticket_time: u64,
    /// The requested keys whose locks have lasted for a second.
    pub lasting_keys: Vec<Bytes>,
    /// The lowest primary shard among the lock holders that this place has waited for, if any is
    /// known. It helps conflicting transactions to agree on one leader that commits them in
    /// batches.
    pub lowest_holder_primary: Option<ShardId>,
    /// Later waiters that may hold locks go first. The transaction must lock shard after shard too,
    /// or it could starve.
    pub is_overtaken: bool,
}
