//! The shards in which a large transaction has few keys. One step locks many of them whole, as for
//! a small transaction, so their number costs no entries.
//!
//! Such locks are *loose*: each has a row, and a group has little room for them. A shard that
//! stages a slice, even an empty one, moves them into a list.

use super::{Coordinator, LockingMode};
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::txn::slices::{self, AT_ONCE, Slice};
use std::collections::{BTreeMap, BTreeSet};

/// The weight of the loose locks that a transaction may have in a group, in slices.
pub(super) const LOOSE: usize = AT_ONCE;
/// The same while it finds further keys, which would cost an entry for each listed shard.
pub(super) const LOOSE_IN_A_SEARCH: usize = 8 * LOOSE;

/// How the shards of one attempt keep their locks.
#[derive(Default)]
pub(super) struct LockLayout {
    /// With the weight of their claims.
    loose: BTreeMap<ShardId, usize>,
    /// They take further keys only in slices.
    listed: BTreeSet<ShardId>,
}

impl LockLayout {
    pub(super) fn is_listed(&self, shard: ShardId) -> bool {
        self.listed.contains(&shard)
    }

    /// A shard is about to get other locks.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.loose.remove(&shard);
    }

    /// A shard has moved its locks into a list.
    pub(super) fn listed(&mut self, shard: ShardId) {
        self.loose.remove(&shard);
        self.listed.insert(shard);
    }
}

impl Coordinator<'_> {
    /// Whether one step locks all keys of a shard.
    pub(super) fn takes_one_step(&self, shard: ShardId) -> bool {
        let claim = &self.claims[&shard];
        self.way != LockingMode::Sliced
            || claim.keys.len() == 1
            || !self.is_bulky && slices::is_light(claim)
    }

    /// Takes in that a step has locked keys of a shard.
    pub(super) fn note_loose(&mut self, shard: ShardId) {
        if self.way == LockingMode::Sliced && self.takes_one_step(shard) {
            let weight = slices::claim_weight(&self.claims[&shard]);
            self.light.loose.insert(shard, weight);
        }
    }

    /// Lets each group list its loose locks, if they weigh `most` slices.
    pub(super) async fn list_locks(&mut self, most: usize) -> Result<(), Failure> {
        let Some(id) = self.locking.id() else {
            return Ok(());
        };
        let mut groups = BTreeMap::<_, (Vec<_>, usize)>::new();
        for (shard, weight) in &self.light.loose {
            let (own, sum) = groups.entry(self.cluster.group_of(*shard)).or_default();
            own.push((*shard, Slice::default()));
            *sum += weight;
        }
        groups.retain(|_, (_, sum)| *sum >= most * Threshold::SliceBytes.get());
        let groups = Vec::from_iter(groups.into_values().map(|(own, _)| own));
        for (shard, _) in groups.iter().flatten() {
            world::mark!("staged: the locks of a shard with few keys are listed");
            self.light.listed(*shard);
        }
        match groups.is_empty() {
            true => Ok(()),
            false => Box::pin(self.stage_all((id, false), groups)).await,
        }
    }
}
