//! What it takes to send one request per group, for many commands.

use super::Cluster;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_redis::level::JOBS;
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::{AddressedNotice, Call};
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

    /// The feature level of the cluster, by which all routes go.
    pub(crate) fn level(&self) -> u32 {
        self.inner.level.get()
    }

    /// Whether it may send jobs to other groups. That needs level 5, and the rights of a server.
    pub(crate) fn may_send_jobs(&self) -> bool {
        self.level() >= JOBS && self.inner.router.server().is_some()
    }

    /// Whether the cluster seems to have no further group.
    pub fn has_one_group(&self) -> bool {
        self.inner.router.has_one_group()
    }

    /// Sends notices for shards that seem to be of one group, in one entry if it can. Returns which
    /// of them are confirmed from a log.
    pub async fn tell_all(&self, notices: Vec<AddressedNotice>) -> Vec<bool> {
        let (mut confirmed, deadline) = (Vec::new(), now() + self.timeout);
        if let [(first, ..), _, ..] = notices[..]
            && let Ok(StepReply::Confirmed(all)) =
                self.call(first, Call::TellAll(notices.clone())).await
        {
            confirmed = all;
        }
        confirmed.resize(notices.len(), false);
        if !confirmed.contains(&false) {
            return confirmed;
        }
        let cluster = &self.until(deadline);
        let alone = |((shard, id, notice), is_confirmed): (AddressedNotice, bool)| async move {
            is_confirmed || cluster.call(shard, Call::Tell(id, notice)).await == Ok(StepReply::Done)
        };
        join_all(notices.into_iter().zip(confirmed).map(alone)).await
    }
}
