//! When the groups of a run were at which feature level. What a client is promised depends on it.

use super::conditions::CALM;
use super::trace::{self, now_us};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::Event;
use world::sync::lock;

/// The levels of all groups over time. Cheap to clone.
#[derive(Clone, Default)]
pub struct LevelHistory {
    /// Until when each group has served below level 3 (µs), as one does that joins while a member
    /// is away. Its keys are in no transaction until then.
    below: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// When each server has first raised its level to 4 or above (µs), by its group and number.
    risen: Arc<Mutex<BTreeMap<(u64, u64), u64>>>,
}

impl LevelHistory {
    /// Records the levels from now on. To be called before any group joins.
    pub fn follow(&self) {
        let (below, risen) = (self.below.clone(), self.risen.clone());
        trace::check(move |site, event| match event {
            Event::Enter { .. } | Event::Skip { .. } => {
                _ = lock(&below).entry(site.group).or_insert(u64::MAX)
            }
            Event::Level {
                level: level @ 3..,
                first,
            } => {
                if *level >= 4 && !first {
                    (lock(&risen).entry((site.group, site.node))).or_insert_with(now_us);
                }
                let raised = |until: &mut u64| *until = now_us().min(*until);
                lock(&below)
                    .entry(site.group)
                    .and_modify(raised)
                    .or_insert(0);
            }
            _ => {}
        });
    }

    pub(super) fn is_level_3_since(&self, us: u64) -> bool {
        lock(&self.below).values().all(|until| *until < us)
    }

    /// Whether some servers may have known of level 4 during this time, and others not, in a
    /// cluster that began below it.
    pub(super) fn rises_to_level_4(&self, from: u64, until: u64) -> bool {
        let risen = lock(&self.risen);
        let is_felt = |at: &u64| from < at + CALM.as_micros() as u64;
        risen.values().any(|at| *at <= until) && risen.values().any(is_felt)
    }
}
