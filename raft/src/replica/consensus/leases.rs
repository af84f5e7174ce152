//! What the core needs for leases: the setting, and the clock at the moment of a step.

use super::Consensus;
use raft_protocol::{Input, Time};
use world::clock::{Duration, Instant, now, suspended};

/// The time since the core has started. Unlike ticks, it runs on while the process is paused or the
/// machine is suspended.
pub(super) struct LeaseClock {
    /// For how long the machine had been suspended at the start.
    suspended: Duration,
    started: Instant,
}

impl LeaseClock {
    pub(super) fn start() -> LeaseClock {
        LeaseClock {
            suspended: suspended(),
            started: now(),
        }
    }

    /// In microseconds.
    fn read(&self) -> Time {
        // `suspended` is too low by any delay within it. The clock that is read later has that.
        let asleep = suspended();
        let running = asleep + self.started.elapsed();
        running.saturating_sub(self.suspended).as_micros() as Time
    }
}

impl Consensus {
    /// Prepares the core for `input`, which has arrived.
    pub(super) fn update_lease(&mut self, input: &Input) {
        let on = self.shared.raft.uses_leases();
        if on != self.core.uses_leases() {
            let output = self.core.step(Input::Leases(on));
            self.carry_out(output);
        }
        if self.core.needs_clock(input) {
            let output = self.core.step(Input::Clock(self.lease_clock.read()));
            self.carry_out(output);
        }
    }
}
