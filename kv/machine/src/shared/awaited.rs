//! The keys that the blocked commands of each server await in this group.
//!
//! A server names its keys with [`Interest`]s, and keeps one [`Poll`] open for all of them. Changes
//! are numbered, and a poll names the last that was heard, so a lost answer loses nothing. A member
//! that lacks a set, or a part of it, says so. The server then makes a new one.

use bytes::Bytes;
use kv_wire::question::{Interest, MAX_QUESTIONS, Poll};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// Most bytes of all sets.
const MAX_BYTES: usize = 128 << 20;
/// What a key of a set counts besides its bytes.
const KEY_BYTES: usize = 192;
/// Most bytes of the keys that one poll is told, beyond the first.
const POLL_BYTES: usize = 1 << 20;
/// A set that was not polled for this long is dropped.
const LAPSE: Duration = Duration::from_secs(10);

/// Why an interest is not taken in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Untaken {
    /// This member does not have the set, or has missed an earlier interest of it.
    Unknown,
    /// It has no room.
    Full,
}

#[derive(Debug)]
struct Set {
    /// The number of the last interest that was applied to the set.
    number: u64,
    /// Each with the number of its last change.
    keys: BTreeMap<Bytes, u64>,
    /// The changes that may not be heard yet.
    changed: BTreeMap<u64, Bytes>,
    last_change: u64,
    notify: Arc<Notify>,
    used: Instant,
}

impl Set {
    fn change(&mut self, key: &Bytes) {
        self.last_change += 1;
        if let Some(before) = self.keys.insert(key.clone(), self.last_change) {
            self.changed.remove(&before);
        }
        self.changed.insert(self.last_change, key.clone());
        self.notify.notify_waiters();
    }
}

#[derive(Debug, Default)]
struct State {
    sets: BTreeMap<u64, Set>,
    /// The sets that have each key.
    by_key: BTreeMap<Bytes, BTreeSet<u64>>,
    bytes: usize,
}

impl State {
    fn forget(&mut self, id: u64, key: &Bytes) {
        if let Some(sets) = self.by_key.get_mut(key).filter(|sets| sets.contains(&id)) {
            sets.remove(&id);
            self.bytes -= key.len() + KEY_BYTES;
            if sets.is_empty() {
                self.by_key.remove(key);
            }
        }
    }

    /// Whether `by_key` and `bytes` follow from the sets.
    fn is_indexed(&self) -> bool {
        let of_sets =
            (self.sets.iter()).flat_map(|(id, set)| set.keys.keys().map(move |k| (k, id)));
        let pairs = BTreeSet::from_iter(of_sets);
        let of_keys = (self.by_key.iter()).flat_map(|(k, ids)| ids.iter().map(move |id| (k, id)));
        let bytes = pairs.iter().map(|(key, _)| key.len() + KEY_BYTES);
        self.bytes == bytes.sum::<usize>() && of_keys.eq(pairs)
    }

    fn drop_sets(&mut self, ends: impl Fn(u64, &Set) -> bool) {
        let ended = self.sets.iter().filter(|(id, set)| ends(**id, set));
        for id in Vec::from_iter(ended.map(|(id, _)| *id)) {
            let keys = self.sets.remove(&id).into_iter().flat_map(|set| set.keys);
            keys.for_each(|(key, _)| self.forget(id, &key));
        }
    }
}

/// The sets of one member.
#[derive(Debug, Default)]
pub struct Awaited {
    state: Mutex<State>,
    /// False if there is no set. Every change of a collection checks this flag, so that it need not
    /// take the mutex.
    has_any: AtomicBool,
}

impl Awaited {
    /// Takes in an interest, unless it is a repetition.
    ///
    /// # Errors
    /// The set does not exist here afterwards.
    pub fn take_in(&self, interest: &Interest) -> Result<(), Untaken> {
        let (state, id) = (&mut *lock(&self.state), interest.id);
        let has_lapsed = world::perhaps!("blocked: the awaited keys count as old");
        state.drop_sets(|_, set| set.used.elapsed() > LAPSE || has_lapsed);
        let last = state.sets.get(&id).map_or(0, |set| set.number);
        let more = interest.added.iter().map(|key| key.len() + KEY_BYTES);
        let untaken = match interest.number {
            number if (1..=last).contains(&number) => return Ok(()),
            number if number != last + 1 => Some(Untaken::Unknown),
            _ => (state.bytes + more.sum::<usize>() > MAX_BYTES).then_some(Untaken::Full),
        };
        if let Some(untaken) = untaken {
            state.drop_sets(|other, _| other == id);
            return Err(untaken);
        }
        self.has_any.store(true, Relaxed);
        interest
            .removed
            .iter()
            .for_each(|key| state.forget(id, key));
        let set = state.sets.entry(id).or_insert_with(|| Set {
            number: 0,
            keys: BTreeMap::new(),
            changed: BTreeMap::new(),
            last_change: 0,
            notify: Arc::default(),
            used: now(),
        });
        (set.number, set.used) = (interest.number, now());
        for key in &interest.removed {
            if let Some(change) = set.keys.remove(key) {
                set.changed.remove(&change);
            }
        }
        for key in &interest.added {
            if state.by_key.entry(key.clone()).or_default().insert(id) {
                state.bytes += key.len() + KEY_BYTES;
            }
            set.change(key);
        }
        world::check!(
            state.is_indexed(),
            "a change of an awaited key reaches all its sets"
        );
        Ok(())
    }

    /// The notifier that fires at each change of a set. `None`: this member does not have the set.
    pub fn notifier(&self, id: u64) -> Option<Arc<Notify>> {
        Some(lock(&self.state).sets.get(&id)?.notify.clone())
    }

    /// The first keys that a poll has not heard of, and the number of the last of those changes.
    pub fn changes(&self, poll: Poll) -> Option<(u64, Vec<Bytes>)> {
        let mut state = lock(&self.state);
        let set = state.sets.get_mut(&poll.id);
        let set =
            set.filter(|set| set.number >= poll.number && set.last_change >= poll.last_change)?;
        set.used = now();
        set.changed = set.changed.split_off(&(poll.last_change + 1));
        let (mut last, mut keys, mut bytes) = (poll.last_change, Vec::new(), 0);
        for (number, key) in set.changed.iter().take(MAX_QUESTIONS) {
            (last, bytes) = (*number, bytes + key.len());
            keys.push(key.clone());
            if bytes > POLL_BYTES {
                break;
            }
        }
        Some((last, keys))
    }

    /// Records a change of a collection in every set that awaits its key, and wakes their polls.
    pub(crate) fn notify_changed(&self, key: &[u8]) {
        if self.has_any.load(Relaxed) {
            let state = &mut *lock(&self.state);
            let Some((key, ids)) = state.by_key.get_key_value(key) else {
                return;
            };
            for id in ids {
                state.sets.entry(*id).and_modify(|set| set.change(key));
            }
        }
    }

    /// Records a change of every awaited key, for events that may have changed any of them, such as
    /// a flush. It also drops the sets that have lapsed.
    pub(crate) fn notify_all_changed(&self) {
        let mut state = lock(&self.state);
        state.drop_sets(|_, set| set.used.elapsed() > LAPSE);
        self.has_any.store(!state.sets.is_empty(), Relaxed);
        for set in state.sets.values_mut() {
            for key in Vec::from_iter(set.keys.keys().cloned()) {
                set.change(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::testing::block_on_test;

    fn interest(number: u64, added: &[&'static str], removed: &[&'static str]) -> Interest {
        let keys = |all: &[&'static str]| all.iter().map(|key| Bytes::from(*key)).collect();
        Interest {
            id: 7,
            number,
            added: keys(added),
            removed: keys(removed),
        }
    }

    #[test]
    fn a_change_is_told_until_it_is_heard_and_a_late_interest_changes_nothing() {
        block_on_test(async {
            let awaited = Awaited::default();
            let poll = |number, heard| {
                awaited.changes(Poll {
                    id: 7,
                    number,
                    last_change: heard,
                })
            };
            assert_eq!(awaited.take_in(&interest(1, &["a", "b"], &[])), Ok(()));
            let both = Some((2, vec!["a".into(), "b".into()]));
            assert_eq!((poll(1, 0), poll(1, 0)), (both.clone(), both));
            assert_eq!(poll(1, 2), Some((2, Vec::new())));

            let (away, back) = (interest(2, &[], &["a"]), interest(3, &["a"], &[]));
            for one in [&away, &back, &away] {
                assert_eq!(awaited.take_in(one), Ok(()));
            }
            assert_eq!(poll(3, 3), Some((3, Vec::new())));
            ["a", "other"]
                .into_iter()
                .for_each(|key| awaited.notify_changed(key.as_bytes()));
            assert_eq!(poll(3, 3), Some((4, vec!["a".into()])));

            assert_eq!(poll(4, 4), None, "it has missed an interest");
            assert_eq!(
                awaited.take_in(&interest(5, &[], &[])),
                Err(Untaken::Unknown)
            );
            assert_eq!(lock(&awaited.state).bytes, 0);
        });
    }
}
