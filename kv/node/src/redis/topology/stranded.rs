//! Shards that nobody serves although their owner has a leader: they are still with a group that is
//! down.

use super::{FRESH, Topology, View};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_wire::api::{Request, Response, ShardState};
use std::collections::BTreeSet;
use std::sync::Arc;
use world::clock::{Instant, now};
use world::sync::lock;

/// The shards that were stranded at the last check, and its time.
pub(super) type Stranded = Option<(Arc<BTreeSet<ShardId>>, Instant)>;

impl Topology {
    /// The shards that were stranded at most [`FRESH`] ago.
    pub(in crate::redis) async fn stranded(&self, view: &View) -> Arc<BTreeSet<ShardId>> {
        let mut known = self.stranded.lock().await;
        if let Some((shards, at)) = &*known
            && at.elapsed() < FRESH
        {
            return shards.clone();
        }
        let leaders = view.members.iter().filter(|member| member.leads);
        let arriving = leaders.map(|leader| self.arriving(leader.group, &leader.server));
        let arriving = join_all(arriving).await.concat();
        let mut down = BTreeSet::new();
        for source in arriving
            .iter()
            .map(|(_, from)| *from)
            .collect::<BTreeSet<_>>()
        {
            if view.leader(source).is_none() && !self.has_leader(source).await {
                down.insert(source);
            }
        }
        let shards = arriving.iter().filter(|(_, from)| down.contains(from));
        let shards: Arc<BTreeSet<_>> = Arc::new(shards.map(|(shard, _)| *shard).collect());
        *known = Some((shards.clone(), now()));
        shards
    }

    /// The shards that a group waits for, each with the group that has it.
    async fn arriving(&self, group: GroupId, leader: &str) -> Vec<(ShardId, GroupId)> {
        let Some(Response::Status(status)) = self.call(group, leader, &Request::Status).await
        else {
            return Vec::new();
        };
        let shards = status.shards.iter();
        let arriving = shards.filter(|shard| shard.state == ShardState::Arriving);
        arriving
            .filter_map(|shard| Some((shard.shard, shard.peer?)))
            .collect()
    }

    /// Whether a group has a leader. It may have left, and is in no view then.
    async fn has_leader(&self, group: GroupId) -> bool {
        let report = lock(&self.state).controller_report.clone();
        let record = report
            .as_ref()
            .and_then(|report| report.records.get(&group));
        let servers = record.into_iter().flat_map(|record| &record.group.servers);
        let said = join_all(servers.map(|server| self.ask(group, server))).await;
        said.iter()
            .flatten()
            .any(|said| said.leader == Some(said.node))
    }
}
