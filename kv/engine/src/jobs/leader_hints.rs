//! What a server remembers about contended keys, so that its jobs avoid attempts that would
//! conflict.
//!
//! A *leader hint* names the batch leader to which jobs on a key should go. [`Attempts`] has the
//! keys on which the server's own jobs are making an optimistic attempt right now, which waits for
//! nobody. Both only steer jobs. No result depends on them, so a hash stands for each key.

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

/// How long a leader hint holds.
const HINT_TTL: Duration = Duration::from_secs(1);
const MAX_HINTS: NonZeroUsize = NonZeroUsize::new(16 << 10).expect("not zero");

pub(super) fn hash(key: &Bytes) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The batch leader of jobs that have keys of both `a` and `b`: the one with the lower shard. If
/// they are of different groups, the batch needs locks.
pub(super) fn common_leader(a: BatchLeader, b: BatchLeader) -> BatchLeader {
    BatchLeader {
        shard: a.shard.min(b.shard),
        locks: a.locks || b.locks || a.shard != b.shard,
    }
}

/// A cache of the batch leaders of keys, whose entries expire. It also serves as a plain set of
/// recent keys.
pub(super) struct LeaderHints {
    /// False if there are no hints. Every write checks for hints, and this spares it the mutex.
    has_any: AtomicBool,
    /// The hint for each key's hash, and when it expires. The LRU order is the order of expiry.
    hints: Mutex<LruCache<u64, (BatchLeader, Instant)>>,
}

impl Default for LeaderHints {
    fn default() -> LeaderHints {
        LeaderHints {
            has_any: AtomicBool::new(false),
            hints: LruCache::sparse(MAX_HINTS).into(),
        }
    }
}

impl LeaderHints {
    /// The batch leader for all of these keys that have a hint. `None`: no key has one.
    pub(super) fn of<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> Option<BatchLeader> {
        if !self.has_any.load(Relaxed) {
            return None;
        }
        let (mut hints, now) = (lock(&self.hints), now());
        while hints.peek_lru().is_some_and(|(_, (_, end))| *end <= now) {
            hints.pop_lru();
        }
        self.has_any.store(!hints.is_empty(), Relaxed);
        let each = keys.into_iter().filter_map(|key| hints.peek(&hash(key)));
        each.map(|(leader, _)| *leader).reduce(common_leader)
    }

    /// Restarts the TTL of the hints that these keys have.
    pub(super) fn renew(&self, keys: &[Bytes]) {
        let (mut hints, now) = (lock(&self.hints), now());
        for key in keys {
            if let Some((_, end)) = hints.get_mut(&hash(key)) {
                *end = now + HINT_TTL;
            }
        }
    }

    /// Records what the batch leader of the shard `said_by` reports about keys. `None` removes
    /// their hints. A hint for a still lower shard stays, because that leader knows nothing of it.
    pub(super) fn set(&self, keys: &[Bytes], said_by: ShardId, leader: Option<BatchLeader>) {
        self.set_hashed(keys.iter().map(hash), said_by, leader);
    }

    /// Like [`LeaderHints::set`], for keys that are given by their [`hash`].
    pub(super) fn set_hashed(
        &self,
        keys: impl Iterator<Item = u64>,
        said_by: ShardId,
        leader: Option<BatchLeader>,
    ) {
        let (mut hints, now) = (lock(&self.hints), now());
        let lowest = leader.map_or(said_by, |leader| leader.shard.min(said_by));
        for key in keys {
            match (hints.peek(&key), leader) {
                (Some((hinted, end)), _) if hinted.shard < lowest && *end > now => {}
                (_, Some(leader)) => drop(hints.put(key, (leader, now + HINT_TTL))),
                (_, None) => drop(hints.pop(&key)),
            }
        }
        self.has_any.store(!hints.is_empty(), Relaxed);
    }
}

/// The keys that this server's optimistic attempts are locking or changing right now.
#[derive(Clone, Default)]
pub(super) struct Attempts(Arc<Mutex<BTreeSet<u64>>>);

/// Keeps the keys of one attempt in [`Attempts`] until it is dropped.
pub(crate) struct AttemptGuard(Attempts, SmallVec<u64, 2>);

impl Attempts {
    /// Begins an attempt that will lock or change the `taken` keys. `None`: another attempt has
    /// taken one of the `wanted` keys.
    pub(super) fn begin<'a>(
        &self,
        mut wanted: impl Iterator<Item = &'a Bytes>,
        taken: impl Iterator<Item = &'a Bytes>,
    ) -> Option<AttemptGuard> {
        let mut in_use = lock(&self.0);
        if !in_use.is_empty() && wanted.any(|key| in_use.contains(&hash(key))) {
            return None;
        }
        Some(AttemptGuard(
            self.clone(),
            taken.map(hash).filter(|key| in_use.insert(*key)).collect(),
        ))
    }
}

impl Drop for AttemptGuard {
    fn drop(&mut self) {
        let mut in_use = lock(&self.0.0);
        self.1.iter().for_each(|key| _ = in_use.remove(key));
    }
}
