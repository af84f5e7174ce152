//! Shards that another group than their owner serves, until the owner has copied them.

use super::{ControllerReport, Topology, View};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_wire::api::{Request, Response, ShardState};
use world::clock::Instant;

impl View {
    /// Where a group sends a client for a shard that it has not served since `since`. The group
    /// itself: the client is to wait here.
    ///
    /// A view may miss the freeze. So the old owner names the new one at once, and the new one
    /// names the old one only by a view that is younger than the command. Otherwise the two would
    /// send a client back and forth.
    pub(in crate::redis) fn destination(
        &self,
        shard: ShardId,
        own_group: GroupId,
        since: Instant,
    ) -> Option<GroupId> {
        let server = self.owner(shard)?;
        Some(match self.heirs.get(&shard) {
            Some(heir) if server == own_group => *heir,
            Some(heir) if *heir == own_group && self.began < Some(since) => own_group,
            _ => server,
        })
    }

    /// Takes in that a group serves a shard.
    fn served_by(&mut self, shard: ShardId, group: GroupId) {
        if let Some(Some(server)) = self.shards.get_mut(shard as usize)
            && *server != group
        {
            self.heirs.entry(shard).or_insert(*server);
            *server = group;
        }
    }
}

impl Topology {
    /// Asks the groups that have not completed the configuration which shards they serve. A group
    /// that has left stays in the view only while it serves one.
    pub(super) async fn follow_moves(&self, report: &ControllerReport, view: &mut View) {
        let is_behind = |group: &GroupId| {
            let record = report.records.get(group);
            record.is_some_and(|record| record.settled < report.config.num)
        };
        let leaders = view.members.iter();
        let leaders = leaders.filter(|member| member.leads && is_behind(&member.group));
        let served = leaders.map(|leader| self.served(leader.group, &leader.server));
        for (shard, group) in join_all(served).await.concat() {
            view.served_by(shard, group);
        }
        let shards = &view.shards;
        view.members.retain(|member| {
            report.config.groups.contains_key(&member.group) || shards.contains(&Some(member.group))
        });
    }

    /// The shards that a group serves, each with that group.
    async fn served(&self, group: GroupId, leader: &str) -> Vec<(ShardId, GroupId)> {
        let Some(Response::Status(status)) = self.call(group, leader, &Request::Status).await
        else {
            return Vec::new();
        };
        let served = status.shards.iter().filter(|shard| {
            matches!(shard.state, ShardState::Serving | ShardState::Leaving) && !shard.frozen
        });
        served.map(|shard| (shard.shard, group)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_two_owners_of_a_frozen_shard_do_not_name_each_other() {
        let began = world::clock::now();
        let mut view = View {
            shards: vec![Some(2), Some(2)],
            began: Some(began),
            ..View::default()
        };
        view.served_by(0, 1);
        view.served_by(1, 2);
        assert_eq!(view.ranges(), [(0, 8191, 1), (8192, 16383, 2)]);
        let later = began + Duration::from_millis(1);
        let named = |since| [1, 2, 3].map(|own_group| view.destination(0, own_group, since));
        assert_eq!(named(later), [Some(2), Some(2), Some(1)]);
        assert_eq!(named(began), [Some(2), Some(1), Some(1)]);
    }
}
