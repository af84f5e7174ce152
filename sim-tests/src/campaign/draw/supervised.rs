//! Supervised plans: machines that run `holdfast start` found a cluster and grow it, under faults.

use super::Drawing;
use crate::campaign::fault::{Down, Fault};
use crate::campaign::plan::Options;
use crate::campaign::supervised::{LISTED, Naming, Step, Supervised};
use std::collections::BTreeSet;

impl Drawing {
    pub(super) fn supervised(&mut self) {
        let over_budget = self.draw.percent(12);
        let later = match over_budget {
            true => 0,
            false => self.draw.pick(&[0, 0, 1, 1, 2, 3, 3]),
        };
        let namings = [Naming::HostName, Naming::Ip, Naming::Ip, Naming::Flag];
        let supervised = Supervised {
            begins_alone: self.draw.percent(45),
            later: (0..later).map(|_| self.draw.pick(&namings)).collect(),
            replace_after_s: self.draw.pick(&[10, 10, 20, 40]),
        };
        self.options = Options {
            focus: "supervised".into(),
            groups: 1,
            joined: 1,
            clients: 4,
            pause_ms: 600,
            load_ms: if later > 0 { 90_000 } else { 70_000 },
            latency_ms: self.draw.pick(&[(1, 2), (1, 10)]),
            small_limits: self.draw.percent(70),
            over_budget,
            supervised: Some(supervised.clone()),
            ..Options::default()
        };
        let complete_ms = self.starts(&supervised);
        let machines = supervised.machines();
        if over_budget {
            self.two_wipes(complete_ms);
        } else if machines == 2 * LISTED && self.draw.percent(70) {
            let at_ms = self.draw.between(complete_ms, 30_000);
            self.add(at_ms, 0, Fault::Machine(Step::AddGroup));
        } else if machines > LISTED && self.draw.percent(70) {
            let machine = 1 + self.draw.index(LISTED);
            let step = self.draw.pick(&[Step::Dies(machine), Step::Drain(machine)]);
            let at_ms = self.draw.between(complete_ms, 50_000);
            self.add(at_ms, 0, Fault::Machine(step));
        }
        // Founding takes a second or two, and growing from one machine some more.
        let busy_ms = if supervised.begins_alone {
            12_000
        } else {
            2500
        };
        for _ in 0..self.draw.pick(&[2, 5, 8, 12]) {
            match self.draw.percent(40) {
                true => {
                    let at_ms = complete_ms + self.draw.below(busy_ms);
                    self.machine_fault(at_ms, LISTED);
                }
                false => {
                    let at_ms = self.at();
                    self.machine_fault(at_ms, machines);
                }
            }
        }
        let families = BTreeSet::from_iter(self.events.iter().map(|it| it.fault.family()));
        self.options.families = families.into_iter().map(str::to_owned).collect();
    }

    /// Starts all machines. Returns when the last of the listed ones starts.
    fn starts(&mut self, supervised: &Supervised) -> u64 {
        let spread_ms = self.draw.pick(&[10, 1000, 6000]);
        let (mut from_ms, mut complete_ms) = (0, 0_u64);
        for machine in 1..=LISTED {
            let at_ms = match machine == 1 && supervised.begins_alone {
                true => {
                    from_ms = self.draw.between(0, 6000);
                    from_ms
                }
                false => from_ms + self.draw.below(spread_ms),
            };
            complete_ms = complete_ms.max(at_ms);
            self.add(at_ms, 0, Fault::Machine(Step::Start(machine)));
        }
        for machine in LISTED + 1..=supervised.machines() {
            let at_ms = self.draw.below(complete_ms + 10_000);
            self.add(at_ms, 0, Fault::Machine(Step::Start(machine)));
        }
        complete_ms
    }

    /// Two listed machines come back empty while the third is down.
    fn two_wipes(&mut self, complete_ms: u64) {
        let at_ms = complete_ms + self.draw.between(3000, 15_000);
        let survivor = 1 + self.draw.index(LISTED);
        for machine in 1..=LISTED {
            let (for_ms, step) = match machine == survivor {
                true => (8000, Step::Restart(machine, Down::Power)),
                false => (self.draw.between(1, 2000), Step::Wipe(machine)),
            };
            self.add(at_ms, for_ms, Fault::Machine(step));
        }
    }

    /// Adds a fault of one of the first so many machines, or a partition of them.
    fn machine_fault(&mut self, at_ms: u64, machines: usize) {
        let machine = 1 + self.draw.index(machines);
        let downs = [Down::Power, Down::Silent, Down::Process, Down::Graceful];
        let step = match self.draw.below(100) {
            0..35 => Step::Restart(machine, self.draw.pick(&downs)),
            35..60 => Step::Partition(self.draw.between(1, (1 << machines) - 2)),
            60..70 => Step::Wipe(1),
            70..82 => Step::Wipe(machine),
            82..93 => Step::NewIp(machine),
            _ => Step::Clone(machine),
        };
        let longest_ms = self.draw.pick(&[300, 3000, 3000, 30_000]);
        let for_ms = match step {
            Step::Clone(_) => 0,
            _ => self.draw.between(1, longest_ms),
        };
        self.add(at_ms, for_ms, Fault::Machine(step));
    }
}
