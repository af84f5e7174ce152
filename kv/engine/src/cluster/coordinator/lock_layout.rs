//! Tracks how the shards store the locks of a large transaction.
//!
//! A large transaction may have only a few keys in each of many shards. One step locks many such
//! *light* shards whole, as for a small transaction, so their number costs no further log entries.
//!
//! Such locks are *loose*: each has its own row, and a group has little room for such rows. A
//! shard that stages a slice, even an empty one, moves its locks into a list, and is then *listed*.
//! The coordinator uses that whenever it has too many loose locks in one group.

use super::{Coordinator, LockingMode};
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::txn::slices::{self, AT_ONCE, Slice};
use std::collections::{BTreeMap, BTreeSet};

/// The weight of the loose locks that a transaction may have in one group, in slices.
pub(super) const MAX_LOOSE_SLICES: usize = AT_ONCE;
/// The higher limit of loose locks while a computation is still finding further keys. Each listed
/// shard would need a log entry of its own for its new keys.
pub(super) const MAX_LOOSE_SLICES_WHILE_WIDENING: usize = 8 * MAX_LOOSE_SLICES;

/// How the shards of one attempt store their locks.
#[derive(Default)]
pub(super) struct LockLayout {
    /// The shards with loose locks, each with the weight of its claim.
    loose: BTreeMap<ShardId, usize>,
    /// The shards whose locks are in a list. They accept further keys only in slices.
    listed: BTreeSet<ShardId>,
}

impl LockLayout {
    pub(super) fn is_listed(&self, shard: ShardId) -> bool {
        self.listed.contains(&shard)
    }

    /// Stops counting the loose locks of a shard, because a step is about to replace them.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.loose.remove(&shard);
    }

    /// Records that a shard has moved its locks into a list.
    pub(super) fn listed(&mut self, shard: ShardId) {
        self.loose.remove(&shard);
        self.listed.insert(shard);
    }
}

impl Coordinator<'_> {
    /// Whether one step locks all keys of a shard.
    pub(super) fn takes_one_step(&self, shard: ShardId) -> bool {
        let claim = &self.claims[&shard];
        self.locking_mode != LockingMode::Sliced
            || claim.keys.len() == 1
            || !self.is_bulky && slices::is_light(claim)
    }

    /// Counts the locks that a step has just taken in a shard, if it has locked a sliced
    /// transaction's whole claim there.
    pub(super) fn note_loose(&mut self, shard: ShardId) {
        if self.locking_mode == LockingMode::Sliced && self.takes_one_step(shard) {
            let weight = slices::claim_weight(&self.claims[&shard]);
            self.lock_layout.loose.insert(shard, weight);
        }
    }

    /// Moves the loose locks into lists, in each group where they weigh at least `max_slices`
    /// slices.
    pub(super) async fn list_locks(&mut self, max_slices: usize) -> Result<(), Failure> {
        let Some(id) = self.locking.id() else {
            return Ok(());
        };
        let mut groups = BTreeMap::<_, (Vec<_>, usize)>::new();
        for (shard, weight) in &self.lock_layout.loose {
            let (empty_slices, sum) = groups.entry(self.cluster.group_of(*shard)).or_default();
            empty_slices.push((*shard, Slice::default()));
            *sum += weight;
        }
        groups.retain(|_, (_, sum)| *sum >= max_slices * Threshold::SliceBytes.get());
        let groups = Vec::from_iter(groups.into_values().map(|(empty_slices, _)| empty_slices));
        for (shard, _) in groups.iter().flatten() {
            world::mark!("staged: the locks of a shard with few keys are listed");
            self.lock_layout.listed(*shard);
        }
        match groups.is_empty() {
            true => Ok(()),
            // `adds` is `false`: empty slices store no data.
            false => Box::pin(self.stage_all(id, false, groups)).await,
        }
    }
}
