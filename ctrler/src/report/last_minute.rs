//! How much some counters have risen in the last minute.

use std::collections::VecDeque;
use std::time::Duration;
use world::clock::Instant;

/// What is counted is reported for this long, and at most one period of samples longer.
const LATELY: Duration = Duration::from_secs(60);

/// The samples of `N` counters.
pub(super) struct LastMinute<const N: usize> {
    /// The newest sample that is older.
    before: [u64; N],
    /// Oldest first.
    samples: VecDeque<(Instant, [u64; N])>,
}

impl<const N: usize> LastMinute<N> {
    pub(super) fn new() -> Self {
        LastMinute {
            before: [0; N],
            samples: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, totals: [u64; N], now: Instant) {
        self.samples.push_back((now, totals));
        while let Some(&(then, totals)) = self.samples.front()
            && then + LATELY <= now
        {
            self.before = totals;
            self.samples.pop_front();
        }
    }

    pub(super) fn lately(&self, totals: [u64; N]) -> [u64; N] {
        std::array::from_fn(|kind| totals[kind] - self.before[kind])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_at_once_and_for_a_minute() {
        let (mut refusals, start) = (LastMinute::new(), world::clock::now());
        let all = |count| [count; 2];
        assert_eq!(refusals.lately(all(5)), all(5));
        for (second, total, lately) in [(0, 5, 5), (58, 7, 7), (60, 7, 2), (118, 7, 0)] {
            refusals.push(all(total), start + Duration::from_secs(second));
            assert_eq!(refusals.lately(all(total)), all(lately), "at {second} s");
        }
    }
}
