//! The priority of a command in all lock queues: the moment at which it began. Older commands go
//! first, so none starves.
//!
//! A process measures priorities by its own monotonic clock. Between processes they are sent as
//! ages, or as the times of [tickets](kv_wire::lock_queue::Ticket). Ticket times come from a hybrid
//! logical clock, which runs at the rate of the monotonic clock, and never lags behind the wall
//! clock or a ticket that the process has heard of. So a server whose wall clock is wrong neither
//! starves nor starves the others.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use world::clock::{Instant, now, unix_ms};

/// When a command began, in microseconds of its process's monotonic clock. The lower goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Priority(i64);

/// The hybrid logical clock of a process, which converts priorities into the times of tickets.
pub(crate) struct TicketClock {
    origin: Instant,
    /// The ticket time of a command that began at `origin`. It only rises.
    offset: AtomicI64,
}

impl Priority {
    /// The microseconds from the beginning of this command to a later moment.
    pub(crate) fn age(self, later: Priority) -> u64 {
        later.0.saturating_sub(self.0).max(0) as u64
    }

    /// The priority of a command that began `age` microseconds before this one.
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

    /// The priority of a command that begins at this moment.
    pub(crate) fn at(&self, moment: Instant) -> Priority {
        let since = moment.saturating_duration_since(self.origin);
        Priority(signed(since.as_micros()))
    }

    /// Advances the clock, so that every command that begins from now on comes after a ticket with
    /// this time.
    pub(crate) fn hear(&self, time: u64) {
        let offset = signed(time).saturating_add(1) - self.at(now()).0;
        self.offset.fetch_max(offset, Relaxed);
    }

    /// The ticket time for a priority, in microseconds since 1970. It may be higher at a later
    /// call.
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
