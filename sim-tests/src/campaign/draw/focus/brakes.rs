//! Focused plans that bring the autopilot before its brakes, one after the other. Random faults
//! seldom do: each brake needs a fitting spare, and nothing else that holds the repair back.

use super::super::Drawing;
use super::autopilot::tune;
use super::node;
use crate::campaign::fault::{Down, Fault, Mode};
use crate::campaign::plan::SPARES;

impl Drawing {
    pub(super) fn brakes(&mut self) {
        match self.draw.percent(50) {
            true => self.many_at_once(),
            false => self.one_at_a_time(),
        }
    }

    /// Two spares in each of these zones.
    fn stock(&mut self, zones: &[u64]) {
        for zone in zones.repeat(2) {
            self.spare(zone, false);
        }
    }

    /// About this second.
    fn about(&mut self, second: u64) -> u64 {
        1000 * second + self.draw.between(0, 1000)
    }

    /// The disks of all spares are slow, so a copy lasts for several surveys.
    fn slow_copies(&mut self, at: u64, for_ms: u64) {
        for spare in 1..=self.options.spares.len() as u64 {
            let (who, percent) = (node(SPARES, spare), 100);
            self.add(at, for_ms, Fault::DiskStall { who, percent });
        }
    }

    /// An outage, a planner that stands still, and four deaths together.
    fn many_at_once(&mut self) {
        self.stock(&[1, 2, 3]);
        self.light(4, 1);
        self.options.load_ms = 180_000;
        self.add(0, 0, tune(Mode::On, 30_000));

        let (at, how) = (self.about(30), self.down());
        for (group, place) in [1, 2].into_iter().flat_map(|id| [1, 2, 3].map(|n| (id, n))) {
            let late = if (group, place) == (1, 1) { 14_000 } else { 0 };
            let who = node(group, place);
            self.add(at, 38_000 + late, Fault::Down { who, how });
        }

        let (at, who, how) = (self.about(85), node(3, 3), self.down());
        self.add(at, 45_000, Fault::Down { who, how });
        self.add(at + 14_000, 25_000, Fault::Pause(node(0, 1)));

        let (at, how) = (self.about(135), Down::Power);
        for group in 1..=4 {
            let who = node(group, 1 + group % 3);
            self.add(at, 0, Fault::Dies { who, how });
        }
        self.slow_copies(at + 25_000, 18_000);
    }

    /// A member returns during its repair, its successor is removed late, two controllers go, a
    /// member dies while its machine is drained for a while, and one starts empty twice.
    fn one_at_a_time(&mut self) {
        self.stock(&[2, 3]);
        self.light(3, 3);
        self.add(0, 0, tune(Mode::On, 20_000));

        for zone in [1, 2] {
            self.spare(zone, true);
        }
        let (at, who, how) = (self.about(20), node(0, 1), self.down());
        self.add(at, 0, Fault::Dies { who, how });
        let at = self.about(85);
        self.absence(at, 40_000, node(0, 2));

        let (at, who, how) = (self.about(52), node(1, 2), self.down());
        let long = self.draw.between(22_000, 25_000);
        self.add(at, long, Fault::Down { who, how });
        self.slow_copies(at + 18_000, 12_000);
        for second in [self.draw.pick(&[78, 84, 90]), 100] {
            let (at, group) = (self.about(second), 1);
            self.add(at, 0, Fault::RemoveLearner { group, node: 4 });
        }

        let (at, who, how) = (self.about(95), node(2, 3), self.down());
        self.drain(at - 3000, 3, Some(40_000));
        self.add(at, 0, Fault::Dies { who, how });

        // Its zone has no spare, which would take its place first.
        for second in [5, 60] {
            let at = self.about(second);
            self.add(at, 1000, Fault::EmptyDisk(node(3, 1)));
        }
    }
}
