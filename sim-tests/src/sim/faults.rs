//! Faults for scenarios on whole clusters: lossy links, random partitions, restarts in turn, and
//! power failures of everything. All randomness comes from the seed.

use super::kv_cluster::KvCluster;
use super::nodes::Key;
use super::wire::twice;
use ctrler_client::config::GroupId;
use std::time::Duration;
use tokio::time::sleep;
use world::net::inject::{Verdict, set_judge};
use world::random::random_u64;

/// A random duration between two bounds in milliseconds, both included.
pub fn between(least_ms: u64, most_ms: u64) -> Duration {
    Duration::from_millis(least_ms + random_u64() % (most_ms - least_ms + 1))
}

/// From now on, of 100 frames 5 are lost (requests and replies alike), 5 are duplicated and 10 are
/// overtaken by later ones; one frame in 200 breaks its connection.
pub fn unreliable() {
    set_judge(Some(Box::new(|passing| match random_u64() % 200 {
        0..10 => Verdict::Drop,
        10..20 => twice(passing, Duration::from_millis(200)),
        20..40 => Verdict::Delay(between(1, 200)),
        40 => Verdict::Reset,
        _ => Verdict::Pass,
    })));
}

/// From now on, of 100 frames between groups 10 are lost, 20 are duplicated and 30 arrive up to 3 s
/// late. All other frames pass.
pub fn unreliable_between_groups() {
    set_judge(Some(Box::new(|passing| {
        if passing.channel != kv_client::api::GROUP_CHANNEL {
            return Verdict::Pass;
        }
        match random_u64() % 100 {
            0..10 => Verdict::Drop,
            10..30 => twice(passing, Duration::from_secs(3)),
            30..60 => Verdict::Delay(between(1, 3000)),
            _ => Verdict::Pass,
        }
    })));
}

/// From now on every frame passes.
pub fn reliable() {
    set_judge(None);
}

impl KvCluster {
    /// Splits a group at random into two sides that do not hear each other. One side may be empty.
    pub fn split(&self, group: GroupId) {
        let (left, right): (Vec<Key>, Vec<Key>) = self
            .group(group)
            .into_iter()
            .partition(|_| random_u64().is_multiple_of(2));
        self.nodes.partition(&[&left, &right]);
    }

    /// Restarts these groups member by member: the n-th members of all of them lose their power
    /// together and return after `down`.
    pub async fn rolling_restart(&self, groups: &[GroupId], down: Duration) {
        for node in self.members(groups[0]) {
            for group in groups {
                self.nodes.kill(self.key(*group, node));
            }
            sleep(down).await;
            for group in groups {
                self.nodes.start(self.key(*group, node));
            }
            sleep(Duration::from_millis(1500)).await;
        }
    }

    /// Fails the power of every machine at once and restores it after `down`.
    pub async fn power_cut(&self, down: Duration) {
        for key in self.all() {
            if self.nodes.is_up(key) {
                self.nodes.kill(key);
            }
        }
        sleep(down).await;
        for key in self.all() {
            self.nodes.start(key);
        }
    }
}
