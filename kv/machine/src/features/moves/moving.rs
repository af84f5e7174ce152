//! An index of the shards that are on the move. The mover asks for its work after every step, and
//! thousands of shards may be waiting.

use crate::formats::query::PENDING_WORK_ENTRIES;
use crate::formats::state::ShardRow;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::api::ShardState;
use std::collections::{BTreeMap, BTreeSet};

/// The shards that arrive from one group, or leave to one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    arrives: bool,
    peer: GroupId,
}

/// A cache of the rows of shards.
#[derive(Default)]
pub(super) struct Moving {
    /// Frozen shards come first: no other can have arrived, and be released.
    queues: BTreeMap<QueueKey, BTreeSet<(bool, ShardId)>>,
}

impl Moving {
    /// Takes in the row of a shard. `None`: the shard is not here.
    pub(super) fn update(&mut self, shard: ShardId, row: Option<&ShardRow>) {
        self.queues.retain(|_, shards| {
            shards.remove(&(false, shard));
            shards.remove(&(true, shard));
            !shards.is_empty()
        });
        if let Some(row) = row
            && let (ShardState::Arriving | ShardState::Leaving, Some(peer)) = (row.state, row.peer)
        {
            let arrives = row.state == ShardState::Arriving;
            let queue = self.queues.entry(QueueKey { arrives, peer }).or_default();
            queue.insert((!row.frozen, shard));
        }
    }

    /// Whether no shard arrives or leaves.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The first [`PENDING_WORK_ENTRIES`] shards that arrive from each group, or leave to each,
    /// with that group.
    pub(super) fn first(&self, arrives: bool) -> impl Iterator<Item = (ShardId, GroupId)> {
        let mut first = Vec::new();
        for (queue_key, shards) in self
            .queues
            .iter()
            .filter(|(queue_key, _)| queue_key.arrives == arrives)
        {
            let shards = shards.iter().take(PENDING_WORK_ENTRIES);
            first.extend(shards.map(|place| (*place, queue_key.peer)));
        }
        first.sort_unstable();
        first.into_iter().map(|((_, shard), peer)| (shard, peer))
    }
}
