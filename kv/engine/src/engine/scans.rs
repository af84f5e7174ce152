//! Scans and flushes (deletions of all keys), which address whole shards and so have no route. The
//! Redis ports call these for commands such as `SCAN` and `FLUSHALL`. Shards of one group share a
//! request.

use super::Context;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::shared::ShardAddress;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kv_wire::api::ScanFilter;
use kv_wire::question::{Question, QuestionReply};
use kv_wire::txn::MAX_SHARDS;
use std::collections::BTreeMap;

impl Context<'_> {
    /// Whether one scan request can continue from `shard` into `other`: that is the next shard, and
    /// in the same group.
    pub fn are_neighbours(self, shard: ShardId, other: ShardId) -> bool {
        shard + 1 == other && self.destination(shard) == self.destination(other)
    }

    /// Like [`Context::scan`], but through neighbouring shards in one shared query. `None`: the
    /// shards have to be scanned one by one.
    pub async fn scan_on(
        self,
        shards: &[ShardId],
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Option<(Vec<Bytes>, Option<u64>)> {
        let (first, last) = (*shards.first()?, *shards.last()?);
        // `false`: on the cluster port, only a leader shares the query.
        let (to, _) = self.shared_with(first, false)?;
        let address = ShardAddress { to, shard: first };
        let question = Question::Scan(first..=last, from, count, filter);
        match self.engine.queries.ask_one(address, question).await.ok()? {
            QuestionReply::Keys(keys, next) => Some((keys, next)),
            _ => None,
        }
    }

    /// Empties shards, of one database or, with `None`, of all. The shards of a group are flushed
    /// in one write. Any that this write has left out get a write each, `width` at a time.
    ///
    /// An empty shard is flushed too, since that keeps popped elements that no client has received
    /// from being [put back](kv_redis::returns).
    pub async fn flush(
        self,
        shards: Vec<ShardId>,
        database: Option<u8>,
        width: usize,
    ) -> Result<(), Failure> {
        // An earlier write whose outcome is unknown must not take effect after the flush.
        self.settle().await?;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for shard in shards {
            let group = self.engine.cluster.group_of(shard);
            groups.entry(group).or_default().push(shard);
        }
        let (mut together, mut alone) = (Vec::new(), Vec::new());
        for group_shards in groups
            .values()
            .flat_map(|group_shards| group_shards.chunks(MAX_SHARDS))
        {
            let flush = move |cluster: Cluster| async move {
                cluster
                    .flush_together(group_shards.to_vec(), database)
                    .await
            };
            together.push(self.call(group_shards, flush));
        }
        for left in join_all(together).await {
            alone.extend(
                left?
                    .into_iter()
                    .map(|shard| self.flush_alone(shard, database)),
            );
        }
        let mut alone = stream::iter(alone).buffer_unordered(width);
        while alone.next().await.transpose()?.is_some() {}
        Ok(())
    }

    async fn flush_alone(self, shard: ShardId, database: Option<u8>) -> Result<(), Failure> {
        let flush = |cluster: Cluster| async move { cluster.flush_database(shard, database).await };
        self.call(&[shard], flush).await
    }
}
