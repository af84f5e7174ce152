//! The lock queue: the requests that wait for locked keys, in the order of their
//! [tickets](kv_wire::lock_queue::Ticket).
//!
//! The queue is in one member's memory, and no result depends on it. It keeps a hot key from
//! starving anybody: the leader proposes no lock while another waiter is ahead of it. The state
//! machine reports which keys are locked, and the server's request handlers wait here. [`Places`]
//! has the rules, and this module adds the clock and the waiting.

mod places;
mod requests;

pub use places::{Intent, LASTING, Number, Places, WaitRequest};
pub use requests::Name;

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::activity::QueueEvent;
use kv_wire::lock_queue::{HOLD, QueueStatus, Ticket};
use kv_wire::txn::{Claim, TxnId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use world::clock::{Instant, now, timeout};
use world::sync::lock;

/// How often a waiter lets places lapse. A caller without a ticket never says that it
/// leaves, so its place is kept for only this long.
const MOMENT: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
struct State {
    places: Places,
    /// The signals that wake the requests waiting in each place. Copies of a request share the
    /// place, and each has its own signal.
    signals: BTreeMap<Number, Vec<Weak<Notify>>>,
    /// Locked keys that somebody awaits without a place. Each is closed when its lock is gone.
    awaited: BTreeMap<Bytes, Arc<Semaphore>>,
}

/// The lock queue of one member. The limits of its ports bound the number of waiters.
#[derive(Debug, Default)]
pub struct LockQueue {
    state: Mutex<State>,
    began: OnceLock<Instant>,
}

/// A place in the lock queue. To be dropped when its request is answered.
pub struct Place<'a> {
    lock_queue: &'a LockQueue,
    number: Number,
    intent: Intent,
    is_kept: bool,
}

impl LockQueue {
    fn with<T>(&self, change: impl FnOnce(&mut Places) -> T) -> T {
        let State {
            places, signals, ..
        } = &mut *lock(&self.state);
        let changed = change(places);
        let woken = places.woken.drain(..);
        woken
            .filter_map(|place| signals.get(&place))
            .flat_map(|all| all.iter().filter_map(Weak::upgrade))
            .for_each(|signal| signal.notify_one());
        changed
    }

    /// Frees the places that have lapsed, and then runs `change` with the present time of the
    /// queue.
    fn present<T>(&self, change: impl FnOnce(&mut Places, Duration) -> T) -> T {
        let time = self.began.get_or_init(now).elapsed();
        self.with(|places| {
            places.lapse(time);
            change(places, time)
        })
    }

    pub(crate) fn lock<'a>(&self, id: TxnId, keys: impl Iterator<Item = &'a Bytes>) {
        self.with(|places| places.lock(id, keys));
    }

    pub(crate) fn list<'a>(&self, of: (ShardId, TxnId), keys: impl Iterator<Item = &'a Bytes>) {
        self.with(|places| places.list(of, keys));
    }

    pub(crate) fn unlist(&self, of: (ShardId, TxnId), count: usize) {
        self.with(|places| places.unlist(of, count));
        let awaited = Vec::from_iter(lock(&self.state).awaited.keys().cloned());
        self.announce(awaited.iter());
    }

    pub(crate) fn unlock<'a>(&self, keys: impl Iterator<Item = &'a Bytes> + Clone) {
        self.with(|places| places.unlock(keys.clone()));
        self.announce(keys);
    }

    /// Tells those who await any of these keys, if it is free.
    fn announce<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        let State {
            places, awaited, ..
        } = &mut *lock(&self.state);
        if !awaited.is_empty() {
            let freed = keys.filter(|key| !places.is_locked(key));
            freed
                .filter_map(|key| awaited.remove(key))
                .for_each(|semaphore| semaphore.close());
        }
    }

    /// Resolves when the locks that these keys have now are gone. It takes no place, so it holds
    /// nobody up, and hundreds can await the same keys. They may be locked again by then.
    pub fn freed(&self, keys: Vec<Bytes>) -> impl Future<Output = ()> + use<> {
        let State {
            places, awaited, ..
        } = &mut *lock(&self.state);
        let locked = keys.into_iter().filter(|key| places.is_locked(key));
        let all = Vec::from_iter(locked.map(|key| {
            let entry = awaited.entry(key);
            entry.or_insert_with(|| Semaphore::new(0).into()).clone()
        }));
        async move {
            for semaphore in all {
                let _closed = semaphore.acquire().await;
            }
        }
    }

    /// Number of the keys that are locked.
    pub fn locked(&self) -> usize {
        self.with(|places| places.count_locked())
    }

    /// Frees the place that has this name, if there is one.
    pub fn give_up(&self, name: Name) {
        self.with(|places| places.named(name).map(|(place, _)| places.leave(place)));
    }

    /// Takes the last place, for a read, a write or a flush of a shard.
    pub fn join(&self, shard: ShardId, keys: Vec<Bytes>, intent: Intent) -> Place<'_> {
        let (keys, shards) = (keys.into_iter().collect(), [shard].into());
        self.queue(
            None,
            None,
            WaitRequest {
                intent,
                keys,
                shards,
            },
        )
    }

    /// See [`Places::join`].
    pub fn queue(
        &self,
        name: Option<Name>,
        time: Option<u64>,
        wait_request: WaitRequest,
    ) -> Place<'_> {
        let intent = wait_request.intent;
        if let Some(name) = name {
            world::show!(&QueueEvent::Unnumbered(name));
        }
        let number = self.present(|places, _| places.join(name, time, wait_request));
        self.place(number, intent)
    }

    /// See [`Places::poll`]. The place outlasts the request, also if that is dropped.
    pub fn poll(
        &self,
        ticket: Ticket,
        request: u32,
        wait_request: WaitRequest,
    ) -> Option<Place<'_>> {
        let intent = wait_request.intent;
        let number = self.present(|places, time| {
            let number = places.poll(ticket, request, wait_request)?;
            places.keep(number, Some(time + HOLD + LASTING));
            Some(number)
        })?;
        Some(Place {
            lock_queue: self,
            number,
            intent,
            is_kept: true,
        })
    }

    fn place(&self, number: Number, intent: Intent) -> Place<'_> {
        Place {
            lock_queue: self,
            number,
            intent,
            is_kept: false,
        }
    }

    /// Judges a step that locks keys, by its transaction's place or else as the last. Returns the
    /// place that it has until it is applied, unless that is kept.
    ///
    /// # Errors
    /// The lowest shard in which somebody is ahead.
    pub fn pass(
        &self,
        name: Name,
        claims: &[(ShardId, &Claim)],
    ) -> Result<Option<Place<'_>>, ShardId> {
        let keys = || claims.iter().flat_map(|(_, claim)| claim.keys.keys());
        let (number, intent, is_kept, blocked_shard) = self.present(|places, time| {
            let named = places
                .named(name)
                .filter(|(number, _)| places.has_any(*number, keys()));
            let is_kept = named.is_some_and(|(_, intent)| intent != Intent::Lock);
            let (number, intent) = named.unwrap_or_else(|| {
                let shards = BTreeSet::from_iter(claims.iter().map(|(shard, _)| *shard));
                let (intent, keys) = (Intent::LockAll, keys().cloned().collect());
                (
                    places.join(
                        None,
                        None,
                        WaitRequest {
                            intent,
                            keys,
                            shards,
                        },
                    ),
                    intent,
                )
            });
            places.keep(number, is_kept.then_some(time + LASTING));
            let blocked_shard = places.blocked_shard(number, claims.iter().copied());
            (number, intent, is_kept, blocked_shard)
        });
        if blocked_shard.is_none() {
            world::show!(&QueueEvent::Passed(number.1, keys().cloned().collect()));
        }
        let place = (!is_kept).then(|| self.place(number, intent));
        blocked_shard.map_or(Ok(place), Err)
    }
}

impl Place<'_> {
    /// Waits until it is its turn. False: `until` has come first.
    pub async fn turn(&self, until: Instant) -> bool {
        now() < until && self.wait(until, |_| false).await.is_turn
    }

    /// Waits until it is this place's turn, `is_news` accepts its status, or `until` has come, and
    /// returns that status. If the place is gone, the status is the default one.
    pub async fn wait(
        &self,
        until: Instant,
        is_news: impl Fn(&QueueStatus) -> bool,
    ) -> QueueStatus {
        let signal = Arc::new(Notify::new());
        (lock(&self.lock_queue.state)
            .signals
            .entry(self.number)
            .or_default())
        .push(Arc::downgrade(&signal));
        loop {
            let status = self
                .lock_queue
                .present(|places, time| places.queue_status(self.number, time));
            let Some(status) = status else {
                return QueueStatus::default();
            };
            let left = until.saturating_duration_since(now());
            if status.is_turn || is_news(&status) || left.is_zero() {
                return status;
            }
            // Computing the status checks all keys of the place, which is too expensive for every
            // `MOMENT`. In between, this only lets other places lapse.
            let due = now() + left.min(HOLD);
            while now() < due
                && timeout(MOMENT.min(due - now()), signal.notified())
                    .await
                    .is_err()
            {
                self.lock_queue.present(|_, _| ());
            }
        }
    }

    /// See [`Places::blocked`].
    pub fn blocked(&self) -> Vec<Bytes> {
        self.lock_queue.with(|places| places.blocked(self.number))
    }

    /// Keeps the place for its owner's next request.
    pub fn keep(mut self) {
        let kept = match self.intent {
            Intent::LockAll | Intent::LockNext => LASTING,
            Intent::Lock | Intent::Use | Intent::Flush => MOMENT,
        };
        self.lock_queue
            .present(|places, time| places.keep(self.number, Some(time + kept)));
        self.is_kept = true;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut signals) =
            lock(&self.lock_queue.state).signals.entry(self.number)
        {
            signals.get_mut().retain(|signal| signal.strong_count() > 0);
            if signals.get().is_empty() {
                signals.remove();
            }
        }
        if !self.is_kept {
            self.lock_queue.with(|places| places.leave(self.number));
        }
    }
}
