//! Those who wait for locked keys, in the order of their arrival.
//!
//! The line is in one member's memory, and no result depends on it. It keeps a hot key from
//! starving anybody: the leader proposes no lock while somebody is ahead of it. Those who only read
//! or write do not wait for each other.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now, timeout};
use world::sync::lock;

/// How long a place is kept for a caller that will come back with another request.
const KEPT: Duration = Duration::from_millis(50);

/// What somebody wants to do with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Read or write them.
    Use,
    /// Lock them.
    Lock,
    /// Flush their shard. No later lock is taken there.
    Flush,
}

/// The shard of a place, and the ticket with which its owner comes back.
pub type Name = (ShardId, u64);

#[derive(Debug)]
struct Waiter {
    name: Name,
    keys: Vec<Bytes>,
    intent: Intent,
    wake: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    locked: BTreeSet<Bytes>,
    /// By the numbers of their places, which rise.
    waiters: BTreeMap<u64, Waiter>,
    last: u64,
    queues: BTreeMap<Bytes, BTreeSet<u64>>,
    flushes: BTreeSet<(ShardId, u64)>,
    /// Places whose owners are away, each with its end; and the same in the order of those.
    kept: BTreeMap<Name, (u64, Instant)>,
    ends: VecDeque<(Instant, Name)>,
}

impl State {
    /// The places that nobody is ahead of at a key.
    fn front(&self, key: &Bytes) -> impl Iterator<Item = u64> {
        let mut queue = self
            .queues
            .get(key)
            .into_iter()
            .flatten()
            .copied()
            .peekable();
        let locks = |place: &u64| self.waiters[place].intent == Intent::Lock;
        let first = queue.next_if(locks);
        first
            .into_iter()
            .chain(queue.take_while(move |place| first.is_none() && !locks(place)))
    }

    fn is_first(&self, place: u64) -> bool {
        let Waiter {
            name, keys, intent, ..
        } = &self.waiters[&place];
        let mut flushes = self.flushes.range((name.0, 0)..(name.0, place));
        (*intent != Intent::Lock || flushes.next().is_none())
            && keys
                .iter()
                .all(|key| self.front(key).any(|first| first == place))
    }

    fn is_turn(&self, place: u64) -> bool {
        let keys = &self.waiters[&place].keys;
        !keys.iter().any(|key| self.locked.contains(key)) && self.is_first(place)
    }

    fn wake(&self, key: &Bytes) {
        if !self.locked.contains(key) {
            self.front(key)
                .for_each(|place| self.waiters[&place].wake.notify_one());
        }
    }

    fn leave(&mut self, place: u64) {
        let waiter = self.waiters.remove(&place).expect("a place is left once");
        self.flushes.remove(&(waiter.name.0, place));
        for key in &waiter.keys {
            if let Some(queue) = self.queues.get_mut(key)
                && queue.remove(&place)
                && queue.is_empty()
            {
                self.queues.remove(key);
            }
            self.wake(key);
        }
    }

    fn give_up(&mut self, name: Name) {
        if let Some((place, _)) = self.kept.remove(&name) {
            self.leave(place);
        }
    }
}

/// The line of one member. The limits of its ports bound those who wait.
#[derive(Debug, Default)]
pub struct Line {
    state: Mutex<State>,
    /// False if no place is kept. Every run looks.
    keeps: AtomicBool,
}

/// A place in the line. To be dropped when its request is answered.
pub struct Place<'a>(&'a Line, u64);

impl Line {
    /// Takes in that the state machine has locked keys.
    pub(crate) fn lock<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        lock(&self.state).locked.extend(keys.cloned());
    }

    /// Takes in that it has freed them.
    pub(crate) fn unlock<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        let mut state = lock(&self.state);
        for key in keys {
            state.locked.remove(key);
            state.wake(key);
        }
    }

    /// The state, without the places whose owners have not come back.
    fn present(&self) -> MutexGuard<'_, State> {
        let (mut state, now) = (lock(&self.state), now());
        while let Some((_, name)) = state.ends.front().copied().filter(|(end, _)| *end <= now) {
            state.ends.pop_front();
            if state.kept.get(&name).is_some_and(|(_, end)| *end <= now) {
                state.give_up(name);
            }
        }
        self.keeps.store(!state.kept.is_empty(), Relaxed);
        state
    }

    /// Takes the place that is kept under this name, or else the last one.
    pub fn join(&self, name: Name, keys: Vec<Bytes>, intent: Intent) -> Place<'_> {
        let mut state = self.present();
        if let Some((place, _)) = state.kept.remove(&name) {
            return Place(self, place);
        }
        state.last += 1;
        let (place, wake) = (state.last, Arc::default());
        for key in &keys {
            state.queues.entry(key.clone()).or_default().insert(place);
        }
        if intent == Intent::Flush {
            state.flushes.insert((name.0, place));
        }
        state.waiters.insert(
            place,
            Waiter {
                name,
                keys,
                intent,
                wake,
            },
        );
        Place(self, place)
    }

    /// Whether a place may be kept, so that [`Line::written`] has something to do.
    pub fn keeps_places(&self) -> bool {
        self.keeps.load(Relaxed)
    }

    /// Whether a place is kept under this name.
    pub fn is_kept(&self, name: Name) -> bool {
        self.keeps_places() && self.present().kept.contains_key(&name)
    }

    /// Takes in writes, which carry no tickets: frees a place that was kept for each of their keys.
    pub fn written<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        let mut state = self.present();
        for key in keys {
            let mut waiters = state.front(key).map(|place| &state.waiters[&place]);
            let own = waiters.find(|w| w.intent == Intent::Use && state.kept.contains_key(&w.name));
            let name = own.map(|waiter| waiter.name);
            drop(waiters);
            if let Some(name) = name {
                state.give_up(name);
            }
        }
    }
}

impl Place<'_> {
    /// Whether nobody is ahead.
    pub fn is_first(&self) -> bool {
        self.0.present().is_first(self.1)
    }

    /// Waits until the keys are free and nobody is ahead. False: `until` has come first.
    pub async fn turn(&self, until: Instant) -> bool {
        let wake = lock(&self.0.state).waiters[&self.1].wake.clone();
        while now() < until {
            if self.0.present().is_turn(self.1) {
                return true;
            }
            let left = until.saturating_duration_since(now());
            let _ = timeout(left.min(KEPT), wake.notified()).await;
        }
        false
    }

    /// Keeps the place for a moment, for the owner's next request.
    pub fn keep(self) {
        let (mut state, end) = (self.0.present(), now() + KEPT);
        let name = state.waiters[&self.1].name;
        state.give_up(name);
        state.kept.insert(name, (self.1, end));
        state.ends.push_back((end, name));
        self.0.keeps.store(true, Relaxed);
        std::mem::forget(self);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).leave(self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_waits_for_all_before_it_and_the_others_only_for_locks() {
        let line = Line::default();
        let join = |key: &'static str, intent| line.join((0, 0), vec![key.into()], intent);
        let intents = [Intent::Use, Intent::Use, Intent::Lock, Intent::Use];
        let mut places: VecDeque<_> = intents.map(|intent| join("k", intent)).into();
        for expected in [
            &[true, true, false, false][..],
            &[true, false, false],
            &[true, false],
            &[true],
        ] {
            assert_eq!(
                places.iter().map(Place::is_first).collect::<Vec<_>>(),
                expected
            );
            places.pop_front();
        }
        let (flush, later) = (join("k", Intent::Flush), join("other", Intent::Lock));
        assert!(!later.is_first());
        drop(flush);
        assert!(later.is_first());
        drop(later);
        assert!(lock(&line.state).queues.is_empty());
    }
}
