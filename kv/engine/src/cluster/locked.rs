//! Explicit locks, for a caller that computes by itself and may await anything meanwhile.
//!
//! The Rust client uses [`Cluster::lock`] for transactions whose body is the application's code.
//! Unlike [`Cluster::transact`], it executes nothing again and finds no further keys.

use super::Cluster;
use super::coordinator::Coordinator;
use super::lock_queue::WaitPolicy;
use super::shard_reads::LoadedKeys;
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use bytes::Bytes;
use kv_wire::api::{Op, Outcome};
use kv_wire::txn::{Claims, KeyState};

/// Locked keys with their values. Dropping this releases the locks.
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
            // The secret in the transaction's id.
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
    /// Returns the locked keys with their states.
    pub fn key_states(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        self.loaded.0.key_states()
    }

    /// Awaits `work`, and meanwhile renews the locks, which would otherwise time out.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        self.coordinator.while_renewing(work).await
    }

    /// Releases the locks without changing anything.
    pub async fn release(mut self) {
        self.coordinator.abandon().await;
    }

    /// Executes operations on the keys, commits their changes and returns their outcomes. `None`
    /// means that the locks were lost, and nothing has changed.
    pub async fn commit(mut self, ops: &[Op]) -> Result<Option<Vec<Outcome>>, Failure> {
        let (mut workspace, _memory) = self.loaded;
        let outcomes = workspace.run(ops);
        // `None`: no permit of a heavy computation is held.
        Ok((self.coordinator.commit(workspace, None).await?).then_some(outcomes))
    }
}
