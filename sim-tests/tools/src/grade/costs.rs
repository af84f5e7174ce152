//! Tells a mutant that makes runs cost more from one that only changes their schedule.
//!
//! The same plan has other costs under each schedule, and any change of the code gives it another
//! one. So one dear run only raises a suspicion. The plan then runs under further schedules, with
//! and without the mutant, and the cheapest run with it must be clearly dearer than the dearest
//! run without.

use serde::{Deserialize, Serialize};
use sim_tests::campaign::costs::Costs;
use std::fmt;

/// The schedules under which a plan must be dearer with a mutant. By chance, four runs are all
/// dearer than four others once in 70 times, even without a margin.
const SCHEDULES: u64 = 4;
/// A dearer run has more than this many times the count for each operation.
const FACTOR: f64 = 1.5;
/// A dearer run also has this many more in all, since small counts vary the most.
const MARGIN: f64 = 50.0;

/// What a run of the campaign has achieved, and for what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Figures {
    /// Operations of clients that were answered.
    pub(super) answered: u64,
    pub(super) costs: Costs,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Entries,
    Calls,
    Waits,
}

impl Figures {
    fn count(self, kind: Kind) -> f64 {
        match kind {
            Kind::Entries => self.costs.entries as f64,
            Kind::Calls => self.costs.calls as f64,
            Kind::Waits => self.costs.waits as f64,
        }
    }

    /// How many times its count is that of `clean`, for as many operations. The load lasts for a
    /// fixed time, so a faster run has more of everything. `None`: it is not clearly more.
    fn excess(self, clean: Figures, kind: Kind) -> Option<f64> {
        let scale = self.answered.max(1) as f64 / clean.answered.max(1) as f64;
        let (count, expected) = (self.count(kind), clean.count(kind) * scale);
        (count > FACTOR * expected + MARGIN).then(|| count / expected.max(1.0))
    }
}

/// Runs of one plan under one schedule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub(super) mutated: Figures,
    pub(super) clean: Figures,
}

/// A count that is higher with a mutant.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Excess {
    kind: Kind,
    /// The lowest ratio between a run with the mutant and one without.
    pub(super) times: f64,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = format!("{:?}", self.kind).to_lowercase();
        write!(f, "{:.1} times the {kind} for each operation", self.times)
    }
}

/// The highest excess that every run with the mutant has over every run without it.
pub(super) fn excess(pairs: &[Pair]) -> Option<Excess> {
    let of_kind = |kind| {
        let over_all = |one: &Pair| {
            let mutated = one.mutated;
            (pairs.iter()).map(move |other| mutated.excess(other.clean, kind))
        };
        let ratios: Option<Vec<f64>> = pairs.iter().flat_map(over_all).collect();
        let times = ratios?.into_iter().reduce(f64::min)?;
        Some(Excess { kind, times })
    };
    let all = [Kind::Entries, Kind::Calls, Kind::Waits].map(of_kind);
    (all.into_iter().flatten()).max_by(|a, b| a.times.total_cmp(&b.times))
}

/// The excess of `first`, if it holds under all further schedules. `run` gets the number of one,
/// and returns `None` if a run under it fails.
pub(super) fn confirm<E>(
    first: Pair,
    mut run: impl FnMut(u64) -> Result<Option<Pair>, E>,
) -> Result<Option<Excess>, E> {
    let mut pairs = vec![first];
    for schedule in 1..SCHEDULES {
        if excess(&pairs).is_none() {
            break;
        }
        let Some(pair) = run(schedule)? else {
            return Ok(None);
        };
        pairs.push(pair);
    }
    Ok(excess(&pairs))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(answered: u64, calls: u64) -> Figures {
        let costs = Costs {
            calls,
            ..Costs::default()
        };
        Figures { answered, costs }
    }

    /// Of runs with 100 operations each.
    fn calls(mutated: u64, clean: u64) -> Pair {
        let (mutated, clean) = (figures(100, mutated), figures(100, clean));
        Pair { mutated, clean }
    }

    /// The verdict on these runs, and how many of them it needs.
    fn judge(pairs: [Option<Pair>; 4]) -> (Option<String>, u64) {
        let mut needed = 1;
        let Ok(found) = confirm::<std::convert::Infallible>(pairs[0].unwrap(), |schedule| {
            needed += 1;
            Ok(pairs[schedule as usize])
        });
        (found.map(|excess| excess.to_string()), needed)
    }

    #[test]
    fn counts_are_compared_for_as_many_operations() {
        let clean = figures(100, 1000);
        let times = |mutated| excess(&[Pair { mutated, clean }]).map(|excess| excess.times);
        assert_eq!(times(figures(300, 3000)), None);
        assert_eq!(times(figures(50, 1000)), Some(2.0));
        assert_eq!(times(figures(0, 1000)), Some(100.0));
    }

    #[test]
    fn a_small_excess_is_none() {
        assert_eq!(excess(&[calls(1550, 1000)]), None);
        assert!(excess(&[calls(1551, 1000)]).is_some());
        assert_eq!(excess(&[calls(50, 0)]), None);
        assert!(excess(&[calls(51, 0)]).is_some());
    }

    #[test]
    fn an_excess_under_every_schedule_is_a_kill() {
        let pairs = [3000, 2200, 5000, 4000].map(|mutated| Some(calls(mutated, 1000)));
        let words = "2.2 times the calls for each operation";
        assert_eq!(judge(pairs), (Some(words.into()), 4));
    }

    #[test]
    fn an_excess_that_another_schedule_explains_is_no_kill() {
        let dear = Some(calls(3000, 1000));
        let cheap_with_it = Some(calls(1100, 1000));
        assert_eq!(judge([dear, cheap_with_it, dear, dear]), (None, 2));
        let dear_without_it = Some(calls(9000, 2900));
        assert_eq!(judge([dear, dear, dear, dear_without_it]), (None, 4));
        assert_eq!(judge([dear, dear, None, dear]), (None, 3));
    }

    #[test]
    fn the_same_count_must_be_higher_in_each_run() {
        let mut waits = calls(1000, 1000);
        waits.mutated.costs.waits = 900;
        assert!(excess(&[waits]).is_some());
        assert_eq!(excess(&[waits, calls(3000, 1000)]), None);
    }
}
