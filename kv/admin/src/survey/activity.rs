//! What the groups did in the last minutes, added up from the samples of their members.

use ctrler::report::{Activity, PERIOD, WINDOW};
use ctrler_client::config::GroupId;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

const PERIOD_MS: i64 = PERIOD.as_millis() as i64;
const PERIODS: i64 = WINDOW.as_millis() as i64 / PERIOD_MS;
/// A server has taken its sample at most this long after the end of the period.
const SLACK_MS: i64 = 200;

/// The activity of each group in each period of the last [`WINDOW`]. Periods are numbered by their
/// ends: the surveyor's time of day, divided by [`PERIOD`]. What a server has told once stays when
/// it dies, and is not asked for again.
#[derive(Default)]
pub struct Timeline {
    periods: BTreeMap<i64, BTreeMap<GroupId, Activity>>,
    /// The last period that the server at each address has told.
    told: BTreeMap<String, i64>,
    /// The last period that had ended when the last survey began.
    complete: i64,
}

impl Timeline {
    /// Begins a survey, and forgets what is too old.
    pub(super) fn advance(&mut self, unix_ms: i64) {
        let complete = (unix_ms - SLACK_MS).div_euclid(PERIOD_MS);
        if complete < self.complete {
            // The clock was set back.
            *self = Timeline::default();
        }
        self.complete = complete;
        let first = *self.span().start();
        self.periods.retain(|period, _| *period >= first);
        self.told.retain(|_, period| *period >= first);
    }

    /// How far back the samples of a server are missing, with time to spare for the survey.
    pub(super) fn missing(&self, address: &str) -> Duration {
        let told = self.told.get(address);
        let periods = told.map_or(PERIODS, |told| (self.complete - told).clamp(0, PERIODS));
        WINDOW.min(PERIOD * (periods as u32 + 8))
    }

    /// Takes in the samples of a report that was made at `unix_ms`, by the surveyor's clock.
    pub(super) fn take_in(
        &mut self,
        group: GroupId,
        address: &str,
        unix_ms: i64,
        samples: &[(u32, Activity)],
    ) {
        let known = self.told.get(address).copied();
        for (age_ms, sample) in samples {
            let period = (unix_ms - i64::from(*age_ms) + PERIOD_MS / 2).div_euclid(PERIOD_MS);
            if Some(period) > known {
                let groups = self.periods.entry(period).or_default();
                groups.entry(group).or_default().add(sample);
                self.told.insert(address.to_owned(), period);
            }
        }
    }

    /// The periods that can be shown.
    fn span(&self) -> RangeInclusive<i64> {
        self.complete - PERIODS + 1..=self.complete
    }

    /// The end of the last period, in milliseconds since 1970.
    pub fn end_ms(&self) -> i64 {
        self.complete * PERIOD_MS
    }

    /// What the groups with shards did together in each period, oldest first. `None`: no member has
    /// told.
    pub fn of_cluster(&self) -> Vec<Option<Activity>> {
        let sum = |period| {
            let mut groups = self.periods.get(&period)?.range(1..);
            let mut sum = groups.next()?.1.clone();
            groups.for_each(|(_, activity)| sum.add(activity));
            Some(sum)
        };
        self.span().map(sum).collect()
    }

    /// What a group did in the last period.
    pub fn last_of(&self, group: GroupId) -> Option<&Activity> {
        self.periods.get(&self.complete)?.get(&group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(age_ms: u32, writes: u64) -> (u32, Activity) {
        let mut activity = Activity::default();
        activity.writes.record(100, 200, writes);
        (age_ms, activity)
    }

    fn last_writes(timeline: &Timeline) -> Vec<Option<u64>> {
        let all = timeline.of_cluster();
        let last = all[all.len() - 4..].iter();
        last.map(|sum| Some(sum.as_ref()?.writes.count())).collect()
    }

    #[test]
    fn a_sample_counts_once_and_outlives_its_server() {
        let mut timeline = Timeline::default();
        timeline.advance(1_000_500);
        assert_eq!(timeline.missing("a:1"), WINDOW);
        timeline.take_in(1, "a:1", 1_000_510, &[sample(2_505, 1), sample(505, 2)]);
        timeline.take_in(2, "b:1", 1_000_700, &[sample(720, 10)]);
        timeline.take_in(0, "c:1", 1_000_700, &[sample(700, 1_000)]);
        assert_eq!(last_writes(&timeline), [None, None, Some(1), Some(12)]);

        // The first tells its last sample again, and one more. The second is dead.
        timeline.advance(1_002_900);
        assert!(timeline.missing("a:1") < WINDOW / 10);
        timeline.take_in(1, "a:1", 1_002_950, &[sample(2_940, 2), sample(940, 3)]);
        assert_eq!(last_writes(&timeline), [None, Some(1), Some(12), Some(3)]);

        timeline.advance(1_002_900 + WINDOW.as_millis() as i64);
        assert!(timeline.periods.is_empty() && timeline.told.is_empty());
    }
}
