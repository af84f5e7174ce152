//! How a coordinator ends an attempt: it commits the changes of its workspace, or releases its
//! locks.
//!
//! One log entry in the primary shard decides the commit. That shard's leader then hands the other
//! shards their changes, so the coordinator need not wait for them. A *part* is the changes of one
//! shard. Large ones are *staged*: their shards store them before the commit.

use super::{Coordinator, LockLayout, LockingMode, refusal};
use crate::cluster::WaitPolicy;
use crate::cluster::lock_times::MAX_SKEW;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::Keyspace;
use kv_redis::channels::Note;
use kv_thresholds::Threshold;
use kv_wire::api::MAX_VALUE;
use kv_wire::step::{BatchCommit, Step, StepReply};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Call, Fact, Part, Parts, TxnId, check_recorded, slices};
use kv_wire::txn_batch::Receipt;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::OwnedSemaphorePermit;
use world::Boxed;
use world::clock::{now, sleep};

/// Returns, for each shard, the highest channel to which `parts` publish a message. That channel
/// stays locked until all the shard's messages are sent, so callers wait for its lock. `at_commit`
/// is the shard whose messages the commit's own entry sends, which is left out.
pub(crate) fn channels(parts: &Parts, at_commit: Option<ShardId>) -> Vec<(ShardId, Bytes)> {
    let last = |(shard, part): (&ShardId, &Arc<Part>)| {
        let messages = part
            .notes
            .iter()
            .filter(|note| matches!(note, Note::Published(_)));
        let highest = messages.map(Note::subject).max()?;
        (Some(*shard) != at_commit).then(|| (*shard, highest.clone()))
    };
    parts.iter().filter_map(last).collect()
}

impl Coordinator<'_> {
    /// Commits the changes of a workspace. `false` means that they have had no effect, and that
    /// what was read may be stale, so the caller has to start over.
    ///
    /// `heavy_permit` is the permit of a heavy computation. It stands for the memory of the
    /// changes, so large ones keep it until they are staged.
    pub(in crate::cluster) fn commit(
        &mut self,
        mut workspace: Workspace<'static>,
        mut heavy_permit: Option<OwnedSemaphorePermit>,
    ) -> Boxed<'_, Result<bool, Failure>> {
        Box::pin(async move {
            if self.claims.is_empty() {
                return Ok(true);
            }
            let (id, adds) = (
                self.locking.id().expect("the keys are locked"),
                workspace.adds,
            );
            // A script has seen the wall-clock time. No later transaction may see an earlier one.
            if workspace.shows_time {
                Box::pin(self.while_renewing(self.await_clocks(workspace.now().unix_ms))).await;
            }
            // A shard counts TTLs from the moment of its lock, so new TTLs get the lock's age
            // added.
            let parts = workspace.take_parts_after(|shard| self.lock_times.age_ms(shard));
            world::show!(&Fact::Computed(
                id,
                workspace.read_versions(),
                parts.clone()
            ));
            let has_changes = parts.values().any(|part| part.subjects().next().is_some());
            let receipts = std::mem::take(&mut workspace.receipts);
            // Changes that would make a long log entry are cut into slices, so that the other keys
            // of the group need not wait for that entry.
            let is_long = |weight| weight > slices::AT_ONCE * Threshold::SliceBytes.get();
            let is_cut = workspace.weight_in_one_entry(&parts).is_none_or(is_long);
            let is_staged = is_cut || parts.values().any(|part| slices::needs_staging(part));
            // Staged messages are sent after the commit, also those of the primary shard.
            let messages = channels(&parts, (!is_staged).then_some(id.primary));
            // For a batch with receipts, the servers that forwarded its jobs wait for the messages.
            // But the receipts were made before it was known that the messages are staged.
            let awaits_messages = !messages.is_empty() && (receipts.is_empty() || is_staged);
            heavy_permit
                .take_if(|_| parts.values().map(|part| part.bytes()).sum::<usize>() <= MAX_VALUE);
            if let WaitPolicy::AsBatch(waiter) = &self.wait_policy
                && let Some(stages) = waiter.stages.as_ref().filter(|_| is_staged)
            {
                stages.notify_one();
            }
            let commit_parts = match is_staged {
                true => Box::pin(self.stage(id, workspace, parts, is_cut)).await,
                false => (check_recorded(parts.values()))
                    .map(|()| parts)
                    .map_err(Failure::Invalid),
            };
            drop(heavy_permit);
            let answer = match commit_parts {
                Ok(parts) => {
                    if has_changes {
                        self.held.may_commit();
                    }
                    self.while_renewing(self.decide(id, parts, adds, receipts))
                        .await
                }
                // Staging has failed, so nothing is committed. The next attempt may reach the
                // group.
                Err(Failure::Unavailable(_)) if now() < self.txn_deadline.deadline() => {
                    Ok(StepReply::Over)
                }
                Err(error) => Err(error),
            };
            let result = match answer {
                Ok(StepReply::Done) => {
                    world::show!(&Fact::OutcomeReported(id, true));
                    self.held.committed();
                    self.heartbeat.take();
                    if self.admission_permit.is_some() {
                        self.cluster.inner.admission.note_commit();
                    }
                    if self.txn_deadline.is_long()
                        && (is_staged || self.locking_mode == LockingMode::Sliced)
                    {
                        Box::pin(self.until_applied()).await;
                    }
                    if awaits_messages {
                        let cluster = self.cluster.until(self.txn_deadline.deadline());
                        Box::pin(cluster.until_sent(messages)).await;
                    }
                    return Ok(true);
                }
                // The commit may have been applied, so the locks must not simply be released.
                // `HeldLocks` finds out when the coordinator is dropped.
                Err(unknown @ Failure::Unknown(..)) if has_changes => return Err(unknown),
                // Without changes it makes no difference whether the commit was applied.
                Err(Failure::Unknown(reason, _)) => Err(Failure::Unavailable(reason)),
                Ok(StepReply::Over | StepReply::Stopped(_)) => Ok(false),
                Ok(other) => Err(refusal(other)),
                Err(error) => Err(error),
            };
            self.abandon().await;
            result
        })
    }

    /// Waits until the clocks of all the transaction's groups are past a wall-clock time that a
    /// script has seen.
    ///
    /// The times of the locks do not tell when that is, because a group's time stands still after
    /// it has taken over a shard, or its leadership, from faster clocks. So the leaders are asked.
    async fn await_clocks(&self, unix_ms: u64) {
        let (began, estimate) = (
            now(),
            self.lock_times.until_past(unix_ms, &self.shard_reads),
        );
        world::show!(&Fact::AwaitsClocks(estimate));
        let cluster = self.cluster.with_timeout(MAX_SKEW);
        let with_group = |shard: &ShardId| (cluster.group_of(*shard), *shard);
        let groups = BTreeMap::from_iter(self.claims.keys().map(with_group));
        let ask = |shard| cluster.call(shard, Call::AwaitTime(unix_ms));
        let answers = join_all(groups.into_values().map(ask)).await;
        // A leader of release 0.5.0 does not know the request. Fall back on the estimate.
        if answers.iter().any(Result::is_err) {
            sleep(estimate.saturating_sub(began.elapsed())).await;
        }
    }

    /// Sends the commit to the primary shard, with a batch's *receipts*, the stored replies to its
    /// forwarded jobs, if there are any. `adds` says that the transaction does more than move data
    /// or change TTLs.
    async fn decide(
        &self,
        id: TxnId,
        parts: Parts,
        adds: bool,
        receipts: Vec<Receipt>,
    ) -> Result<StepReply, Failure> {
        let cluster = self.cluster.until(self.txn_deadline.deadline());
        world::mark!("txn: its commit is sent");
        let step = match receipts.is_empty() {
            true => Step::CommitAll { id, parts, adds },
            false => Step::CommitBatch(receipts, BatchCommit::Commit { id, parts, adds }),
        };
        cluster.step(id.primary, step.into()).await
    }

    /// Releases the locks of an attempt that will never commit, and resets the state for the next.
    pub(in crate::cluster) fn abandon(&mut self) -> Boxed<'_, ()> {
        Box::pin(async move {
            self.shard_reads.clear();
            self.lock_layout = LockLayout::default();
            (self.heartbeat, self.key_permits) = (OnceLock::new(), None);
            self.locking.restart();
            self.held.release().await;
        })
    }
}
