//! How long the syncs of a disk take, and when that is far longer than those of the others. Pure.

use raft_protocol::{Membership, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use world::clock::Instant;

/// The syncs of so long are averaged. So a disk on which only some of them stall counts as slow.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);
/// The median of so many periods counts. So one bad moment does not.
const PERIODS: usize = 9;
/// A sync of so many bytes may take twice as long as a short one. A member that catches up has
/// longer batches than the others, and no worse disk.
const BYTES: u64 = 256 << 10;
/// A disk is slow when it takes so many times the usual time, and [`SLOW_MARGIN`] more than that
/// time. It is well again at half of either.
const SLOW_FACTOR: u32 = 4;
/// The least time by which a slow disk exceeds the usual time.
const SLOW_MARGIN: Duration = Duration::from_millis(10);

/// The latest periods in which a disk has synced anything.
#[derive(Debug, Default)]
pub(super) struct Pace(VecDeque<Period>);

#[derive(Debug)]
struct Period {
    began: Instant,
    syncs: u32,
    took: Duration,
}

impl Pace {
    /// Takes in a sync of `bytes` bytes that has ended `at` this time.
    pub(super) fn observe(&mut self, took: Duration, bytes: u64, at: Instant) {
        let took = took.div_f64(1.0 + bytes as f64 / BYTES as f64);
        match self.0.back_mut() {
            Some(last) if at < last.began + PERIOD => {
                last.syncs += 1;
                last.took += took;
            }
            _ => {
                if self.0.len() == PERIODS {
                    self.0.pop_front();
                }
                let (began, syncs) = (at, 1);
                self.0.push_back(Period { began, syncs, took });
            }
        }
    }

    /// The time of a sync. `None`: there are too few periods to tell.
    pub(super) fn typical(&self) -> Option<Duration> {
        let mut means = Vec::from_iter(self.0.iter().map(|one| one.took / one.syncs));
        means.sort_unstable();
        (means.len() > PERIODS / 2).then(|| means[(means.len() - 1) / 2])
    }
}

/// The time within which a majority syncs. `None`: too few have told theirs.
pub(super) fn usual(members: &Membership, syncs: &BTreeMap<NodeId, Duration>) -> Option<Duration> {
    let suffices = |time: &Duration| {
        let within = syncs.iter().filter(|(_, own)| *own <= time);
        members.is_quorum(&within.map(|(node, _)| *node).collect())
    };
    syncs.values().copied().filter(suffices).min()
}

/// Whether a disk is slow, given whether it `was`.
pub(super) fn is_slow(own: Duration, usual: Duration, was: bool) -> bool {
    let (times, more) = if was {
        (SLOW_FACTOR / 2, SLOW_MARGIN / 2)
    } else {
        (SLOW_FACTOR, SLOW_MARGIN)
    };
    own >= usual.saturating_mul(times) && own >= usual.saturating_add(more)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The typical time after these periods, each with the milliseconds of its syncs.
    fn typical(periods: &[&[u64]], bytes: u64) -> Option<Duration> {
        let (mut pace, mut at) = (Pace::default(), world::clock::now());
        for syncs in periods {
            at += PERIOD;
            (syncs.iter()).for_each(|took| pace.observe(ms(*took), bytes, at));
        }
        pace.typical()
    }

    #[test]
    fn only_what_lasts_counts() {
        let (fast, slow): (&[u64], &[u64]) = (&[1, 1], &[1, 1, 1, 197]);
        assert_eq!(typical(&[slow; 4], 0), None);
        let after = |count| typical(&[vec![fast; 20], vec![slow; count]].concat(), 0);
        assert_eq!((after(4), after(5)), (Some(ms(1)), Some(ms(50))));
        assert_eq!(typical(&[slow; 5], 9 * BYTES), Some(ms(5)));
    }

    #[test]
    fn a_disk_is_slow_only_beside_a_fast_majority() {
        let members = Membership {
            voters: [(1, 1), (2, 2), (3, 3)].into(),
            ..Membership::default()
        };
        let first_is_slow = |all: &[(NodeId, u64)]| {
            let syncs = all.iter().map(|(node, time)| (*node, ms(*time))).collect();
            usual(&members, &syncs).is_some_and(|usual| is_slow(syncs[&1], usual, false))
        };
        assert!(first_is_slow(&[(1, 50), (2, 1), (3, 2)]));
        assert!(!first_is_slow(&[(1, 50), (2, 50), (3, 50)]));
        assert!(!first_is_slow(&[(1, 50), (2, 1), (3, 40)]));
        assert!(!first_is_slow(&[(1, 50), (2, 1), (4, 1)]), "4 has no vote");
        assert!(!first_is_slow(&[(1, 8), (2, 1), (3, 1)]), "nobody feels it");
        assert!(is_slow(ms(8), ms(1), true) && !is_slow(ms(5), ms(1), true));
    }
}
