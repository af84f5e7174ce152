//! Focused plans about disks that hang, fail, fill up, rot, or lose their power.

use super::super::Drawing;
use super::super::templates::{follower, leader};
use super::{GROUP, node};
use crate::campaign::fault::{DiskOp, Down, Fault, Part, Sickness, Target};
use crate::campaign::plan::Work;

impl Drawing {
    fn any_member(&mut self) -> Target {
        node(GROUP, self.draw.between(1, 3))
    }

    /// Values that fill several sectors, written all the time.
    fn long_values(&mut self) {
        (self.options.work, self.options.pause_ms) = (Work::Mixed, 50);
        self.options.padding = self.draw.pick(&[500, 4000]);
    }

    /// The power fails inside writes of the log, and inside the recovery that follows a crash.
    pub(super) fn recovery(&mut self) {
        self.long_values();
        (self.options.small_limits, self.options.load_ms) = (false, 20_000);
        let who = self.any_member();
        for at in self.times(550, 650) {
            let fault = match self.draw.percent(70) {
                true => Fault::PowerOffInRecovery {
                    who,
                    nth: self.draw.between(8, 17),
                },
                false => Fault::PowerOffInside {
                    who,
                    nth: self.draw.between(1, 4),
                },
            };
            self.add(at, 150, fault);
        }
    }

    /// The power fails inside flushes, merges and installs.
    pub(super) fn flushes(&mut self) {
        self.long_values();
        self.options.load_ms = 10_000;
        let overloaded = self.draw.percent(50);
        if overloaded {
            // Entries arrive faster than they are flushed.
            (self.options.padding, self.options.clients) = (30_000, 5);
            self.options.disk_us = (1000, 20_000);
        }
        for place in 1..=3 {
            // The first flush creates the state file.
            for at in [0].into_iter().chain(self.times(1500, 2500)) {
                let (who, nth) = (node(GROUP, place), self.draw.between(1, 100));
                self.add(at, 1000, Fault::PowerOffInside { who, nth });
            }
        }
        if !overloaded && self.draw.percent(50) {
            self.installs();
        }
    }

    /// Prolongs the load. A follower misses so much that it needs a snapshot, and the power fails
    /// while it switches to that.
    fn installs(&mut self) {
        // Otherwise a start would not read the segments from before the snapshot.
        self.options.recover_kib = 64;
        for _ in 0..3 {
            let at = self.options.load_ms;
            let (who, how) = (follower(GROUP), Down::Power);
            self.add(at, 1000, Fault::Down { who, how });
            let fault = self.power_off_inside_install(GROUP);
            self.add(at + 1000, 1000, fault);
            self.options.load_ms += 2000;
        }
    }

    /// Operations of a disk fail, or find it full. Then the process dies, or the power fails.
    pub(super) fn disk_errors(&mut self) {
        self.long_values();
        self.options.small_limits = self.draw.percent(30);
        self.options.disk_kib = self.draw.pick(&[0, 64 << 10]);
        let who = self.any_member();
        for at in self.times(1500, 1800) {
            let nth = self.draw.between(1, 4);
            let fault = match self.draw.between(0, 3) {
                0 => Fault::DiskFull {
                    who,
                    left: self.draw.between(0, 6000),
                },
                1 => Fault::DiskError {
                    who,
                    op: DiskOp::Write,
                    nth,
                },
                _ => Fault::DiskError {
                    who,
                    op: DiskOp::Sync,
                    nth,
                },
            };
            self.add(at, 400, fault);
            let how = Down::Power;
            self.add(at + 1100, 100, Fault::Down { who, how });
        }
    }

    /// Writes of several terms queue up behind one that hangs, and then share a sync. In the end
    /// all disks hang, so that the leader has nobody to hand over to.
    pub(super) fn hanging_disks(&mut self) {
        let options = &mut self.options;
        (options.clients, options.keys, options.pause_ms) = (8, 16, 300);
        options.small_limits = self.draw.percent(25);
        options.uncommitted_kib = self.draw.pick(&[0, 8]);
        let percent = 100;
        for at in self.times(4000, 4500) {
            let (who, by_ms) = (leader(GROUP), self.draw.between(2500, 3800));
            self.add(
                at,
                200,
                Fault::DiskHang {
                    who,
                    percent,
                    by_ms,
                },
            );
            if self.draw.percent(70) {
                self.add(at, 1000, Fault::CutFromPeers(who));
            }
        }
        let (at, by_ms) = (self.options.load_ms + 2000, 7000);
        self.hang_all_disks(GROUP, at, by_ms);
        self.options.load_ms = at + by_ms;
    }

    /// One job of the leader's disk hangs for long: a write of the log, or a flush. The others take
    /// over.
    pub(super) fn stuck_state(&mut self) {
        (self.options.work, self.options.padding) = (Work::Mixed, 60_000);
        (self.options.load_ms, self.options.answered_ms) = (22_000, 17_000);
        let (who, percent, by_ms) = (leader(GROUP), 10, 25_000);
        self.add(
            1000,
            1500,
            Fault::DiskHang {
                who,
                percent,
                by_ms,
            },
        );
    }

    /// One member after the other has a full, a slow and a hanging disk, and recovers.
    pub(super) fn sick_disks(&mut self) {
        const LONG: u64 = 25_000;
        let options = &mut self.options;
        (options.ctrlers, options.latency_ms, options.pause_ms) = (3, (1, 2), 500);
        (options.load_ms, options.answered_ms) = (3 * LONG + 2000, 10_000);
        // Small limits keep less free than one flush takes.
        options.small_limits = false;
        let mut kinds = [Sickness::Full, Sickness::Slow, Sickness::Hangs];
        kinds.swap(0, self.draw.between(0, 1) as usize);
        for (turn, how) in (0..).zip(kinds) {
            let group = self.draw.pick(&[0, GROUP, GROUP]);
            let who = self.draw.pick(&[leader(group), follower(group)]);
            self.add(1000 + turn * LONG, LONG, Fault::SickDisk { who, how });
        }
    }

    /// One disk of every group is damaged, and then the group needs that member's vote.
    pub(super) fn damaged_disks(&mut self) {
        self.long_values();
        self.groups(3);
        (self.options.shards, self.options.keys) = (3, 12);
        self.options.load_ms = 11_000;
        for group in 1..=3 {
            let who = node(group, self.draw.between(1, 3));
            if group == GROUP {
                let fault = match self.draw.percent(70) {
                    true => Fault::OldDisk(who),
                    false => Fault::EmptyDisk(who),
                };
                self.add(500, 1000, fault);
                continue;
            }
            let (at, place) = (self.draw.between(3000, 5000), self.draw.next_u64());
            let (part, empty) = (Part::State, self.draw.percent(50));
            match self.draw.between(0, 3) {
                0 => self.add(
                    at,
                    1000,
                    Fault::LostFile {
                        who,
                        part,
                        at: place,
                        empty,
                    },
                ),
                1 => {
                    let fault = self.damage_to(who);
                    self.add(at, 1000, fault);
                }
                _ => {
                    let part = self.draw.pick(&[Part::Log, Part::State]);
                    self.add(at + 5, 0, Fault::Decay { who, part });
                    let how = Down::Power;
                    self.add(at, 1000, Fault::Down { who, how });
                }
            }
            let (who, how) = (leader(group), Down::Process);
            let at = at + 1000 + self.draw.between(0, 100);
            self.add(at, 1500, Fault::Down { who, how });
        }
    }

    /// The leader's disk rots while it keeps the log for a follower that is away.
    pub(super) fn decay(&mut self) {
        self.long_values();
        let options = &mut self.options;
        (options.patience_ms, options.kept_kib) = (600_000, 64 << 10);
        (options.load_ms, options.padding) = (6000, 12_000);
        let (who, how) = (follower(GROUP), Down::Power);
        self.add(1000, 4000, Fault::Down { who, how });
        let (who, part) = (
            leader(GROUP),
            self.draw.pick(&[Part::Log, Part::Log, Part::Any]),
        );
        self.add(4500, 0, Fault::Decay { who, part });
    }

    /// A client fills the disks while a member is away or loses its state, so a snapshot has little
    /// space on both sides.
    pub(super) fn full_disks(&mut self) {
        let options = &mut self.options;
        options.filler_bytes = 16_000;
        options.small_limits = self.draw.percent(50);
        options.uneven_disks = self.draw.percent(50);
        options.disk_kib = match options.uneven_disks {
            true => 9 << 10,
            false => self.draw.pick(&[6 << 10, 9 << 10]),
        };
        options.load_ms = 12_000;
        let (who, at) = (self.any_member(), self.draw.between(500, 5000));
        let (part, empty, how) = (Part::State, false, Down::Power);
        match self.draw.between(0, 2) {
            0 => self.add(
                at,
                200,
                Fault::LostFile {
                    who,
                    part,
                    at,
                    empty,
                },
            ),
            1 => self.add(at, 4000, Fault::Down { who, how }),
            _ => {
                for at in self.times(1000, 2000) {
                    let (who, nth) = (self.any_member(), self.draw.between(1, 200));
                    self.add(at, 600, Fault::PowerOffInside { who, nth });
                }
            }
        }
    }
}
