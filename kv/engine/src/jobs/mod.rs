//! Executes jobs: scripts, transactions, and the reads and writes that need locks.
//!
//! A job first makes an optimistic attempt, which waits for nobody. If that conflicts, the job is
//! forwarded to its *batch leader*: the leader of the first group among its keys, where groups are
//! ordered by their lowest shard. The batch leader executes all jobs that wait as one transaction,
//! a *transaction batch*, and reports where jobs on their keys belong. The server keeps that for a
//! second as a *leader hint*, and jobs on such keys skip the attempt. A job that cannot be
//! forwarded joins a batch of its own server.
//!
//! A job that may only read is first executed without locks, in `unlocked.rs`.
//!
//! The engine makes a [`JobSequence`] of a connection's consecutive jobs, and executes it. A
//! contended job then passes these files:
//!
//! - `forwarder.rs` sends it, and `batch_leader.rs` receives it.
//! - `queue.rs` holds it until the next batch, which `txn_batch.rs` coordinates.
//! - `transact.rs` locks the keys and commits, and `bundle.rs` executes the jobs in between.
//! - `splitting.rs` leaves it out if its keys stay locked, and it then waits in `blocked.rs`.
//!
//! `kv/docs/internals.md` has the rules.

mod admission;
mod batch_leader;
mod blocked;
mod bundle;
mod forwarder;
mod leader_hints;
mod plan;
mod queue;
mod splitting;
mod transact;
mod txn_batch;
mod unlocked;

pub use batch_leader::{BatchLeaderQueue, SenderTimes};
pub(crate) use leader_hints::AttemptGuard;
pub(crate) use transact::leader_execution;

use crate::cluster::{Cluster, WaitPolicy};
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrites;
use crate::job::Job;
use crate::priority::Priority;
use crate::retry_loop::{RoutedTask, follow_routes};
use crate::route::{Kind, RetryReason, Route, SenderView, Span, WorkShape};
use crate::shared::{Entries, Queries};
use bundle::{Bundle, Slot};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use forwarder::JobForwarder;
use kv_thresholds::Threshold;
use kv_wire::api::Outcome;
use kv_wire::capacity::UNADMITTED_KEYS;
use kv_wire::txn::effects::Effects;
use kv_wire::txn_batch::{BatchLeader, JobOutcome, JobsReport};
use leader_hints::{Attempts, LeaderHints, common_leader};
use plan::{BatchLoad, Plan};
use queue::{BatchQueues, QueueKind, timed_out};
use std::sync::Arc;
use transact::{Transactor, TxnParameters};
use world::admission::{Permit, Work};
use world::clock::{Instant, now};
use world::sync::{apart, lock};

/// The state that all jobs of one server share.
pub(crate) struct Jobs {
    /// The queues of the batches that this server coordinates for its own connections.
    queues: Arc<BatchQueues>,
    forwarder: JobForwarder,
    hints: LeaderHints,
    /// The keys of jobs whose replies were too long for a *receipt*, in which a batch leader stores
    /// the replies to forwarded jobs. The next job on them would be forwarded in vain.
    long_replies: LeaderHints,
    attempts: Attempts,
}

/// Consecutive jobs of a connection that take their routes together. If one job is left out, so are
/// the jobs after it, which keeps the connection's order.
pub(crate) struct JobSequence<'a> {
    jobs: &'a Jobs,
    /// Each job with the keys that it is expected to need.
    plans: Vec<Arc<Plan>>,
    /// The cluster's number of shards.
    shards: u32,
    shape: WorkShape,
    /// The batch leader of the jobs, according to their keys and leader hints.
    batch_leader: BatchLeader,
    /// The jobs are known or expected to conflict, so they make no optimistic attempt.
    is_contended: bool,
    /// How many of the first jobs are expected only to read, on keys that are not contended.
    readers: usize,
    /// Why the attempt at the group's leader has failed, if a burst has already made it.
    pub(crate) retry_reason: Option<RetryReason>,
    /// How often a batch has left the first job out, and only told it to come again.
    misses: usize,
    /// The batch leader lacks the source of the first script, so further requests include it.
    with_source: bool,
    /// The sequence has already waited for a batch.
    has_waited: bool,
    /// The priority of the jobs' command, which stays the same on all routes.
    priority: Priority,
    deadline: Instant,
    /// The writes of the jobs' connection that may still take effect.
    in_doubt: Arc<InDoubtWrites>,
    /// The permit of admission control, and the kind of work for which it was given.
    permit: Option<(Permit, Work)>,
    /// The sequence has waited long for its permit, so the server is overloaded.
    was_queued: bool,
    /// Admission control has refused the sequence.
    pub(crate) is_refused: bool,
}

/// The outcomes of the first jobs of a sequence, and of at least one.
type SequenceOutcomes = Vec<Vec<Outcome>>;

impl Jobs {
    pub(crate) fn new(cluster: Cluster, entries: Entries, queries: Queries) -> Jobs {
        Jobs {
            forwarder: JobForwarder::new(cluster.clone()),
            queues: BatchQueues::new(Transactor {
                cluster,
                entries,
                queries,
                learned: Default::default(),
            }),
            hints: LeaderHints::default(),
            long_replies: LeaderHints::default(),
            attempts: Attempts::default(),
        }
    }

    /// Whether one of these keys has a leader hint.
    pub(crate) fn has_leader_hint<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
        self.hint(keys).is_some()
    }

    /// The batch leader that the hints of these keys name. `None`: no key has one.
    pub(crate) fn hint<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) -> Option<BatchLeader> {
        self.hints.of(keys)
    }

    /// Whether a job is a small script that seems to need only these keys, and none of them is
    /// contended. Such a script may join a burst.
    pub(crate) fn needs_only(&self, job: &dyn Job, keys: &[Bytes]) -> bool {
        (job.kind() == Kind::Script && keys.len() <= UNADMITTED_KEYS && !job.is_large())
            && (!self.has_leader_hint(keys) && !self.queues.transactor.learned.knows(job))
    }

    /// Registers an attempt to commit effects. `None`: another job of this server is changing a key
    /// of their read set.
    pub(crate) fn attempt_of(&self, effects: &Effects) -> Option<AttemptGuard> {
        let changed = effects.parts.values().flat_map(|part| part.subjects());
        self.attempts.begin(effects.keys(), changed)
    }

    /// Makes a sequence of the first job and of the following ones that can take the same routes.
    /// The caller submits the others again later. `is_contended`: the first job has already run
    /// into a lock.
    pub(crate) fn sequence_of(
        &self,
        mut jobs: impl Iterator<Item = Arc<dyn Job>>,
        shards: u32,
        is_contended: bool,
        in_doubt: Arc<InDoubtWrites>,
    ) -> JobSequence<'_> {
        let Transactor {
            cluster, learned, ..
        } = &self.queues.transactor;
        let first = jobs.next().expect("a run has a job");
        // Listing the keys of a large job would delay the server's other work. Such a job is staged
        // by itself, and needs neither learned keys nor a batch leader.
        let first = match first.is_large() {
            true => Arc::new(Plan::bare(first)),
            false => learned.plan(first, shards),
        };
        let is_large = |plan: &Plan| plan.keys.len() > UNADMITTED_KEYS || plan.job.is_large();
        // Returns a job's batch leader, whether its keys have a leader hint, and whether they span
        // several groups. A job without known keys counts as spanning groups.
        let locate = |plan: &Plan| {
            let (shard, locks) = cluster.first_of(plan.keys.iter(), shards);
            let own_leader = BatchLeader {
                shard: shard.unwrap_or(0),
                locks: locks || shard.is_none(),
            };
            // A hint can name a lower shard than the job's own keys do, because other jobs use
            // these keys together with keys of that shard. All of them must meet at one leader.
            let hinted = self.hints.of(&plan.keys);
            (
                hinted.map_or(own_leader, |hinted| common_leader(own_leader, hinted)),
                hinted.is_some(),
                own_leader.locks,
            )
        };
        // The first job alone decides the shape of the sequence.
        let (mut batch_leader, has_hint, is_across) = locate(&first);
        let (mut any_contended, is_script) =
            (is_contended || has_hint, first.job.kind() == Kind::Script);
        let mut shape = WorkShape {
            is_large: is_large(&first),
            ..WorkShape::new(
                if is_script { Kind::Script } else { Kind::Job },
                if is_across { Span::Groups } else { Span::Group },
            )
        };
        let (mut load, mut plans) = (BatchLoad::default(), vec![first.clone()]);
        load.add(&plans);
        // A large job goes alone. The jobs of a sequence are forwarded together or not at all, so
        // they must agree on whether they can be.
        while !shape.is_large
            && let Some(job) = jobs
                .next()
                .filter(|job| !job.is_large() && job.can_forward() == first.job.can_forward())
        {
            let plan = learned.plan(job, shards);
            let (own_leader, has_hint, is_across) = locate(&plan);
            // A further job joins for one of two reasons. If it or the sequence needs a batch,
            // sharing that saves a transaction: pipelined jobs that lock would only wait for each
            // other. And scripts of one group can share one execution at its leader. A plain
            // write cannot: it may be a pop, whose outcome that route does not record.
            let (needs_batch, shares_execution) = (
                any_contended || has_hint || is_across || batch_leader.locks,
                is_script && plan.job.kind() == Kind::Script && own_leader == batch_leader,
            );
            if !(needs_batch || shares_execution) || is_large(&plan) || !load.add([&plan]) {
                break;
            }
            // A job that joins for a batch makes the whole sequence contended. Otherwise it could
            // begin on `Route::Attempt`, which executes only the first job.
            (any_contended, batch_leader) = (needs_batch, common_leader(batch_leader, own_leader));
            plans.push(plan);
        }
        // A batch without locks would run into the same lock that has stopped the first job.
        batch_leader.locks |= is_contended;
        let is_reader = |plan: &&Arc<Plan>| {
            !is_contended
                && learned.expects_only_reads(&*plan.job)
                && !self.has_leader_hint(&plan.keys)
        };
        let readers = plans.iter().take_while(is_reader).count();
        shape.only_reads = readers > 0;
        JobSequence {
            jobs: self,
            plans,
            shards,
            shape,
            batch_leader,
            is_contended: any_contended,
            readers,
            retry_reason: None,
            misses: 0,
            with_source: false,
            has_waited: false,
            priority: cluster.priority(),
            // `execute` sets the real deadline and priority.
            deadline: now(),
            in_doubt,
            permit: None,
            was_queued: false,
            is_refused: false,
        }
    }
}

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
    async fn in_txn_batch(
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
