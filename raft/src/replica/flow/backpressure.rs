//! Back-pressure from the disk: how long a leader holds new commands back while a flush is due.
//!
//! Entries are applied to rows in memory (the overlay) much faster than a flush writes rows to
//! disk, and a flush may have to let merges go first. Without pauses, the overlay would reach its
//! hard limit, and clients would get no reply until the flush is complete. So the room that is left
//! is spread over the time that the flush is expected to take. The less room there is, or the
//! longer the flush takes, the slower commands enter the log, but they do not stop.

use std::time::Duration;
use world::clock::Instant;

/// The room would be used up in the expected time divided by this, if the rate did not fall with
/// the room. So about a seventh is left when the flush ends as expected.
const TIME_PARTS: u32 = 2;
/// Pauses are saved up until they are this long, because timers are coarse.
const SHORTEST_PAUSE: Duration = Duration::from_millis(4);
/// The longest pause, so that no single batch causes a noticeable gap.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Computes the pauses from the times of past flushes.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    /// The smoothed time from when a flush is due until it is complete.
    expected: Duration,
    /// Since when a flush is due or running.
    due_since: Option<Instant>,
    /// When the pauses so far are over.
    paid_at: Option<Instant>,
    is_holding: bool,
}

impl Backpressure {
    /// Takes in whether a flush is due or running.
    pub(crate) fn note_due(&mut self, is_due: bool, now: Instant) {
        self.due_since = is_due.then(|| self.due_since.unwrap_or(now));
    }

    /// Call this when a flush has ended. It ends a pause.
    pub(crate) fn flush_ended(&mut self, now: Instant) {
        if let Some(since) = self.due_since.take() {
            self.expected = (self.expected + (now - since)) / 2;
        }
        (self.paid_at, self.is_holding) = (None, false);
    }

    /// Takes in a batch, which has lowered the room from `before` to `after` bytes.
    pub(crate) fn applied(&mut self, before: usize, after: usize, now: Instant) {
        let Some(since) = self.due_since else {
            return;
        };
        let time = self.expected.max(now - since) / TIME_PARTS;
        let share = before.saturating_sub(after) as f64 / after.max(1) as f64;
        let paid_at = self.paid_at.map_or(now, |at| at.max(now)) + time.mul_f64(share);
        self.paid_at = Some(paid_at.min(now + MAX_PAUSE));
        self.is_holding |= paid_at >= now + SHORTEST_PAUSE;
    }

    /// Until when new commands are held back, if they are.
    pub(crate) fn holds_until(&self) -> Option<Instant> {
        self.paid_at.filter(|_| self.is_holding)
    }

    /// Ends a pause whose time is over. Returns whether there was one.
    pub(crate) fn release(&mut self, now: Instant) -> bool {
        let is_over = self.holds_until().is_some_and(|until| until <= now);
        self.is_holding &= !is_over;
        is_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::testing::block_on_test;

    const ROOM: usize = 16 << 20;

    /// Applies batches of 64 KiB as fast as they are let in, during a flush that takes `time`.
    /// Returns the room that is left, and the longest pause.
    fn flood(backpressure: &mut Backpressure, time: Duration) -> (usize, Duration) {
        let began = world::clock::now();
        let (mut now, mut room, mut longest) = (began, ROOM, Duration::ZERO);
        backpressure.note_due(true, now);
        while now < began + time && room > 0 {
            backpressure.applied(room, room - (64 << 10), now);
            room -= 64 << 10;
            let pause = (backpressure.holds_until()).map_or(Duration::ZERO, |until| until - now);
            (now, longest) = (now + pause + Duration::from_micros(100), longest.max(pause));
            backpressure.release(now);
        }
        backpressure.flush_ended(began + time);
        (room, longest)
    }

    #[test]
    fn there_is_no_pause_unless_a_flush_is_due() {
        block_on_test(async {
            let mut backpressure = Backpressure::default();
            flood(&mut backpressure, Duration::from_secs(9));
            backpressure.applied(ROOM, 1, world::clock::now());
            assert_eq!(backpressure.holds_until(), None);
        });
    }

    #[test]
    fn the_room_lasts_as_long_as_a_slow_flush_and_most_of_it_is_used() {
        block_on_test(async {
            let (mut backpressure, usual) = (Backpressure::default(), Duration::from_secs(3));
            (0..5).for_each(|_| _ = flood(&mut backpressure, usual));
            let (room, longest) = flood(&mut backpressure, usual);
            assert!((ROOM / 10..ROOM / 5).contains(&room), "{room}");
            assert!(longest < MAX_PAUSE / 4, "{longest:?}");
            assert!(flood(&mut backpressure, 2 * usual).0 > 0);
        });
    }
}
