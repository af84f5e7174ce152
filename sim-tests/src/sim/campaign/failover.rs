//! A leader whose process dies is replaced early, and one whose connections break is not (I52).

use crate::campaign::fault::Fault;
use crate::campaign::plan::Plan;
use crate::campaign::record::Band;
use crate::sim::trace::{self, leads};
use std::sync::{Arc, Mutex};
use world::sync::lock;

/// An election that comes so long after a death has another cause (µs).
const UNRELATED: u64 = 2_400_000;

/// When the first group has elected its leaders (µs).
pub(super) struct Elections(Arc<Mutex<Vec<u64>>>);

impl Elections {
    /// Notes those from now on.
    pub(super) fn follow() -> Elections {
        let times = Arc::<Mutex<Vec<u64>>>::default();
        let seen = times.clone();
        trace::check(move |site, event| {
            if site.group == 1 && leads(event).is_some() {
                lock(&seen).push(trace::now_us());
            }
        });
        Elections(times)
    }

    /// # Panics
    /// When the plan makes the promise, and it is broken.
    pub(super) fn judge(&self, plan: &Plan, bands: &[Band]) {
        let limit = 1000 * plan.options.failover_ms;
        if limit == 0 {
            return;
        }
        let is_death = |band: &&Band| {
            band.effective && matches!(plan.events[band.event].fault, Fault::Down { .. })
        };
        let deaths = Vec::from_iter(bands.iter().filter(is_death).map(|band| band.from_us));
        let elections = lock(&self.0);
        let follows = |death: u64, at: u64, within: u64| (death..=death + within).contains(&at);
        for at in elections.iter() {
            assert!(
                deaths.iter().any(|death| follows(*death, *at, UNRELATED)),
                "I52: a healthy leader is deposed at {at} µs"
            );
        }
        // Now and then two members split the vote.
        let is_slow = |death: &&u64| !elections.iter().any(|at| follows(**death, *at, limit));
        let slow = deaths.iter().filter(is_slow).count();
        assert!(
            slow <= 1 + deaths.len() / 4,
            "I52: {slow} elections are late: deaths at {deaths:?}, elections at {elections:?}"
        );
    }
}
