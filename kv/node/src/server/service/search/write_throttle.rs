//! Delays new writes to indexed keys before the leader proposes them, for two reasons:
//!
//! - A *hold* gives a search a quiet moment, if writes keep changing its result.
//! - Backpressure lets the indexer catch up, if too many keys are *due*: written, but not yet
//!   indexed.
//!
//! Both delays are bounded, and the correctness of a search depends on neither. A transaction that
//! already holds locks is not delayed.

use kv_machine::command::Command;
use kv_machine::searches::Searches;
use kv_search::Definition;
use kv_thresholds::Threshold;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// The longest that a hold lasts, and also the longest that a write waits for all holds together.
const HOLD: Duration = Duration::from_millis(100);
/// A write waits up to this long for each [`Threshold::DueKeys`] keys that are due.
const BACKPRESSURE_STEP: Duration = Duration::from_millis(50);
/// The longest that a write waits for the indexer, however many keys are due.
const MAX_BACKPRESSURE: Duration = Duration::from_millis(500);

/// An index whose new writers wait, and until when.
type Hold = (Arc<Definition>, Instant);

#[derive(Default)]
struct Shared {
    holds: Mutex<Vec<Arc<Hold>>>,
    /// The number of holds and waiting writes. Every write checks it, which needs no lock.
    users: AtomicUsize,
    /// Notified when a hold is dropped.
    released: Notify,
    /// Keeps the writes in their order, so a write that waits also delays those after it.
    queue: FairGate,
}

/// The place where a server's writes wait for searches and for the indexer.
#[derive(Default)]
pub(in crate::server) struct WriteThrottle(Arc<Shared>);

/// Counts as a user of the throttle until it is dropped. It belongs to a hold, or with `None` to a
/// write in the queue.
pub(super) struct ThrottleGuard(Arc<Shared>, Option<Arc<Hold>>);

impl Drop for ThrottleGuard {
    fn drop(&mut self) {
        if let Some(dropped) = &self.1 {
            lock(&self.0.holds).retain(|hold| !Arc::ptr_eq(hold, dropped));
            self.0.released.notify_waiters();
        }
        self.0.users.fetch_sub(1, SeqCst);
    }
}

impl WriteThrottle {
    fn enter(&self, hold: Option<Arc<Hold>>) -> ThrottleGuard {
        self.0.users.fetch_add(1, SeqCst);
        lock(&self.0.holds).extend(hold.clone());
        ThrottleGuard(self.0.clone(), hold)
    }

    /// Delays new writers of an index until the guard is dropped, and at most for [`HOLD`].
    pub(super) fn hold(&self, definition: Arc<Definition>) -> ThrottleGuard {
        world::mark!("search: it holds writers back");
        self.enter(Some(Arc::new((definition, now() + HOLD))))
    }

    /// Whether a command has to go through [`WriteThrottle::pass`]. This is the cheap check that
    /// most writes get no further than.
    pub(in crate::server) fn concerns(&self, searches: &Searches, command: &Command) -> bool {
        (self.0.users.load(SeqCst) > 0 || searches.due() > Threshold::DueKeys.get())
            && matches!(
                command,
                Command::Write { .. } | Command::Execute { .. } | Command::Step { .. }
            )
    }

    /// Waits until a command may be proposed, after the commands that came earlier. Its own delay
    /// ends at the latest `max_wait` after the call. Returns how long it has waited.
    pub(in crate::server) async fn pass(
        &self,
        searches: &Searches,
        command: &Command,
        max_wait: Duration,
    ) -> Duration {
        // `first_keys` is empty for a transaction that already holds locks, so it gets no delay of
        // its own. `None` enters the throttle as a write, not as a hold.
        let (began, keys, _user) = (now(), command.first_keys(), self.enter(None));
        let left = |wait: Duration| (began + wait.min(max_wait)).saturating_duration_since(now());
        let waiting = async {
            let is_indexed = || keys.iter().any(|key| searches.covers(key));
            // Backpressure: the further the indexer lags, the longer the write may wait. Both loops
            // create their notification before they check the condition, so that they miss no
            // wake-up.
            while let (progress, due) = (searches.next_progress(), searches.due())
                && due > Threshold::DueKeys.get()
                && is_indexed()
                && let times = (due / Threshold::DueKeys.get()) as u32
                && timeout(
                    left(MAX_BACKPRESSURE.min(BACKPRESSURE_STEP * times)),
                    progress,
                )
                .await
                .is_ok()
            {
                world::mark!("index: a write waits for the indexer");
            }
            while let released = self.0.released.notified()
                && let Some(end) = self.held_until(&keys)
                && let wait = left(HOLD).min(end.saturating_duration_since(now()))
                && !wait.is_zero()
            {
                world::mark!("search: a write waits for it");
                let _ = timeout(wait, released).await;
            }
        };
        self.0.queue.pass(waiting).await;
        began.elapsed()
    }

    /// When the last hold that covers any of these keys ends, or `None` if there is no such hold.
    fn held_until(&self, keys: &[&bytes::Bytes]) -> Option<Instant> {
        let holds = lock(&self.0.holds);
        let covers = |definition: &Definition| keys.iter().any(|key| definition.covers(key));
        holds
            .iter()
            .filter(|hold| covers(&hold.0))
            .map(|hold| hold.1)
            .max()
    }
}
