//! Focused plans in which the autopilot acts. They take minutes: it trusts a server after one.

use super::super::Drawing;
use super::super::templates::leader;
use super::node;
use crate::campaign::fault::{Fault, Mode, Order, Target};
use crate::campaign::plan::{SPARES, Spare};

/// From then on, spares that were never down are trusted (ms).
const TRUSTED: u64 = 64_000;

pub(super) fn tune(mode: Mode, replace_after_ms: u64) -> Fault {
    Fault::Order(Order::Tune(mode, replace_after_ms))
}

impl Drawing {
    /// A cluster under a light load.
    pub(super) fn light(&mut self, groups: u64, ctrlers: u64) {
        self.groups(groups);
        let options = &mut self.options;
        (options.ctrlers, options.right_clocks) = (ctrlers, true);
        (options.clients, options.pause_ms, options.load_ms) = (2, 1500, 150_000);
        (options.shards, options.keys) = (12, 16);
    }

    /// Returns for how long a member may be gone.
    fn piloted(&mut self, groups: u64) -> u64 {
        let ctrlers = self.draw.pick(&[1, 3, 3]);
        self.light(groups, ctrlers);
        let after = self.draw.pick(&[10_000, 20_000, 20_000, 30_000]);
        let dry_ms = self.draw.pick(&[0, 0, TRUSTED + 10_000]);
        if dry_ms > 0 {
            self.add(0, 0, tune(Mode::Dry, after));
        }
        self.add(dry_ms, 0, tune(Mode::On, after));
        after
    }

    pub(super) fn spare(&mut self, zone: u64, is_controller: bool) -> &mut Spare {
        self.options.spares.push(Spare {
            zone,
            is_beside_members: self.draw.percent(30),
            is_controller,
            is_small: false,
        });
        self.options.spares.last_mut().expect("it was added")
    }

    fn some_member(&mut self) -> Target {
        node(self.group(), self.draw.between(1, 3))
    }

    /// A server is not heard for a while, in one of several ways.
    pub(super) fn absence(&mut self, at: u64, for_ms: u64, who: Target) {
        let fault = match self.draw.between(0, 5) {
            0 => Fault::Isolate(who),
            1 => Fault::Pause(who),
            _ => {
                let how = self.down();
                Fault::Down { who, how }
            }
        };
        self.add(at, for_ms, fault);
    }

    pub(super) fn drain(&mut self, at: u64, zone: u64, for_ms: Option<u64>) {
        let (_, machine) = self.options.location(1, zone);
        let order = Order::Drain(machine, for_ms);
        self.add(at, 0, Fault::Order(order));
    }

    /// Members die, lose their disks and are away, while spares, controllers and an operator make
    /// trouble too.
    pub(super) fn repairs(&mut self) {
        let groups = self.draw.pick(&[1, 2, 2, 4]);
        let after = self.piloted(groups);
        let lacking = self.draw.between(1, 12);
        for zone in (1..=3).filter(|zone| *zone != lacking) {
            for is_small in [false, self.draw.percent(20)] {
                self.spare(zone, false).is_small = is_small;
            }
            if self.options.ctrlers > 1 {
                self.spare(zone, true);
            }
        }
        // A group can stand one loss for good. Those of four groups come together.
        let together = self.draw.between(30_000, 80_000);
        for group in u64::from(self.options.ctrlers == 1)..=groups {
            let (who, how) = (node(group, self.draw.between(1, 3)), self.down());
            let at = self.draw.between(10_000, 100_000);
            match self.draw.between(0, 4) {
                _ if groups == 4 && group > 0 => {
                    let who = node(group, 1 + group % 3);
                    self.add(together, 0, Fault::Dies { who, how });
                }
                0 | 1 => self.add(at, 0, Fault::Dies { who, how }),
                2 => {
                    self.add(at / 2, 1000, Fault::EmptyDisk(who));
                    self.add(at / 2 + 50_000, 1000, Fault::EmptyDisk(who));
                }
                _ => {}
            }
            self.interrupt_change(TRUSTED.max(at + after) - 2000, group);
        }
        // The first is over before others get in its way.
        self.episode(TRUSTED, after);
        for _ in 0..self.draw.between(1, 2) {
            let at = self.draw.between(TRUSTED + after, 120_000);
            self.episode(at, after);
        }
        // A second controller is away, after the first may have been replaced.
        if self.options.ctrlers > 1 && self.draw.percent(50) {
            self.absence(TRUSTED - after, after + 8000, node(0, 1));
            self.absence(TRUSTED + 20_000, after + 12_000, node(0, 2));
        }
    }

    /// One of the situations in which the autopilot must hold back. `after` is its patience.
    fn episode(&mut self, at: u64, after: u64) {
        let (who, how) = (self.some_member(), self.down());
        let long = self.draw.between(after / 2, after + 20_000);
        match self.draw.between(0, 11) {
            // It returns during its repair.
            0 | 9 => return self.absence(at, after + 3000 + long / 10, who),
            // All members are down, and one of them stays away a little longer.
            1 | 10 | 11 => {
                for group in 1..=self.options.groups {
                    for who in [1, 2, 3].map(|place| node(group, place)) {
                        self.add(at, after + 5000, Fault::Down { who, how });
                    }
                }
                let who = node(1, 1);
                return self.add(at, after + 5000 + long, Fault::Down { who, how });
            }
            // Whoever plans is away while it counts.
            2 => self.absence(at + after / 3, after + 5000, leader(0)),
            3 => {
                let spare = self.draw.between(1, self.options.spares.len() as u64);
                let who = node(SPARES, spare);
                self.add(at - 20_000, 8000, Fault::Down { who, how });
            }
            4 => {
                for _ in 0..self.draw.between(1, 2) {
                    let down_ms = self.draw.pick(&[3000, after + 10_000]);
                    self.add(0, 130_000, Fault::NextSpareFails { down_ms });
                }
            }
            5 => {
                let mode = self.draw.pick(&[Mode::Dry, Mode::Dry, Mode::Off]);
                self.add(at + after / 2, 0, tune(mode, after));
                self.add(at + after + 15_000, 0, tune(Mode::On, after));
            }
            6 => (1..=3).for_each(|zone| self.drain(at - 3000, zone, Some(after + 15_000))),
            7 => {
                for node in [4, 4, 4, 5] {
                    let (late, group) = (self.draw.between(0, 12_000), who.group);
                    self.add(at + after + late, 0, Fault::RemoveLearner { group, node });
                }
            }
            _ => self.add(at, after + 20_000, Fault::CrashLoop { who, times: 5 }),
        }
        self.absence(at, after + 20_000, who);
    }

    /// Spares form groups and take shards, and a machine is drained, while servers restart.
    pub(super) fn growth(&mut self) {
        let groups = self.draw.between(1, 2);
        let after = self.piloted(groups);
        self.options.load_ms = 190_000;
        for zone in (1..=3).cycle().take(self.draw.pick(&[4, 6, 7, 7])) {
            self.spare(zone, false);
        }
        // Two orders meet at the controllers, or the second group comes when shards have moved.
        let first = self.draw.between(5000, TRUSTED);
        for at in [first, self.draw.pick(&[first, 110_000, 110_000])] {
            self.add(at, 0, Fault::Order(Order::AddGroup));
        }
        for shard in 0..self.draw.pick(&[0, 1, 3]) {
            let (at, group) = (self.draw.between(2000, 50_000), self.kv_group());
            self.add(at, 0, Fault::Move { shard, group });
        }
        if self.draw.percent(50) {
            let (at, zone) = (self.draw.between(5000, 120_000), self.draw.between(1, 3));
            self.drain(at, zone, None);
        }
        for _ in 0..self.draw.between(1, 4) {
            let spare = node(
                SPARES,
                self.draw.between(1, self.options.spares.len() as u64),
            );
            let all = [self.some_member(), self.some_member(), leader(0), spare];
            let (who, at) = (self.draw.pick(&all), self.draw.between(20_000, 150_000));
            let long = self.draw.between(2000, after + 4000);
            self.absence(at, long, who);
        }
    }
}
