//! Steers runs towards situations that independent faults seldom reach: full disks, callers that
//! give up, a group that must not need anything of a dead one, controllers in two partitions, and
//! notices between groups that are late by several moves.

use super::Drawing;
use super::templates::leader;
use crate::campaign::fault::{Down, Fault, Member, Scope, Target};

/// The longest padding (bytes) with which a cluster fits on small disks.
const SMALL: usize = 500;

impl Drawing {
    /// Changes options of the run, and in six seeds of ten adds the events of one schedule.
    pub(super) fn steer(&mut self) {
        self.options.hasty = self.draw.pick(&[0, 0, 1, 4]);
        self.options.uncommitted_kib = self.draw.pick(&[0, 0, 0, 8, 64]);
        let plain = self.options.spared == 0 && !self.options.over_budget;
        if self.options.padding <= SMALL && plain && self.draw.percent(35) {
            self.fill_disks();
        } else if self.options.groups > 1 && self.options.spared == 0 && self.draw.percent(15) {
            let spared = self.draw.between(1, self.options.joined);
            let shards = u64::from(self.options.shards).max(self.options.joined);
            (self.options.spared, self.options.shards) = (spared, shards as u32);
        }
        if !self.draw.percent(60) {
            return;
        }
        let at = self.draw.between(0, self.options.load_ms / 2);
        let moves = self.options.filler_bytes == 0;
        match self.draw.between(0, 5) {
            _ if !moves => self.dead_follower(at),
            0 | 1 => self.dead_group(at),
            2 => self.controllers_on_two_sides(at),
            3 | 4 => self.late_notices(at),
            _ => self.dead_follower(at),
        }
    }

    /// A client fills the disks, and servers restart meanwhile.
    fn fill_disks(&mut self) {
        let options = &mut self.options;
        // The client deletes everything in the end, and a member that stays away would keep its
        // disk full. Nor can anything be deleted from a shard that is moving to a group without
        // space for it; so no shards move.
        options.core_only = false;
        self.events.retain(|e| e.fault.family() != "shards");
        // Filling many disks with short values would take as long as five other runs.
        options.filler_bytes = match options.groups * options.replicas {
            ..=3 => self.draw.pick(&[600, 4000, 16_000]),
            _ => self.draw.pick(&[16_000, 16_000, 40_000]),
        };
        options.uneven_disks = self.draw.percent(40);
        options.disk_kib = match options.uneven_disks {
            true => 9 << 10,
            false => self.draw.pick(&[6 << 10, 9 << 10]),
        };
        if self.draw.percent(50) {
            let every = self.draw.between(2000, 8000);
            for n in 1..options.load_ms / every {
                let group = self.draw.between(0, self.options.groups);
                let fault = match self.draw.percent(50) {
                    true => Fault::PowerCut,
                    false => Fault::Rolling { group },
                };
                self.add(n * every, 600, fault);
            }
        }
    }

    /// All members of a group are down, and its shards are given to another group, which must keep
    /// serving its own.
    fn dead_group(&mut self, at: u64) {
        let group = self.kv_group();
        let to = match self.options.spared {
            0 => self.kv_group(),
            spared => spared,
        };
        let long = self.draw.between(6000, 15_000);
        for node in 1..=self.options.replicas {
            let member = Member::Node(node);
            let who = Target { group, member };
            let how = Down::Process;
            self.add(at, long, Fault::Down { who, how });
        }
        for shard in 0..self.options.shards {
            let at = at + 300 + 400 * u64::from(shard);
            self.add(at, 0, Fault::Move { shard, group: to });
        }
    }

    /// Each controller in turn is partitioned from the others, while clients hear all of them and
    /// make configurations.
    fn controllers_on_two_sides(&mut self, at: u64) {
        let each = 5000;
        for node in 0..self.options.ctrlers {
            let side = 1 << node;
            self.add(
                at + node * each,
                each - 500,
                Fault::Split { group: 0, side },
            );
        }
        for n in 0..20 {
            let (shard, group) = (self.shard(), self.kv_group());
            let at = at + n * self.options.ctrlers * each / 20;
            self.add(at, 0, Fault::Move { shard, group });
        }
    }

    /// One shard moves back and forth, while notices between groups are lost, duplicated, and late
    /// by several moves.
    fn late_notices(&mut self, at: u64) {
        let long = 20_000;
        let (a, b, shard) = (self.kv_group(), self.kv_group(), self.shard());
        let every_ms = self.draw.pick(&[300, 800, 2000]);
        let restless = Fault::BackAndForth {
            shard,
            a,
            b,
            every_ms,
        };
        self.add(at, long, restless);
        let late = Fault::Messages {
            scope: Scope::Groups,
            drop_ppm: self.draw.pick(&[0, 100_000]),
            duplicate_ppm: 400_000,
            delay_ppm: 300_000,
            latest_ms: self.draw.pick(&[1000, 3000, 6000]),
            reset_ppm: 0,
            flip_ppm: 0,
        };
        self.add(at, long, late);
        for n in 0..4 {
            let who = leader(self.draw.pick(&[a, b]));
            let from = at + n * 5000 + self.draw.between(0, 3000);
            // A suspended leader misses what was settled meanwhile, and then reports what held
            // before.
            if self.draw.percent(50) {
                let long = self.draw.between(1500, 3500);
                self.add(from, long, Fault::Pause(who));
                continue;
            }
            let how = Down::Process;
            self.add(from, 200, Fault::Down { who, how });
        }
    }

    /// One member stays down. Another acknowledges a part of what the leader has, and the leader
    /// dies: leaders of later terms have to commit the remaining entries.
    fn dead_follower(&mut self, at: u64) {
        self.options.append_bytes = 64;
        let group = self.group();
        let node = self.draw.between(1, self.members(group));
        let who = Target {
            group,
            member: Member::Node(node),
        };
        let long = self.options.load_ms.saturating_sub(at);
        let how = Down::Process;
        self.add(at, long, Fault::Down { who, how });
        for n in 0..6 {
            let by_ms = self.draw.between(100, 600);
            let (a, b) = (node % 3 + 1, (node + 1) % 3 + 1);
            let from = at + 500 + n * 2500;
            self.add(from, 800, Fault::SlowLink { group, a, b, by_ms });
            let who = leader(group);
            let from = from + self.draw.between(300, 900);
            self.add(from, 900, Fault::Down { who, how });
        }
    }
}
