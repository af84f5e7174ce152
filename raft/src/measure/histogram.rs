//! Counters and histograms that any thread may add to without a lock.

use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Buckets of a histogram. Bucket `n` ends at 2ⁿ µs, up to 17 s; the last one has no end.
const BUCKETS: usize = 26;

/// A number that grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to it.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// Sets it to 0.
    pub fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Its present value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts durations in buckets, each of which ends at twice the end of the one before.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [Counter; BUCKETS],
    micros: Counter,
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&self, took: Duration) {
        self.observe_many(took, 1);
    }

    /// Counts it so many times.
    pub fn observe_many(&self, took: Duration, count: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = u64::BITS - micros.saturating_sub(1).leading_zeros();
        self.buckets[(bucket as usize).min(BUCKETS - 1)].add(count);
        self.micros.add(micros.saturating_mul(count));
    }

    /// Forgets what it has counted.
    pub fn clear(&self) {
        self.buckets.iter().for_each(Counter::clear);
        self.micros.clear();
    }

    /// What it has counted so far.
    pub fn read(&self) -> Distribution {
        Distribution {
            counts: self.buckets.each_ref().map(Counter::get),
            micros: self.micros.get(),
        }
    }
}

/// What a [`Histogram`] had counted at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    counts: [u64; BUCKETS],
    micros: u64,
}

impl Distribution {
    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Their sum.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.micros)
    }

    /// The end of each bucket, and the number of durations in it alone. The last one has no end.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let end = |n: usize| (n + 1 < BUCKETS).then(|| Duration::from_micros(1 << n));
        let counts = self.counts.into_iter().enumerate();
        counts.map(move |(n, count)| (end(n), count))
    }

    /// What was counted after `earlier`, a reading of the same histogram.
    pub fn since(&self, earlier: &Distribution) -> Distribution {
        Distribution {
            counts: std::array::from_fn(|n| self.counts[n].saturating_sub(earlier.counts[n])),
            micros: self.micros.saturating_sub(earlier.micros),
        }
    }

    /// The durations of both.
    pub fn and(&self, other: &Distribution) -> Distribution {
        Distribution {
            counts: std::array::from_fn(|n| self.counts[n].saturating_add(other.counts[n])),
            micros: self.micros.saturating_add(other.micros),
        }
    }

    /// The duration that the part `share` (0 to 1) does not exceed, interpolated within its bucket:
    /// it is off by less than a factor of two. `None` if nothing was counted.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut rank = share.clamp(0.0, 1.0) * self.count() as f64;
        let mut begin = Duration::ZERO;
        for (end, count) in self.buckets() {
            let end = end.unwrap_or(begin);
            if count > 0 && rank <= count as f64 {
                return Some(begin + (end - begin).mul_f64(rank / count as f64));
            }
            (begin, rank) = (end, rank - count as f64);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(micros: &[u64]) -> Distribution {
        let histogram = Histogram::default();
        for micros in micros {
            histogram.observe(Duration::from_micros(*micros));
        }
        histogram.read()
    }

    #[test]
    fn a_bucket_includes_its_end() {
        let all = of(&[0, 1, 2, 1024, 1025, 60_000_000]);
        let used = all.buckets().filter(|(_, count)| *count > 0);
        let used: Vec<_> = used.map(|(e, n)| (e.map(|e| e.as_micros()), n)).collect();
        let expected = [(1, 2), (2, 1), (1024, 1), (2048, 1)].map(|(end, n)| (Some(end), n));
        assert_eq!(used, [&expected[..], &[(None, 1)]].concat());
        assert_eq!((all.count(), all.sum().as_micros()), (6, 60_002_052));
    }

    #[test]
    fn a_quantile_is_in_the_bucket_of_its_rank() {
        let all = of(&[[100; 99].as_slice(), &[5000]].concat());
        let micros = |share| all.quantile(share).map(|took| took.as_micros());
        assert!(matches!(micros(0.5), Some(65..=128)));
        assert_eq!(micros(1.0), Some(8192));
        assert_eq!(all.since(&of(&[100; 99])), of(&[5000]));
        assert_eq!(of(&[]).quantile(0.5), None);
    }
}
