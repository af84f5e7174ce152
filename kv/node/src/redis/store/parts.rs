//! Commands on many keys that cannot be atomic, and are carried out shard by shard.

use super::Store;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kv_client::api::Op;
use kv_client::txn::MAX_SHARDS;
use kv_client::{Client, slot};
use kv_redis::{Reply, Write};
use std::collections::BTreeMap;

/// Parts of one command that are under way at once.
pub(in crate::redis) const PARTS: usize = 256;

/// The keys of a command that are in one shard.
pub(in crate::redis) struct Part {
    pub(in crate::redis) shard: ShardId,
    pub(in crate::redis) keys: Vec<Bytes>,
    /// Where each of them stands in the command.
    pub(in crate::redis) places: Vec<usize>,
}

/// Divides keys among this number of shards.
pub(in crate::redis) fn divide(keys: &[Bytes], shards: u32) -> Vec<Part> {
    let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
    for (place, key) in keys.iter().enumerate() {
        let shard = slot::shard(key, shards);
        let part = parts.entry(shard).or_insert_with(|| Part {
            shard,
            keys: Vec::new(),
            places: Vec::new(),
        });
        part.keys.push(key.clone());
        part.places.push(place);
    }
    parts.into_values().collect()
}

impl Store {
    /// Empties shards, with one write for those of a group. Returns the shards that are left.
    pub(in crate::redis) async fn flush_together(
        &self,
        shards: Vec<ShardId>,
        database: Option<u8>,
    ) -> Result<Vec<ShardId>, Reply> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for shard in shards {
            let group = self.port.client.group_of(shard);
            groups.entry(group).or_default().push(shard);
        }
        let flush = |own: &[ShardId]| {
            let (own, named) = (own.to_vec(), own.to_vec());
            let call =
                move |client: Client| async move { client.flush_together(own, database).await };
            async move { self.any_group().change_across(&named, call).await }
        };
        let each = groups.values().flat_map(|own| own.chunks(MAX_SHARDS));
        let mut left = Vec::new();
        for result in join_all(Vec::from_iter(each.map(flush))).await {
            left.extend(self.told(result)?);
        }
        Ok(left)
    }

    /// [`Route::Parts`](kv_client::route::Route::Parts). After an error, some keys may be deleted.
    pub(super) async fn delete_in_parts(&self, keys: &[Bytes]) -> Result<Reply, Reply> {
        let parts = divide(keys, self.shards().await?).into_iter();
        let deletes = parts.map(|part| self.delete_part(part.shard, part.keys));
        let (mut deletes, mut sum) = (stream::iter(deletes).buffer_unordered(PARTS), 0);
        while let Some(deleted) = deletes.next().await {
            sum += deleted?;
        }
        Ok(Reply::Integer(sum))
    }

    /// Deletes keys of one shard: in one write, or slot by slot if their values are too long for
    /// that.
    async fn delete_part(&self, shard: ShardId, keys: Vec<Bytes>) -> Result<i64, Reply> {
        let (mut writes, mut sum) = (vec![keys], 0);
        while let Some(keys) = writes.pop() {
            let op = Op::Redis(kv_redis::Op::Write(Write::Delete(keys.clone())));
            let write = |client: Client| async move { client.batch(vec![op]).await };
            match self.change(shard, write).await?.pop().map(Store::reply) {
                Some(Reply::Integer(deleted)) => sum += deleted,
                error => match divide(&keys, slot::SLOTS) {
                    slots if slots.len() > 1 => {
                        writes.extend(slots.into_iter().map(|part| part.keys))
                    }
                    _ => return Err(error.unwrap_or_else(|| Reply::error("a part has no reply"))),
                },
            }
        }
        Ok(sum)
    }
}
