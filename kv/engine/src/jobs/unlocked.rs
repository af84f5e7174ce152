//! [`Route::Unlocked`](crate::route::Route::Unlocked) for jobs: this server executes them without
//! locks, so that a job which only reads costs no log entry.
//!
//! Whether a script writes shows only when it is executed. If it does, the execution still tells
//! which keys to lock, and the server remembers to take locks at once for the next calls.

use super::bundle::TIME_SLICE;
use super::plan::Plan;
use super::transact::claims_of;
use super::{JobSequence, SequenceOutcomes};
use crate::cluster::{Computation, LONG_RUN, MAX_SCOUTED_KEYS, WaitPolicy};
use crate::failure::Failure;
use crate::job::Allowance;
use crate::route::{Kind, RetryReason};
use kv_redis::Keyspace;
use kv_thresholds::Threshold;
use kv_wire::api::Outcome;
use kv_wire::execute::reply_bytes;
use kv_wire::slot;
use kv_wire::txn::Claim;
use kv_wire::txn::workspace::Workspace;
use std::sync::Arc;
use world::clock::{Instant, now, unix_ms};
use world::sync::lock;

impl JobSequence<'_> {
    /// Executes the first jobs, which are expected only to read, on a consistent snapshot. Every
    /// failure is a retry reason, because only a result is validated.
    pub(super) async fn unlocked(&mut self) -> Result<SequenceOutcomes, Failure> {
        let transactor = &self.jobs.queues.transactor;
        let (cluster, learned) = (transactor.cluster.until(self.deadline), &transactor.learned);
        let (plans, shards) = (self.plans[..self.readers].to_vec(), self.shards);
        let (first, deadline, local_ms) = (plans[0].clone(), self.deadline, unix_ms());
        let claimed = plans.clone();
        let claims = move || claims_of(&claimed, shards, &WaitPolicy::Never, &Claim::default());
        let run: Computation<Option<SequenceOutcomes>> =
            Arc::new(move |workspace| run(&plans, workspace, local_ms, deadline));
        let (blocks, is_large) = (first.job.kind() != Kind::Write, first.job.is_large());
        let (result, extended) = cluster.run_unlocked(claims, &run, blocks, is_large).await;
        let reason = match result {
            Ok(Some(outcomes)) => {
                world::mark!("script: it only reads, and takes no locks");
                for plan in self.plans.iter().take(outcomes.len()).filter(|_| !is_large) {
                    learned.learn(plan);
                }
                return Ok(outcomes);
            }
            Ok(None) => {
                world::mark!("script: it turns out to need locks");
                learned.note_execution(&*first.job, true);
                RetryReason::NeedsLocks
            }
            Err(Failure::Retry(RetryReason::Changed)) => RetryReason::Changed,
            // A key stays locked, or its group is silent.
            Err(Failure::Unavailable(_)) => {
                learned.forget(&first);
                RetryReason::Locked(first.keys.first().map_or(0, |key| slot::shard(key, shards)))
            }
            Err(_) => RetryReason::Limit,
        };
        // The keys that the first job has used are locked from the start, unless they are many, or
        // may be the reason of the failure.
        for (position, plan) in self.plans.iter().take(self.readers).enumerate() {
            let mut last = lock(&plan.last);
            last.is_scouted = position == 0
                && matches!(reason, RetryReason::NeedsLocks | RetryReason::Changed)
                && last.used.len() <= MAX_SCOUTED_KEYS;
            if !last.is_scouted {
                last.used = Vec::new();
            }
        }
        // A large computation that makes progress has no timeout, so it gets time for its next
        // route. Any other keeps its deadline.
        self.deadline = deadline.max(extended.min(now() + cluster.timeout() / 2));
        self.batch_leader.locks = true;
        Err(reason.into())
    }
}

/// Executes jobs one after the other, and returns the outcomes of the first ones. `None`: the first
/// job needs locks.
fn run(
    plans: &[Arc<Plan>],
    workspace: &mut Workspace<'static>,
    local_ms: i64,
    deadline: Instant,
) -> Option<SequenceOutcomes> {
    let mut allowance = Allowance {
        // The time of an idle group lags, so this server's clock counts too, as for a plain read.
        unix_us: 1000 * local_ms.max(workspace.now().unix_ms as i64),
        deadline: match workspace.is_long {
            true => deadline.max(now() + LONG_RUN),
            false => deadline,
        },
        is_light: false,
        max_reply_bytes: usize::MAX,
    };
    let (mut done, end) = (SequenceOutcomes::new(), now() + TIME_SLICE);
    for plan in plans {
        let (outcomes, used) = plan.job.run_on(workspace, &allowance);
        let (has_changes, has_many_keys) = (workspace.has_changes(), used.len() > MAX_SCOUTED_KEYS);
        lock(&plan.last).used = used;
        let needs_locks = has_changes || workspace.needs_time();
        if needs_locks && done.is_empty() {
            // A script may write only because a missing key seems absent, so it usually gets its
            // missing data first. That is useless if it has read the clock, and costly for many.
            if workspace.shows_time || has_changes && has_many_keys {
                workspace.forget_missing_data();
            }
            return None;
        }
        let has_failed = outcomes.is_empty() || outcomes.iter().any(Outcome::fails);
        // The jobs share the limits, so only the failure of the first one is final.
        if !done.is_empty() && (needs_locks || has_failed) {
            break;
        }
        workspace.replies += reply_bytes(&outcomes);
        done.push(outcomes);
        if has_failed || workspace.spent > Threshold::HeavyBytes.get() || now() > end {
            break;
        }
        // A connection has memory for one long reply.
        allowance.max_reply_bytes = Threshold::LongReply.get();
    }
    Some(done)
}
