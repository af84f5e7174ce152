//! `PUBSUB`: the subscribers of the whole cluster on the proxy port, and of this server on the
//! cluster port, whose clients add up the answers of all servers.

use crate::redis::command_context::{self, CommandContext};
use crate::redis::errors::too_many_arguments;
use crate::redis::port::Port;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::channels::{Kind, plain};
use kv_wire::feed::{Call, FeedReply, FeedRequest};
use kv_wire::slot;
use std::collections::{BTreeMap, BTreeSet};
use world::glob;

pub(in crate::redis) struct Census<'a>(
    pub(in crate::redis) &'a Port,
    pub(in crate::redis) &'a CommandContext,
);

impl Census<'_> {
    pub(in crate::redis) async fn channels(
        self,
        kind: Kind,
        args: &[Bytes],
    ) -> Result<Reply, Reply> {
        if args.len() > 1 {
            let subcommand = match kind {
                Kind::Sharded => "shardchannels",
                _ => "channels",
            };
            return Err(too_many_arguments("PUBSUB", subcommand.as_bytes()));
        }
        let matches = |name: &Bytes| {
            args.iter()
                .all(|pattern| glob::matches(pattern, name, false))
        };
        let names = self.count(kind, None).await?.into_keys().filter(matches);
        Ok(Reply::Array(names.map(Reply::Bulk).collect()))
    }

    pub(in crate::redis) async fn patterns(self) -> Result<Reply, Reply> {
        Ok(Reply::count(self.count(Kind::Pattern, None).await?.len()))
    }

    pub(in crate::redis) async fn subscribers(
        self,
        kind: Kind,
        names: &[Bytes],
    ) -> Result<Reply, Reply> {
        let counts = self
            .count(kind, Some(names.iter().cloned().collect()))
            .await?;
        let count = |name| Reply::Integer(counts.get(name).map_or(0, |count| *count as i64));
        let pairs = names
            .iter()
            .flat_map(|name| [Reply::Bulk(name.clone()), count(name)]);
        Ok(Reply::Array(pairs.collect()))
    }

    /// The subscribers of at least these names, or of all, as far as the user may read them.
    async fn count(
        self,
        kind: Kind,
        names: Option<BTreeSet<Bytes>>,
    ) -> Result<BTreeMap<Bytes, u64>, Reply> {
        let Census(port, context) = self;
        let mut sums = BTreeMap::new();
        if port.kind == command_context::Kind::Cluster {
            sums.extend(port.shared.hub.registry().counts(kind));
        } else {
            let total = context.shards().await?;
            let shards: BTreeSet<_> = match &names {
                Some(names) => names.iter().map(|name| slot::shard(name, total)).collect(),
                None => (0..total).collect(),
            };
            let call = Call::Count(kind, names.map(Vec::from_iter));
            for reply in context.ask_feeds(FeedRequest::new(call, shards)).await? {
                let FeedReply::Counts(counts) = reply else {
                    continue;
                };
                counts
                    .into_iter()
                    .for_each(|(name, count)| *sums.entry(name).or_default() += count);
            }
        }
        sums.retain(|name, _| {
            plain(name) == name && crate::redis::acl::may_hear(context.rights(), name, name)
        });
        Ok(sums)
    }
}
