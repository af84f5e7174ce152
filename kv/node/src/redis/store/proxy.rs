//! Commands of the proxy port: the server's own client carries them to the group that has the key,
//! exactly once. Both ports also ask this client about the cluster as a whole.

use super::doubts::Doubts;
use super::refusal::Refusal;
use crate::redis::timeouts::{Allowed, CommandTime, Place};
use bytes::Bytes;
use ctrler_client::config::{Config, ShardId};
use kv_client::api::Sieve;
use kv_client::feed::{Errand, Told};
use kv_client::step::Lane;
use kv_client::{Client, ShardSize, WriteError};
use kv_redis::{Read, Reply};
use smallvec::SmallVec;
use std::sync::Arc;

/// The server's own client, in the time that one command has.
#[derive(Clone, Copy)]
pub(super) struct AnyGroup<'a> {
    pub(super) client: &'a Client,
    pub(super) time: &'a CommandTime,
    pub(super) doubts: &'a Doubts,
}

impl AnyGroup<'_> {
    /// A call that takes steps in the session of the lowest of its shards, behind the connection's
    /// earlier writes.
    pub(super) async fn change_across<T, F: Future<Output = Result<T, WriteError>>>(
        self,
        shards: &[ShardId],
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Refusal> {
        self.settle().await?;
        let result = self.carry_across(shards, call).await;
        if matches!(result, Err(Refusal::Unknown(_))) {
            let home = shards.iter().copied().min().unwrap_or(0);
            self.doubts.add(Lane::Steps(home));
        }
        result
    }

    /// A call that writes to one shard.
    pub(super) async fn change<T, F: Future<Output = Result<T, WriteError>>>(
        self,
        shard: ShardId,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Refusal> {
        let result = self.carry(shard, call).await;
        if matches!(result, Err(Refusal::Unknown(_))) {
            self.doubts.add(Lane::Writes(shard));
        }
        result
    }

    /// Waits until no earlier write of the connection can take effect any more.
    pub(super) async fn settle(self) -> Result<(), Refusal> {
        while let Some(lane) = self.doubts.first() {
            world::mark!("proxy: a write waits for one whose outcome is unknown");
            let (Lane::Writes(home) | Lane::Steps(home)) = lane;
            let settle = |client: Client| async move { client.settle(lane).await };
            // Boxed, or the future of every write would be larger.
            let result = Box::pin(self.carry(home, settle)).await;
            result.map_err(|refusal| match refusal {
                Refusal::Overdue => refusal,
                _ => Refusal::unavailable("an earlier write of this connection has no outcome yet"),
            })?;
            self.doubts.remove(lane);
        }
        Ok(())
    }

    pub(super) async fn errand(self, errand: Errand) -> Result<Vec<Told>, Refusal> {
        let ((client, allowed), changes) = (self.client_for(Place::AllGroups)?, errand.changes());
        client.errand(errand).await.map_err(|error| {
            allowed.failed();
            match error.into() {
                WriteError::Unavailable(reason) if changes => Refusal::Unknown(reason),
                error => error.into(),
            }
        })
    }

    /// The replies, or their size if that is above `limit`.
    pub(super) async fn read(
        self,
        shard: ShardId,
        reads: Vec<Read>,
        limit: u64,
    ) -> Result<Result<Vec<Reply>, u64>, Refusal> {
        let read = |client: Client| async move { client.read_within(reads, limit).await };
        self.carry(shard, read).await
    }

    pub(super) async fn scan(
        self,
        shard: ShardId,
        from: u64,
        count: u32,
        sieve: Sieve,
    ) -> Result<(Vec<Bytes>, Option<u64>), Refusal> {
        let scan = |client: Client| async move { client.sift(shard, from, count, sieve).await };
        self.carry(shard, scan).await
    }

    /// A call about one shard. A write that the client reports as unavailable is never sent later.
    pub(super) async fn carry<T, E: Into<WriteError>, F: Future<Output = Result<T, E>>>(
        self,
        shard: ShardId,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Refusal> {
        self.carry_across(&[shard], call).await
    }

    /// A call about any shards. It is refused at once if the time of one of their groups is over.
    pub(super) async fn carry_across<T, E: Into<WriteError>, F: Future<Output = Result<T, E>>>(
        self,
        shards: &[ShardId],
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Refusal> {
        let config = self.config().await?;
        let group =
            |shard: &ShardId| Place::Group(config.shards.get(*shard as usize).copied().flatten());
        let mut groups: SmallVec<[Place; 2]> = shards.iter().map(group).collect();
        groups.dedup();
        let (client, allowed) = match groups[..] {
            [group] => self.client_for(group)?,
            _ if groups.iter().all(|group| self.time.allow(*group).is_some()) => {
                self.client_for(Place::AllGroups)?
            }
            _ => return Err(Refusal::Overdue),
        };
        call(client).await.map_err(|error| {
            allowed.failed();
            Into::<WriteError>::into(error).into()
        })
    }

    pub(super) async fn sizes(self, shards: &[ShardId]) -> Result<Vec<ShardSize>, Refusal> {
        let (client, allowed) = self.client_for(Place::AllGroups)?;
        client.sizes_of_databases(shards).await.map_err(|error| {
            allowed.failed();
            Refusal::unavailable(error)
        })
    }

    /// The newest configuration that the client has seen.
    pub(super) async fn config(self) -> Result<Arc<Config>, Refusal> {
        let (client, allowed) = self.client_for(Place::Controllers)?;
        match client.config().await {
            Ok(config) if !config.shards.is_empty() => Ok(config),
            Ok(_) => Err(Refusal::unavailable("no configuration yet")),
            Err(error) => {
                allowed.failed();
                Err(Refusal::unavailable(error))
            }
        }
    }

    /// The client with the time that the next step may wait for a place.
    fn client_for(self, place: Place) -> Result<(Client, Allowed), Refusal> {
        let allowed = self.time.allow(place).ok_or(Refusal::Overdue)?;
        Ok((self.client.with_timeout(allowed.left()), allowed))
    }
}
