//! What servers did in some time: counts and latencies that can be added and subtracted.

use raft::measure::{Distribution, Kind, Measures, Outcome, Port};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The outcomes that count as failures.
const FAILED: [Outcome; 4] = [
    Outcome::Full,
    Outcome::Unavailable,
    Outcome::Unknown,
    Outcome::Abandoned,
];

/// A histogram of times in microseconds. Each bucket names its bounds, so the histograms of
/// different builds can be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies(BTreeMap<(u64, u64), u64>);

impl Latencies {
    /// Counts `count` more times that lie between `from` and `to`.
    pub fn record(&mut self, from: u64, to: u64, count: u64) {
        if count > 0 {
            let known = self.0.entry((from, to)).or_default();
            *known = known.saturating_add(count);
        }
    }

    fn record_all(&mut self, times: &Distribution) {
        let mut from = 0;
        for (end, count) in times.buckets() {
            let to = end.map_or(from, |end| end.as_micros() as u64);
            self.record(from, to, count);
            from = to;
        }
    }

    /// Adds the times of another histogram.
    pub fn add(&mut self, other: &Latencies) {
        for (&(from, to), count) in &other.0 {
            self.record(from, to, *count);
        }
    }

    /// The times that were added since this histogram was `earlier`.
    fn since(&self, earlier: &Latencies) -> Latencies {
        let mut added = Latencies::default();
        for (&(from, to), count) in &self.0 {
            let before = earlier.0.get(&(from, to)).unwrap_or(&0);
            added.record(from, to, count.saturating_sub(*before));
        }
        added
    }

    /// The number of times.
    pub fn count(&self) -> u64 {
        self.0.values().fold(0, |sum, n| sum.saturating_add(*n))
    }

    /// The time below which this share of all lies, interpolated within its bucket. `None` when
    /// there are none.
    pub fn quantile(&self, share: f64) -> Option<u64> {
        let mut rank = share * self.count() as f64;
        for ((from, to), count) in &self.0 {
            let count = *count as f64;
            if rank <= count {
                let within = to.saturating_sub(*from) as f64 * rank / count;
                return Some(from.saturating_add(within as u64));
            }
            rank -= count;
        }
        None
    }
}

/// What one or more servers did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Activity {
    /// Requests that read.
    pub reads: Latencies,
    /// Requests that write.
    pub writes: Latencies,
    /// Syncs of the log.
    pub syncs: Latencies,
    /// How many of both were refused for lack of time or space, or have an unknown outcome.
    pub failures: u64,
}

impl Activity {
    /// All that a server has done since its start. A command of a Redis client counts where its
    /// group carries it out, so the sum over all servers has it once.
    pub(super) fn of(measures: &Measures) -> Activity {
        let mut all = Activity::default();
        all.syncs.record_all(&measures.log_syncs.read());
        for requests in [&measures.operations, &measures.steps] {
            for (kind, times) in [(Kind::Read, &mut all.reads), (Kind::Write, &mut all.writes)] {
                times.record_all(&requests.times(Port::Native, kind));
                let failed = FAILED.map(|outcome| requests.count(Port::Native, kind, outcome));
                all.failures += failed.iter().sum::<u64>();
            }
        }
        all
    }

    /// Adds what another server did, or what was done in another time.
    pub fn add(&mut self, other: &Activity) {
        self.reads.add(&other.reads);
        self.writes.add(&other.writes);
        self.syncs.add(&other.syncs);
        self.failures = self.failures.saturating_add(other.failures);
    }

    /// What was added since these totals were `earlier`.
    pub(super) fn since(&self, earlier: &Activity) -> Activity {
        Activity {
            reads: self.reads.since(&earlier.reads),
            writes: self.writes.since(&earlier.writes),
            syncs: self.syncs.since(&earlier.syncs),
            failures: self.failures.saturating_sub(earlier.failures),
        }
    }
}
