//! The order in which a coordinator takes its locks.
//!
//! It waits for a shard only while it holds nothing in that shard or above it, so no transactions
//! wait for each other in a circle.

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
    /// Wait for its turn in this shard, then call [`Locking::waited`].
    Wait(ShardId),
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
    /// Locking all at once has failed, or is not worth the risk.
    one_by_one: bool,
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

    /// What follows when all requests are answered.
    pub fn next(&self) -> Next {
        let mut missing = self.missing.iter().copied();
        match (self.refused, self.id) {
            (Some(shard), _) if self.held.last() > Some(&shard) => Next::Abort,
            (Some(shard), _) => Next::Wait(shard),
            (None, None) => Next::Begin(missing.next().expect("a transaction has a shard")),
            (None, Some(id)) if self.missing.is_empty() => Next::Compute(id),
            (None, Some(id)) if self.one_by_one => Next::Lock(id, missing.take(1).collect()),
            (None, Some(id)) => Next::Lock(id, missing.collect()),
        }
    }

    /// The shards that it does not hold, in their order.
    pub fn missing(&self) -> impl Iterator<Item = ShardId> {
        self.missing.iter().copied()
    }

    /// The lowest shard that has refused since the last wait.
    pub fn awaited(&self) -> Option<ShardId> {
        self.refused
    }

    /// A shard has locked its keys.
    pub fn granted(&mut self, shard: ShardId, id: TxnId) {
        self.id = Some(id);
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
        self.one_by_one |= self.id.is_some();
    }

    /// From now on it asks for one shard at a time.
    pub fn be_careful(&mut self) {
        self.one_by_one = true;
    }

    /// The wait is over.
    pub fn waited(&mut self) {
        self.refused = None;
    }

    /// Ends the present attempt. Returns its name, and the shards that it holds.
    pub fn restart(&mut self) -> Option<(TxnId, BTreeSet<ShardId>)> {
        let held = std::mem::take(&mut self.held);
        self.missing.extend(&held);
        self.refused = None;
        Some((self.id.take()?, held))
    }
}
