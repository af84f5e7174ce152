//! The last minutes of a server's activity, so that plots are full when the page is opened.

use super::activity::{Activity, Latencies};
use std::collections::VecDeque;
use std::time::Duration;
use world::clock::Instant;

/// The time that one sample covers. Samples end at its multiples in the time of day, so that those
/// of all servers line up.
pub const PERIOD: Duration = Duration::from_secs(2);
/// How far the samples reach back.
pub const WINDOW: Duration = Duration::from_secs(300);
/// Most samples. Beyond it, the oldest is dropped.
const MAX_SAMPLES: usize = (WINDOW.as_secs() / PERIOD.as_secs()) as usize;

/// A ring of samples.
#[derive(Default)]
pub(super) struct History {
    /// The totals at the end of the newest sample.
    totals: Activity,
    /// With their ends, oldest first.
    samples: VecDeque<(Instant, Activity)>,
}

impl History {
    /// Ends a sample. `totals`: all that the server has done since its start.
    pub(super) fn push(&mut self, totals: Activity, end: Instant) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((end, totals.since(&self.totals)));
        self.totals = totals;
    }

    /// The samples that ended less than `age` ago, with their ages in milliseconds.
    pub(super) fn within(&self, age: Duration, now: Instant) -> Vec<(u32, Activity)> {
        let recent = self.samples.iter().filter_map(|(end, sample)| {
            let ago = now.saturating_duration_since(*end);
            (ago < age.min(WINDOW)).then(|| (ago.as_millis() as u32, sample.clone()))
        });
        recent.collect()
    }

    /// The syncs of all samples.
    pub(super) fn syncs(&self) -> Latencies {
        let mut all = Latencies::default();
        for (_, sample) in &self.samples {
            all.add(&sample.syncs);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_keeps_the_differences_of_the_last_window() {
        let (mut history, mut totals) = (History::default(), Activity::default());
        let start = world::clock::now();
        for number in 1..=200 {
            totals.syncs.record(1, 2, number.into());
            history.push(totals.clone(), start + PERIOD * number);
        }
        assert_eq!(history.syncs().count(), (51..=200).sum::<u64>());
        let last = history.within(PERIOD * 2, start + PERIOD * 200);
        let last = last
            .iter()
            .map(|(age, sample)| (*age, sample.syncs.count()));
        assert_eq!(last.collect::<Vec<_>>(), [(2_000, 199), (0, 200)]);
    }
}
