//! A transaction batch: the jobs that have waited in one queue are executed as one transaction.
//!
//! The task of a queue calls [`BatchQueues::run`]. A batch whose keys are all in one group first
//! tries optimistic execution at that group's leader. Otherwise it uses two-phase locking, and
//! leaves out the jobs whose keys stay blocked. At the end each *bundle*, the jobs of one request
//! or connection, gets its *report* of their outcomes, or returns to the queue.
//!
//! A job's *plan* has the keys that it is expected to need. A *receipt* is a forwarded request's
//! report, stored with the commit. A *light* execution has only a few milliseconds.

mod routing;

use super::bundle::{self, Bundle};
use super::plan::Plan;
use super::queue::{BatchQueues, QueueKey, QueueKind, QueuedBundle, timed_out};
use super::splitting::{Division, blocked_outcome, keep_places};
use super::transact::TxnParameters;
use crate::cluster::{BatchWaiter, BlockedKeys, QueuePlaces, Settings, WaitPolicy};
use crate::failure::Failure;
use crate::job::Allowance;
use crate::pops;
use crate::priority::Priority;
use crate::route::{Kind, RetryReason};
use crate::timeouts::LEAST_TIME;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::execute::reply_bytes;
use kv_wire::slot;
use kv_wire::step::{BatchCommit, Step, StepReply};
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn_batch::{BatchLeader, JobOutcome, JobsReport, Receipt};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};
use world::Boxed;
use world::clock::{Instant, now};
use world::random::random_u64;
use world::sync::{lock, spawn};

/// These bits of a transaction's *secret*, the random part of its id, are 0 if the transaction is a
/// batch of forwarded jobs. A new leader recognizes the open batches of its predecessors by that,
/// and aborts them.
pub(super) const BATCH_LEADER_MASK: u64 = 0xfff;

struct TxnBatch<'a> {
    queues: &'a Arc<BatchQueues>,
    queue_key: QueueKey,
    /// The bundles of the batch, the oldest first.
    queued: Vec<QueuedBundle>,
    /// The cluster's number of shards.
    shards: u32,
    /// The lowest primary shard among the transactions that this batch has waited for.
    lowest_conflict: Option<ShardId>,
    /// Guards that [keep places](keep_places) in lock queues for the jobs that were left out.
    kept_places: Vec<oneshot::Sender<()>>,
    /// See [`BatchWaiter::stages`].
    stages: Option<Arc<Notify>>,
}

impl BatchQueues {
    /// Executes bundles as one batch. Each gets its report or failure, or returns to its queue. The
    /// batch takes over the `places` that they already have in lock queues.
    pub(super) fn run(
        self: Arc<Self>,
        queue_key: QueueKey,
        queued_bundles: Vec<QueuedBundle>,
        places: Option<QueuePlaces>,
        stages: Option<Arc<Notify>>,
    ) -> Boxed<'static, ()> {
        Box::pin(async move {
            let shards = self.transactor.cluster.shards().await;
            let mut batch = TxnBatch {
                queues: &self,
                queue_key,
                queued: queued_bundles,
                shards: *shards.as_ref().unwrap_or(&0),
                lowest_conflict: None,
                kept_places: Vec::new(),
                stages,
            };
            let reports = match shards {
                Ok(_) => batch.execute(places).await,
                Err(failure) => Err(failure),
            };
            batch.end(reports);
        })
    }

    /// Marks the group of a shard as silent until it answers a ping, or that times out. Meanwhile
    /// batches leave out the jobs that need this group.
    fn avoid(self: &Arc<Self>, shard: ShardId) {
        let cluster = self.transactor.cluster.with_timeout(Settings::TIMEOUT);
        let (queues, group) = (self.clone(), cluster.group_of(shard));
        if lock(&self.silent).insert(group) {
            spawn(async move {
                cluster.probe(shard).await;
                lock(&queues.silent).remove(&group);
            });
        }
    }
}

impl TxnBatch<'_> {
    /// The jobs that are not left out.
    fn plans(&self) -> Vec<Arc<Plan>> {
        self.queued
            .iter()
            .flat_map(|queued| queued.bundle.open())
            .cloned()
            .collect()
    }

    /// The earliest deadline of the bundles.
    fn deadline(&self) -> Instant {
        self.queued
            .iter()
            .map(|queued| queued.deadline)
            .min()
            .unwrap_or_else(now)
    }

    /// The priority of the oldest job.
    fn priority(&self) -> Priority {
        let each = self
            .queued
            .iter()
            .filter_map(|queued| queued.bundle.priority());
        (each.min()).unwrap_or_else(|| self.queues.transactor.cluster.priority())
    }

    /// `None` for a batch of blocked or heavy jobs.
    fn batch_leader(&self) -> Option<BatchLeader> {
        match self.queue_key.0 {
            QueueKind::BatchLeader(batch_leader) => Some(batch_leader),
            QueueKind::Blocked(_) | QueueKind::Heavy(_) => None,
        }
    }

    /// Executes the batch, and returns the reports of the first bundles. The other bundles have had
    /// no effect.
    async fn execute(
        &mut self,
        mut inherited: Option<QueuePlaces>,
    ) -> Result<Vec<JobsReport>, Failure> {
        let mut may_be_light = true;
        // Each iteration ends the batch, or leaves out some jobs and tries again with the rest.
        loop {
            self.leave_out_silent();
            self.dismiss();
            let plans = self.plans();
            if plans.is_empty() {
                return Ok(Vec::new());
            } else if plans.len() > 1 {
                world::mark!("script: several share a transaction");
            }
            // Only the first iteration tries without locks.
            if let Some(batch_leader) = self
                .batch_leader()
                .filter(|_| std::mem::take(&mut may_be_light))
            {
                match self.without_locks(batch_leader, &plans).await {
                    Err(Failure::Retry(RetryReason::Free)) => {
                        world::mark!("jobs: writes go back to the shared entries");
                        let free =
                            |queued: &QueuedBundle| queued.bundle.report(|_, _| JobOutcome::Free);
                        return Ok(self.queued.iter().map(free).collect());
                    }
                    // This queue's batches may take locks, so the batch goes on below.
                    Err(Failure::Retry(_)) if batch_leader.locks => {}
                    // Waiting for locks would hold up this queue, whose batches take none. Without
                    // reports, `end` moves all bundles to the queue whose batches do.
                    Err(Failure::Retry(_)) => {
                        world::mark!("jobs: a round turns out to need locks");
                        self.queue_key.0 = QueueKind::BatchLeader(BatchLeader {
                            locks: true,
                            ..batch_leader
                        });
                        return Ok(Vec::new());
                    }
                    reports => return reports,
                }
            }
            let (waiter, began) = (Arc::new(self.waiter(inherited.take())), now());
            let result = self.under_locks(&plans, &waiter).await;
            let heard = std::mem::take(&mut *lock(&waiter.outcome));
            self.lowest_conflict = self
                .lowest_conflict
                .into_iter()
                .chain(heard.lowest_holder_primary)
                .min();
            match result {
                Err(Failure::Retry(RetryReason::Blocked(shard))) => {
                    world::mark!("jobs: a round leaves out those that are blocked");
                    self.split(blocked_outcome(&heard.blocked), JobOutcome::Blocked(shard));
                    match heard.is_silent {
                        true => self.queues.avoid(shard),
                        false => self.keep_places(&waiter, heard.blocked),
                    }
                }
                // The transaction record must be in the batch leader's shard, and that must be the
                // lowest. Jobs that turn out to need a lower shard go back to their senders.
                Err(Failure::Retry(RetryReason::Split)) => {
                    world::mark!("jobs: some belong to a lower home");
                    let shards = self.shards;
                    let is_lower =
                        |key: Bytes| Some(slot::shard(&key, shards)) < waiter.leader_shard;
                    let outcome_of = |plan: &Plan| {
                        (plan.known_keys().into_iter().any(is_lower)).then_some(JobOutcome::Again)
                    };
                    self.split(outcome_of, JobOutcome::Again);
                }
                reports => {
                    if reports.is_ok() && self.is_light() {
                        let time = began.elapsed().saturating_sub(heard.waited);
                        self.queues.batch_time.note(time);
                    }
                    return reports;
                }
            }
        }
    }

    /// Whether the jobs get only a light execution, as in all batches but those of heavy jobs.
    fn is_light(&self) -> bool {
        !matches!(self.queue_key.0, QueueKind::Heavy(_))
    }

    /// Describes how the remaining jobs wait in the lock queues, and when the batch should split.
    fn waiter(&self, inherited: Option<QueuePlaces>) -> BatchWaiter {
        // Only forwarded jobs have receipts, which tie the transaction to the leader's shard.
        let batch_leader = self.queued[0].bundle.seq.and(self.batch_leader());
        let (priority, mask) = (
            self.priority(),
            batch_leader.map_or(0, |_| BATCH_LEADER_MASK),
        );
        let cluster = &self.queues.transactor.cluster;
        let places = match inherited {
            Some(places) => {
                places.pass_on(priority);
                places
            }
            None => QueuePlaces::new(cluster, priority, random_u64() & !mask),
        };
        let (queues, queue_key) = (self.queues.clone(), self.queue_key.clone());
        // `stalled` below is how long the batch has waited without a further key becoming free.
        let (bundles, brief_wait) = (self.bundles(), queues.batch_time.brief_wait());
        let should_split = move |blocked: &BlockedKeys, stalled| {
            let (outcome_of, mut jobs) = (blocked_outcome(blocked), Division::default());
            bundles
                .iter()
                .for_each(|bundle| jobs.add(bundle, &outcome_of));
            let has_blocked = jobs.has_blocked();
            // The jobs that wait for the next batch lose time too, so they count. In a queue of
            // blocked jobs they wait for their keys, and not for this batch.
            if let QueueKind::BatchLeader(_) = queue_key.0 {
                queues.peek(&queue_key, |next| {
                    next.iter()
                        .for_each(|queued| jobs.add(&queued.bundle, &outcome_of));
                });
            }
            has_blocked && jobs.should_split(stalled, brief_wait)
        };
        BatchWaiter {
            places: places.into(),
            leader_shard: batch_leader.map(|batch_leader| batch_leader.shard),
            first_wait: self.queues.batch_time.get(),
            brief_wait,
            should_split: Box::new(should_split),
            outcome: Default::default(),
            stages: self.stages.clone(),
        }
    }

    fn bundles(&self) -> Vec<Bundle> {
        self.queued
            .iter()
            .map(|queued| queued.bundle.clone())
            .collect()
    }

    /// Leaves out the jobs for which `outcome_of` has an outcome. If there is no such job, all get
    /// the `shared` outcome, so that the batch always shrinks.
    fn split(&mut self, outcome_of: impl Fn(&Plan) -> Option<JobOutcome>, shared: JobOutcome) {
        let is_shared = self.plans().iter().all(|plan| outcome_of(plan).is_none());
        for queued in &mut self.queued {
            queued
                .bundle
                .leave_out(|plan| outcome_of(plan).or(is_shared.then(|| shared.clone())));
        }
    }

    /// Keeps the batch's places at the blocked keys for the jobs that it has left out.
    fn keep_places(&mut self, waiter: &BatchWaiter, blocked: BlockedKeys) {
        let slots = self.queued.iter().flat_map(|queued| &queued.bundle.slots);
        let left_out = slots.filter(|slot| matches!(slot.outcome, Some(JobOutcome::Blocked(_))));
        if let Some(priority) = left_out.map(|slot| slot.priority).min() {
            let (cluster, places) = (
                self.queues.transactor.cluster.clone(),
                waiter.places.clone(),
            );
            let handover = self.queues.batch_time.get();
            let kept = keep_places(cluster, places, blocked, priority, handover);
            self.kept_places.push(kept);
        }
    }

    /// Leaves out the jobs that need a silent group, unless this is a batch of heavy jobs.
    fn leave_out_silent(&mut self) {
        let (cluster, silent) = (
            &self.queues.transactor.cluster,
            lock(&self.queues.silent).clone(),
        );
        let blocked = |plan: &Plan| {
            let mut shards = plan.keys.iter().map(|key| slot::shard(key, self.shards));
            shards
                .find(|shard| silent.contains(&cluster.group_of(*shard)))
                .map(JobOutcome::Blocked)
        };
        if !silent.is_empty() && self.is_light() {
            self.queued
                .iter_mut()
                .for_each(|queued| _ = queued.bundle.leave_out(blocked));
        }
    }

    /// Removes and answers the bundles that have no job or no time left, or that nobody wants any
    /// more.
    fn dismiss(&mut self) {
        let is_unwanted = |queued: &&mut QueuedBundle| queued.bundle.wanted.strong_count() == 0;
        for queued in self.queued.iter_mut().filter(is_unwanted) {
            queued.bundle.leave_out(|_| Some(JobOutcome::Again));
        }
        let is_over = |queued: &mut QueuedBundle| {
            queued.deadline <= now() || queued.bundle.open().next().is_none()
        };
        for queued in Vec::from_iter(self.queued.extract_if(.., is_over)) {
            match queued.bundle.open().count() {
                1.. => drop(queued.done.send(Err(timed_out()))),
                0 => self.answer_all(queued, JobOutcome::Again),
            }
        }
    }

    /// Executes the batch optimistically: the group's leader executes the jobs, and one log entry
    /// validates and commits their effects. A retry reason means that the batch needs locks, except
    /// for `Free`, which sends plain writes back to the shared entries.
    async fn without_locks(
        &self,
        batch_leader: BatchLeader,
        plans: &[Arc<Plan>],
    ) -> Result<Vec<JobsReport>, Failure> {
        let (
            BatchQueues {
                transactor, hot, ..
            },
            deadline,
        ) = (&**self.queues, self.deadline());
        let keys = || plans.iter().flat_map(|plan| &plan.keys);
        // The leader can execute only jobs that can be sent to it, and only on its own keys. On hot
        // keys the validation would probably fail.
        if !plans.iter().all(|plan| plan.job.can_forward())
            // `false`: the keys are not in several groups.
            || transactor.cluster.first_of(keys(), self.shards) != (Some(batch_leader.shard), false)
            || hot.of(keys()).is_some()
        {
            return Err(RetryReason::Split.into());
        }
        for _ in 0..Threshold::WriteTries.get() {
            let (outcomes, effects) = transactor
                .at_leader(batch_leader.shard, plans, deadline)
                .await?;
            let has_changed = effects
                .as_ref()
                .is_some_and(|effects| !effects.parts.is_empty());
            plans
                .iter()
                .for_each(|plan| lock(&plan.last).has_changed = has_changed);
            // A batch that may take locks does so if the leader has stopped early: under locks no
            // job is left out for another one's obstacle. A long reply needs locks too.
            if batch_leader.locks && outcomes.len() < plans.len()
                || outcomes
                    .iter()
                    .any(|job| reply_bytes(job) > Threshold::LongReply.get())
            {
                break;
            }
            // The outcomes are dealt out in order. A bundle that gets none has no report, and so
            // waits for the next batch.
            let (mut outcomes, mut reports) = (outcomes.into_iter(), Vec::new());
            for queued in &self.queued {
                if outcomes.len() > 0 {
                    reports.push(queued.bundle.report(|_, _| {
                        outcomes.next().map_or(JobOutcome::Again, JobOutcome::Done)
                    }));
                }
            }
            let each = self.queued.iter().zip(&reports);
            let receipts =
                Vec::from_iter(each.filter_map(|(queued, report)| queued.bundle.receipt(report)));
            // Receipts must be in the same entry as the effects, even if there are no effects. Jobs
            // of this server have no receipts, and can use a shared entry.
            let committed = match effects {
                _ if !receipts.iter().all(Receipt::fits) => break,
                effects if !receipts.is_empty() => {
                    let step = Step::CommitBatch(
                        receipts,
                        BatchCommit::Effects(effects.unwrap_or_default()),
                    );
                    match transactor
                        .cluster
                        .until(deadline)
                        .step(batch_leader.shard, step.into())
                        .await
                    {
                        Ok(StepReply::Done) => Ok(()),
                        Ok(StepReply::Stopped(obstacle)) => Err(obstacle.into()),
                        Ok(_) => Err(Failure::unavailable(
                            "one of its requests is settled already",
                        )),
                        Err(failure) => Err(failure),
                    }
                }
                Some(effects) => {
                    transactor
                        .commit(batch_leader.shard, effects, deadline)
                        .await
                }
                None => Ok(()),
            };
            match committed {
                // If plain writes took locks, those would send the next writes here, and so on for
                // ever.
                Err(Failure::Retry(RetryReason::Changed))
                    if plans.iter().all(|plan| plan.job.kind() == Kind::Write) =>
                {
                    return Err(RetryReason::Free.into());
                }
                Err(Failure::Retry(RetryReason::Changed | RetryReason::Unreached))
                    if !batch_leader.locks => {}
                committed => return committed.map(|()| reports),
            }
        }
        Err(RetryReason::Heavy.into())
    }

    /// Executes the batch with two-phase locking, and returns the reports of the first bundles.
    async fn under_locks(
        &self,
        plans: &[Arc<Plan>],
        waiter: &Arc<BatchWaiter>,
    ) -> Result<Vec<JobsReport>, Failure> {
        let is_light = self.is_light();
        let parameters = TxnParameters {
            shards: self.shards,
            deadline: self.deadline(),
            priority: self.priority(),
            waits: if is_light {
                WaitPolicy::AsBatch(waiter.clone())
            } else {
                WaitPolicy::Always
            },
            in_doubt: Arc::default(),
        };
        let (bundles, leader_shard) = (self.bundles(), waiter.leader_shard.unwrap_or_default());
        let has_pops = plans.iter().any(|plan| plan.job.pop().is_some());
        let pops = has_pops.then(pops::ComputedPops::default);
        let computed = pops.clone();
        // The coordinator may call this several times, and only the last call counts.
        let run = move |workspace: &mut Workspace<'static>, allowance| {
            let allowance = Allowance {
                is_light,
                ..allowance
            };
            let reports = bundle::run(&bundles, leader_shard, workspace, allowance);
            let slots = bundles.iter().zip(&reports);
            let slot_outcomes =
                slots.flat_map(|(bundle, report)| bundle.slots.iter().zip(&report.outcomes));
            let done = slot_outcomes.filter_map(|(slot, outcome)| match outcome {
                JobOutcome::Done(outcomes) => Some((slot.plan.job.pop(), outcomes)),
                _ => None,
            });
            pops::compute(computed.as_ref(), done);
            reports
        };
        // A script's growth is not known in advance. One byte makes a shard check its quota.
        let stores = plans.iter().any(|plan| plan.job.may_store()).then_some(1);
        let transactor = &self.queues.transactor;
        let mut reports = (transactor.under_locks(plans, &parameters, stores, pops, run)).await?;
        // The batch has stopped waiting for these messages, so its jobs' connections have to.
        for report in reports.iter_mut().filter(|report| report.has_done()) {
            report.channels.extend(parameters.in_doubt.channels());
        }
        Ok(reports)
    }

    /// Hands each bundle its report, with leader hints, or its share of the batch's failure.
    /// Bundles that a successful batch has not reached return to the queue.
    fn end(mut self, reports: Result<Vec<JobsReport>, Failure>) {
        let mut queued_bundles = std::mem::take(&mut self.queued).into_iter();
        let failure = match reports {
            Err(failure) => failure,
            Ok(reports) => {
                let mut done = Vec::from_iter(reports.into_iter().zip(queued_bundles.by_ref()));
                // Hints depend on which keys are hot, so all reports are learned from first.
                done.iter()
                    .for_each(|(report, queued)| self.learn_from(&queued.bundle, report));
                let mut hot = BTreeSet::new();
                for (report, queued) in &mut done {
                    self.add_leader_hints(&queued.bundle, report, &mut hot);
                }
                for (mut report, queued) in done {
                    let jobs = queued.bundle.slots.iter().map(|slot| slot.plan.job.pop());
                    pops::note_job_outcomes(jobs, &report);
                    report
                        .hot_key_hashes
                        .extend(hot.iter().filter(|_| queued.bundle.seq.is_some()));
                    let _ = queued.done.send(Ok(report));
                }
                if queued_bundles.len() > 0 {
                    self.queues
                        .add(self.queue_key.clone(), queued_bundles.collect());
                }
                return;
            }
        };
        for queued in queued_bundles {
            let is_late = queued.deadline <= now() + LEAST_TIME;
            match &failure {
                // The batch had the earliest deadline, so a bundle with more time tries again.
                Failure::Unavailable(_) | Failure::Retry(_) if !is_late => {
                    self.answer_all(queued, JobOutcome::Again)
                }
                Failure::Retry(_) => drop(queued.done.send(Err(timed_out()))),
                Failure::Unknown(..) | Failure::Unavailable(_) => {
                    (queued.bundle.open())
                        .for_each(|plan| self.queues.transactor.learned.forget(plan));
                    let _ = queued.done.send(Err(failure.clone()));
                }
                // The failure may be the fault of only one job, so each is retried as a heavy one.
                _ => self.answer_all(queued, JobOutcome::Heavy),
            }
        }
    }

    /// Answers a bundle with one outcome for all its jobs that have none yet.
    fn answer_all(&self, queued: QueuedBundle, outcome: JobOutcome) {
        let mut report = queued.bundle.report(|_, _| outcome.clone());
        self.add_leader_hints(&queued.bundle, &mut report, &mut BTreeSet::new());
        let _ = queued.done.send(Ok(report));
    }
}
