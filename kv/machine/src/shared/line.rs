//! Those who wait for locked keys, in the order of their arrival.
//!
//! The line is in one member's memory, and no result depends on it. It keeps a hot key from
//! starving anybody: the leader proposes no lock while somebody is ahead of it. Those who only read
//! or write do not wait for each other, and go right after the present locks if that starves
//! nobody. Whoever has waited keeps that rank when it comes again, for any shard, so a transaction
//! that has to give up its locks does not pass the line twice.

use crate::formats::locked::Lists;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::txn::{Claim, TxnId};
use std::collections::btree_map::Entry;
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
/// How long the rank of a ticket is remembered, and for how many at most.
const RANKS: (Duration, usize) = (Duration::from_secs(5), 16 << 10);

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

/// The rank of those who wait only for the present locks.
const FRONT: u64 = 0;

/// The order of places. Both parts count arrivals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Number {
    /// The first of its owner that has waited, or else its own. [`FRONT`] is ahead of all.
    rank: u64,
    arrival: u64,
}

#[derive(Debug)]
struct Waiter {
    name: Name,
    keys: Vec<Bytes>,
    intent: Intent,
    wake: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    /// The keys of small transactions, and those of large ones.
    locked: BTreeSet<Bytes>,
    listed: Lists<(ShardId, TxnId)>,
    waiters: BTreeMap<Number, Waiter>,
    last: u64,
    queues: BTreeMap<Bytes, BTreeSet<Number>>,
    flushes: BTreeSet<(ShardId, Number)>,
    /// Places whose owners are away, each with its end; and the same in the order of those.
    kept: BTreeMap<Name, (Number, Instant)>,
    ends: VecDeque<(Instant, Name)>,
    /// By tickets; and those in the order in which they are forgotten.
    ranks: BTreeMap<u64, u64>,
    ranked: VecDeque<(Instant, u64)>,
}

impl State {
    fn is_locked(&self, key: &Bytes) -> bool {
        self.locked.contains(key) || self.listed.get(key).is_some()
    }

    /// The places that nobody is ahead of at a key.
    fn front(&self, key: &Bytes) -> impl Iterator<Item = Number> {
        let mut queue = self
            .queues
            .get(key)
            .into_iter()
            .flatten()
            .copied()
            .peekable();
        let locks = |place: &Number| self.waiters[place].intent == Intent::Lock;
        let first = queue.next_if(locks);
        first
            .into_iter()
            .chain(queue.take_while(move |place| first.is_none() && !locks(place)))
    }

    /// Whether the next in line at each key has to wait for a lock anyway. So nobody starves: once
    /// the keys of the oldest are free, no further one goes ahead of it.
    fn may_overtake(&self, keys: &[Bytes]) -> bool {
        let behind = Number {
            rank: FRONT + 1,
            arrival: 0,
        };
        let next = |key| self.queues.get(key)?.range(behind..).next();
        let all: BTreeSet<&Number> = keys.iter().filter_map(next).collect();
        all.into_iter().all(|place| self.meets_a_lock(*place))
    }

    fn meets_a_lock(&self, place: Number) -> bool {
        let keys = &self.waiters[&place].keys;
        keys.iter().any(|key| self.is_locked(key))
    }

    fn is_first(&self, place: Number) -> bool {
        let Waiter {
            name, keys, intent, ..
        } = &self.waiters[&place];
        let mut flushes = self
            .flushes
            .range((name.0, Number::default())..(name.0, place));
        (*intent != Intent::Lock || flushes.next().is_none())
            && keys
                .iter()
                .all(|key| self.front(key).any(|first| first == place))
    }

    fn is_turn(&self, place: Number) -> bool {
        !self.meets_a_lock(place) && self.is_first(place)
    }

    fn wake(&self, key: &Bytes) {
        if self.queues.contains_key(key) && !self.is_locked(key) {
            self.front(key)
                .for_each(|place| self.waiters[&place].wake.notify_one());
        }
    }

    fn leave(&mut self, place: Number) {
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
pub struct Place<'a>(&'a Line, Number);

impl Line {
    /// Takes in that the state machine has locked keys.
    pub(crate) fn lock<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) {
        lock(&self.state).locked.extend(keys.cloned());
    }

    /// The same for a large transaction in a shard. The keys are in their order.
    pub(crate) fn list<'a>(&self, of: (ShardId, TxnId), keys: impl Iterator<Item = &'a Bytes>) {
        lock(&self.state).listed.list(of, keys);
    }

    /// Takes in that it has freed so many of the lowest of those.
    pub(crate) fn unlist(&self, of: (ShardId, TxnId), count: usize) {
        let mut state = lock(&self.state);
        for key in state.listed.unlist(of, count) {
            state.wake(&key);
        }
    }

    /// Number of the keys that are locked.
    pub fn locked(&self) -> usize {
        let state = lock(&self.state);
        state.locked.len() + state.listed.len()
    }

    /// Frees the place that is kept under this name, if there is one.
    pub fn give_up(&self, name: Name) {
        if self.keeps_places() {
            self.present().give_up(name);
        }
    }

    /// Takes in that it has freed keys of a small transaction.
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
        while let Some((end, ticket)) = state.ranked.front().copied()
            && (end <= now || state.ranked.len() > RANKS.1)
        {
            state.ranked.pop_front();
            state.ranks.remove(&ticket);
        }
        self.keeps.store(!state.kept.is_empty(), Relaxed);
        state
    }

    /// Takes the place that is kept under this name, or else the last one of its rank.
    pub fn join(&self, name: Name, keys: Vec<Bytes>, intent: Intent) -> Place<'_> {
        let mut state = self.present();
        if let Some((place, _)) = state.kept.remove(&name) {
            return Place(self, place);
        }
        state.last += 1;
        let arrival = state.last;
        let rank = match intent != Intent::Lock && state.may_overtake(&keys) {
            true => FRONT,
            false => state.ranks.get(&name.1).copied().unwrap_or(arrival),
        };
        let (place, wake) = (Number { rank, arrival }, Arc::default());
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

    /// Takes the places of a step that locks keys. Its shards share one, except those where a place
    /// is kept for it or a flush waits.
    ///
    /// # Errors
    /// The lowest shard in which somebody is ahead.
    pub fn pass<'a>(
        &self,
        ticket: u64,
        claims: impl Iterator<Item = (ShardId, &'a Claim)>,
    ) -> Result<Vec<Place<'_>>, ShardId> {
        let (mut all, mut together, state) = (Vec::new(), Vec::new(), self.present());
        for own @ (shard, _) in claims {
            let is_kept = state.kept.contains_key(&(shard, ticket));
            let flush = state.flushes.range((shard, Number::default())..).next();
            match is_kept || flush.is_some_and(|(of, _)| *of == shard) {
                true => all.push((is_kept, vec![own])),
                false => together.push(own),
            }
        }
        drop(state);
        all.extend((!together.is_empty()).then_some((false, together)));
        let join = |(_, own): &(bool, Vec<(ShardId, &Claim)>)| {
            let keys = own.iter().flat_map(|(_, claim)| claim.keys.keys().cloned());
            self.join((own[0].0, ticket), keys.collect(), Intent::Lock)
        };
        let places = Vec::from_iter(all.iter().map(join));
        // After its turn in one shard it passes the lines of the others. Else two might never meet
        // with both their turns.
        let has_waited = all.iter().any(|(is_kept, _)| *is_kept);
        let behind = all
            .iter()
            .zip(&places)
            .filter_map(|((is_kept, own), place)| {
                (*is_kept == has_waited && !place.is_first()).then_some(())?;
                let state = lock(&self.state);
                let is_behind = |key| state.front(key).all(|first| first != place.1);
                let mut claims = own.iter();
                let found = claims.find(|(_, claim)| claim.keys.keys().any(is_behind));
                Some(found.unwrap_or(&own[0]).0)
            });
        behind.min().map_or(Ok(places), Err)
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

    /// Keeps the place for a moment, for the owner's next request, and its rank for longer.
    pub fn keep(self) {
        let (mut state, end) = (self.0.present(), now() + KEPT);
        let name = state.waiters[&self.1].name;
        state.give_up(name);
        state.kept.insert(name, (self.1, end));
        state.ends.push_back((end, name));
        if let Entry::Vacant(rank) = state.ranks.entry(name.1) {
            rank.insert(self.1.rank);
            state.ranked.push_back((now() + RANKS.0, name.1));
        }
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

    #[test]
    fn a_read_overtakes_only_those_who_wait_for_a_lock_anyway() {
        let (line, keys) = (Line::default(), ["locked", "free"].map(Bytes::from));
        line.lock(keys[..1].iter());
        for (wanted, is_overtaken) in [(&keys[..], true), (&keys[1..], false)] {
            let locker = line.join((0, 7), wanted.to_vec(), Intent::Lock);
            let read = line.join((0, 0), keys.to_vec(), Intent::Use);
            assert_eq!(
                (read.is_first(), locker.is_first()),
                (is_overtaken, !is_overtaken)
            );
        }
    }

    #[test]
    fn a_flush_waits_only_for_the_present_locks() {
        let (line, keys) = (Line::default(), vec![Bytes::from("k")]);
        line.lock(keys.iter());
        let locker = line.join((0, 7), keys.clone(), Intent::Lock);
        let flush = line.join((0, 0), keys, Intent::Flush);
        assert!(flush.is_first() && !locker.is_first());
    }

    #[test]
    fn whoever_has_waited_comes_back_ahead_of_later_ones_in_any_shard() {
        let line = Line::default();
        let join = |name, key: &'static str| line.join(name, vec![key.into()], Intent::Lock);
        let earlier = join((1, 6), "b");
        join((0, 7), "a").keep();
        drop(join((0, 7), "a"));
        let later = [join((0, 8), "a"), join((1, 8), "b")];
        let again = [join((0, 7), "a"), join((1, 7), "b")];
        assert!(again[0].is_first() && !later[0].is_first());
        assert!(earlier.is_first() && !again[1].is_first());
        drop(earlier);
        assert!(again[1].is_first() && !later[1].is_first());
    }

    #[test]
    fn a_step_takes_one_place_and_learns_the_lowest_shard_where_it_is_behind() {
        let (line, keys) = (Line::default(), ["a", "b", "c"].map(Bytes::from));
        let claims = keys.clone().map(|key| Claim {
            keys: [(key, false)].into(),
            ..Claim::default()
        });
        let pass = || line.pass(7, (0..).zip(&claims)).map(|places| places.len());
        assert_eq!(pass(), Ok(1));
        let _other = line.join((2, 8), vec![keys[2].clone()], Intent::Lock);
        assert_eq!(pass(), Err(2));
        let _flush = line.join((1, 0), vec!["x".into()], Intent::Flush);
        assert_eq!(pass(), Err(1));
        // It has had its turn in shard 0.
        (line.join((0, 7), vec![keys[0].clone()], Intent::Lock)).keep();
        assert_eq!(pass(), Ok(3));
    }
}
