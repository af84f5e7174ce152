//! Backups and archivers among the other faults of a plan.

use super::Drawing;
use crate::campaign::fault::Fault;

/// The subjects of focused plans that get backups: those in which shards and states are replaced.
const FOCUSES: &[&str] = &[
    "moves",
    "configurations",
    "flushes",
    "members",
    super::CROWDED,
];

impl Drawing {
    /// Adds an operator who is at it throughout, to half of the plans that may have one.
    pub(super) fn backups(&mut self) {
        let options = &self.options;
        let fits = options.focus.is_empty() || FOCUSES.contains(&options.focus.as_str());
        if !fits || options.spared != 0 || !self.draw.percent(50) {
            return;
        }
        self.options.families.push("backup".to_owned());
        // Two operators get in each other's way.
        for _ in 0..self.draw.pick(&[1, 1, 1, 2]) {
            let backups = Fault::Backups {
                every_ms: self.draw.between(300, 2500),
                hold_ms: self.draw.pick(&[20, 200, 200, 600]),
                rate: self.draw.pick(&[0, 0, 1, 20]) * (300 + self.options.padding as u64),
                patience_ms: self.draw.pick(&[700, 3000, 20_000]),
            };
            let archive = Fault::Archive {
                every_ms: self.draw.between(300, 1500),
                hold_ms: self.draw.pick(&[20, 200, 200, 600]),
                keep_ms: self.draw.pick(&[2000, 5000, 1_000_000]),
                percent: self.draw.pick(&[0, 0, 3, 20]),
                patience_ms: self.draw.pick(&[2000, 5000, 20_000, 60_000]),
            };
            let fault = if self.draw.percent(60) {
                archive
            } else {
                backups
            };
            self.add(0, self.busy_ms(), fault);
        }
    }
}
