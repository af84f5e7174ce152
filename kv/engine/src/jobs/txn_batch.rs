//! One round: the jobs that have waited in a lane take effect together.

mod routing;

use super::bundle::{self, Bundle};
use super::plan::Plan;
use super::queue::{BatchQueues, QueueKey, QueueKind, QueuedBundle, late};
use super::splitting::{Division, fate_at, keep_places};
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
use tokio::sync::oneshot;
use world::Boxed;
use world::clock::{Instant, now};
use world::random::random_u64;
use world::sync::{lock, spawn};

/// These bits of its secret are 0 if a leader coordinates a round.
pub(super) const OF_A_HOME: u64 = 0xfff;

struct TxnBatch<'a> {
    rounds: &'a Arc<BatchQueues>,
    track: QueueKey,
    /// The oldest is first.
    all: Vec<QueuedBundle>,
    /// The cluster's number of shards.
    shards: u32,
    /// The lowest home of the others that it has waited for.
    met: Option<ShardId>,
    /// Each [keeps places](keep_places) for jobs that it has left out.
    kept_places: Vec<oneshot::Sender<()>>,
}

impl BatchQueues {
    /// Settles these bundles, or lets them wait again. It takes over any `places` of theirs.
    pub(super) fn run(
        self: Arc<Self>,
        track: QueueKey,
        all: Vec<QueuedBundle>,
        places: Option<QueuePlaces>,
    ) -> Boxed<'static, ()> {
        Box::pin(async move {
            let shards = self.transactor.cluster.shards().await;
            let mut round = TxnBatch {
                rounds: &self,
                track,
                all,
                shards: *shards.as_ref().unwrap_or(&0),
                met: None,
                kept_places: Vec::new(),
            };
            let reports = match shards {
                Ok(_) => round.carry_out(places).await,
                Err(failure) => Err(failure),
            };
            round.end(reports);
        })
    }

    /// Lets no round wait for the group of a shard until that answers.
    fn avoid(self: &Arc<Self>, shard: ShardId) {
        let cluster = self.transactor.cluster.with_timeout(Settings::TIMEOUT);
        let (rounds, group) = (self.clone(), cluster.group_of(shard));
        if lock(&self.silent).insert(group) {
            spawn(async move {
                cluster.probe(shard).await;
                lock(&rounds.silent).remove(&group);
            });
        }
    }
}

impl TxnBatch<'_> {
    fn plans(&self) -> Vec<Arc<Plan>> {
        self.all
            .iter()
            .flat_map(|one| one.bundle.open())
            .cloned()
            .collect()
    }

    fn deadline(&self) -> Instant {
        self.all
            .iter()
            .map(|one| one.deadline)
            .min()
            .unwrap_or_else(now)
    }

    /// The priority of its oldest job.
    fn priority(&self) -> Priority {
        let each = self.all.iter().filter_map(|one| one.bundle.priority());
        (each.min()).unwrap_or_else(|| self.rounds.transactor.cluster.priority())
    }

    fn home(&self) -> Option<BatchLeader> {
        match self.track.0 {
            QueueKind::BatchLeader(home) => Some(home),
            QueueKind::Blocked(_) | QueueKind::Heavy(_) => None,
        }
    }

    /// The reports of the first bundles. The others have had no effect.
    async fn carry_out(
        &mut self,
        mut inherited: Option<QueuePlaces>,
    ) -> Result<Vec<JobsReport>, Failure> {
        let mut may_be_light = true;
        loop {
            self.leave_out_silent();
            self.dismiss();
            let plans = self.plans();
            if plans.is_empty() {
                return Ok(Vec::new());
            } else if plans.len() > 1 {
                world::mark!("script: several share a transaction");
            }
            if let Some(home) = self.home().filter(|_| std::mem::take(&mut may_be_light)) {
                match self.without_locks(home, &plans).await {
                    Err(Failure::Stopped(RetryReason::Free)) => {
                        world::mark!("jobs: writes go back to the shared entries");
                        let free = |one: &QueuedBundle| one.bundle.report(|_, _| JobOutcome::Free);
                        return Ok(self.all.iter().map(free).collect());
                    }
                    Err(Failure::Stopped(_)) if home.locks => {}
                    Err(Failure::Stopped(_)) => {
                        world::mark!("jobs: a round turns out to need locks");
                        self.track.0 = QueueKind::BatchLeader(BatchLeader {
                            locks: true,
                            ..home
                        });
                        return Ok(Vec::new());
                    }
                    reports => return reports,
                }
            }
            let (seat, began) = (Arc::new(self.seat(inherited.take())), now());
            let result = self.under_locks(&plans, &seat).await;
            let heard = std::mem::take(&mut *lock(&seat.heard));
            self.met = self.met.into_iter().chain(heard.met).min();
            match result {
                Err(Failure::Stopped(RetryReason::Blocked(shard))) => {
                    world::mark!("jobs: a round leaves out those that are blocked");
                    self.split(fate_at(&heard.blocked), JobOutcome::Blocked(shard));
                    match heard.is_silent {
                        true => self.rounds.avoid(shard),
                        false => self.keep_places(&seat, heard.blocked),
                    }
                }
                Err(Failure::Stopped(RetryReason::Split)) => {
                    world::mark!("jobs: some belong to a lower home");
                    let shards = self.shards;
                    let is_lower = |key: Bytes| Some(slot::shard(&key, shards)) < seat.home;
                    let fate = |plan: &Plan| {
                        (plan.known_keys().into_iter().any(is_lower)).then_some(JobOutcome::Again)
                    };
                    self.split(fate, JobOutcome::Again);
                }
                reports => {
                    if reports.is_ok() && self.is_light() {
                        let time = began.elapsed().saturating_sub(heard.waited);
                        self.rounds.batch_time.note(time);
                    }
                    return reports;
                }
            }
        }
    }

    fn is_light(&self) -> bool {
        !matches!(self.track.0, QueueKind::Heavy(_))
    }

    /// How its present jobs wait in the lock queues.
    fn seat(&self, inherited: Option<QueuePlaces>) -> BatchWaiter {
        let home = self.all[0].bundle.seq.and(self.home());
        let (priority, mask) = (self.priority(), home.map_or(0, |_| OF_A_HOME));
        let cluster = &self.rounds.transactor.cluster;
        let places = match inherited {
            Some(places) => {
                places.pass_on(priority);
                places
            }
            None => QueuePlaces::new(cluster, priority, random_u64() & !mask),
        };
        let (rounds, track) = (self.rounds.clone(), self.track.clone());
        let (bundles, brief_wait) = (self.bundles(), rounds.batch_time.brief_wait());
        let should_split = move |blocked: &BlockedKeys, stalled| {
            let (fate, mut jobs) = (fate_at(blocked), Division::default());
            bundles.iter().for_each(|bundle| jobs.add(bundle, &fate));
            let has_blocked = jobs.has_blocked();
            // Those that were set aside wait for their keys, and not for this round.
            if let QueueKind::BatchLeader(_) = track.0 {
                rounds.peek(&track, |next| {
                    next.iter().for_each(|one| jobs.add(&one.bundle, &fate));
                });
            }
            has_blocked && jobs.should_split(stalled, brief_wait)
        };
        BatchWaiter {
            places: places.into(),
            home: home.map(|home| home.shard),
            first_wait: self.rounds.batch_time.get(),
            brief_wait,
            should_split: Box::new(should_split),
            heard: Default::default(),
        }
    }

    fn bundles(&self) -> Vec<Bundle> {
        self.all.iter().map(|one| one.bundle.clone()).collect()
    }

    /// Leaves out the jobs that get a fate. If none does, all get the `shared` one.
    fn split(&mut self, fate: impl Fn(&Plan) -> Option<JobOutcome>, shared: JobOutcome) {
        let is_shared = self.plans().iter().all(|plan| fate(plan).is_none());
        for one in &mut self.all {
            one.bundle
                .leave_out(|plan| fate(plan).or(is_shared.then(|| shared.clone())));
        }
    }

    /// Lets the jobs that it has left out at these keys keep their places.
    fn keep_places(&mut self, seat: &BatchWaiter, blocked: BlockedKeys) {
        let slots = self.all.iter().flat_map(|one| &one.bundle.slots);
        let left_out = slots.filter(|slot| matches!(slot.fate, Some(JobOutcome::Blocked(_))));
        if let Some(priority) = left_out.map(|slot| slot.priority).min() {
            let (cluster, places) = (self.rounds.transactor.cluster.clone(), seat.places.clone());
            let handover = self.rounds.batch_time.get();
            let kept = keep_places(cluster, places, blocked, priority, handover);
            self.kept_places.push(kept);
        }
    }

    fn leave_out_silent(&mut self) {
        let (cluster, silent) = (
            &self.rounds.transactor.cluster,
            lock(&self.rounds.silent).clone(),
        );
        let blocked = |plan: &Plan| {
            let mut shards = plan.keys.iter().map(|key| slot::shard(key, self.shards));
            shards
                .find(|shard| silent.contains(&cluster.group_of(*shard)))
                .map(JobOutcome::Blocked)
        };
        if !silent.is_empty() && self.is_light() {
            self.all
                .iter_mut()
                .for_each(|one| _ = one.bundle.leave_out(blocked));
        }
    }

    /// Answers the bundles that have no job or no time left, or that nobody wants any more.
    fn dismiss(&mut self) {
        let is_unwanted = |one: &&mut QueuedBundle| one.bundle.wanted.strong_count() == 0;
        for one in self.all.iter_mut().filter(is_unwanted) {
            one.bundle.leave_out(|_| Some(JobOutcome::Again));
        }
        let is_over =
            |one: &mut QueuedBundle| one.deadline <= now() || one.bundle.open().next().is_none();
        for one in Vec::from_iter(self.all.extract_if(.., is_over)) {
            match one.bundle.open().count() {
                1.. => drop(one.done.send(Err(late()))),
                0 => self.tell_all(one, JobOutcome::Again),
            }
        }
    }

    /// Lets the leader of its home run it, if it needs no other group.
    async fn without_locks(
        &self,
        home: BatchLeader,
        plans: &[Arc<Plan>],
    ) -> Result<Vec<JobsReport>, Failure> {
        let (
            BatchQueues {
                transactor, hot, ..
            },
            deadline,
        ) = (&**self.rounds, self.deadline());
        let keys = || plans.iter().flat_map(|plan| &plan.keys);
        if !plans.iter().all(|plan| plan.job.can_ship())
            || transactor.cluster.first_of(keys(), self.shards) != (Some(home.shard), false)
            || hot.of(keys()).is_some()
        {
            return Err(RetryReason::Split.into());
        }
        for _ in 0..Threshold::WriteTries.get() {
            let (outcomes, effects) = transactor.at_leader(home.shard, plans, deadline).await?;
            let has_changed = effects.as_ref().is_some_and(|own| !own.parts.is_empty());
            plans
                .iter()
                .for_each(|plan| lock(&plan.last).has_changed = has_changed);
            // Under locks no job is left out for another one's obstacle.
            if home.locks && outcomes.len() < plans.len()
                || outcomes
                    .iter()
                    .any(|own| reply_bytes(own) > Threshold::LongReply.get())
            {
                break;
            }
            let (mut outcomes, mut reports) = (outcomes.into_iter(), Vec::new());
            for one in &self.all {
                if outcomes.len() > 0 {
                    reports.push(one.bundle.report(|_, _| {
                        outcomes.next().map_or(JobOutcome::Again, JobOutcome::Done)
                    }));
                }
            }
            let each = self.all.iter().zip(&reports);
            let receipts = Vec::from_iter(each.filter_map(|(one, own)| one.bundle.receipt(own)));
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
                        .step(home.shard, step.into())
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
                Some(effects) => transactor.commit(home.shard, effects, deadline).await,
                None => Ok(()),
            };
            match committed {
                // Their locks would send the next writes here, and so on for ever.
                Err(Failure::Stopped(RetryReason::Changed))
                    if plans.iter().all(|plan| plan.job.kind() == Kind::Write) =>
                {
                    return Err(RetryReason::Free.into());
                }
                Err(Failure::Stopped(RetryReason::Changed | RetryReason::Unreached))
                    if !home.locks => {}
                committed => return committed.map(|()| reports),
            }
        }
        Err(RetryReason::Heavy.into())
    }

    async fn under_locks(
        &self,
        plans: &[Arc<Plan>],
        seat: &Arc<BatchWaiter>,
    ) -> Result<Vec<JobsReport>, Failure> {
        let is_light = self.is_light();
        let terms = TxnParameters {
            shards: self.shards,
            deadline: self.deadline(),
            priority: self.priority(),
            waits: if is_light {
                WaitPolicy::AsRound(seat.clone())
            } else {
                WaitPolicy::Always
            },
            doubts: Arc::default(),
        };
        let (bundles, home) = (self.bundles(), seat.home.unwrap_or_default());
        let has_pops = plans.iter().any(|plan| plan.job.pop().is_some());
        let pops = has_pops.then(pops::Computed::default);
        let computed = pops.clone();
        let run = move |keys: &mut Workspace<'static>, allowed| {
            let allowed = Allowance {
                is_light,
                ..allowed
            };
            let reports = bundle::run(&bundles, home, keys, allowed);
            let slots = bundles.iter().zip(&reports);
            let fates = slots.flat_map(|(bundle, report)| bundle.slots.iter().zip(&report.fates));
            let done = fates.filter_map(|(slot, fate)| match fate {
                JobOutcome::Done(outcomes) => Some((slot.plan.job.pop(), outcomes)),
                _ => None,
            });
            pops::compute(computed.as_ref(), done);
            reports
        };
        let stores = plans.iter().any(|plan| plan.job.may_store()).then_some(1);
        let transactor = &self.rounds.transactor;
        let mut reports = (transactor.under_locks(plans, &terms, stores, pops, run)).await?;
        // The connections of its jobs go on waiting for the messages that it has given up on.
        for report in reports.iter_mut().filter(|report| report.has_done()) {
            report.channels.extend(terms.doubts.channels());
        }
        Ok(reports)
    }

    fn end(mut self, reports: Result<Vec<JobsReport>, Failure>) {
        let mut all = std::mem::take(&mut self.all).into_iter();
        let failure = match reports {
            Err(failure) => failure,
            Ok(reports) => {
                let mut done = Vec::from_iter(reports.into_iter().zip(all.by_ref()));
                done.iter()
                    .for_each(|(report, one)| self.take_in(&one.bundle, report));
                let mut hot = BTreeSet::new();
                for (report, one) in &mut done {
                    self.name_homes(&one.bundle, report, &mut hot);
                }
                for (mut report, one) in done {
                    let jobs = one.bundle.slots.iter().map(|slot| slot.plan.job.pop());
                    pops::note_fates(jobs, &report);
                    report
                        .hot
                        .extend(hot.iter().filter(|_| one.bundle.seq.is_some()));
                    let _ = one.done.send(Ok(report));
                }
                if all.len() > 0 {
                    self.rounds.add(self.track.clone(), all.collect());
                }
                return;
            }
        };
        for one in all {
            let is_late = one.deadline <= now() + LEAST_TIME;
            match &failure {
                Failure::Unavailable(_) | Failure::Stopped(_) if !is_late => {
                    self.tell_all(one, JobOutcome::Again)
                }
                Failure::Stopped(_) => drop(one.done.send(Err(late()))),
                Failure::Unknown(..) | Failure::Unavailable(_) => {
                    (one.bundle.open())
                        .for_each(|plan| self.rounds.transactor.learned.forget(plan));
                    let _ = one.done.send(Err(failure.clone()));
                }
                // It may be the fault of only one of them.
                _ => self.tell_all(one, JobOutcome::Heavy),
            }
        }
    }

    fn tell_all(&self, one: QueuedBundle, fate: JobOutcome) {
        let mut report = one.bundle.report(|_, _| fate.clone());
        self.name_homes(&one.bundle, &mut report, &mut BTreeSet::new());
        let _ = one.done.send(Ok(report));
    }
}
