//! The newest limits of databases that this member has seen, for `INFO` and for the task that
//! evicts.

use kv_redis::database::COUNT;
use kv_redis::eviction::Limit;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::Notify;
use world::sync::lock;

/// Most uses of keys that wait for their way to the leader, and there for the next eviction.
const MAX_USES: usize = 64 << 10;

/// One for each database.
#[derive(Debug, Default)]
pub struct Limits {
    all: Mutex<[Limit; COUNT as usize]>,
    raised: Notify,
    evict: AtomicBool,
    refuse: AtomicBool,
    /// The reads that this member has answered, of keys that may be evicted.
    pub own_reads: Uses,
    /// The reads of such keys that other members have answered, and have reported to this one.
    pub other_reads: Uses,
}

/// The hashes of keys that were used, in that order. Beyond a number, further ones are dropped.
#[derive(Debug, Default)]
pub struct Uses(Mutex<Vec<u64>>);

impl Uses {
    /// Adds as many as it has room for.
    pub fn add(&self, hashes: impl IntoIterator<Item = u64>) {
        let mut all = lock(&self.0);
        let room = MAX_USES - all.len();
        all.extend(hashes.into_iter().take(room));
    }

    /// Takes all.
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut lock(&self.0))
    }
}

impl Limits {
    /// Notes one that a shard has, here or in another group.
    pub fn raise(&self, database: u8, limit: Limit) {
        let all = &mut *lock(&self.all);
        all[usize::from(database)] = limit.max(all[usize::from(database)]);
        self.evict
            .store(all.iter().any(|one| one.order().is_some()), Relaxed);
        self.refuse
            .store(all.iter().any(|one| one.refuses()), Relaxed);
        self.raised.notify_one();
    }

    /// The limit of a database. `database` must be one that clients may select.
    pub fn of(&self, database: u8) -> Limit {
        lock(&self.all)[usize::from(database)]
    }

    /// Whether any database evicts.
    pub fn evict(&self) -> bool {
        self.evict.load(Relaxed)
    }

    /// Whether any [refuses](Limit::refuses) writes at its size.
    pub fn refuse(&self) -> bool {
        self.refuse.load(Relaxed)
    }

    /// Waits until a shard has got a limit. Returns at once if one has since the last wait.
    pub async fn raised(&self) {
        self.raised.notified().await;
    }
}
