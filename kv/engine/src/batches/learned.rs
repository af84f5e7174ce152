//! Remembers the keys that scripts have needed without naming them, so that the next run locks
//! them at once. They are guesses: no result depends on them.

use bytes::Bytes;
use lru::LruCache;
use std::num::NonZeroUsize;

const HABITS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// Most keys of one habit, and their most bytes.
const MOST: (usize, usize) = (64, 2048);

pub(super) struct Habit {
    /// The keys of the last run. There is at least one.
    pub(super) last: Vec<Bytes>,
    /// Those of them that the run before needed too. Others may be made of an id or a time.
    pub(super) steady: Vec<Bytes>,
}

/// By [`Job::habit`](crate::Job::habit).
pub(super) struct Learned(LruCache<u64, Habit>);

impl Default for Learned {
    fn default() -> Learned {
        Learned(LruCache::sparse(HABITS))
    }
}

impl Learned {
    pub(super) fn of(&mut self, habit: u64) -> Option<&Habit> {
        self.0.get(&habit)
    }

    /// Takes in the keys of a run, in their order.
    pub(super) fn learn<'a>(&mut self, habit: u64, needed: impl Iterator<Item = &'a Bytes>) {
        let mut bytes = 0;
        let fits = |key: &&Bytes| {
            bytes += key.len();
            bytes <= MOST.1
        };
        // Copies: the buffer of a request is not kept.
        let last = needed.take(MOST.0).take_while(fits);
        let last: Vec<Bytes> = last.map(|key| Bytes::copy_from_slice(key)).collect();
        let mut steady = last.clone();
        if let Some(before) = self.0.pop(&habit) {
            steady.retain(|key| before.last.binary_search(key).is_ok());
        }
        if !last.is_empty() {
            self.0.put(habit, Habit { last, steady });
        }
    }

    /// The guess may be the reason for a failure: its group is down.
    pub(super) fn forget(&mut self, habit: u64) {
        self.0.pop(&habit);
    }
}
