//! Helpers for sending one request per group instead of one per shard or command.
//!
//! The engine asks here which shards are in the same group, and what the cluster's feature level
//! allows. Groups come from the router's cache, which a shard move makes stale. That is why a group
//! only *seems* to serve a shard, and callers must be ready for a refusal.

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
    /// The group that seems to serve a shard, or `None` if none is known.
    pub fn group_of(&self, shard: ShardId) -> Option<GroupId> {
        self.inner.router.group_of(shard)
    }

    /// Returns the lowest shard of any group that seems to have one of these keys, or `None`
    /// without keys. The second member is `true` if the keys are in several groups.
    pub(crate) fn first_of<'a>(
        &self,
        keys: impl Iterator<Item = &'a Bytes>,
        shards: u32,
    ) -> (Option<ShardId>, bool) {
        self.inner
            .router
            .first_of(keys.map(|key| slot::shard(key, shards)))
    }

    /// The lowest shard of the group that seems to serve `shard`.
    pub(crate) fn first_shard_of_group(&self, shard: ShardId) -> ShardId {
        self.inner
            .router
            .first_of([shard].into_iter())
            .0
            .unwrap_or(shard)
    }

    /// The feature level of the cluster, by which all routes are chosen.
    pub(crate) fn level(&self) -> u32 {
        self.inner.level.get()
    }

    /// Whether this process may forward jobs to batch leaders. That needs the feature level
    /// [`JOBS`], and the rights of a server.
    pub(crate) fn may_send_jobs(&self) -> bool {
        self.level() >= JOBS && self.inner.router.server().is_some()
    }

    /// Whether the cluster seems to have exactly one group.
    pub fn has_one_group(&self) -> bool {
        self.inner.router.has_one_group()
    }

    /// Sends *notices*, the idempotent messages such as `Abort` and `Release`, for shards that seem
    /// to be of one group, in one log entry if possible. Returns for each notice whether its shard
    /// has confirmed it.
    pub async fn tell_all(&self, notices: Vec<AddressedNotice>) -> Vec<bool> {
        let (mut confirmed, deadline) = (Vec::new(), now() + self.timeout);
        if let [(first, ..), _, ..] = notices[..]
            && let Ok(StepReply::Confirmed(confirmations)) =
                self.call(first, Call::TellAll(notices.clone())).await
        {
            confirmed = confirmations;
        }
        confirmed.resize(notices.len(), false);
        if !confirmed.contains(&false) {
            return confirmed;
        }
        // Unconfirmed notices are sent one by one, so that each is routed to its own shard.
        let cluster = &self.until(deadline);
        let alone = |((shard, id, notice), is_confirmed): (AddressedNotice, bool)| async move {
            is_confirmed || cluster.call(shard, Call::Tell(id, notice)).await == Ok(StepReply::Done)
        };
        join_all(notices.into_iter().zip(confirmed).map(alone)).await
    }
}
