//! Reads the keys of shards, as far as the user may see them.

use super::{Kind, Store};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::users::Right;
use kv_client::api::Sieve;
use kv_client::question::{Answered, Question};
use kv_client::slot;
use kv_redis::{Reply, database};

/// Keys, and the next cursor unless they are the last.
pub(in crate::redis) type Scanned = (Vec<Bytes>, Option<u64>);

impl Store {
    /// One step through a shard.
    pub(in crate::redis) async fn scan(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
        sieve: Sieve,
    ) -> Result<Scanned, Reply> {
        let (keys, next) = self.told(match self.port.kind {
            Kind::Cluster => {
                let slot = slot::slots(shard, self.shards().await?).0;
                self.told(self.own_group(slot, shard))?
                    .scan(from, count, sieve)
                    .await
            }
            Kind::Proxy => self.any_group().scan(shard, from, count, sieve).await,
        })?;
        Ok((self.visible(keys), next))
    }

    /// Whether a scan can go on from one shard to this other one.
    pub(in crate::redis) fn are_neighbours(&self, shard: ShardId, other: ShardId) -> bool {
        let group = |shard| self.port.client.group_of(shard);
        shard + 1 == other && (self.port.kind == Kind::Cluster || group(shard) == group(other))
    }

    /// One step through neighbours. `None`: they have to be asked one by one.
    pub(in crate::redis) async fn scan_on(
        &self,
        shards: &[ShardId],
        from: u64,
        count: u32,
        sieve: Sieve,
    ) -> Option<Scanned> {
        let (first, last) = (*shards.first()?, *shards.last()?);
        let to = (self.queried_with(first, false)?, first);
        let question = Question::Scan(first..=last, from, count, sieve);
        match self.port.routing.queries.ask_one(to, question).await {
            Answered::Keys(keys, next) => Some((self.visible(keys), next)),
            _ => None,
        }
    }

    fn visible(&self, mut keys: Vec<Bytes>) -> Vec<Bytes> {
        keys.iter_mut()
            .for_each(|key| *key = key.slice_ref(database::name(key)));
        keys.retain(|key| self.rights.may_by_any_rule(Right::Read, key));
        keys
    }
}
