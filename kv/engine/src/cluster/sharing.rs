//! What it takes to send one request per group, for many commands.

use super::Cluster;
use crate::failure::Failure;
use crate::router::Novelty;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_wire::slot;
use kv_wire::step::Stepped;
use kv_wire::txn::{Addressed, Call};
use world::clock::now;

impl Cluster {
    /// The group that seems to serve a shard.
    pub fn group_of(&self, shard: ShardId) -> Option<GroupId> {
        self.inner.router.group_of(shard)
    }

    /// The lowest shard of the groups that seem to have these keys, and whether those are several.
    pub(crate) fn first_of<'a>(
        &self,
        keys: impl Iterator<Item = &'a Bytes>,
        shards: u32,
    ) -> (Option<ShardId>, bool) {
        self.inner
            .router
            .first_of(keys.map(|key| slot::shard(key, shards)))
    }

    /// The lowest shard of the group that seems to have this one.
    pub(crate) fn first_beside(&self, shard: ShardId) -> ShardId {
        self.inner
            .router
            .first_of([shard].into_iter())
            .0
            .unwrap_or(shard)
    }

    /// The feature level of the server in whose process it runs, or 0.
    pub(crate) fn local_level(&self) -> u32 {
        self.inner.router.local_level()
    }

    /// Whether the cluster seems to have no further group.
    pub fn has_one_group(&self) -> bool {
        self.inner.router.has_one_group()
    }

    /// Whether a group may have something: it has not refused that lately.
    pub fn may_have(&self, group: GroupId, novelty: Novelty) -> bool {
        self.inner.router.may_have(group, novelty)
    }

    /// The result of a request that needs a novelty. `None`: the group lacks that.
    pub fn if_it_has<T>(
        &self,
        group: GroupId,
        novelty: Novelty,
        result: Result<T, Failure>,
    ) -> Option<Result<T, Failure>> {
        if let Err(Failure::TooNew(_)) = result {
            self.inner.router.lacks(group, novelty);
            return None;
        }
        Some(result)
    }

    /// Sends notices for shards that seem to be of one group, in one entry if it can. Returns which
    /// of them are confirmed from a log.
    pub async fn tell_all(&self, notices: Vec<Addressed>) -> Vec<bool> {
        let (mut confirmed, deadline) = (Vec::new(), now() + self.timeout);
        if let [(first, ..), _, ..] = notices[..]
            && let Some(group) = self.group_of(first)
            && self.may_have(group, Novelty::Level4)
        {
            let told = self.call(first, Call::TellAll(notices.clone())).await;
            if let Some(Ok(Stepped::Confirmed(all))) = self.if_it_has(group, Novelty::Level4, told)
            {
                confirmed = all;
            }
        }
        confirmed.resize(notices.len(), false);
        if !confirmed.contains(&false) {
            return confirmed;
        }
        let cluster = &self.until(deadline);
        let alone = |((shard, id, notice), is_confirmed): (Addressed, bool)| async move {
            is_confirmed || cluster.call(shard, Call::Tell(id, notice)).await == Ok(Stepped::Done)
        };
        join_all(notices.into_iter().zip(confirmed).map(alone)).await
    }
}
