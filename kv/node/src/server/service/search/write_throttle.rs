//! Delays new writes to indexed keys before the leader proposes them, for two reasons:
//!
//! - A *hold* gives a search a quiet moment, if writes keep changing its result.
//! - Backpressure lets the indexer catch up, if too many keys are *due*: written, but not yet
//!   indexed.
//!
//! Both delays are bounded, and the correctness of a search depends on neither. A transaction that
//! already holds locks is not delayed, because the search waits for those locks.

use ctrler_client::config::ShardId;
use kv_machine::command::Command;
use kv_machine::searches::Searches;
use kv_search::Definition;
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Notify;
use world::clock::{Duration, Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// The bounds on the time limit of a hold, which follows the duration of its search's passes.
const MIN_HOLD: Duration = Duration::from_millis(100);
const MAX_HOLD: Duration = Duration::from_secs(1);
/// A write waits up to this long for each [`Threshold::DueKeys`] keys that are due.
const BACKPRESSURE_STEP: Duration = Duration::from_millis(50);
/// The longest that a write waits for the indexer, however many keys are due.
const MAX_BACKPRESSURE: Duration = Duration::from_millis(500);

/// An index whose new writers wait.
struct Hold {
    definition: Arc<Definition>,
    began: Instant,
    /// The hold ends after this long. No write waits longer for it and earlier holds together.
    limit: Duration,
}

/// The waiting writes that have to stay in order: those of a session, or all that have none.
#[derive(Default)]
struct Queue {
    gate: FairGate,
    /// Set when a transaction with locks has joined. The queue then passes all holds.
    has_locks: AtomicBool,
}

/// The shard and the id of a session.
type Session = (ShardId, u64);

#[derive(Default)]
struct Shared {
    holds: Mutex<Vec<Arc<Hold>>>,
    /// The number of holds and waiting writes. Every write checks it, which needs no lock.
    users: AtomicUsize,
    /// Notified when a hold is dropped, or a queue begins to pass holds.
    released: Notify,
    /// A queue lasts while it has writes.
    queues: Mutex<BTreeMap<Option<Session>, Weak<Queue>>>,
}

/// The place where a server's writes wait for searches and for the indexer.
#[derive(Default)]
pub(in crate::server) struct WriteThrottle(Arc<Shared>);

/// Counts as a user of the throttle until it is dropped. It belongs to a hold, or with `None` to a
/// write in a queue.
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

    /// Delays new writers of an index until the guard is dropped, and at most for about `needed`.
    pub(super) fn hold(&self, definition: Arc<Definition>, needed: Duration) -> ThrottleGuard {
        world::mark!("search: it holds writers back");
        self.enter(Some(Arc::new(Hold {
            definition,
            began: now(),
            limit: needed.clamp(MIN_HOLD, MAX_HOLD),
        })))
    }

    fn queue_of(&self, command: &Command) -> Arc<Queue> {
        let session = match command {
            Command::Write { shard, seq, .. } => Some((*shard, seq.session)),
            Command::Step { shard, seq, .. } => seq.map(|seq| (*shard, seq.session)),
            _ => None,
        };
        let mut queues = lock(&self.0.queues);
        if let Some(queue) = queues.get(&session).and_then(Weak::upgrade) {
            return queue;
        }
        let queue = Arc::default();
        queues.retain(|_, other| other.strong_count() > 0);
        queues.insert(session, Arc::downgrade(&queue));
        queue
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

    /// Waits until a command may be proposed, after the earlier commands of its session. Its own
    /// delay ends at the latest `max_wait` after the call. Returns how long it has waited.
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
        let queue = self.queue_of(command);
        if keys.is_empty() && matches!(command, Command::Step { seq: Some(_), .. }) {
            queue.has_locks.store(true, SeqCst);
            self.0.released.notify_waiters();
        }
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
                && !queue.has_locks.load(SeqCst)
                && let Some(end) = self.held_until(&keys, began)
                && let wait = left(end.saturating_duration_since(began))
                && !wait.is_zero()
            {
                world::mark!("search: a write waits for it");
                let _ = timeout(wait, released).await;
            }
        };
        queue.gate.pass(waiting).await;
        began.elapsed()
    }

    /// Until when a write of these keys is held, or `None` if no hold covers any of them.
    fn held_until(&self, keys: &[&bytes::Bytes], arrived: Instant) -> Option<Instant> {
        let holds = lock(&self.0.holds);
        let covers = |hold: &&Arc<Hold>| keys.iter().any(|key| hold.definition.covers(key));
        let covering = holds.iter().filter(covers);
        covering
            .map(|hold| hold.began.min(arrived) + hold.limit)
            .max()
    }
}
