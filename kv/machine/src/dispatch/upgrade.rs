//! The task that has a group of level 1 converted.

use super::inspect::inspect;
use super::machine::KvMachine;
use crate::formats::command::{Command, LEAST_LEVEL};
use crate::formats::level_1::LEVEL_1;
use crate::formats::query::{Page, Query};
use crate::shared::wakeup::Wakeup;
use ctrler_client::config::GroupId;
use kv_wire::api::ShardState;
use raft::Replica;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use world::clock::{now, sleep};

/// How often a member looks whether it has to convert.
const POLL: Duration = Duration::from_millis(50);
/// Time limit for one step.
const STEP: Duration = Duration::from_secs(10);
/// Interval of the reports of progress.
const REPORT: Duration = Duration::from_secs(5);

/// Proposes steps while this member leads, and reports the progress. Returns when the group is
/// above level 1.
pub async fn upgrade(group: GroupId, replica: Replica<KvMachine>, wakeup: Arc<Wakeup>) {
    let mut reported = None;
    while wakeup.level() <= LEVEL_1 {
        let is_due = reported.is_none_or(|at| now() >= at + REPORT);
        if is_due && wakeup.level() == LEVEL_1 {
            report(group, &replica).await;
            reported = Some(now());
        }
        let step = Command::Level { level: LEAST_LEVEL }.to_bytes();
        let leads = wakeup.level() == LEVEL_1 && replica.is_leader();
        if !leads || replica.propose_own(step, STEP).await.is_err() {
            sleep(POLL).await;
        }
    }
    if reported.is_some() {
        info!(group, "converted from feature level 1");
    }
}

async fn report(group: GroupId, replica: &Replica<KvMachine>) {
    let page: Page = inspect(replica, Query::Page).await.unwrap_or_default();
    let kept = page.shards.iter();
    let kept = kept.filter(|shard| shard.state != ShardState::Arriving);
    let keys: u64 = kept.map(|shard| shard.keys).sum();
    let done: u64 = inspect(replica, Query::Converted).await.unwrap_or(0);
    info!(
        group,
        "converting from feature level 1, and serving nothing until then: {done} of {keys} keys"
    );
}
