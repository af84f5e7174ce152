//! The order in which a transaction's coordinator takes its locks, as a pure state machine. The
//! coordinator asks [`LockingState::next`] what to do, does it, and reports the replies back.
//!
//! There are two strategies. Usually the coordinator begins in its lowest shard, and then asks for
//! all others at once. After a refusal it releases everything, and waits in the lock queues of all
//! its groups. When it locks *in order*, it waits for a shard while it holds only lower ones.
//! Neither lets transactions wait for each other in a cycle, so there are no deadlocks.
//!
//! A shard *refuses* if another transaction holds one of the keys, or is ahead in its lock queue. A
//! waiter has its *turn* once neither is so. A *step* is one request for locks.

use ctrler_client::config::ShardId;
use kv_wire::txn::TxnId;
use std::collections::BTreeSet;

/// What a coordinator does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockingAction {
    /// Open the record in this shard, which becomes the primary shard, and lock its keys.
    Begin(ShardId),
    /// Lock all these shards at once.
    Lock(TxnId, Vec<ShardId>),
    /// Wait for the turn in all these shards, then call [`LockingState::waited`].
    Wait(Vec<ShardId>),
    /// Release all locks, and call [`LockingState::restart`].
    Abort,
    /// All shards are locked, so the commands can be executed.
    Compute(TxnId),
}

/// Which shards one transaction holds and still needs, over all its attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LockingState {
    id: Option<TxnId>,
    missing: BTreeSet<ShardId>,
    held: BTreeSet<ShardId>,
    /// The lowest shard that has refused since the last wait.
    refused: Option<ShardId>,
    /// The transaction has been given its turn, and no shard has answered since.
    has_waited: bool,
    is_in_order: bool,
}

impl LockingState {
    /// Creates the state of a transaction over these shards, of which there must be at least one.
    pub fn new(shards: impl Iterator<Item = ShardId>) -> LockingState {
        LockingState {
            missing: shards.collect(),
            ..LockingState::default()
        }
    }

    /// The id of the present attempt, once it has begun.
    pub fn id(&self) -> Option<TxnId> {
        self.id
    }

    /// Whether the transaction locks its shards in ascending order.
    pub fn is_in_order(&self) -> bool {
        self.is_in_order
    }

    /// What the coordinator does next, once all its requests are answered.
    pub fn next(&self) -> LockingAction {
        let first = self.missing.first().copied();
        match (self.refused, self.id, self.is_in_order) {
            (Some(_), Some(_), false) => LockingAction::Abort,
            (Some(_), None, false) => LockingAction::Wait(self.reach().collect()),
            (Some(shard), _, true) if first == Some(shard) => LockingAction::Wait(vec![shard]),
            (_, None, _) => LockingAction::Begin(first.expect("a transaction has a shard")),
            (_, Some(id), _) if first.is_none() => LockingAction::Compute(id),
            (_, Some(id), true) => LockingAction::Lock(id, first.into_iter().collect()),
            (_, Some(id), false) => LockingAction::Lock(id, self.reach().collect()),
        }
    }

    /// The shards that the next steps may lock. These are all that are missing, unless the
    /// transaction locks in order. Then they are those below a shard that has refused, or after a
    /// wait only the lowest, because the turn was given for that one alone.
    pub fn reach(&self) -> impl Iterator<Item = ShardId> {
        let (end, most) = match (self.is_in_order, self.has_waited) {
            (false, _) => (None, usize::MAX),
            (true, false) => (self.refused, usize::MAX),
            (true, true) => (None, 1),
        };
        let below = self.missing.range(..end.unwrap_or(ShardId::MAX));
        below.copied().take(most)
    }

    /// Records that a shard has locked its keys.
    pub fn granted(&mut self, shard: ShardId, id: TxnId) {
        (self.id, self.has_waited) = (Some(id), false);
        self.missing.remove(&shard);
        self.held.insert(shard);
    }

    /// Adds a shard that the transaction turns out to need.
    pub fn include(&mut self, shard: ShardId) {
        if !self.held.contains(&shard) {
            self.missing.insert(shard);
        }
    }

    /// Records that a shard has refused, because another transaction holds its keys or is ahead.
    pub fn refused(&mut self, shard: ShardId) {
        self.refused = Some(self.refused.map_or(shard, |other| other.min(shard)));
        self.has_waited = false;
    }

    /// Makes the transaction lock in order from its next attempt on.
    pub fn keep_order(&mut self) {
        (self.is_in_order, self.refused, self.has_waited) = (true, None, false);
    }

    /// Records that the wait is over.
    pub fn waited(&mut self) {
        (self.refused, self.has_waited) = (None, true);
    }

    /// Ends the present attempt. Returns its id and the shards that it holds, or `None` if it has
    /// not begun.
    pub fn restart(&mut self) -> Option<(TxnId, BTreeSet<ShardId>)> {
        let held = std::mem::take(&mut self.held);
        self.missing.extend(&held);
        self.has_waited = false;
        Some((self.id.take()?, held))
    }
}
