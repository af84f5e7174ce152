//! After a group has continued without a majority ([`raft::replica::unsafe_recovery`]): it enters
//! every configuration that the lost members may have entered, and serves nothing until then.
//!
//! The member that is left may lack the last entries of the log. It could serve a shard that the
//! group had handed off, or wait for one that had arrived. The controllers' record does not say how
//! far the others were, because groups report late. But nobody was ahead of the newest
//! configuration.

use super::Mover;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::{Ack, Command};
use kv_machine::plan;
use kv_machine::wire::moves::MoveReply;
use std::time::Duration;
use tracing::info;

/// Pause between two checks of whether the group has caught up.
const PAUSE: Duration = Duration::from_millis(200);
/// Time limit for one request to the controllers.
const CONTROL: Duration = Duration::from_secs(5);

impl Mover {
    /// Returns once nothing is missing that the group may have settled with others.
    pub async fn catch_up(&self) {
        let mut target = None;
        while self.replica.is_catching_up() {
            if target.is_none() {
                target = self.newest_entered().await;
            }
            if let Some(target) = target
                && self.replica.is_leader()
                && self.has_caught_up(target).await
            {
                info!(group = self.group, "caught up: this group serves again");
                self.replica.caught_up().await;
            }
            world::clock::sleep(PAUSE).await;
        }
    }

    /// The newest configuration that a member of this group may have entered. `None`: the
    /// controllers do not answer.
    async fn newest_entered(&self) -> Option<ConfigNum> {
        let record = self.ctrlers.record(self.group, CONTROL).await.ok()?;
        let (_, _, latest) = self.ctrlers.cluster(CONTROL).await.ok()?;
        // A group that never joined enters none.
        Some(record.map_or(0, |_| latest))
    }

    /// Proposes what is missing and not under way.
    async fn has_caught_up(&self, target: ConfigNum) -> bool {
        let Some(pending_work) = self.pending_work().await else {
            return false;
        };
        let Some(commands) = plan::missing(&pending_work, target) else {
            // Watchers may have seen entries that are lost, and whose ordinals will be used again.
            return self.shared.level() >= LOWEST_SERVED
                && self.propose(Command::EndFeeds).await == Ok(Ack::Done);
        };
        // The lost members may have kept a shard that would be frozen here.
        if !commands.is_empty() && !self.cancel_moves().await {
            return false;
        }
        for command in commands {
            let _ = self.propose(command).await;
        }
        false
    }

    /// Whether the rows of a shard had arrived here and are lost, by the answer of its old owner,
    /// which gives a shard up only then.
    pub(super) async fn is_lost(
        &self,
        answer: &Result<MoveReply, String>,
        shard: ShardId,
        from: GroupId,
        num: ConfigNum,
    ) -> bool {
        if !self.replica.is_catching_up() {
            return false;
        }
        let gone = match answer {
            Ok(answer) => *answer == MoveReply::Gone,
            // It may have left the cluster since.
            Err(_) => {
                let record = self.peers.record(from, true).await;
                record.is_ok_and(|record| plan::recorded(&record, num))
            }
        };
        let gone = gone && !self.may_be_kept(shard, from, num).await;
        if gone {
            world::mark!("mover: a shard that had arrived is lost");
        }
        gone
    }

    /// Whether the group `from` may say that a shard is gone because of a cancelled move.
    async fn may_be_kept(&self, shard: ShardId, from: GroupId, num: ConfigNum) -> bool {
        // Read first: a group reports what it has kept before it settles.
        let record = self.peers.record(from, true).await;
        let has_settled = record.is_ok_and(|record| plan::recorded(&record, num));
        let Ok(outcomes) = ctrler::cancel::read(&self.ctrlers, num, CONTROL).await else {
            return true;
        };
        outcomes
            .sources
            .get(&shard)
            .is_some_and(|real| *real != from)
            || (outcomes.cancels.get(&shard)).is_some_and(|cancel| cancel.is_kept || !has_settled)
    }
}
