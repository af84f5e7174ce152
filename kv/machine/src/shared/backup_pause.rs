//! Pauses the leader's changes during the hold of a backup, and lets them continue in their order.
//!
//! The state machine refuses changes during a hold, and that alone makes a backup correct. But a
//! refused write of a Redis pipeline cannot be sent again after its successors. So the leader
//! begins a pause, waits for the changes that are in flight, and only then proposes the hold.

use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// The backup pause of one server. The limits of its ports bound the number of changes that wait.
#[derive(Debug, Default)]
pub struct BackupPause {
    /// The id of the backup that has begun the pause, and the time at which the pause ends by
    /// itself. `None`: there is no pause.
    active: Mutex<Option<(u128, Instant)>>,
    /// Whether `active` is `Some`. Every write checks this flag, so that it need not take the
    /// mutex.
    is_active: AtomicBool,
    /// The number of changes that were admitted, and are not answered yet.
    in_flight: AtomicUsize,
    /// The number of changes that wait in `queue`.
    waiting: AtomicUsize,
    queue: FairGate,
    ended: Notify,
    drained: Notify,
}

/// Counts an admitted change as in flight. To be dropped when the change is answered.
pub struct PauseGuard<'a>(&'a BackupPause);

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, SeqCst) == 1 && self.0.is_active.load(SeqCst) {
            self.0.drained.notify_waiters();
        }
    }
}

struct Waiting<'a>(&'a BackupPause);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

impl BackupPause {
    /// Admits a change once there is no pause, after all changes that came earlier. Returns its
    /// guard and what is left of `deadline`, or `None` if the deadline passes first.
    pub async fn enter(&self, deadline: Duration) -> Option<(PauseGuard<'_>, Duration)> {
        if self.waiting.load(SeqCst) == 0
            && let Some(guard) = self.try_enter()
        {
            return Some((guard, deadline));
        }
        world::mark!("backup: a change waits until the hold ends");
        let since = now();
        self.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(self);
        // Boxed, because this future is large and few changes need it.
        let queued = Box::pin(timeout(deadline, self.queue.pass(self.enter_after_pause())));
        let guard = queued.await.ok()?;
        Some((guard, deadline.saturating_sub(since.elapsed())))
    }

    fn try_enter(&self) -> Option<PauseGuard<'_>> {
        // Counted first: whoever begins a pause sees this change, or this change sees the pause.
        self.in_flight.fetch_add(1, SeqCst);
        let guard = PauseGuard(self);
        (!self.is_active.load(SeqCst)).then_some(guard)
    }

    async fn enter_after_pause(&self) -> PauseGuard<'_> {
        loop {
            let ended = self.ended.notified();
            if let Some(left) = self.remaining() {
                let _ = timeout(left, ended).await;
            } else if let Some(guard) = self.try_enter() {
                return guard;
            }
        }
    }

    /// How much longer the pause lasts. `None`: there is none. Ends a pause whose time is over.
    fn remaining(&self) -> Option<Duration> {
        let mut active = lock(&self.active);
        let left = active.as_ref()?.1.saturating_duration_since(now());
        if left.is_zero() {
            *active = None;
            self.is_active.store(false, SeqCst);
        }
        active.map(|_| left)
    }

    /// Begins a pause of at most `limit` for a backup, and waits until the changes in flight are
    /// answered. Returns false, and leaves no pause of its own, if there is one already or if
    /// `limit` passes first.
    pub async fn begin(&self, id: u128, limit: Duration) -> bool {
        self.remaining();
        {
            let mut active = lock(&self.active);
            if active.is_some() {
                return false;
            }
            *active = Some((id, now() + limit));
            self.is_active.store(true, SeqCst);
        }
        let empty = async {
            loop {
                let drained = self.drained.notified();
                if self.in_flight.load(SeqCst) == 0 {
                    return;
                }
                drained.await;
            }
        };
        let is_empty = timeout(limit, empty).await.is_ok();
        if !is_empty {
            self.end(id);
        }
        is_empty
    }

    /// Lets the pause last for `limit` from now. Returns false if this backup has no pause.
    pub fn extend(&self, id: u128, limit: Duration) -> bool {
        let mut active = lock(&self.active);
        let of_backup = active.as_mut().filter(|(by, _)| *by == id);
        of_backup.map(|(_, until)| *until = now() + limit).is_some()
    }

    /// Whether a pause is in effect, so that changes wait.
    pub fn is_active(&self) -> bool {
        lock(&self.active).is_some_and(|(_, until)| now() < until)
    }

    /// Ends the pause, if this backup has begun it.
    pub fn end(&self, id: u128) {
        let mut active = lock(&self.active);
        if active.take_if(|(by, _)| *by == id).is_some() {
            self.is_active.store(false, SeqCst);
            self.ended.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::pin::pin;
    use world::testing::block_on_test;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn a_hold_waits_for_the_changes_in_flight_and_later_ones_keep_their_order() {
        block_on_test(async {
            let (pause, passed) = (BackupPause::default(), Mutex::new(Vec::new()));
            let guard = pause.enter(DAY).await;
            let mut beginning = pin!(pause.begin(1, DAY));
            assert_eq!((&mut beginning).now_or_never(), None);
            drop(guard);
            assert!(beginning.await);
            assert!(!pause.begin(2, DAY).await, "one backup at a time");

            let change = async |number: u32| {
                let _guard = pause.enter(DAY).await.expect("in time");
                lock(&passed).push(number);
            };
            let mut early = pin!(join_all((0..20).map(&change)));
            pause.end(2);
            assert!((&mut early).now_or_never().is_none());
            pause.end(1);
            // Change 20 comes after the pause has ended, and is still admitted last.
            futures_util::future::join(change(20), early).await;
            assert_eq!(*lock(&passed), (0..=20).collect::<Vec<_>>());
        });
    }

    #[test]
    fn a_pause_ends_by_itself() {
        block_on_test(async {
            let pause = BackupPause::default();
            assert!(pause.begin(1, Duration::from_millis(20)).await);
            assert!(pause.enter(DAY).await.is_some());
            assert!(!pause.extend(1, DAY));
        });
    }
}
