//! What a server remembers of keys on which jobs meet. No result depends on it, so a hash stands
//! for each key.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::txn_batch::BatchLeader;
use lru::LruCache;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now};
use world::sync::lock;

/// How long a note holds.
const NOTED: Duration = Duration::from_secs(1);
const KEYS: NonZeroUsize = NonZeroUsize::new(16 << 10).expect("not zero");

pub(super) fn hash(key: &Bytes) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The home of jobs that have both.
pub(super) fn joined(a: BatchLeader, b: BatchLeader) -> BatchLeader {
    BatchLeader {
        shard: a.shard.min(b.shard),
        locks: a.locks || b.locks || a.shard != b.shard,
    }
}

/// The homes of keys.
pub(super) struct LeaderHints {
    /// False if there are none. Every write looks.
    has_any: AtomicBool,
    /// In the order in which they end.
    all: Mutex<LruCache<u64, (BatchLeader, Instant)>>,
}

impl Default for LeaderHints {
    fn default() -> LeaderHints {
        LeaderHints {
            has_any: AtomicBool::new(false),
            all: LruCache::sparse(KEYS).into(),
        }
    }
}

impl LeaderHints {
    /// The home of all that are noted among these keys.
    pub(super) fn of<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> Option<BatchLeader> {
        if !self.has_any.load(Relaxed) {
            return None;
        }
        let (mut all, now) = (lock(&self.all), now());
        while all.peek_lru().is_some_and(|(_, (_, end))| *end <= now) {
            all.pop_lru();
        }
        self.has_any.store(!all.is_empty(), Relaxed);
        let each = keys.into_iter().filter_map(|key| all.peek(&hash(key)));
        each.map(|(home, _)| *home).reduce(joined)
    }

    /// Lets the notes that these keys have hold anew.
    pub(super) fn renew(&self, keys: &[Bytes]) {
        let (mut all, now) = (lock(&self.all), now());
        for key in keys {
            if let Some((_, end)) = all.get_mut(&hash(key)) {
                *end = now + NOTED;
            }
        }
    }

    /// Takes in what the home in a shard says of keys. It knows nothing of a lower one.
    pub(super) fn set(&self, keys: &[Bytes], said_by: ShardId, home: Option<BatchLeader>) {
        self.set_hashed(keys.iter().map(hash), said_by, home);
    }

    /// The same by the [`hash`] of each.
    pub(super) fn set_hashed(
        &self,
        keys: impl Iterator<Item = u64>,
        said_by: ShardId,
        home: Option<BatchLeader>,
    ) {
        let (mut all, now) = (lock(&self.all), now());
        let lowest = home.map_or(said_by, |home| home.shard.min(said_by));
        for key in keys {
            match (all.peek(&key), home) {
                (Some((noted, end)), _) if noted.shard < lowest && *end > now => {}
                (_, Some(home)) => drop(all.put(key, (home, now + NOTED))),
                (_, None) => drop(all.pop(&key)),
            }
        }
        self.has_any.store(!all.is_empty(), Relaxed);
    }
}

/// The keys of the first attempts that are under way.
#[derive(Clone, Default)]
pub(super) struct Attempts(Arc<Mutex<BTreeSet<u64>>>);

/// One of them, until this is dropped.
pub(crate) struct Attempt(Attempts, SmallVec<u64, 2>);

impl Attempts {
    /// Begins one that will lock or change the `taken` keys. `None`: another has a `wanted` one.
    pub(super) fn begin<'a>(
        &self,
        mut wanted: impl Iterator<Item = &'a Bytes>,
        taken: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Attempt> {
        let mut all = lock(&self.0);
        if !all.is_empty() && wanted.any(|key| all.contains(&hash(key))) {
            return None;
        }
        Some(Attempt(
            self.clone(),
            taken.map(hash).filter(|key| all.insert(*key)).collect(),
        ))
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut all = lock(&self.0.0);
        self.1.iter().for_each(|key| _ = all.remove(key));
    }
}
