//! Slows down proposals so that a follower can catch up.
//!
//! While a follower receives a snapshot, and until it has caught up afterwards, the leader keeps
//! the log since that snapshot. If that log grows to half of its limit, clients write faster than
//! the follower can follow. From then on:
//! - The less space is left for the log, the fewer bytes are proposed per second. So the log does
//!   not reach its limit before the snapshot has arrived.
//! - Once the follower acknowledges entries, new ones come at no more than half of its rate, so
//!   that the distance shrinks.
//!
//! This ends when no follower has to catch up, or when the log that it needs is gone. Meanwhile
//! commands wait in their queue, which `Options::max_uncommitted_bytes` limits, and their clients
//! wait with them.

use std::time::Duration;
use world::clock::Instant;

/// Throttling begins at this fraction of the log's limit.
const BEGINS: f64 = 0.5;
/// New entries come at most at this fraction of the rate at which the follower acknowledges
/// entries.
const SHARE: f64 = 0.5;
/// Clients are never slowed down below this many bytes per second.
const LEAST_BYTES: f64 = 16e3;
/// Clients are never slowed down below this many entries per second.
const LEAST_ENTRIES: f64 = 4.0;
/// The usual rate of proposals counts as at least this, in bytes per second. That of an idle group
/// is unknown.
const FIRST_BYTES: f64 = 1e6;
/// Unused proposals are saved up for at most this long.
const SAVED: Duration = Duration::from_millis(100);
/// How often the rate of proposals is measured.
const INTERVAL: Duration = Duration::from_millis(500);

/// The state of the followers that have to catch up.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct CatchUp {
    /// Size of the log on disk, as a fraction of its limit.
    pub(crate) fill: f64,
    /// Entries per second that the slowest of them acknowledges; `None` while one receives a
    /// snapshot.
    pub(crate) acknowledged: Option<f64>,
}

/// The highest rates of proposals, per second.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Rates {
    bytes: f64,
    entries: f64,
}

/// Decides how many commands may be proposed.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// `Some` while proposals are slowed down.
    rates: Option<Rates>,
    /// Smoothed rate of proposals without throttling, bytes per second.
    usual: f64,
    /// Bytes proposed since `measured`.
    bytes: usize,
    measured: Instant,
    /// How many seconds' worth of proposals may be made now. Negative after a large one.
    credit: f64,
    credited: Instant,
}

impl Throttle {
    pub(crate) fn new(now: Instant) -> Throttle {
        Throttle {
            rates: None,
            usual: 0.0,
            bytes: 0,
            measured: now,
            credit: 0.0,
            credited: now,
        }
    }

    /// Updates the rates; call it at every tick. Returns true if throttling begins.
    pub(crate) fn update(&mut self, now: Instant, catch_up: Option<CatchUp>) -> bool {
        let since = now.saturating_duration_since(self.measured);
        if since >= INTERVAL {
            let rate = std::mem::take(&mut self.bytes) as f64 / since.as_secs_f64();
            self.measured = now;
            if self.rates.is_none() {
                self.usual = (self.usual + rate) / 2.0;
            }
        }
        let before = self.rates.is_some();
        self.rates = catch_up.filter(|c| before || c.fill > BEGINS).map(|c| {
            let left = ((1.0 - c.fill) / (1.0 - BEGINS)).clamp(0.0, 1.0);
            let acknowledged = c.acknowledged.map(|rate| (rate * SHARE).max(LEAST_ENTRIES));
            Rates {
                bytes: (self.usual.max(FIRST_BYTES) * left).max(LEAST_BYTES),
                entries: acknowledged.unwrap_or(f64::INFINITY),
            }
        });
        let begins = self.rates.is_some() && !before;
        if begins {
            (self.credit, self.credited) = (0.0, now);
        }
        begins
    }

    /// Returns how many of the given commands may be proposed now, starting with the first.
    /// `commands` has their lengths in bytes.
    pub(crate) fn admit(&mut self, now: Instant, commands: impl Iterator<Item = usize>) -> usize {
        let Some(rates) = self.rates else {
            let all = commands.fold((0, 0), |(n, bytes), len| (n + 1, bytes + len));
            self.bytes = self.bytes.saturating_add(all.1);
            return all.0;
        };
        let since = now.saturating_duration_since(self.credited).as_secs_f64();
        self.credit = (self.credit + since).min(SAVED.as_secs_f64());
        self.credited = now;
        let mut admitted = 0;
        for len in commands {
            if self.credit <= 0.0 {
                break;
            }
            self.credit -= (len as f64 / rates.bytes).max(1.0 / rates.entries);
            admitted += 1;
        }
        admitted
    }

    /// Whether proposals are slowed down.
    pub(crate) fn is_on(&self) -> bool {
        self.rates.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(25);
    const LEN: usize = 1000;
    /// Entries that clients would write per tick: 20 MB/s.
    const WANTED: usize = 500;
    /// Limit of the log, in entries.
    const LIMIT: usize = 400_000;

    /// A follower receives a snapshot for `sent` ticks, then acknowledges `taken` entries per tick.
    /// Returns the tick in which it has caught up, and the longest log, in entries.
    fn catch_up(sent: usize, taken: usize) -> (Option<usize>, usize) {
        let mut now = world::clock::now();
        let mut throttle = Throttle::new(now);
        let (mut log, mut longest) = (0, 0);
        for tick in 0..200_000 {
            now += TICK;
            let catch_up = CatchUp {
                fill: log as f64 / LIMIT as f64,
                acknowledged: (tick >= sent).then_some(taken as f64 / TICK.as_secs_f64()),
            };
            throttle.update(now, Some(catch_up));
            log += throttle.admit(now, std::iter::repeat_n(LEN, WANTED));
            longest = longest.max(log);
            if tick >= sent {
                log = log.saturating_sub(taken);
                if log == 0 {
                    return (Some(tick), longest);
                }
            }
        }
        (None, longest)
    }

    #[test]
    fn a_follower_that_is_fast_enough_slows_nobody_down() {
        // It gains 100 entries per tick, and the log never reaches half of its limit.
        let (ticks, longest) = catch_up(300, WANTED + 100);
        assert_eq!((ticks, longest), (Some(300 + 1499), 301 * WANTED));
    }

    #[test]
    fn a_slow_member_catches_up_within_the_limit() {
        // Clients alone would fill the log after 800 ticks.
        for (sent, taken) in [
            (600, 50),
            (3000, 50),
            (3000, WANTED),
            (20_000, 10),
            (0, 100),
        ] {
            let (ticks, longest) = catch_up(sent, taken);
            // Clients are never stopped completely, so a very long transfer exceeds the limit a
            // little.
            let least = sent as f64 * TICK.as_secs_f64() * LEAST_BYTES / LEN as f64;
            let most = LIMIT as f64 + if sent > 3000 { least } else { 0.0 };
            assert!((longest as f64) < most, "{sent} {taken}: {longest}");
            // New entries come at half of the follower's rate, so it gains the other half.
            let most = sent + 5 * LIMIT / (2 * taken);
            assert!(ticks.is_some_and(|t| t < most), "{sent} {taken}: {ticks:?}");
        }
    }

    /// Little is saved up, and a large command is paid for afterwards.
    #[test]
    fn rates_are_kept_whatever_the_lengths() {
        let mut now = world::clock::now();
        let mut throttle = Throttle::new(now);
        let catch_up = |acknowledged| {
            Some(CatchUp {
                fill: 0.75,
                acknowledged,
            })
        };
        assert!(throttle.update(now, catch_up(None)), "it begins");
        assert!(!throttle.update(now, catch_up(None)), "it continues");

        // Half a MB/s, and a tenth of a second is saved up.
        now += Duration::from_secs(60);
        assert_eq!(throttle.admit(now, std::iter::repeat_n(LEN, 900)), 50);

        // A command of 5 MB takes ten seconds.
        now += Duration::from_secs(1);
        assert_eq!(throttle.admit(now, [5_000_000, 1].into_iter()), 1);
        now += Duration::from_secs(9);
        assert_eq!(throttle.admit(now, [1].into_iter()), 0);
        now += Duration::from_secs(1);
        assert_eq!(throttle.admit(now, [1].into_iter()), 1);

        // The follower acknowledges 100 entries per second, so 50 may be proposed, however short.
        throttle.update(now, catch_up(Some(100.0)));
        let mut admitted = 0;
        for _ in 0..400 {
            now += TICK;
            admitted += throttle.admit(now, std::iter::repeat_n(1, 10));
        }
        assert!((490..=510).contains(&admitted), "{admitted} in ten seconds");

        assert!(!throttle.update(now, None) && !throttle.is_on());
        assert_eq!(throttle.admit(now, std::iter::repeat_n(LEN, 900)), 900);
    }
}
