//! How long a server trusts its cached scripts after it has asked the [library](super::library)
//! whether they were flushed. `SCRIPT FLUSH` waits until every such lease has ended.

use bytes::Bytes;
use kv_redis::level::LONG_SCRIPT_LEASES;
use world::clock::{Duration, Instant, now};

/// The length of a lease. It is renewed in the background, so it must outlast two reads across a
/// long link. `SCRIPT FLUSH` must stay below a second, which is the timeout of some clients.
const LEASE: Duration = Duration::from_millis(750);
/// The length of a lease while a server of 0.5.0 may flush, which waits for no longer. Such a lease
/// is renewed only by a script that finds it over.
const SHORT_LEASE: Duration = Duration::from_millis(100);

/// How long `SCRIPT FLUSH` waits, with some slack for clocks that run at different speeds. It does
/// so at any feature level, because other servers may already know of a higher one.
pub(super) fn flush_time() -> Duration {
    LEASE * 9 / 8
}

/// The counters of the library. `None`: that has never happened.
#[derive(PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) flushed: Option<Bytes>,
    /// The scripts that have made room for others since the last flush.
    pub(super) evicted: Option<Bytes>,
}

/// One answer of the library.
pub(super) struct Lease {
    pub(super) counters: Counters,
    /// When the read began. The lease counts from then.
    pub(super) asked: Instant,
    /// How long the read has taken.
    took: Duration,
    is_long: bool,
    /// The library has lost no script between this time and the read.
    unchanged_since: Instant,
}

impl Lease {
    /// The lease from an answer that has just arrived. `level` is that of the cluster when the read
    /// began, and `last` is the lease before.
    pub(super) fn new(
        counters: Counters,
        asked: Instant,
        level: u32,
        last: Option<&Lease>,
    ) -> Lease {
        // A server of 0.5.0 does not count evictions, so only long leases can be compared.
        let unchanged = last.filter(|last| last.is_long && last.counters == counters);
        Lease {
            unchanged_since: unchanged.map_or_else(now, |last| last.unchanged_since),
            counters,
            asked,
            took: asked.elapsed(),
            is_long: level >= LONG_SCRIPT_LEASES,
        }
    }

    pub(super) fn holds(&self, at: Instant) -> bool {
        at < self.asked + if self.is_long { LEASE } else { SHORT_LEASE }
    }

    /// Whether the library counts as still having a script that it had at the time `seen`.
    pub(super) fn covers(&self, seen: Instant, at: Instant) -> bool {
        self.is_long && self.holds(at) && self.unchanged_since <= seen
    }

    /// When to ask again, so that the answer comes in time even if it takes twice as long. `None`:
    /// the lease is not renewed in the background.
    pub(super) fn renewal(&self) -> Option<Instant> {
        let margin = (2 * self.took).clamp(LEASE / 4, LEASE * 3 / 4);
        self.is_long.then(|| self.asked + (LEASE - margin))
    }
}
