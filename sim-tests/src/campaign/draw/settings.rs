//! The settings for clusters across zones: the servers' zones, leader leases, and a preferred zone.

use super::Drawing;
use crate::campaign::fault::{Fault, Mode, Order};
use crate::campaign::plan::Event;

/// The drift that leases assume at most. The crate `raft` has it, which only simulations link.
const MAX_CLOCK_DRIFT_PPM: i64 = 100_000;
/// A lease delays the election after a leader's death by so much (ms).
const LEASE_DELAY_MS: u64 = 200;

impl Drawing {
    /// Gives the servers zones, so that they read at followers and overlap their requests.
    pub(super) fn zones(&mut self) {
        self.options.zones = self.draw.percent(50);
    }

    /// Turns leases on from the start, or on and off among the faults. They assume that no clock
    /// jumps or drifts too far, so a plan with a jump gets none, and the others drift less.
    pub(super) fn leases(&mut self) {
        let jumps = |event: &Event| matches!(event.fault, Fault::ClockJump { .. });
        if self.events.iter().any(jumps) || !self.draw.percent(23) {
            return;
        }
        for event in &mut self.events {
            if let Fault::ClockRate { ppm, .. } = &mut event.fault {
                *ppm = (*ppm).clamp(-MAX_CLOCK_DRIFT_PPM, MAX_CLOCK_DRIFT_PPM);
            }
        }
        if self.options.failover_ms > 0 {
            self.options.failover_ms += LEASE_DELAY_MS;
        }
        // The controllers refuse leases until an upgrade is finished.
        let mut on = !self.options.previous_release && self.draw.percent(80);
        self.options.leases = on;
        let switches = match on {
            true => self.draw.pick(&[0, 0, 2, 5]),
            false => self.draw.pick(&[1, 3, 7]),
        };
        let period = self.busy_ms() / (switches + 1);
        for number in 0..switches {
            on = !on;
            let at_ms = number * period + self.draw.between(0, period);
            self.add(at_ms, 0, Fault::Leases { on });
        }
    }

    /// Lets the leaders prefer a zone, and later perhaps another one or none. Only a plan with
    /// spares has an autopilot.
    pub(super) fn preferred_zone(&mut self) {
        let starts = |event: &Event| {
            matches!(
                event.fault,
                Fault::Order(Order::Tune(Mode::On | Mode::Dry, _))
            )
        };
        let first = self.events.iter().filter(|event| starts(event));
        let Some(started_ms) = first.map(|event| event.at_ms).min() else {
            return;
        };
        if self.options.spares.is_empty() || !self.draw.percent(40) {
            return;
        }
        let at_ms = started_ms + self.draw.between(1000, 50_000);
        let zone = self.some_zone();
        self.add(at_ms, 0, Fault::Order(Order::PreferZone(Some(zone))));
        if self.draw.percent(30) {
            let later_ms = at_ms + self.draw.between(30_000, 80_000);
            let zone = self.draw.percent(50).then(|| self.some_zone());
            self.add(later_ms, 0, Fault::Order(Order::PreferZone(zone)));
        }
    }

    fn some_zone(&mut self) -> String {
        let node = self.draw.between(1, self.options.replicas);
        self.options.location(1, node).0
    }
}
