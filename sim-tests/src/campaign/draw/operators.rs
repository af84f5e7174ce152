//! What operators do to the members of groups: they replace one whose directory is lost, remove one
//! that runs, tell a group that one has another address, and hand leadership over. They also
//! cancel moves, and try the autopilot out.

use super::Drawing;
use super::templates::leader;
use crate::campaign::fault::{Fault, Member, Mode, Moment, Order, Target};

impl Drawing {
    /// Adds a dry run, which must change nothing, and cancels some of a plan's moves.
    pub(super) fn orders(&mut self) {
        if self.is_exact() || self.options.spared != 0 {
            return;
        }
        if self.draw.percent(25) {
            self.add(0, 0, Fault::Order(Order::Tune(Mode::Dry, 10_000)));
        }
        // A stranger's word that a shard has arrived counts only without other faults.
        let has_moves = self.events.iter().any(|e| e.fault.family() == "shards");
        if has_moves && self.options.focus != "false arrivals" && self.draw.percent(35) {
            let every_ms = self.draw.pick(&[300, 1500, 4000]);
            self.add(0, self.busy_ms(), Fault::Cancels { every_ms });
        }
    }

    /// Adds some, in half of the seeds.
    pub(super) fn operators(&mut self) {
        if self.options.over_budget || !self.draw.percent(50) {
            return;
        }
        self.options.families.push("members".to_owned());
        for _ in 0..self.draw.between(1, 4) {
            let (at, group) = (self.at(), self.group());
            let node = self.draw.between(1, self.members(group));
            let for_ms = self.draw.between(100, 10_000);
            let who = Target {
                group,
                member: Member::Node(node),
            };
            // A group can stand the loss of one member at a time.
            let admits = self.draw.percent(70) && self.members(group) > 2 && self.spoil(group);
            if !admits {
                self.add(at, for_ms, Fault::HandOver { group });
                continue;
            }
            let (for_ms, fault) = match self.draw.between(0, 5) {
                0 | 1 => (for_ms, Fault::Replace(who)),
                2 | 3 => (for_ms, Fault::Readdress(who)),
                4 => (0, Fault::Remove(who)),
                _ => (0, Fault::Remove(leader(group))),
            };
            self.add(at, for_ms, fault);
            self.interrupt_change(at + for_ms, group);
        }
    }

    /// Members lose their power, or are suspended for longer than an election timeout, when they
    /// write a step of a change. A change takes milliseconds, so other faults seldom meet it.
    pub(super) fn interrupt_change(&mut self, at: u64, group: u64) {
        let moment = Moment::ChangesMembers;
        for _ in 0..self.draw.between(0, 4) {
            // Each member writes each step, and a replacement has three.
            let skip = self.draw.between(0, 3 * self.members(group));
            let still_ms = self.draw.between(1000, 3000);
            let fault = match self.draw.percent(50) {
                true => Fault::PowerOffWhen {
                    group,
                    moment,
                    skip,
                },
                false => Fault::PauseWhen {
                    group,
                    moment,
                    skip,
                    still_ms,
                },
            };
            self.add(at, 15_000, fault);
        }
    }
}
