//! Lets the leader's changes wait during a hold, in their order.
//!
//! The state machine refuses changes during a hold, and that alone makes a backup right. But a
//! refused write of a Redis pipeline cannot be sent again behind its successors. So the leader
//! closes the door, waits for the changes that have passed it, and only then proposes the hold.

use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// The door of one server. The limits of its ports bound the changes that wait.
#[derive(Debug, Default)]
pub struct BackupPause {
    /// The backup that has closed it, and when it opens by itself.
    closed: Mutex<Option<(u128, Instant)>>,
    /// Whether `closed` is `Some`. Every write looks.
    is_closed: AtomicBool,
    /// Changes that have passed it, and are not answered yet.
    inside: AtomicUsize,
    /// Changes that are in `line`.
    waiting: AtomicUsize,
    line: FairGate,
    opened: Notify,
    emptied: Notify,
}

/// A change that has passed the door. To be dropped when it is answered.
pub struct PauseGuard<'a>(&'a BackupPause);

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        if self.0.inside.fetch_sub(1, SeqCst) == 1 && self.0.is_closed.load(SeqCst) {
            self.0.emptied.notify_waiters();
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
    /// Passes the door, behind all that came earlier. Returns what is left of `deadline`; `None`
    /// when that is over.
    pub async fn enter(&self, deadline: Duration) -> Option<(PauseGuard<'_>, Duration)> {
        if self.waiting.load(SeqCst) == 0
            && let Some(inside) = self.try_enter()
        {
            return Some((inside, deadline));
        }
        world::mark!("backup: a change waits until the hold ends");
        let since = now();
        self.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(self);
        // Boxed, because this future is large and few changes need it.
        let in_line = Box::pin(timeout(deadline, self.line.pass(self.enter_when_open())));
        let inside = in_line.await.ok()?;
        Some((inside, deadline.saturating_sub(since.elapsed())))
    }

    fn try_enter(&self) -> Option<PauseGuard<'_>> {
        // Counted first: whoever closes the door sees this change, or this change sees it closed.
        self.inside.fetch_add(1, SeqCst);
        let inside = PauseGuard(self);
        (!self.is_closed.load(SeqCst)).then_some(inside)
    }

    async fn enter_when_open(&self) -> PauseGuard<'_> {
        loop {
            let opened = self.opened.notified();
            if let Some(left) = self.closed_for() {
                let _ = timeout(left, opened).await;
            } else if let Some(inside) = self.try_enter() {
                return inside;
            }
        }
    }

    /// For how long it stays closed. Opens it if its time is over.
    fn closed_for(&self) -> Option<Duration> {
        let mut closed = lock(&self.closed);
        let left = closed.as_ref()?.1.saturating_duration_since(now());
        if left.is_zero() {
            *closed = None;
            self.is_closed.store(false, SeqCst);
        }
        closed.map(|_| left)
    }

    /// Closes the door for a backup, for at most `limit`, and waits until the changes inside are
    /// answered. False, with the door as it was: it is closed already, or the time is over.
    pub async fn close(&self, id: u128, limit: Duration) -> bool {
        self.closed_for();
        {
            let mut closed = lock(&self.closed);
            if closed.is_some() {
                return false;
            }
            *closed = Some((id, now() + limit));
            self.is_closed.store(true, SeqCst);
        }
        let empty = async {
            loop {
                let emptied = self.emptied.notified();
                if self.inside.load(SeqCst) == 0 {
                    return;
                }
                emptied.await;
            }
        };
        let is_empty = timeout(limit, empty).await.is_ok();
        if !is_empty {
            self.open(id);
        }
        is_empty
    }

    /// Keeps the door closed for `limit` from now. False: it is not closed for this backup.
    pub fn keep_closed(&self, id: u128, limit: Duration) -> bool {
        let mut closed = lock(&self.closed);
        let own = closed.as_mut().filter(|(by, _)| *by == id);
        own.map(|(_, until)| *until = now() + limit).is_some()
    }

    /// Whether changes wait at it.
    pub fn is_closed(&self) -> bool {
        lock(&self.closed).is_some_and(|(_, until)| now() < until)
    }

    /// Opens the door, if it is closed for this backup.
    pub fn open(&self, id: u128) {
        let mut closed = lock(&self.closed);
        if closed.take_if(|(by, _)| *by == id).is_some() {
            self.is_closed.store(false, SeqCst);
            self.opened.notify_waiters();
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
    fn a_hold_waits_for_the_changes_inside_and_later_ones_keep_their_order() {
        block_on_test(async {
            let (door, passed) = (BackupPause::default(), Mutex::new(Vec::new()));
            let inside = door.enter(DAY).await;
            let mut closing = pin!(door.close(1, DAY));
            assert_eq!((&mut closing).now_or_never(), None);
            drop(inside);
            assert!(closing.await);
            assert!(!door.close(2, DAY).await, "one backup at a time");

            let change = async |number: u32| {
                let _inside = door.enter(DAY).await.expect("in time");
                lock(&passed).push(number);
            };
            let mut early = pin!(join_all((0..20).map(&change)));
            door.open(2);
            assert!((&mut early).now_or_never().is_none());
            door.open(1);
            // It finds the door open, and still comes last.
            futures_util::future::join(change(20), early).await;
            assert_eq!(*lock(&passed), (0..=20).collect::<Vec<_>>());
        });
    }

    #[test]
    fn it_opens_by_itself() {
        block_on_test(async {
            let door = BackupPause::default();
            assert!(door.close(1, Duration::from_millis(20)).await);
            assert!(door.enter(DAY).await.is_some());
            assert!(!door.keep_closed(1, DAY));
        });
    }
}
