//! A histogram of latencies. The width of its buckets grows with the value: at most 1 % of it.

use std::time::Duration;

/// Latencies of this many nanoseconds (18 minutes) and more share the last bucket.
const LONGEST: u64 = (1 << 40) - 1;

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Histogram {
    nanoseconds: hdrhistogram::Histogram<u64>,
    max: Duration,
}

impl Default for Histogram {
    fn default() -> Self {
        let nanoseconds = hdrhistogram::Histogram::new_with_max(LONGEST, 2);
        Histogram {
            nanoseconds: nanoseconds.expect("the bounds are valid"),
            max: Duration::ZERO,
        }
    }
}

impl Histogram {
    /// Adds one latency.
    pub fn add(&mut self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanoseconds.saturating_record(ns.min(LONGEST));
        self.max = self.max.max(took);
    }

    /// Number of latencies added.
    pub fn count(&self) -> u64 {
        self.nanoseconds.len()
    }

    /// The longest latency, exactly.
    pub fn max(&self) -> Duration {
        self.max
    }

    /// The `q` quantile (0 to 1), rounded up to the end of its bucket; zero for an empty histogram.
    pub fn quantile(&self, q: f64) -> Duration {
        Duration::from_nanos(self.nanoseconds.value_at_quantile(q)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_two_percent() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), Duration::ZERO);
        for us in 1..=10_000 {
            histogram.add(Duration::from_micros(us));
        }
        for (q, us) in [(0.5, 5_000.0), (0.99, 9_900.0), (0.999, 9_990.0)] {
            let found = histogram.quantile(q).as_secs_f64() * 1e6;
            assert!(
                (found / us - 1.0).abs() < 0.02,
                "{q}: {found} instead of {us}"
            );
        }
        assert_eq!(histogram.max(), Duration::from_millis(10));
        // A longer one than the buckets distinguish is in the last bucket; the maximum is exact.
        histogram.add(Duration::from_secs(1 << 20));
        assert_eq!(
            histogram.quantile(1.0),
            histogram.max().min(Duration::from_nanos((1 << 40) - 1))
        );
    }
}
