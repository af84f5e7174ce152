//! Focused plans in which all first servers are replaced, in any rhythm.

use super::super::Drawing;
use super::node;
use crate::campaign::fault::{Down, Fate, Fault};
use crate::campaign::plan::SPARES;

impl Drawing {
    /// One of the first servers keeps running and meets no fault, so that all have somebody to ask.
    pub(super) fn successions(&mut self) {
        self.groups(2);
        let options = &mut self.options;
        (options.ctrlers, options.shards, options.keys) = (3, 4, 8);
        // With long pauses, clients are idle through most of it.
        options.pause_ms = self.draw.pick(&[200, 200, 15_000]);
        let spared = (self.draw.between(0, 2), self.draw.between(1, 3));
        for group in 0..=2 {
            let (mut at, apart) = (
                self.draw.between(2000, 8000),
                self.draw.pick(&[0, 500, 3000]),
            );
            let dies = Fate::Dies(self.draw.pick(&[Down::Power, Down::Silent]));
            let usual = self
                .draw
                .pick(&[Fate::Runs, Fate::Runs, dies, dies, Fate::Emptied]);
            for old in 1..=3 {
                let fate = match self.draw.pick(&[usual, usual, usual, Fate::Runs, dies]) {
                    _ if (group, old) == spared => Fate::Runs,
                    // Three would begin another group of that number, which no check tells apart.
                    Fate::Emptied if old == 3 => dies,
                    fate => fate,
                };
                self.options.successors.push(group);
                let by = self.options.successors.len() as u64;
                self.add(
                    at,
                    0,
                    Fault::Succeed {
                        node: old,
                        by,
                        fate,
                    },
                );
                // It misses its own removal.
                if (group, old) != spared && self.draw.percent(20) {
                    let long = self.draw.between(2000, 9000);
                    self.add(at - 500, long, Fault::Isolate(node(group, old)));
                }
                if self.draw.percent(20) {
                    let (who, how, when) = (node(SPARES, by), self.down(), self.at());
                    self.add(when, 1500, Fault::Down { who, how });
                }
                at += self.draw.between(0, apart);
            }
        }
        for _ in 0..3 {
            let (at, shard, group) = (self.at(), self.shard(), self.kv_group());
            self.add(at, 0, Fault::Move { shard, group });
        }
    }
}
