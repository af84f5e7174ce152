//! The order in which a coordinator takes its locks. Pure.
//!
//! Usually it asks for all at once. After a refusal it gives up all, and waits in the lines of all
//! its groups. *In order*, it waits for a shard while it holds only lower ones. Either way no
//! transactions wait for each other in a circle.

use ctrler_client::config::ShardId;
use kv_wire::txn::TxnId;
use std::collections::BTreeSet;

/// What a coordinator does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Begin in this shard.
    Begin(ShardId),
    /// Lock all these at once.
    Lock(TxnId, Vec<ShardId>),
    /// Wait for its turn in all these, then call [`Locking::waited`].
    Wait(Vec<ShardId>),
    /// Give up all locks: call [`Locking::restart`].
    Abort,
    /// All shards are locked.
    Compute(TxnId),
}

/// The locks of one transaction, over all its attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Locking {
    id: Option<TxnId>,
    missing: BTreeSet<ShardId>,
    held: BTreeSet<ShardId>,
    /// The lowest shard that has refused since the last wait.
    refused: Option<ShardId>,
    /// It has had its turn, and no answer since.
    has_waited: bool,
    is_in_order: bool,
}

impl Locking {
    /// For a transaction over these shards: at least one.
    pub fn new(shards: impl Iterator<Item = ShardId>) -> Locking {
        Locking {
            missing: shards.collect(),
            ..Locking::default()
        }
    }

    /// The name of the present attempt, once it has begun.
    pub fn id(&self) -> Option<TxnId> {
        self.id
    }

    /// Whether it locks in order.
    pub fn is_in_order(&self) -> bool {
        self.is_in_order
    }

    /// What follows when all requests are answered.
    pub fn next(&self) -> Next {
        let first = self.missing.first().copied();
        match (self.refused, self.id, self.is_in_order) {
            (Some(_), Some(_), false) => Next::Abort,
            (Some(_), None, false) => Next::Wait(self.reach().collect()),
            (Some(shard), _, true) if first == Some(shard) => Next::Wait(vec![shard]),
            (_, None, _) => Next::Begin(first.expect("a transaction has a shard")),
            (_, Some(id), _) if first.is_none() => Next::Compute(id),
            (_, Some(id), true) => Next::Lock(id, first.into_iter().collect()),
            (_, Some(id), false) => Next::Lock(id, self.reach().collect()),
        }
    }

    /// The shards that its next steps may lock. In order, they end before one that has refused, and
    /// a turn is good for only one.
    pub fn reach(&self) -> impl Iterator<Item = ShardId> {
        let (end, most) = match (self.is_in_order, self.has_waited) {
            (false, _) => (None, usize::MAX),
            (true, false) => (self.refused, usize::MAX),
            (true, true) => (None, 1),
        };
        let below = self.missing.range(..end.unwrap_or(ShardId::MAX));
        below.copied().take(most)
    }

    /// A shard has locked its keys.
    pub fn granted(&mut self, shard: ShardId, id: TxnId) {
        (self.id, self.has_waited) = (Some(id), false);
        self.missing.remove(&shard);
        self.held.insert(shard);
    }

    /// The transaction needs a further shard.
    pub fn include(&mut self, shard: ShardId) {
        if !self.held.contains(&shard) {
            self.missing.insert(shard);
        }
    }

    /// Another transaction is before this one in a shard.
    pub fn refused(&mut self, shard: ShardId) {
        self.refused = Some(self.refused.map_or(shard, |other| other.min(shard)));
        self.has_waited = false;
    }

    /// From its next attempt on it locks in order.
    pub fn keep_order(&mut self) {
        (self.is_in_order, self.refused, self.has_waited) = (true, None, false);
    }

    /// The wait is over.
    pub fn waited(&mut self) {
        (self.refused, self.has_waited) = (None, true);
    }

    /// Ends the present attempt. Returns its name, and the shards that it holds.
    pub fn restart(&mut self) -> Option<(TxnId, BTreeSet<ShardId>)> {
        let held = std::mem::take(&mut self.held);
        self.missing.extend(&held);
        self.has_waited = false;
        Some((self.id.take()?, held))
    }
}
