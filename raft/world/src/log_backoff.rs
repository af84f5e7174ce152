//! Repeated warnings about one lasting condition, at growing intervals, so that they do not fill a
//! log.

use crate::clock::{Duration, Instant};

/// First interval between two warnings.
const FIRST_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Longest interval between two warnings.
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Decides when to log a condition again. One per condition.
#[derive(Clone, Debug, Default)]
pub struct LogBackoff {
    /// When the next warning is due, and the interval that led there. `None`: at once.
    next: Option<(Instant, Duration)>,
}

impl LogBackoff {
    /// To be called while the condition holds; true when it should be logged. That is at once, then
    /// after ten minutes, and then at intervals that double up to a day.
    pub fn is_due(&mut self, at: Instant) -> bool {
        let after = match self.next {
            None => FIRST_INTERVAL,
            Some((due, after)) if at >= due => (2 * after).min(MAX_INTERVAL),
            Some(_) => return false,
        };
        self.next = Some((at + after, after));
        true
    }

    /// Whether the condition was logged and has not ended since.
    pub fn was_said(&self) -> bool {
        self.next.is_some()
    }

    /// The condition has ended. Its next occurrence is logged at once.
    pub fn over(&mut self) {
        self.next = None;
    }
}
