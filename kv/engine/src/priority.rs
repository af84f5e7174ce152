//! The priority of a command in all lock queues: the moment at which it has begun.
//!
//! A process keeps priorities by its own monotonic clock. Between processes they travel as ages, or
//! as the times of [tickets](kv_wire::line::Ticket). Those are on a hybrid logical clock, which
//! runs at the rate of the monotonic one and is never behind the time of day or a ticket that was
//! heard. So a server whose time of day is wrong neither starves nor starves the others.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use world::clock::{Instant, now, unix_ms};

/// When a command has begun, in microseconds of its process's clock. The lower goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Priority(i64);

pub(crate) struct TicketClock {
    origin: Instant,
    /// The time of a ticket that was drawn at `origin`. It only rises.
    offset: AtomicI64,
}

impl Priority {
    /// The microseconds since its command has begun, at a later moment.
    pub(crate) fn age(self, later: Priority) -> u64 {
        later.0.saturating_sub(self.0).max(0) as u64
    }

    /// The priority of a command that has begun so many microseconds earlier.
    pub(crate) fn earlier_by(self, age: u64) -> Priority {
        Priority(self.0 - signed(age))
    }
}

fn signed(micros: impl TryInto<i64>) -> i64 {
    micros.try_into().unwrap_or(i64::MAX)
}

impl TicketClock {
    pub(crate) fn new() -> TicketClock {
        TicketClock {
            origin: now(),
            offset: AtomicI64::default(),
        }
    }

    pub(crate) fn at(&self, moment: Instant) -> Priority {
        let since = moment.saturating_duration_since(self.origin);
        Priority(signed(since.as_micros()))
    }

    /// Puts every command that begins from now on behind a ticket with this time.
    pub(crate) fn hear(&self, time: u64) {
        let offset = signed(time).saturating_add(1) - self.at(now()).0;
        self.offset.fetch_max(offset, Relaxed);
    }

    pub(crate) fn time_of(&self, priority: Priority) -> u64 {
        self.hear(1000 * unix_ms().max(0) as u64);
        let time = self.offset.load(Relaxed).saturating_add(priority.0);
        time.max(0) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::clock::{Duration, sleep};
    use world::testing::block_on_test;

    #[test]
    fn a_ticket_from_a_fast_clock_is_ahead_of_later_commands_only() {
        block_on_test(async {
            let clock = TicketClock::new();
            let early = clock.at(now());
            sleep(Duration::from_millis(5)).await;
            let foreign = clock.time_of(clock.at(now())) + 60_000_000;
            clock.hear(foreign);
            let late = clock.at(now());
            assert!(clock.time_of(early) < foreign && foreign < clock.time_of(late));
        });
    }
}
