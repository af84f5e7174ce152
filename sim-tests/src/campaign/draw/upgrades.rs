//! Upgrades from earlier releases.

use super::{CROWDED, Drawing};
use crate::campaign::fault::{Down, Fault, Member, Target};

impl Drawing {
    /// Some plans begin with the data of the first release. That needs room, and ends the calm.
    pub(super) fn first_release(&mut self) {
        let options = &self.options;
        let fits = options.focus != CROWDED && options.disk_kib == 0 && !self.is_exact();
        self.options.first_release = fits && !options.previous_release && self.draw.percent(50);
    }

    /// Adds an upgrade from the previous release to most mixed plans that change no members.
    pub(super) fn upgrades(&mut self) {
        let options = &self.options;
        let is_busy = options.over_budget || options.families.iter().any(|f| f == "members");
        if is_busy || options.spared != 0 || !self.draw.percent(60) {
            return;
        }
        self.options.families.push("upgrade".to_owned());
        self.options.previous_release = true;
        self.options.previous_level = self.draw.pick(&[4, 5]);
        // Nobody checks the builds of a group that is outside the cluster when its level rises.
        self.options.joined = self.options.groups;
        self.events
            .retain(|e| !matches!(e.fault, Fault::Leave { .. }));

        let groups = 0..=self.options.groups;
        let servers: Vec<(u64, u64)> = groups
            .flat_map(|group| (1..=self.members(group)).map(move |node| (group, node)))
            .collect();
        let load_ms = self.options.load_ms;
        let mut last_ms = 0;
        for (group, node) in servers {
            let member = Member::Node(node);
            let who = Target { group, member };
            let how = self
                .draw
                .pick(&[Down::Graceful, Down::Process, Down::Power]);
            let mut faults = vec![Fault::Upgrade { who, how }];
            if self.draw.percent(25) {
                faults.extend([Fault::Downgrade { who, how }, Fault::Upgrade { who, how }]);
            }
            let mut at_ms = self.draw.between(0, load_ms / 3);
            for fault in faults {
                let for_ms = self.draw.between(10, 1000);
                self.add(at_ms, for_ms, fault);
                at_ms += for_ms + self.draw.between(0, load_ms / 8);
                last_ms = last_ms.max(at_ms);
            }
        }
        // The operator begins too early in half of the plans, and keeps trying.
        let at_ms = match self.draw.percent(50) {
            true => self.draw.between(0, last_ms),
            false => last_ms + self.draw.between(0, 3000),
        };
        self.add(at_ms, load_ms, Fault::Finish);
    }
}
