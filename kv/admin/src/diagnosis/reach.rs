//! Groups that work by their own account, and that a new client does not reach. A survey cannot
//! show that: it asks the servers directly, and a client has to find them.

use super::{Check, Finding};
use crate::survey::Survey;
use crate::table::shards;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_client::{Client, ReadError};
use std::time::Duration;

/// Time for the read. A Redis port gives a command as much.
const READ: Duration = Duration::from_secs(4);

/// Reads from each group that has a leader, through a client that has done nothing yet.
pub async fn unreached(client: &Client, survey: &Survey) -> Vec<Finding> {
    let client = client.with_timeout(READ);
    let stranded = Vec::from_iter(survey.not_served().into_values().flatten());
    let owned = |group: GroupId| {
        let all = survey.config.iter().flat_map(|it| (0..).zip(&it.shards));
        let own = all.filter(|(shard, owner)| **owner == Some(group) && !stranded.contains(shard));
        let is_at_rest = |shard: &ShardId| survey.moves.iter().all(|it| it.shard != *shard);
        Vec::from_iter(own.map(|(shard, _)| shard).filter(is_at_rest))
    };
    let try_group = async |group: GroupId| {
        let owned = owned(group);
        // A refusal is an answer too.
        let Err(ReadError::Unavailable(why)) = client.scan(*owned.first()?, 0, 1).await else {
            return None;
        };
        let problem = format!(
            "group {group} has a leader, but a new client cannot read {}: {why}.",
            shards(owned)
        );
        let remedy = "Check that this machine reaches the members at the addresses that the \
                      controllers have for them. This shows the members:";
        let mend = (remedy, format!("kvctl member list {group}"));
        Some(Finding {
            group: Some(group),
            ..Finding::new(Check::Reach, &problem, mend).critical_if(true)
        })
    };
    // Without the configuration no client starts, and another finding says so.
    let led =
        (survey.groups.iter()).filter(|it| it.leader().is_some() && survey.config_error.is_none());
    let findings = join_all(led.map(|group| try_group(group.id))).await;
    findings.into_iter().flatten().collect()
}
