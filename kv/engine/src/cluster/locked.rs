//! A transaction whose caller computes by itself, and may wait for anything meanwhile.

use super::Cluster;
use super::coordinator::Coordinator;
use super::lock_queue::WaitPolicy;
use super::shard_reads::LoadedKeys;
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use bytes::Bytes;
use kv_wire::api::{Op, Outcome};
use kv_wire::txn::{Claims, KeyState};

/// Keys that are locked, with their values. They are released if this is dropped.
pub struct LockedKeys<'a> {
    coordinator: Coordinator<'a>,
    loaded: LoadedKeys,
}

impl Cluster {
    /// Locks keys, and fetches their whole values. After an error nothing is locked.
    pub async fn lock(&self, claims: Claims) -> Result<LockedKeys<'_>, Failure> {
        let mut coordinator = Coordinator::new(
            self,
            claims,
            TxnDeadline::new(self.timeout),
            WaitPolicy::Always,
            world::random::random_u64(),
        );
        coordinator.is_eager = true;
        let loaded = coordinator.acquire().await?;
        Ok(LockedKeys {
            coordinator,
            loaded,
        })
    }
}

impl LockedKeys<'_> {
    /// The keys.
    pub fn found(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        self.loaded.0.found()
    }

    /// Awaits something, and keeps the locks meanwhile.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        self.coordinator.alive(work).await
    }

    /// Releases the keys.
    pub async fn release(mut self) {
        self.coordinator.abandon().await;
    }

    /// Commits operations on the keys. `None`: the locks were lost, and nothing has changed.
    pub async fn commit(mut self, ops: &[Op]) -> Result<Option<Vec<Outcome>>, Failure> {
        let (mut keys, _memory) = self.loaded;
        let outcomes = keys.run(ops);
        Ok((self.coordinator.commit(keys, None).await?).then_some(outcomes))
    }
}
