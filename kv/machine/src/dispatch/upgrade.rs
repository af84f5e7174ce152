//! The task that brings a group to the lowest level at which it serves. A new group begins below
//! it, and so does one of an old release. The rows of level 1 are converted on the way.

use super::inspect::inspect;
use super::machine::KvMachine;
use crate::formats::command::{Ack, Command};
use crate::formats::level_1::LEVEL_1;
use crate::formats::query::{Page, Query};
use crate::shared::member_shared::MemberShared;
use ctrler_client::config::GroupId;
use ctrler_client::level::LOWEST_SERVED;
use kv_redis::level::BASELINE;
use kv_wire::api::ShardState;
use raft::Replica;
use raft::replica::Class;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use world::clock::{now, sleep};

/// How often a member checks whether it leads.
const POLL: Duration = Duration::from_millis(50);
/// Time limit for one step.
const STEP: Duration = Duration::from_secs(10);
/// Interval of the reports of progress.
const REPORT: Duration = Duration::from_secs(5);

/// Proposes the steps while this member leads, and reports the progress of a conversion. Returns
/// when the group is at [`LOWEST_SERVED`] or above.
///
/// The leader asks nobody. Every program that may be a member reads that level, and a member that
/// is gone for good must not keep the group from serving.
pub async fn rise_to_lowest_served(
    group: GroupId,
    replica: Replica<KvMachine>,
    shared: Arc<MemberShared>,
) {
    let mut reported = None;
    while let present @ ..LOWEST_SERVED = shared.level() {
        if present == LEVEL_1 && reported.is_none_or(|at| now() >= at + REPORT) {
            report(group, &replica).await;
            reported = Some(now());
        }
        let level = match present {
            LEVEL_1 => BASELINE,
            _ => LOWEST_SERVED,
        };
        // Before its bootstrap a group has no level, and refuses the command.
        let has_advanced = present > 0 && replica.is_leader() && {
            let step = replica.propose_typed(Command::Level { level }.to_bytes(), Class::Own, STEP);
            step.await.is_ok_and(|reply| reply.into_ack() == Ack::Done)
        };
        if !has_advanced {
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
