//! I32: beyond the lowest one that is served, a feature level rises only on an operator's word, and
//! when nobody is left behind by it.

use super::trace;
use ctrler_client::level::LOWEST_SERVED;
use std::collections::{BTreeMap, BTreeSet};
use world::{Event, Site};

#[derive(Default)]
struct Levels {
    /// The machine on which each member runs: by group and node, the id in its flags.
    machines: BTreeMap<(u64, u64), u64>,
    /// The highest level that the last server on each machine reads, by group and id.
    reads: BTreeMap<(u64, u64), u64>,
    /// The groups that have entered a configuration.
    joined: BTreeSet<u64>,
    /// The level of the controllers.
    cluster: u64,
    /// An operator has asked for a higher one.
    asked: bool,
}

/// Installs the check on the trace of this run.
pub(super) fn install() {
    let mut levels = Levels::default();
    trace::check(move |site, event| levels.judge(site, event));
}

impl Levels {
    fn judge(&mut self, Site { group, node }: Site, event: &Event) {
        let machine = || (group, *self.machines.get(&(group, node)).unwrap_or(&node));
        match *event {
            Event::Start(start) => drop(self.machines.insert((group, node), start.id)),
            Event::Build { reads } => drop(self.reads.insert(machine(), reads)),
            Event::Enter { .. } | Event::Skip { .. } => drop(self.joined.insert(group)),
            Event::Finish => self.asked = true,
            Event::Level { level, first } => {
                let reads = self.reads.get(&machine()).copied().unwrap_or(level);
                assert!(
                    reads >= level,
                    "I32: {group}/{node} comes to level {level}, and its build reads {reads}"
                );
                if group == 0 && level > self.cluster {
                    if !first && level > LOWEST_SERVED.into() {
                        self.may_rise(level);
                    }
                    self.cluster = level;
                }
                assert!(
                    level <= self.cluster.max(LOWEST_SERVED.into()),
                    "I32: group {group} comes to level {level} in a cluster of level {}",
                    self.cluster
                );
            }
            _ => {}
        }
    }

    fn may_rise(&self, level: u64) {
        assert!(
            self.asked,
            "I32: the cluster rises to level {level} by itself"
        );
        for ((group, id), reads) in &self.reads {
            assert!(
                *reads >= level || *group > 0 && !self.joined.contains(group),
                "I32: the cluster rises to level {level}, and server {id} of group {group} reads {reads}"
            );
        }
    }
}
