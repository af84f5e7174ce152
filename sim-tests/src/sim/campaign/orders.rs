//! The orders that the controllers were given, and what they answered.

use crate::sim::kv_cluster::KvCluster;
use ctrler_client::config::{Config, ConfigNum, GroupId, ShardId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::sync::lock;

/// Limit for a question to the controllers after everything is healed.
const LONG: Duration = Duration::from_secs(30);

/// A change that the controllers confirmed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Move(ShardId, GroupId),
    Join(GroupId),
    Leave(GroupId),
}

impl Change {
    fn is_in(self, config: &Config) -> bool {
        match self {
            Change::Move(shard, group) => config.shards.get(shard as usize) == Some(&Some(group)),
            Change::Join(group) => config.groups.contains_key(&group),
            Change::Leave(group) => !config.groups.contains_key(&group),
        }
    }
}

/// The confirmed changes and the joins under way. Cheap to clone.
#[derive(Clone, Default)]
pub struct Orders {
    made: Arc<Mutex<Vec<(ConfigNum, Change)>>>,
    /// Group -> joins that were requested, and those of them whose outcome is known.
    joins: Arc<Mutex<BTreeMap<GroupId, (u64, u64)>>>,
}

impl Orders {
    /// All configurations of a healed cluster.
    ///
    /// # Panics
    /// When one is lost, or lacks a confirmed change.
    pub(super) async fn configurations(&self, cluster: &KvCluster) -> Vec<Config> {
        let controller = cluster.controller();
        let newest = controller.query(None, LONG).await;
        let newest = newest.expect("I17: the controllers answer when it is quiet");
        let mut all = Vec::new();
        for num in 0..newest.num {
            let config = controller.query(Some(num), LONG).await;
            all.push(config.expect("I28: every configuration is kept"));
        }
        all.push(newest);
        self.are_in(&all);
        all
    }

    /// Checks that the configuration named for each confirmed change contains it (I9).
    ///
    /// # Panics
    /// When one does not.
    fn are_in(&self, configs: &[Config]) {
        for (num, change) in lock(&self.made).iter() {
            let config = configs.get(*num as usize);
            assert!(
                config.is_some_and(|config| change.is_in(config)),
                "I9: {change:?} was confirmed for configuration {num}, which does not contain it: {config:?}"
            );
        }
    }

    /// The controllers confirmed a change: configuration `num` contains it.
    pub(super) fn made(&self, num: ConfigNum, change: Change) {
        lock(&self.made).push((num, change));
    }

    /// Notes that a join is requested. Returns its number, if the outcome of every earlier one of
    /// the group is known.
    pub(super) fn joins(&self, group: GroupId) -> Option<u64> {
        let mut joins = lock(&self.joins);
        let (asked, known) = joins.entry(group).or_default();
        *asked += 1;
        (*asked == *known + 1).then_some(*asked)
    }

    /// Notes that the outcome of a join is known. True when it had a number, and no other join of
    /// the group was requested meanwhile.
    pub(super) fn joined(&self, group: GroupId, number: Option<u64>) -> bool {
        let mut joins = lock(&self.joins);
        let (asked, known) = joins.entry(group).or_default();
        *known += 1;
        number == Some(*asked)
    }
}
