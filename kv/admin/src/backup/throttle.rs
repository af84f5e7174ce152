//! Limits the bytes per second of all streams of a backup or restore together.

use std::num::NonZeroU64;
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now, sleep};
use world::sync::lock;

/// A limit of bytes per second. Time that was not used is not saved up.
pub(super) struct Throttle {
    rate: Option<NonZeroU64>,
    /// When the bytes so far are paid for.
    paid: Mutex<Instant>,
}

impl Throttle {
    pub(super) fn new(rate: Option<NonZeroU64>) -> Throttle {
        let paid = Mutex::new(now());
        Throttle { rate, paid }
    }

    /// Counts bytes, and waits until those before them are paid for.
    pub(super) async fn pace(&self, bytes: u64) {
        let wait = self.book(bytes, now());
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }

    fn book(&self, bytes: u64, now: Instant) -> Duration {
        let Some(rate) = self.rate else {
            return Duration::ZERO;
        };
        let mut paid = lock(&self.paid);
        let wait = paid.saturating_duration_since(now);
        *paid = now + wait + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::testing::block_on_test;

    #[test]
    fn bytes_wait_for_those_before_them_and_a_pause_saves_nothing_up() {
        block_on_test(async {
            let throttle = Throttle::new(NonZeroU64::new(1000));
            let (start, ms) = (now(), Duration::from_millis);
            let waits = [(500, 0), (250, 0), (1000, 250), (1000, 60_000), (1, 60_000)]
                .map(|(bytes, at)| throttle.book(bytes, start + ms(at)));
            assert_eq!(waits, [0, 500, 500, 0, 1000].map(ms));
        });
    }
}
