//! Back-pressure from the disk: how long to pause between batches while a flush runs.
//!
//! Entries are applied to rows in memory (the overlay) much faster than a flush writes rows to
//! disk. Without pauses, the overlay would reach its hard limit, and clients would get no reply
//! until the flush is complete. So applying slows down early and gradually: after each batch there
//! is a pause in which the flush writes part of what the batch has added. The fuller the overlay,
//! the larger that part.

use std::time::Duration;

/// Assumed rate of the first flush, bytes per second.
const FIRST_RATE: f64 = 16e6;
/// There are no pauses below this fill of the overlay. (1.0 is a full overlay, as in
/// `store::Pressure`.)
const FREE: f32 = 0.5;
/// The longest pause, so that no single batch causes a noticeable gap.
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Computes the pauses from the rate of past flushes.
#[derive(Debug)]
pub(crate) struct Backpressure {
    /// Smoothed rate of past flushes, bytes per second.
    rate: f64,
    /// Fill of the overlay when the running flush began.
    begun: Option<f32>,
}

impl Backpressure {
    pub(crate) fn new() -> Backpressure {
        Backpressure {
            rate: FIRST_RATE,
            begun: None,
        }
    }

    /// Call this when a flush begins. `fill` is that of the overlay.
    pub(crate) fn flush_begins(&mut self, fill: f32) {
        self.begun = Some(fill);
    }

    /// Call this when the flush has ended. `overlay_bytes` is the size of a full overlay.
    pub(crate) fn flush_ended(&mut self, took: Duration, overlay_bytes: usize) {
        let Some(fill) = self.begun.take() else {
            return;
        };
        let rate = f64::from(fill) * overlay_bytes as f64 / took.as_secs_f64().max(1e-3);
        self.rate = (self.rate + rate) / 2.0;
    }

    /// The pause after a batch that has raised the fill from `before` to `after`.
    pub(crate) fn pause(&self, before: f32, after: f32, overlay_bytes: usize) -> Duration {
        if self.begun.is_none() || after <= FREE || after <= before {
            return Duration::ZERO;
        }
        // If the overlay is full, the flush writes as much in the pause as the batch has added.
        // Beyond that, up to twice as much.
        let share = f64::from((after - FREE) / (1.0 - FREE)).min(2.0);
        let bytes = f64::from(after - before) * overlay_bytes as f64;
        Duration::from_secs_f64(bytes * share / self.rate.max(1.0)).min(MAX_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVERLAY: usize = 10_000_000;

    #[test]
    fn there_is_no_pause_without_a_flush_or_with_much_space() {
        let mut backpressure = Backpressure::new();
        assert_eq!(backpressure.pause(0.8, 0.9, OVERLAY), Duration::ZERO);
        backpressure.flush_begins(1.0);
        assert_eq!(backpressure.pause(0.3, 0.4, OVERLAY), Duration::ZERO);
    }

    #[test]
    fn the_pause_grows_with_the_fill_and_with_the_batch() {
        let mut backpressure = Backpressure::new();
        backpressure.flush_begins(1.0);
        let small = backpressure.pause(0.60, 0.61, OVERLAY);
        let fuller = backpressure.pause(0.95, 0.96, OVERLAY);
        let larger = backpressure.pause(0.59, 0.61, OVERLAY);
        assert!(Duration::ZERO < small && small < fuller && small < larger);
        assert!(backpressure.pause(0.0, 1.9, OVERLAY) <= MAX_PAUSE);
    }

    #[test]
    fn at_a_full_overlay_applying_is_as_slow_as_flushing() {
        let mut backpressure = Backpressure::new();
        for _ in 0..20 {
            backpressure.flush_begins(1.0);
            backpressure.flush_ended(Duration::from_secs(2), OVERLAY);
        }
        backpressure.flush_begins(1.0);
        // The flush writes 5 MB/s, so 10 kB cost 2 ms.
        let pause = backpressure.pause(0.999, 1.0, OVERLAY);
        assert!((1.9e-3..2.1e-3).contains(&pause.as_secs_f64()), "{pause:?}");
    }
}
