//! Sick disks, and what a group must do beside one (I54).

use super::kv_cluster::KvCluster;
use super::nodes::Key;
use crate::campaign::fault::Sickness;
use ctrler::autopilot::Order;
use kv_admin::diagnosis::{Expectations, diagnose};
use raft::replica::{Ailment, Options};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;
use world::disk::SimDiskOptions;

/// What each job of a slow disk takes.
const SLOW: Duration = Duration::from_millis(300);
/// Within this time a group has found out that a member is sick.
const NOTICE: Duration = Duration::from_secs(10);
/// The time between two writes that try a group.
const PAUSE: Duration = Duration::from_millis(200);
/// Writes that are timed.
const TIMED: usize = 9;

impl KvCluster {
    /// Makes a disk sick, and returns the options that cure it. Its jobs hang for `long`.
    pub fn sicken(&self, key: Key, how: Sickness, long: Duration) -> SimDiskOptions {
        let (disk, mut limits) = (self.nodes.disk(key), Options::new(1, 1, BTreeMap::new()));
        (self.options.adjust)(&mut limits);
        let (before, mut options) = (disk.options(), disk.options());
        match how {
            Sickness::Full => options.capacity = disk.used() + limits.store.reserve_bytes / 2,
            Sickness::Hangs => (options.stall, options.stalled) = (1.0, (long, long)),
            Sickness::Slow => options.latency = (SLOW, SLOW),
        }
        disk.set_options(options);
        before
    }

    /// Writes to a group for a while, or to the controllers. Returns the median time of the last
    /// writes, each with a read. The group must own all shards.
    ///
    /// # Panics
    /// When one fails.
    pub async fn try_group(&self, group: u64, long: Duration) -> Duration {
        let cluster = self.clone();
        let tries = async move {
            let (client, began, mut times) = (cluster.client(), now(), Vec::new());
            while times.len() < TIMED {
                let asked = now();
                if group == 0 {
                    cluster.order(Order::NoGroups).await;
                } else {
                    let put = client.put(b"beside a sick disk", b"value").await;
                    put.unwrap_or_else(|why| panic!("I54: a write fails: {why}"));
                    let get = client.get(b"beside a sick disk").await;
                    get.unwrap_or_else(|why| panic!("I54: a read fails: {why}"));
                }
                times.extend((asked >= began + long).then(|| asked.elapsed()));
                sleep(PAUSE).await;
            }
            times.sort_unstable();
            times[TIMED / 2]
        };
        self.nodes.at_desk(tries).await
    }

    /// Checks a group whose member has just become sick, and whose others are well. Takes about
    /// 13 s.
    ///
    /// # Panics
    /// When that member stops, slows or leads the group, exits, or is not named by the doctor.
    pub async fn carries_on_beside(&self, group: u64, node: u64, how: Sickness) {
        let who = format!("{group}/{node}, whose disk is sick ({how:?})");
        let took = self.try_group(group, NOTICE).await;
        assert!(took < SLOW / 2, "I54: a write takes {took:?} beside {who}");
        assert!(
            self.nodes.is_up(self.key(group, node)),
            "I54: {who}, has exited"
        );

        let (survey, address) = (self.survey().await, self.address(group, node));
        let leader = survey.group(group).and_then(|found| found.leader());
        assert!(
            leader.is_some_and(|one| one.address != address),
            "I54: {who}, leads, or nobody"
        );
        let (ailment, word) = match how {
            Sickness::Full => (Ailment::Full, "is full"),
            Sickness::Hangs => (Ailment::Hangs, "hangs"),
            Sickness::Slow => (Ailment::Slow, "is slow"),
        };
        let sick = survey
            .servers()
            .filter_map(|(of, one)| Some((&one.address, of.ailment_of(one)?)));
        assert_eq!(
            Vec::from_iter(sick),
            [(&address, ailment)],
            "I54: the sick members"
        );
        let findings = diagnose(&survey, Expectations::default());
        assert!(
            (findings.iter())
                .any(|one| one.servers == [address.clone()] && one.problem.contains(word)),
            "I54: the doctor does not name {who}: {findings:#?}"
        );
    }
}
