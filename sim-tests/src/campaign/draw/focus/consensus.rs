//! Focused plans about elections, replication and changes of the members.

use super::super::Drawing;
use super::super::templates::{follower, leader};
use super::{GROUP, late, node};
use crate::campaign::fault::{Down, Fault, Moment, Scope};
use crate::campaign::plan::Work;

impl Drawing {
    /// Election after election, and the power fails while a vote is written or right after it is
    /// sent.
    pub(super) fn votes(&mut self) {
        let group = GROUP;
        self.options.small_limits = false;
        for at in self.times(900, 1500) {
            match self.draw.percent(50) {
                true => self.add(at + 5, 0, Fault::HandOver { group }),
                false => self.add(at + 5, 800, Fault::Isolate(leader(group))),
            }
            let (moment, nth) = match self.draw.percent(70) {
                true => (Moment::Chooses, self.draw.between(1, 4)),
                false => (Moment::Votes, 1),
            };
            let skip = 0;
            let off = Fault::PowerOffInsideWhen {
                group,
                moment,
                skip,
                nth,
            };
            self.add(at, 900, off);
        }
    }

    /// Votes and acknowledgements arrive several terms late, while leaders are cut off with entries
    /// of their own.
    pub(super) fn late_replies(&mut self) {
        self.options.load_ms = 30_000;
        self.options.append_bytes = self.draw.pick(&[64, 1 << 20]);
        (self.options.clients, self.options.keys, self.options.redis) = (6, 12, 2);
        let (drop_ppm, latest_ms) = (self.draw.pick(&[0, 200_000]), self.draw.between(1500, 4000));
        self.always(late(Scope::Members, drop_ppm, latest_ms));
        for at in self.times(700, 1600) {
            let who = leader(GROUP);
            let fault = match self.draw.between(0, 2) {
                0 => Fault::OneWay { who, hears: false },
                1 => Fault::CutFromPeers(who),
                _ => Fault::CutFromPeers(follower(GROUP)),
            };
            let long = self.draw.between(700, 1500);
            self.add(at, long, fault);
        }
    }

    /// Leadership moves under load, and nothing else happens. No client may notice.
    pub(super) fn handovers(&mut self) {
        self.options.answered_ms = 2000;
        (self.options.load_ms, self.options.latency_ms) = (8000, (1, 10));
        (self.options.work, self.options.keys) = (Work::Appends, 12);
        (self.options.redis, self.options.pause_ms) = (4, 40);
        self.options.disk_us = self.draw.pick(&[(100, 4000), (1000, 20_000)]);
        for at in self.times(250, 500) {
            self.add(at, 0, Fault::HandOver { group: GROUP });
        }
    }

    /// The connections of the leader break over and over. Then leaders are killed in turn.
    pub(super) fn dying_leaders(&mut self) {
        let options = &mut self.options;
        (options.failover_ms, options.answered_ms) = (300, 5000);
        (options.load_ms, options.latency_ms, options.pause_ms) = (42_000, (1, 2), 300);
        options.replicas = self.draw.pick(&[3, 5]);
        let (who, how, every_ms) = (leader(GROUP), Down::Process, 200);
        self.add(500, 9000, Fault::Resets { who, every_ms });
        for at in (11_000..41_000).step_by(2500) {
            let (at, long) = (at + self.draw.between(0, 100), self.draw.between(400, 1000));
            self.add(at, long, Fault::Down { who, how });
        }
    }

    /// A follower is away for a short time, again and again. The log is kept for it, and it is
    /// served from the leader's disk.
    pub(super) fn absences(&mut self) {
        let options = &mut self.options;
        (options.patience_ms, options.kept_kib) = (60_000, 64 << 10);
        (options.no_snapshots, options.answered_ms) = (true, 5000);
        (options.load_ms, options.pause_ms) = (12_000, 40);
        (options.work, options.padding) = (Work::Mixed, 500);
        options.append_bytes = self.draw.pick(&[64, 1000]);
        for at in self.times(3500, 4500) {
            let (who, how) = (follower(GROUP), Down::Power);
            let long = self.draw.between(1000, 2000);
            self.add(at, long, Fault::Down { who, how });
        }
    }

    /// All members of each group are replaced, or move, one after the other. Leaders are cut off in
    /// the middle of it.
    pub(super) fn changing_members(&mut self) {
        self.options.ctrlers = self.draw.pick(&[1, 3]);
        (self.options.redis, self.options.pause_ms) = (2, 400);
        let groups = if self.options.ctrlers > 1 {
            0..=GROUP
        } else {
            GROUP..=GROUP
        };
        for group in groups {
            let moves = group == GROUP && self.draw.percent(35);
            for place in 1..=3 {
                let (at, who) = (1000 + (place - 1) * 6000, node(group, place));
                if moves {
                    self.add(at, 300, Fault::Readdress(who));
                    continue;
                }
                // Only one disk is lost while it counts.
                match place == 1 && self.draw.percent(50) {
                    true => self.add(at - 300, 300, Fault::Replace(who)),
                    false => self.add(at, 0, Fault::Remove(who)),
                }
                self.interrupt_change(at - 1, group);
                if self.draw.percent(60) {
                    let at = at + self.draw.between(0, 100) - 50;
                    let long = self.draw.between(900, 1800);
                    self.add(at, long, Fault::CutFromPeers(leader(group)));
                }
            }
        }
    }
}
