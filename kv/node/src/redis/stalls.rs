//! Notices that this process has stood still. What it reads just after that may be old.

use std::sync::Mutex;
use world::clock::{Duration, Instant, now, sleep};
use world::sync::lock;

/// A timer that is so late shows a stall.
const LATE: Duration = Duration::from_millis(500);
/// For this long after its end a stall is recent.
const RECENT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Stalls {
    /// When the present sleep should end.
    due: Mutex<Option<Instant>>,
    ended: Mutex<Option<Instant>>,
}

impl Stalls {
    /// For one task that sleeps again and again.
    pub(super) async fn sleep(&self, time: Duration) {
        let due = now() + time;
        *lock(&self.due) = Some(due);
        sleep(time).await;
        if now() > due + LATE {
            *lock(&self.ended) = Some(now());
        }
        *lock(&self.due) = None;
    }

    /// Also before that task has run again.
    pub(super) fn is_recent(&self) -> bool {
        lock(&self.due).is_some_and(|due| now() > due + LATE)
            || lock(&self.ended).is_some_and(|ended| ended.elapsed() < RECENT)
    }
}
