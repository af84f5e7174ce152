//! Takes a [`JobSequence`] through the retry loop, and makes its attempt on each route.

use super::bundle::{Bundle, Slot};
use super::leader_hints::common_leader;
use super::plan::Plan;
use super::queue::{QueueKind, timed_out};
use super::transact::{Transactor, TxnParameters};
use super::{JobSequence, Jobs, SequenceOutcomes};
use crate::cluster::{Cluster, WaitPolicy};
use crate::failure::Failure;
use crate::retry_loop::{RoutedTask, follow_routes};
use crate::route::{Kind, RetryReason, Route, SenderView};
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::txn_batch::{BatchLeader, JobOutcome, JobsReport};
use std::sync::Arc;
use world::admission::Work;
use world::clock::now;
use world::sync::{apart, lock};

impl RoutedTask for JobSequence<'_> {
    type Done = SequenceOutcomes;

    fn view(&self) -> SenderView {
        let cluster = &self.jobs.queues.transactor.cluster;
        SenderView {
            has_sessions: true,
            // Without its receipt, a forwarded job's outcome is unknown. So it is forwarded only
            // with enough time to get that, and not if batches keep leaving it out.
            may_share: now() + cluster.timeout() / 4 <= self.deadline
                && self.misses <= 2 * Threshold::WriteTries.get()
                && self.plans[0].job.can_forward()
                && self.jobs.long_replies.of(&self.plans[0].keys).is_none()
                && cluster.may_send_jobs()
                && cluster.group_of(self.batch_leader.shard).is_some(),
            may_join_batch: true,
            is_contended: self.is_contended,
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<SequenceOutcomes, Failure> {
        let retry_reason = self.retry_reason.take();
        self.check_admission(route).await?;
        let queue_kind = match route {
            Route::Leader => return Box::pin(self.at_leader(retry_reason)).await,
            Route::Unlocked => return Box::pin(self.unlocked()).await,
            Route::Attempt | Route::Staged => return Box::pin(self.alone(route)).await,
            Route::Blocked(shard) => QueueKind::Blocked(
                self.jobs
                    .queues
                    .transactor
                    .cluster
                    .first_shard_of_group(shard),
            ),
            Route::Heavy => QueueKind::Heavy(self.plans[0].keys.first().cloned()),
            _ => QueueKind::BatchLeader(self.batch_leader),
        };
        if now() >= self.deadline {
            return Err(timed_out());
        }
        match route {
            Route::Blocked(_) => Box::pin(self.while_blocked(queue_kind)).await,
            _ => Box::pin(self.in_txn_batch(queue_kind, route == Route::BatchLeader)).await,
        }
    }
}

impl JobSequence<'_> {
    /// How many jobs the last attempt had. Some routes cut the sequence down to its first job.
    pub(crate) fn len(&self) -> usize {
        self.plans.len()
    }

    /// Gets a permit, and takes the sequence through the retry loop. After a failure no job has had
    /// an effect, unless the failure is an unknown outcome.
    ///
    /// `cluster` has the time and the priority of the jobs' command. `client` identifies the client
    /// for fair queueing.
    pub(crate) async fn execute(
        &mut self,
        cluster: Cluster,
        client: u64,
    ) -> Result<SequenceOutcomes, Failure> {
        (self.deadline, self.priority) = (now() + cluster.timeout(), cluster.priority());
        // Large jobs need no permit here: they wait for each other by the number of their keys.
        if !self.shape.is_large {
            // Flows take turns at admission: hot hash slots with each other, and else clients.
            let flow = if self.is_contended {
                self.first_slot()
            } else {
                client
            };
            self.be_admitted(Work::Transactions, flow).await?;
        }
        let done = follow_routes(self.shape, self).await;
        if let Some((permit, _)) = self.permit.take() {
            permit.finish(done.as_ref().map_or(0, Vec::len));
        }
        done
    }

    /// [`Route::Leader`]: the group's leader executes the jobs, and this server commits their
    /// effects. No outcome is returned before the log entry, or the quorum round of the query,
    /// confirms what was read.
    ///
    /// With a `retry_reason`, a burst has already made this attempt, and it is not repeated.
    async fn at_leader(
        &mut self,
        retry_reason: Option<RetryReason>,
    ) -> Result<SequenceOutcomes, Failure> {
        let (transactor, shard) = (&self.jobs.queues.transactor, self.batch_leader.shard);
        let result = async {
            let (outcomes, effects) = transactor
                .at_leader(shard, &self.plans, self.deadline)
                .await?;
            if let Some(effects) = effects {
                let _attempt = self.jobs.attempt_of(&effects).ok_or(RetryReason::Met)?;
                transactor.commit(shard, effects, self.deadline).await?;
            }
            Ok(outcomes)
        };
        let result = match retry_reason {
            Some(reason) => Err(reason.into()),
            None => result.await,
        };
        // A batch without locks would fail for the same reason.
        self.batch_leader.locks |= matches!(
            result,
            Err(Failure::Retry(
                RetryReason::Locked(_) | RetryReason::Split | RetryReason::Heavy
            ))
        );
        result
    }

    /// Executes the first job as a transaction of its own. On [`Route::Staged`] that waits for
    /// locks, and on [`Route::Attempt`] it does not.
    async fn alone(&mut self, route: Route) -> Result<SequenceOutcomes, Failure> {
        self.plans.truncate(1);
        let (queues, plan) = (self.jobs.queues.clone(), self.plans[0].clone());
        let (_attempt, waits) = match route {
            Route::Staged => (None, WaitPolicy::Always),
            _ => {
                self.batch_leader.locks = true;
                let attempt = self.jobs.attempts.begin(plan.keys.iter(), plan.keys.iter());
                (Some(attempt.ok_or(RetryReason::Met)?), WaitPolicy::Never)
            }
        };
        let parameters = TxnParameters {
            shards: self.shards,
            deadline: self.deadline,
            priority: self.priority,
            waits,
            in_doubt: self.in_doubt.clone(),
        };
        let is_large = plan.job.is_large();
        if is_large {
            world::mark!("staged: a large job goes alone");
        }
        let run = async move {
            let Transactor { learned, .. } = &queues.transactor;
            let outcomes = queues.transactor.alone(&plan, &parameters).await;
            if outcomes.is_ok() {
                let last = lock(&plan.last);
                learned.note_execution(&*plan.job, last.has_changed || last.shows_time);
            }
            match &outcomes {
                Ok(_) if !is_large => learned.learn(&plan),
                Err(Failure::Unavailable(_) | Failure::Unknown(..)) => learned.forget(&plan),
                _ => {}
            }
            Ok(vec![outcomes?])
        };
        // A large job is polled on other threads, so that the server's other tasks go on.
        apart(Box::pin(run), move || is_large).await
    }

    /// Lets the jobs wait for a transaction batch: at their batch leader if `is_forwarded`, or else
    /// in a queue of this server.
    pub(super) async fn in_txn_batch(
        &mut self,
        queue_kind: QueueKind,
        is_forwarded: bool,
    ) -> Result<SequenceOutcomes, Failure> {
        let (Jobs { queues, hints, .. }, batch_leader) = (self.jobs, self.batch_leader);
        match queue_kind {
            // The hint is set now, so that other jobs on these keys need not conflict first.
            QueueKind::BatchLeader(_)
                if !self.has_waited && !self.jobs.has_leader_hint(&self.plans[0].keys) =>
            {
                hints.set(&self.plans[0].keys, batch_leader.shard, Some(batch_leader))
            }
            QueueKind::BatchLeader(_) => {}
            QueueKind::Blocked(_) | QueueKind::Heavy(_) => self.plans.truncate(1),
        }
        self.has_waited = true;
        let has_batch_leader = matches!(queue_kind, QueueKind::BatchLeader(_));
        let report = if is_forwarded {
            let (plans, forwarder) = (self.plans.clone(), &self.jobs.forwarder);
            forwarder
                .send(
                    batch_leader,
                    plans,
                    self.priority,
                    self.with_source,
                    self.deadline,
                )
                .await?
        } else {
            // If this future is dropped, so is the token, and the batch leaves the jobs out.
            let alive = Arc::new(());
            let slot = |(position, plan): (usize, &Arc<Plan>)| Slot {
                plan: plan.clone(),
                priority: self.priority,
                follows: position > 0,
                outcome: None,
            };
            let bundle = Bundle {
                seq: None,
                slots: self.plans.iter().enumerate().map(slot).collect(),
                wanted: Arc::downgrade(&alive),
            };
            queues.submit(queue_kind, bundle, self.deadline).await?
        };
        self.apply_report(report, has_batch_leader.then_some(batch_leader.shard))
            .await
    }

    /// Updates the leader hints from a batch's report. Returns the outcomes of the jobs that are
    /// done, or the retry reason of the first job if none is.
    ///
    /// `said_by` is the shard of the batch leader that has made the report. It is `None` for a
    /// batch of blocked or heavy jobs, whose report sets no hints.
    async fn apply_report(
        &mut self,
        report: JobsReport,
        said_by: Option<ShardId>,
    ) -> Result<SequenceOutcomes, Failure> {
        let JobsReport {
            outcomes: job_outcomes,
            channels,
            leader_hints: leaders,
            hot_key_hashes: hot,
        } = report;
        if let Some(said_by) = said_by {
            let batch_leader = BatchLeader {
                shard: said_by,
                locks: true,
            };
            self.jobs
                .hints
                .set_hashed(hot.into_iter(), said_by, Some(batch_leader));
            // Removals come first, so that a write leaves the hint of a script on the same key.
            for is_set in [false, true] {
                let each = self.plans.iter().zip(&leaders);
                for (plan, leader) in each.filter(|(_, leader)| leader.is_some() == is_set) {
                    self.jobs.hints.set(&plan.keys, said_by, *leader);
                }
            }
        }
        // Only the jobs before the first one that is not done count. An empty report means that all
        // have to be sent again.
        let (mut done, mut first_outcome) = (Vec::new(), JobOutcome::Again);
        for outcome in job_outcomes {
            let JobOutcome::Done(outcomes) = outcome else {
                first_outcome = outcome;
                break;
            };
            done.push(outcomes);
        }
        if !done.is_empty() {
            // The connection's next command must not overtake the messages that these jobs have
            // published.
            if !channels.is_empty() {
                let cluster = self.jobs.queues.transactor.cluster.until(self.deadline);
                let cluster = cluster.with_in_doubt(self.in_doubt.clone());
                cluster.until_sent(channels).await;
            }
            return Ok(done);
        }
        // No job is done, so the report decides how the next attempt differs.
        let named = leaders.first().copied().flatten();
        self.batch_leader = named.map_or(self.batch_leader, |named| {
            common_leader(self.batch_leader, named)
        });
        self.misses += usize::from(matches!(
            first_outcome,
            JobOutcome::Again | JobOutcome::NoSource | JobOutcome::Free
        ));
        // Jobs that keep missing their batch ask for one with locks.
        self.batch_leader.locks |= self.misses > Threshold::WriteTries.get();
        self.with_source |= first_outcome == JobOutcome::NoSource;
        // `long_replies` serves as a plain set, so the shards given to it mean nothing.
        if first_outcome == JobOutcome::Long {
            self.jobs
                .long_replies
                .set(&self.plans[0].keys, 0, Some(self.batch_leader));
        }
        Err(Failure::Retry(match first_outcome {
            JobOutcome::Blocked(shard) => RetryReason::Blocked(shard),
            JobOutcome::Heavy => RetryReason::Heavy,
            JobOutcome::Long => RetryReason::Long,
            JobOutcome::Free if self.plans[0].job.kind() == Kind::Write => RetryReason::Free,
            JobOutcome::Done(_) | JobOutcome::Again | JobOutcome::NoSource | JobOutcome::Free => {
                RetryReason::Unreached
            }
        }))
    }
}
