//! Focused plans about configurations and moving shards.

use super::super::Drawing;
use super::super::templates::leader;
use super::{late, node};
use crate::campaign::fault::{Down, Fault, Moment, Scope};
use crate::campaign::plan::Work;

impl Drawing {
    /// Two groups, and shards that take many chunks.
    fn many_chunks(&mut self) {
        self.groups(2);
        let options = &mut self.options;
        (options.work, options.keys) = (Work::Mixed, 16);
        (options.chunk_bytes, options.redis) = (128, 2);
    }

    fn shuttle(&mut self, shard: u32, every_ms: u64) {
        let (a, b) = (1, 2);
        self.always(Fault::BackAndForth {
            shard,
            a,
            b,
            every_ms,
        });
    }

    /// Shards move back and forth, while members of both groups restart and their messages to each
    /// other are late by several moves.
    pub(super) fn moves(&mut self) {
        self.many_chunks();
        for shard in 0..self.options.shards {
            let every_ms = self.draw.between(800, 2500);
            self.shuttle(shard, every_ms);
        }
        if self.draw.percent(50) {
            self.always(late(Scope::Groups, 0, 500));
        }
        for at in self.times(1000, 2500) {
            let group = self.kv_group();
            let (moment, skip) = (Moment::Shard, self.draw.between(0, 3));
            let (who, how) = (leader(group), Down::Process);
            match self.draw.between(0, 4) {
                4 => {
                    for who in [1, 2, 3].map(|place| node(group, place)) {
                        self.add(at, 900, Fault::Down { who, how });
                    }
                }
                0 => self.add(
                    at,
                    1000,
                    Fault::PowerOffWhen {
                        group,
                        moment,
                        skip,
                    },
                ),
                1 => self.add(at, 200, Fault::Down { who, how }),
                2 => self.add(at, 0, Fault::HandOver { group }),
                _ => self.add(at, 900, Fault::Rolling { group }),
            }
        }
        // A release times out, and is in the log twice. For that the disks must begin to hang while
        // the shard is pulled, which a slow network makes likely.
        if self.draw.percent(30) {
            self.options.latency_ms = (10, 40);
            let (group, at) = (self.kv_group(), self.draw.between(3000, 12_000));
            // Among long pulls and restarts it still hardly ever happens.
            if self.draw.percent(50) {
                self.options.chunk_bytes = 0;
                self.events.retain(|event| event.fault.family() == "shards");
            }
            self.hang_all_disks(group, at, 9000);
        }
    }

    /// A stranger says that a shard has arrived while it is on its way. Nothing else happens: an
    /// old owner that cannot ask the new one believes the controllers.
    pub(super) fn false_arrivals(&mut self) {
        self.many_chunks();
        // Each group always keeps a shard, as the stranger says.
        (self.options.shards, self.options.load_ms) = (4, 6000);
        (self.options.latency_ms, self.options.pause_ms) = ((1, 10), 50);
        self.shuttle(0, 1000);
        self.always(Fault::FalseArrival { shard: 0 });
    }

    /// Many joins, leaves and moves among groups of one member. These are away for several
    /// configurations, and their reports are late.
    pub(super) fn configurations(&mut self) {
        let options = &mut self.options;
        (options.groups, options.replicas) = (self.draw.between(2, 4), 1);
        options.shards = self.draw.pick(&[2, 4, 10]);
        (options.keys, options.redis) = (8, 2);
        if self.draw.percent(50) {
            self.always(late(Scope::Groups, 0, 1500));
        }
        for at in self.times(100, 700) {
            let (shard, group, shutdown) = (self.shard(), self.kv_group(), self.draw.percent(20));
            let (who, how) = (node(group, 1), Down::Power);
            match self.draw.between(0, 9) {
                0..=2 => self.add(at, 0, Fault::Join(vec![group])),
                3..=5 => self.add(
                    at,
                    0,
                    Fault::Leave {
                        groups: vec![group],
                        shutdown,
                    },
                ),
                6..=8 => self.add(at, 0, Fault::Move { shard, group }),
                _ => self.add(at, 1500, Fault::Down { who, how }),
            }
        }
    }
}
