//! Independent faults: each family that is on adds events at a random rate, each with its own time
//! and length.

use super::{CROWDED, Drawing};
use crate::campaign::fault::{DiskOp, Down, FAMILIES, Fault, Member, Moment, Part, Scope, Target};

impl Drawing {
    fn on(&self, family: &str) -> bool {
        self.options.families.iter().any(|f| f == family)
    }

    fn who(&mut self) -> Target {
        let group = self.group();
        let member = match self.draw.between(0, 3) {
            0 | 1 => Member::Leader,
            2 => Member::Follower(self.draw.between(0, 1)),
            _ => Member::Node(self.draw.between(1, self.members(group))),
        };
        Target { group, member }
    }

    /// Draws the events of each family that is on.
    pub(super) fn independent(&mut self) {
        for family in FAMILIES {
            if !self.on(family) {
                continue;
            }
            // One event per this many seconds.
            let every = self.draw.between(2, 10);
            let count = (self.options.load_ms / 1000 / every).max(1);
            for _ in 0..count {
                let (for_ms, fault) = match *family {
                    "partition" => self.partition(),
                    "messages" => self.messages(),
                    "process" => self.process(),
                    "moment" => self.moment(),
                    "damage" => match self.damage() {
                        Some(drawn) => drawn,
                        None => continue,
                    },
                    "disk" => self.disk(),
                    "clock" => self.clock(),
                    _ => self.shards(),
                };
                let at_ms = self.at();
                self.add(at_ms, for_ms, fault);
            }
        }
    }

    fn partition(&mut self) -> (u64, Fault) {
        let long = self.draw.pick(&[300, 1000, 3000, 8000]);
        let for_ms = self.draw.between(long / 3, long);
        let group = self.group();
        let count = self.members(group);
        let a = self.draw.between(1, count);
        let b = 1 + a % count;
        let all = self.options.ctrlers + self.options.groups * self.options.replicas;
        let fault = match self.draw.between(0, 9) {
            0 | 1 => Fault::Isolate(self.who()),
            2 | 3 => Fault::OneWay {
                who: self.who(),
                hears: self.draw.percent(50),
            },
            4 => Fault::Split {
                group,
                side: self.draw.between(1, (1 << count) - 2),
            },
            5 => Fault::SplitAll {
                side: self.draw.between(1, (1 << all) - 2),
            },
            6 => Fault::Bridge { group, a, b },
            7 => Fault::Ring { group },
            8 => Fault::Flap {
                who: self.who(),
                every_ms: self.draw.between(200, 1200),
            },
            _ => Fault::Swizzle {
                group,
                every_ms: self.draw.between(50, 800),
            },
        };
        (for_ms, fault)
    }

    fn messages(&mut self) -> (u64, Fault) {
        let for_ms = self.draw.between(500, 15_000);
        let group = self.group();
        let count = self.members(group);
        let a = self.draw.between(1, count);
        let fault = match self.draw.between(0, 7) {
            0..=3 => Fault::Messages {
                scope: self
                    .draw
                    .pick(&[Scope::All, Scope::Members, Scope::Groups, Scope::Clients]),
                drop_ppm: self.draw.pick(&[0, 10_000, 100_000, 300_000]),
                duplicate_ppm: self.draw.pick(&[0, 50_000, 200_000]),
                delay_ppm: self.draw.pick(&[0, 100_000, 300_000]),
                latest_ms: self.draw.pick(&[20, 300, 2500, 6000]),
                reset_ppm: self.draw.pick(&[0, 2000, 20_000]),
                flip_ppm: self.draw.pick(&[0, 0, 1000]),
            },
            4 => Fault::SlowLink {
                group,
                a,
                b: 1 + a % count,
                by_ms: self.draw.between(50, 700),
            },
            5 => Fault::Latency {
                most_ms: self.draw.between(20, 400),
            },
            _ => Fault::HalfOpen(self.who()),
        };
        (for_ms, fault)
    }

    /// Fills links, in plans with other faults of messages and in those about moves.
    pub(super) fn rate_limits(&mut self) {
        let percent = match self.options.focus.as_str() {
            "" | CROWDED if self.on("messages") => 70,
            "moves" => 40,
            _ => return,
        };
        if self.is_exact() || !self.draw.percent(percent) {
            return;
        }
        for _ in 0..self.draw.between(1, 3) {
            let (mut who, mut peer) = (self.who(), None);
            // Entries take only the links from a leader.
            if self.members(who.group) > 1 && self.draw.percent(40) {
                who.member = Member::Leader;
                peer = Some(Member::Follower(self.draw.between(0, 1)));
            }
            let rate = self.draw.pick(&[4000, 20_000, 20_000, 100_000, 500_000]);
            let at_ms = self.draw.between(0, self.busy_ms() * 3 / 4);
            let for_ms = self.draw.between(1000, 8000).min(self.busy_ms() - at_ms);
            let (fault, spared) = (Fault::RateLimit { who, peer, rate }, self.options.spared);
            if spared == 0 || !fault.touches(spared) {
                self.add(at_ms, for_ms, fault);
            }
        }
    }

    pub(super) fn down(&mut self) -> Down {
        self.draw
            .pick(&[Down::Power, Down::Silent, Down::Process, Down::Graceful])
    }

    fn process(&mut self) -> (u64, Fault) {
        let for_ms = self.draw.between(100, 6000);
        let fault = match self.draw.between(0, 10) {
            10 => Fault::Stutter {
                who: self.who(),
                still_ms: self.draw.between(10, 250),
                goes_ms: self.draw.between(1, 60),
            },
            0..=3 => Fault::Down {
                who: self.who(),
                how: self.down(),
            },
            4 => Fault::PowerCut,
            5 | 6 => Fault::Pause(self.who()),
            7 => Fault::CrashLoop {
                who: self.who(),
                times: self.draw.between(2, 6),
            },
            _ => Fault::Rolling {
                group: self.group(),
            },
        };
        (for_ms, fault)
    }

    fn moment(&mut self) -> (u64, Fault) {
        const MOMENTS: &[Moment] = &[
            Moment::Leads,
            Moment::Stands,
            Moment::Votes,
            Moment::Writes,
            Moment::Synced,
            Moment::Acknowledges,
            Moment::Commits,
            Moment::Shard,
            Moment::Shard,
            Moment::Installs,
            Moment::Compacts,
            Moment::Starts,
        ];
        let fault = match self.draw.between(0, 7) {
            0..=2 => Fault::PowerOffWhen {
                group: self.group(),
                moment: self.draw.pick(MOMENTS),
                skip: self.draw.pick(&[0, 0, 1, 2, 5]),
            },
            3 | 4 => Fault::PauseWhen {
                group: self.group(),
                moment: self.draw.pick(MOMENTS),
                skip: self.draw.pick(&[0, 0, 1, 2, 5]),
                still_ms: self.draw.pick(&[100, 900, 2500, 5000]),
            },
            5 => Fault::PowerOffInside {
                who: self.who(),
                nth: self.draw.between(1, 40),
            },
            6 => Fault::PowerOffInsideWhen {
                group: self.group(),
                moment: self.draw.pick(&[
                    Moment::Resets,
                    Moment::Resets,
                    Moment::Installs,
                    Moment::Compacts,
                    Moment::Starts,
                    Moment::Votes,
                    Moment::Writes,
                ]),
                skip: self.draw.pick(&[0, 0, 1, 2, 5]),
                nth: self.draw.between(1, 20),
            },
            _ => Fault::LeaderChain {
                group: self.group(),
                back_ms: self.draw.between(200, 4000),
            },
        };
        (self.draw.between(2000, 8000), fault)
    }

    /// Damage to the disk of one member, at most once per group in a run.
    fn damage(&mut self) -> Option<(u64, Fault)> {
        let mut who = self.who();
        // A member by its id: the leader may be another member when the event begins.
        who.member = Member::Node(self.draw.between(1, self.members(who.group)));
        let fault = self.damage_to(who);
        let for_ms = self.draw.between(100, 5000);
        self.spoil(who.group).then_some((for_ms, fault))
    }

    pub(super) fn damage_to(&mut self, who: Target) -> Fault {
        let (part, at) = (
            self.draw
                .pick(&[Part::Log, Part::Log, Part::State, Part::Any]),
            self.draw.next_u64(),
        );
        match self.draw.between(0, 7) {
            0 => Fault::EmptyDisk(who),
            1 => Fault::OldDisk(who),
            2..=4 => Fault::Rot { who, part, at },
            5 => Fault::LostFile {
                who,
                part,
                at,
                empty: self.draw.percent(50),
            },
            _ => Fault::WrongBlock {
                who,
                part,
                at,
                stale: self.draw.percent(50),
            },
        }
    }

    fn disk(&mut self) -> (u64, Fault) {
        let who = self.who();
        let fault = match self.draw.between(0, 5) {
            0..=2 => Fault::DiskError {
                who,
                op: self.draw.pick(&[
                    DiskOp::Read,
                    DiskOp::Write,
                    DiskOp::Sync,
                    DiskOp::Sync,
                    DiskOp::Name,
                ]),
                nth: self.draw.between(1, 30),
            },
            3 => Fault::DiskFull {
                who,
                left: self.draw.between(0, 64 << 10),
            },
            _ => Fault::DiskStall {
                who,
                percent: self.draw.pick(&[5, 30, 90]),
            },
        };
        (self.draw.between(500, 6000), fault)
    }

    fn clock(&mut self) -> (u64, Fault) {
        let who = self.who();
        if self.draw.percent(30) {
            let by_ms = self.draw.pick(&[200, 5000, 100_000, 4_000_000]);
            return (0, Fault::ClockJump { who, by_ms });
        }
        let ppm = self.draw.pick(&[-300_000, -50_000, 50_000, 300_000]);
        (
            self.draw.between(3000, 30_000),
            Fault::ClockRate { who, ppm },
        )
    }

    fn shards(&mut self) -> (u64, Fault) {
        let (a, b) = (self.kv_group(), self.kv_group());
        let fault = match self.draw.between(0, 9) {
            0..=3 => Fault::Move {
                shard: self.shard(),
                group: a,
            },
            4 | 5 => Fault::Join(self.some_groups()),
            6 | 7 => Fault::Leave {
                groups: self.some_groups(),
                shutdown: self.draw.percent(30),
            },
            _ => {
                let (shard, every_ms) = (self.shard(), self.draw.between(20, 1500));
                return (
                    self.draw.between(1000, 6000),
                    Fault::BackAndForth {
                        shard,
                        a,
                        b,
                        every_ms,
                    },
                );
            }
        };
        (0, fault)
    }

    fn some_groups(&mut self) -> Vec<u64> {
        let set = self.draw.between(1, (1 << self.options.groups) - 1);
        (1..=self.options.groups)
            .filter(|g| set >> (g - 1) & 1 == 1)
            .collect()
    }
}
