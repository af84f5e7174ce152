//! How a transaction waits for its keys in the line of a group's leader.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a leader holds a poll at most. A group that is late by as much counts as silent.
pub const HOLD: Duration = Duration::from_millis(250);

/// The order of a transaction in all lines. The lower one is ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// When its command has begun, in microseconds since 1970, by a clock that is put ahead of all
    /// tickets that its owner hears of.
    pub time: u64,
    /// The [secret](crate::txn::TxnId::secret) with which it will lock.
    pub name: u64,
}

/// Takes a place in the line, or keeps it. A transaction has one in each group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRequest {
    /// Its keys in this group. None: it gives its place up.
    pub keys: Vec<Bytes>,
    /// Its ticket.
    pub ticket: Ticket,
    /// It locks shard after shard, and may hold locks meanwhile.
    pub is_in_order: bool,
    /// It knows of the lasting locks, so they do not end the poll.
    pub is_patient: bool,
}

/// A [`QueueRequest`] that leaves no place behind if it arrives late or twice. Leaders of 0.5.0 answer
/// `Malformed`, and are sent the `queue` alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedQueue {
    /// The place.
    pub queue: QueueRequest,
    /// It rises with each request under the name of the ticket. A leader ignores an earlier one.
    pub number: u32,
    /// How long the leader may hold the poll, up to [`HOLD`].
    pub hold_ms: u32,
    /// What ends the poll, and what its answer has.
    pub wants: WaitCondition,
}

/// What the sender of a [`NumberedQueue`] waits for. A key is *blocked* while it is locked, or
/// another waiter is ahead at it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitCondition {
    /// Its turn at all keys.
    Turn,
    /// Its turn at all keys. If the poll ends before that, the answer names the blocked ones.
    TurnOrBlockedKeys,
    /// Its turn at any key. The answer names the blocked ones.
    AnyKey,
}

/// The answer to a [`QueueRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    /// Its keys are free, and nobody is ahead.
    pub is_turn: bool,
    /// The highest time of any ticket here.
    pub highest: u64,
    /// Those of its keys whose locks have lasted for a second.
    pub lasting: Vec<Bytes>,
    /// The lowest home of the transactions that it has waited for.
    pub met: Option<ShardId>,
    /// Later waiters that may hold locks go first, until it locks in order too.
    pub is_overtaken: bool,
}
