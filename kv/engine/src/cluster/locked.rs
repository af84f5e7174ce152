//! A transaction whose caller computes by itself, and may wait for anything meanwhile.

use super::Cluster;
use super::coordinator::Coordinator;
use super::line::Waits;
use super::looks::Loaded;
use super::patience::Patience;
use crate::failure::Failure;
use bytes::Bytes;
use kv_wire::api::{Op, Outcome};
use kv_wire::txn::{Claims, Found};

/// Keys that are locked, with their values. They are released if this is dropped.
pub struct Locked<'a> {
    coordinator: Coordinator<'a>,
    loaded: Loaded,
}

impl Cluster {
    /// Locks keys, and fetches their whole values. After an error nothing is locked.
    pub async fn lock(&self, claims: Claims) -> Result<Locked<'_>, Failure> {
        let mut coordinator = Coordinator::new(
            self,
            claims,
            Patience::new(self.timeout),
            Waits::Always,
            world::random::random_u64(),
        );
        coordinator.is_eager = true;
        let loaded = coordinator.acquire().await?;
        Ok(Locked {
            coordinator,
            loaded,
        })
    }
}

impl Locked<'_> {
    /// The keys.
    pub fn found(&self) -> impl Iterator<Item = (&Bytes, &Found)> {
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
