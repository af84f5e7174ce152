//! The newest limits of databases that this member has seen, for `INFO` and for the task that
//! evicts.

use kv_redis::database::COUNT;
use kv_redis::eviction::Limit;
use std::sync::Mutex;
use tokio::sync::Notify;
use world::sync::lock;

/// One for each database.
#[derive(Debug, Default)]
pub struct Limits {
    all: Mutex<[Limit; COUNT as usize]>,
    raised: Notify,
}

impl Limits {
    pub(crate) fn raise(&self, database: u8, limit: Limit) {
        let own = &mut lock(&self.all)[usize::from(database)];
        *own = limit.max(*own);
        self.raised.notify_one();
    }

    /// That of a database which clients may select.
    pub fn of(&self, database: u8) -> Limit {
        lock(&self.all)[usize::from(database)]
    }

    /// Whether any database evicts.
    pub fn evict(&self) -> bool {
        lock(&self.all).iter().any(|limit| limit.order().is_some())
    }

    /// Waits until a shard has got a limit. Returns at once if one has since the last wait.
    pub async fn raised(&self) {
        self.raised.notified().await;
    }
}
