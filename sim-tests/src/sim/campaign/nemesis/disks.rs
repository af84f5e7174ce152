//! Disks that lose or corrupt data, and disks that fail, fill up or stall.

use super::moments::BLINK;
use super::{Nemesis, Running, ms};
use crate::campaign::fault::{DiskOp, Down, Fault, Sickness};
use crate::sim::campaign::{cluster, damage, network};
use crate::sim::nodes::Key;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::sleep;
use world::disk::{self, SimDisk, SimDiskOptions};
use world::random::random_u64;

impl Nemesis {
    pub(super) async fn damage(&self, running: &Running<'_>) {
        for key in &running.hit {
            let disk = self.machines.cluster.nodes.disk(*key);
            if let Fault::OldDisk(_) = running.fault {
                self.older_image(running, *key, &disk).await;
                continue;
            }
            if let Fault::Decay { part, .. } = running.fault {
                self.machines.spoil(*key, false);
                self.works(running, damage::decay(&disk, *part));
                continue;
            }
            self.machines.hold(*key, Down::Power).await;
            if damage::damage(&disk, running.fault) {
                self.works(running, true);
                let whole = matches!(running.fault, Fault::EmptyDisk(_));
                self.machines.spoil(*key, whole);
            }
            sleep(running.long).await;
            self.machines.release(*key);
        }
    }

    /// Gives a server its disk back as it was when the event began.
    ///
    /// The copy dates from before the server's last start, since nothing on an older copy from
    /// within the same start would show its age. Only peers that have met the newer start can
    /// refuse the copy, so it is restored only after all members have served and heard each other
    /// for 5 s.
    ///
    /// # Panics
    /// When the server finds a leader with that disk (I19).
    async fn older_image(&self, running: &Running<'_>, key: Key, disk: &SimDisk) {
        let image = disk.image();
        // The copy will start with the newest boot number, or with a lower one.
        for _ in 0..1 + random_u64() % 2 {
            self.machines.blink(key, BLINK).await;
            sleep(running.long / 2).await;
        }
        let (group, node) = self.machines.site(key);
        let serves = |key: &Key| self.machines.serves(*key);
        let mut calm = true;
        for _ in 0..50 {
            sleep(ms(100)).await;
            calm &= network::calm() && self.members(group).iter().all(serves);
        }
        self.machines.hold(key, Down::Power).await;
        if calm {
            disk.restore(&image);
            self.machines.age(key);
            self.works(running, true);
        }
        self.machines.release(key);
        // Peers that lose their own disks forget whom they have met.
        if calm && !self.plan.options.over_budget {
            // Further starts take its boot number past the one that the peers have met.
            for _ in 0..random_u64() % 3 {
                sleep(BLINK).await;
                self.machines.blink(key, BLINK).await;
            }
            sleep(ms(1500)).await;
            let status = self.machines.cluster.replica(group, node).await;
            let leader = status.and_then(|status| status.leader);
            assert!(
                leader.is_none(),
                "I19: {group}/{node} runs on an older image of its disk, and follows {leader:?}"
            );
        }
    }

    pub(super) async fn disk(&self, running: &Running<'_>) {
        match running.fault {
            Fault::DiskError { op, nth, .. } => self.disk_error(running, *op, *nth).await,
            Fault::DiskFull { left, .. } => {
                // The fault hits one machine.
                let site = running.hit.first().map(|key| self.machines.site(*key));
                let whole = site.map_or(u64::MAX, |(group, node)| {
                    cluster::capacity(&self.plan, group, node)
                });
                let full = |disk: &SimDisk, on: bool| {
                    let mut options = disk.options();
                    options.capacity = if on { disk.used() + left } else { whole };
                    disk.set_options(options);
                };
                self.works(running, self.any_up(&running.hit));
                self.with_failing_disk(running, full).await;
            }
            Fault::Quota { kib, .. } => {
                let resize = |size: u64| {
                    for key in &running.hit {
                        let (disk, size) = (self.machines.cluster.nodes.disk(*key), Some(size));
                        disk.set_options(SimDiskOptions {
                            size,
                            ..disk.options()
                        });
                    }
                };
                self.works(running, true);
                resize(kib << 10);
                sleep(running.long).await;
                resize(cluster::AMPLE);
            }
            Fault::SickDisk { how, .. } => self.sick_disk(running, *how).await,
            Fault::DiskStall { percent, .. } => self.stall(running, *percent, None).await,
            Fault::DiskHang { percent, by_ms, .. } => {
                self.stall(running, *percent, Some(ms(*by_ms))).await;
            }
            other => unreachable!("no fault of disks: {other:?}"),
        }
    }

    async fn sick_disk(&self, running: &Running<'_>, how: Sickness) {
        let cluster = &self.machines.cluster;
        for key in &running.hit {
            self.works(running, true);
            self.machines.disk_is_late(*key);
            let cure = cluster.sicken(*key, how, running.long);
            let (group, node) = self.machines.site(*key);
            let check = cluster.carries_on_beside(group, node, how);
            // The minimiser shortens events.
            if tokio::time::timeout(running.long, check).await.is_ok() {
                world::mark!("campaign: a group carries on beside a sick disk");
            }
            cluster.nodes.disk(*key).set_options(cure);
            if how == Sickness::Hangs {
                sleep(running.long).await;
            }
            self.machines.disk_hurries(*key);
        }
    }

    /// Delays `percent` of the jobs, by the usual time of a stall unless `by` is given.
    async fn stall(&self, running: &Running<'_>, percent: u64, by: Option<Duration>) {
        let usual = cluster::disk_options(&self.plan);
        let stall = |disk: &SimDisk, on: bool| {
            let mut options = disk.options();
            (options.stall, options.stalled) = match on {
                true => (
                    percent as f64 / 100.0,
                    by.map_or(usual.stalled, |by| (by, by)),
                ),
                false => (usual.stall, usual.stalled),
            };
            disk.set_options(options);
        };
        self.works(running, self.any_up(&running.hit));
        for key in &running.hit {
            self.machines.disk_is_late(*key);
            self.switch(*key, &stall, running.long).await;
            if let Some(by) = by {
                sleep(by).await;
            }
            self.machines.disk_hurries(*key);
        }
    }

    /// Has an effect when the disk did `nth` operations of the kind meanwhile.
    async fn disk_error(&self, running: &Running<'_>, op: DiskOp, nth: u64) {
        let hit = &running.hit;
        if op == DiskOp::Name {
            hit.iter().for_each(|key| self.machines.may_be_untidy(*key));
        }
        let disks = || hit.iter().map(|key| self.machines.cluster.nodes.disk(*key));
        let before: Vec<u64> = disks().map(|disk| operations(&disk, op)).collect();
        let kind = match op {
            DiskOp::Read => disk::DiskOp::Read,
            DiskOp::Write => disk::DiskOp::Write,
            DiskOp::Sync => disk::DiskOp::Sync,
            DiskOp::Name => disk::DiskOp::Name,
        };
        let fail = |disk: &SimDisk, on: bool| match on {
            true => disk.fail_nth(kind, nth, ErrorKind::Other),
            false => disk.clear_faults(),
        };
        self.with_failing_disk(running, fail).await;
        let mut all = disks().zip(before);
        let failed = all.any(|(disk, before)| operations(&disk, op) >= before + nth);
        self.works(running, failed);
    }

    /// Switches a fault on and off again that may make the server exit.
    async fn with_failing_disk(&self, running: &Running<'_>, set: impl Fn(&SimDisk, bool)) {
        for key in &running.hit {
            self.machines.disk_fails(*key);
            self.switch(*key, &set, running.long).await;
            self.machines.disk_works(*key);
        }
    }

    async fn switch(&self, key: Key, set: &impl Fn(&SimDisk, bool), long: Duration) {
        let disk = self.machines.cluster.nodes.disk(key);
        set(&disk, true);
        sleep(long).await;
        set(&disk, false);
    }
}

/// How many operations of a kind the disk has done so far.
fn operations(disk: &SimDisk, op: DiskOp) -> u64 {
    let stats = disk.stats();
    let syncs = stats.syncs + stats.dir_syncs;
    match op {
        DiskOp::Read => stats.reads,
        DiskOp::Write => stats.writes,
        DiskOp::Sync => syncs,
        // Changes of length are counted here, too.
        DiskOp::Name => (stats.changes).saturating_sub(stats.writes + syncs),
    }
}
