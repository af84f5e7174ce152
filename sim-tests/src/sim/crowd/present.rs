//! The round on which a team works. Its clients hear of the next in the order in which they asked.

use super::round::Round;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::sync::lock;

#[derive(Default)]
pub(super) struct Present {
    round: Mutex<Option<Arc<Round>>>,
    has_ended: AtomicBool,
    changed: Notify,
}

impl Present {
    pub(super) fn begin(&self, round: Arc<Round>) {
        *lock(&self.round) = Some(round);
        self.changed.notify_waiters();
    }

    /// No further round follows.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Relaxed);
        self.changed.notify_waiters();
    }

    pub(super) fn round(&self) -> Option<Arc<Round>> {
        lock(&self.round).clone()
    }

    /// Waits for a round that is not spent. `None`: the team has ended.
    pub(super) async fn unspent(&self) -> Option<Arc<Round>> {
        loop {
            let changed = self.changed.notified();
            let round = self.round().filter(|round| !round.is_spent());
            if round.is_some() || self.has_ended.load(Relaxed) {
                return round;
            }
            changed.await;
        }
    }
}
