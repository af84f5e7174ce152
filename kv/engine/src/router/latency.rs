//! Estimates how long a write will take, from the slowest recent round trip. Session tasks feed the
//! estimate. A write with less time left is refused before it is sent, rather than ending with an
//! unknown outcome.
//!
//! The quickest recent commit is about what the network and the disks take without any queue. It
//! tells what a further round trip costs a pipeline.

use std::sync::Mutex;
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// A slow write counts less and less, and after so long not at all.
const MEMORY: Duration = Duration::from_secs(2);
/// A write needs up to this many round trips: for the writes in flight, for those that wait in its
/// session, for itself, and one to spare.
const ROUND_TRIPS: u32 = 4;

/// The slowest recent round trip, and when it was recorded.
#[derive(Default)]
pub(crate) struct WriteLatency(Mutex<Option<(Duration, Instant)>>);

/// The time of the quickest recent commit.
#[derive(Default)]
pub(crate) struct LeastLatency(Mutex<Option<Period>>);

/// The commits of one period of [`MEMORY`].
struct Period {
    began: Instant,
    least: Duration,
    /// The least time of the period before it, if that has only just ended.
    earlier: Duration,
}

impl LeastLatency {
    /// Records the round trip of a request that has become a log entry.
    pub(crate) fn note(&self, round_trip: Duration) {
        let (mut last, now) = (lock(&self.0), now());
        match &mut *last {
            Some(period) if now < period.began + MEMORY => {
                period.least = period.least.min(round_trip)
            }
            _ => {
                let adjacent = last.take().filter(|period| now < period.began + 2 * MEMORY);
                *last = Some(Period {
                    began: now,
                    least: round_trip,
                    earlier: adjacent.map_or(Duration::MAX, |period| period.least),
                });
            }
        }
    }

    /// `None` before the first commit.
    pub(crate) fn get(&self) -> Option<Duration> {
        (lock(&self.0).as_ref()).map(|period| period.least.min(period.earlier))
    }
}

/// The peak, reduced linearly with its age.
fn decayed(peak: Option<(Duration, Instant)>) -> Duration {
    peak.map_or(Duration::ZERO, |(peak, at)| {
        peak.mul_f64(MEMORY.saturating_sub(at.elapsed()).div_duration_f64(MEMORY))
    })
}

impl WriteLatency {
    /// Records the round trip of an attempt that has not failed.
    pub(crate) fn note(&self, round_trip: Duration) {
        let mut peak = lock(&self.0);
        if round_trip > decayed(*peak) {
            *peak = Some((round_trip, now()));
        }
    }

    /// The time that a write should have left when it joins a session.
    pub(crate) fn needed(&self) -> Duration {
        ROUND_TRIPS * decayed(*lock(&self.0))
    }
}
