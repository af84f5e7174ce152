//! Consecutive GETs of keys that this server leads. They go to its replica as one query, which is
//! one moment, and saves most of what a read costs.

use super::{Kind, Store, Unread};
use crate::redis::timeouts::Place;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::FutureExt;
use futures_util::future::join_all;
use kv_client::api::{Response, check_key};
use kv_client::slot;
use kv_redis::{Read, Reply};

/// Most GETs in one query. Nothing else runs on the replica's state meanwhile.
pub(super) const MAX_GETS: usize = 32;

/// A key to get, with its shard.
pub(super) type Get = (ShardId, Bytes);

impl Store {
    /// The shard of a key, if this server seems to lead the group that serves it.
    pub(super) fn led_shard(&self, key: &[u8]) -> Option<ShardId> {
        let (port, shards) = (&self.port, *self.port.shards.get()?);
        let shard = slot::shard(key, shards);
        if !self.leads() || check_key(key).is_err() {
            return None;
        }
        // Clients of the cluster port come with the keys of this group.
        let is_own = port.kind == Kind::Cluster || {
            let config = port.client.config().now_or_never()?.ok()?;
            config.shards.get(shard as usize) == Some(&Some(port.service.group))
        };
        is_own.then_some(shard)
    }

    /// Like [`Store::read`] for the first of these GETs, up to one that the query leaves open.
    pub(super) async fn get_some(
        &self,
        gets: &[Get],
        (read_only, limit): (bool, usize),
        has_failed: &mut bool,
    ) -> Vec<Result<Reply, Unread>> {
        let service = &self.port.service;
        let place = match (self.port.kind, gets.first()) {
            (Kind::Cluster, Some((shard, _))) => Place::Shard(*shard),
            _ => Place::Group(Some(service.group)),
        };
        // Half of the time stays for what is asked again.
        let responses = match self.time.allow(place).map(|allowed| allowed.left() / 2) {
            Some(left) => service.get_each(gets.to_vec(), limit as u64, left).await,
            None => Vec::new(),
        };
        let reply = |response| match response? {
            Response::Replies(mut replies) => replies.pop().map(Ok),
            Response::Long(bytes) => Some(Err(Unread::Long(bytes as usize))),
            _ => None,
        };
        let mut replies: Vec<_> = responses.into_iter().map(reply).collect();
        replies.resize_with(gets.len(), || None);
        if let Some(first) = replies.iter().position(Option::is_none) {
            world::mark!("read: a GET of a batch is asked again alone");
            let open = replies
                .iter()
                .zip(gets)
                .filter(|(reply, _)| reply.is_none());
            // Only the first counts. The others have their blocks loaded for the next query.
            let wanted = match std::mem::replace(has_failed, true) {
                true => 1,
                false => gets.len(),
            };
            let again =
                |(_, (_, key)): (_, &Get)| self.read(Read::Get(key.clone()), read_only, limit);
            let again: Vec<_> = open.take(wanted).map(again).collect();
            replies.truncate(first);
            replies.push(join_all(again).await.into_iter().next());
        }
        replies.into_iter().flatten().collect()
    }
}
