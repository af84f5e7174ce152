//! Scripts, and reads and writes that need locks.
//!
//! A job first tries by itself, and waits for nobody. If it meets another, it goes to its *home*:
//! the leader of the first group among its keys. That runs all jobs that wait as one transaction, a
//! *round*, and says where their keys belong. The server *notes* that for a second, and jobs on
//! noted keys go there at once. A job that cannot travel joins a round of its own server.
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

pub use batch_leader::{BatchLeaderQueue, SenderTimes};
pub(crate) use leader_hints::Attempt;
pub(crate) use transact::computed;

use crate::cluster::{Cluster, WaitPolicy};
use crate::drive::{Task, drive};
use crate::engine::InDoubtWrites;
use crate::failure::Failure;
use crate::job::Job;
use crate::priority::Priority;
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
use leader_hints::{Attempts, LeaderHints, joined};
use plan::{BatchLoad, Plan};
use queue::{BatchQueues, QueueKind, late};
use std::sync::Arc;
use transact::{Transactor, TxnParameters};
use world::admission::{Permit, Work};
use world::clock::{Instant, now};
use world::sync::apart;

/// What the jobs of one server share.
pub(crate) struct Jobs {
    rounds: Arc<BatchQueues>,
    travel: JobForwarder,
    notes: LeaderHints,
    /// The keys of jobs whose replies were too long for a receipt. The next would travel in vain.
    long: LeaderHints,
    attempts: Attempts,
}

/// Consecutive jobs of a connection on their way. If one is left out, so are those behind it.
pub(crate) struct JobSequence<'a> {
    jobs: &'a Jobs,
    plans: Vec<Arc<Plan>>,
    /// The cluster's number of shards.
    shards: u32,
    shape: WorkShape,
    /// By its keys and their notes.
    home: BatchLeader,
    has_met: bool,
    /// What has stopped it at its leader, in its burst.
    pub(crate) stopped: Option<RetryReason>,
    /// How often a round has left it out without a reason.
    misses: usize,
    with_source: bool,
    /// It has waited for a round before.
    has_waited: bool,
    /// The priority of its command, on all routes.
    priority: Priority,
    deadline: Instant,
    /// The doubts of its connection.
    doubts: Arc<InDoubtWrites>,
    /// Its place among the work under way, and the kind of that.
    permit: Option<(Permit, Work)>,
    /// It has waited long for that place, so its server is overloaded.
    was_queued: bool,
    /// Admission control has refused it.
    pub(crate) is_refused: bool,
}

/// The outcomes of the first jobs of a run, at least of one.
type Done = Vec<Vec<Outcome>>;

impl Jobs {
    pub(crate) fn new(cluster: Cluster, entries: Entries, queries: Queries) -> Jobs {
        Jobs {
            travel: JobForwarder::new(cluster.clone()),
            rounds: BatchQueues::new(Transactor {
                cluster,
                entries,
                queries,
                learned: Default::default(),
            }),
            notes: LeaderHints::default(),
            long: LeaderHints::default(),
            attempts: Attempts::default(),
        }
    }

    pub(crate) fn is_noted<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
        self.notes.of(keys).is_some()
    }

    /// Whether a job is a script that seems to need only these keys, and to have them to itself.
    pub(crate) fn has_only(&self, job: &dyn Job, keys: &[Bytes]) -> bool {
        (job.kind() == Kind::Script && keys.len() <= UNADMITTED_KEYS && !job.is_large())
            && (!self.is_noted(keys) && !self.rounds.transactor.learned.knows(job))
    }

    /// Begins to commit effects. `None`: another job of this server is changing what they read.
    pub(crate) fn attempt_of(&self, effects: &Effects) -> Option<Attempt> {
        let changed = effects.parts.values().flat_map(|part| part.subjects());
        self.attempts.begin(effects.keys(), changed)
    }

    /// The first jobs that go together, at least one. `has_met`: the first has met a lock.
    pub(crate) fn run_of(
        &self,
        mut all: impl Iterator<Item = Arc<dyn Job>>,
        shards: u32,
        has_met: bool,
        doubts: Arc<InDoubtWrites>,
    ) -> JobSequence<'_> {
        let Transactor {
            cluster, learned, ..
        } = &self.rounds.transactor;
        let first = all.next().expect("a run has a job");
        // What is done for each key of a large one must delay nobody.
        let first = match first.is_large() {
            true => Arc::new(Plan::bare(first)),
            false => learned.plan(first, shards),
        };
        let is_large = |plan: &Plan| plan.keys.len() > UNADMITTED_KEYS || plan.job.is_large();
        // Its home, whether that is by a note, and whether it needs several groups.
        let place = |plan: &Plan| {
            let (shard, locks) = cluster.first_of(plan.keys.iter(), shards);
            let own = BatchLeader {
                shard: shard.unwrap_or(0),
                locks: locks || shard.is_none(),
            };
            let noted = self.notes.of(&plan.keys);
            (
                noted.map_or(own, |noted| joined(own, noted)),
                noted.is_some(),
                own.locks,
            )
        };
        let (mut home, is_noted, is_across) = place(&first);
        let (mut meets, is_script) = (has_met || is_noted, first.job.kind() == Kind::Script);
        let shape = WorkShape {
            is_large: is_large(&first),
            ..WorkShape::new(
                if is_script { Kind::Script } else { Kind::Job },
                if is_across { Span::Groups } else { Span::Group },
            )
        };
        let (mut load, mut plans) = (BatchLoad::default(), vec![first.clone()]);
        load.add(&plans);
        while !shape.is_large
            && let Some(job) = all
                .next()
                .filter(|job| !job.is_large() && job.can_ship() == first.job.can_ship())
        {
            let plan = learned.plan(job, shards);
            let (own, is_noted, is_across) = place(&plan);
            // Those that need locks meet each other. Those of one group share a leader's run.
            let (needs_round, is_along) = (
                meets || is_noted || is_across || home.locks,
                is_script && own == home,
            );
            if !(needs_round || is_along) || is_large(&plan) || !load.add([&plan]) {
                break;
            }
            (meets, home) = (needs_round, joined(home, own));
            plans.push(plan);
        }
        home.locks |= has_met;
        JobSequence {
            jobs: self,
            plans,
            shards,
            shape,
            home,
            has_met: meets,
            stopped: None,
            misses: 0,
            with_source: false,
            has_waited: false,
            priority: cluster.priority(),
            deadline: now(),
            doubts,
            permit: None,
            was_queued: false,
            is_refused: false,
        }
    }
}

impl Task for JobSequence<'_> {
    type Done = Done;

    fn view(&self) -> SenderView {
        let cluster = &self.jobs.rounds.transactor.cluster;
        SenderView {
            has_sessions: true,
            // Without its receipt the outcome is unknown, so it needs the time to get that.
            shares: now() + cluster.timeout() / 4 <= self.deadline
                && self.misses <= 2 * Threshold::WriteTries.get()
                && self.plans[0].job.can_ship()
                && self.jobs.long.of(&self.plans[0].keys).is_none()
                && cluster.may_send_jobs()
                && cluster.group_of(self.home.shard).is_some(),
            has_rounds: true,
            has_met: self.has_met,
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<Done, Failure> {
        let stopped = self.stopped.take();
        self.check_admission(route).await?;
        let lane = match route {
            Route::Leader => return self.at_leader(stopped).await,
            Route::Attempt | Route::Staged => return Box::pin(self.alone(route)).await,
            Route::Blocked(shard) => {
                QueueKind::Blocked(self.jobs.rounds.transactor.cluster.first_beside(shard))
            }
            Route::Heavy => QueueKind::Heavy(self.plans[0].keys.first().cloned()),
            _ => QueueKind::BatchLeader(self.home),
        };
        if now() >= self.deadline {
            return Err(late());
        }
        match route {
            Route::Blocked(_) => Box::pin(self.while_blocked(lane)).await,
            _ => Box::pin(self.in_a_round(lane, route == Route::BatchLeader)).await,
        }
    }
}

impl JobSequence<'_> {
    /// How many jobs its last attempt had.
    pub(crate) fn len(&self) -> usize {
        self.plans.len()
    }

    /// After a failure none has had an effect, unless that is an unknown outcome.
    /// `cluster` has the time and the priority of their command.
    pub(crate) async fn carry_out(
        &mut self,
        cluster: Cluster,
        client: u64,
    ) -> Result<Done, Failure> {
        (self.deadline, self.priority) = (now() + cluster.timeout(), cluster.priority());
        // Large ones wait for each other by the number of their keys.
        if !self.shape.is_large {
            let flow = if self.has_met {
                self.first_slot()
            } else {
                client
            };
            self.be_admitted(Work::Transactions, flow).await?;
        }
        let done = drive(self.shape, self).await;
        if let Some((permit, _)) = self.permit.take() {
            permit.finish(done.as_ref().map_or(0, Vec::len));
        }
        done
    }

    /// No outcome leaves before the entry, or the quorum round of the query, confirms what was
    /// read.
    async fn at_leader(&mut self, stopped: Option<RetryReason>) -> Result<Done, Failure> {
        let (transactor, shard) = (&self.jobs.rounds.transactor, self.home.shard);
        let ran = async {
            let (outcomes, effects) = transactor
                .at_leader(shard, &self.plans, self.deadline)
                .await?;
            if let Some(effects) = effects {
                let _attempt = self.jobs.attempt_of(&effects).ok_or(RetryReason::Met)?;
                transactor.commit(shard, effects, self.deadline).await?;
            }
            Ok(outcomes)
        };
        let ran = match stopped {
            Some(stop) => Err(stop.into()),
            None => ran.await,
        };
        self.home.locks |= matches!(
            ran,
            Err(Failure::Stopped(
                RetryReason::Locked(_) | RetryReason::Split | RetryReason::Heavy
            ))
        );
        ran
    }

    /// Carries out the first job under locks of its own.
    async fn alone(&mut self, route: Route) -> Result<Done, Failure> {
        self.plans.truncate(1);
        let (rounds, plan) = (self.jobs.rounds.clone(), self.plans[0].clone());
        let (_attempt, waits) = match route {
            Route::Staged => (None, WaitPolicy::Always),
            _ => {
                self.home.locks = true;
                let attempt = self.jobs.attempts.begin(plan.keys.iter(), plan.keys.iter());
                (Some(attempt.ok_or(RetryReason::Met)?), WaitPolicy::Never)
            }
        };
        let terms = TxnParameters {
            shards: self.shards,
            deadline: self.deadline,
            priority: self.priority,
            waits,
            doubts: self.doubts.clone(),
        };
        let is_large = plan.job.is_large();
        if is_large {
            world::mark!("staged: a large job goes alone");
        }
        let run = async move {
            let Transactor { learned, .. } = &rounds.transactor;
            let outcomes = rounds.transactor.alone(&plan, &terms).await;
            match &outcomes {
                Ok(_) if !is_large => learned.learn(&plan),
                Err(Failure::Unavailable(_) | Failure::Unknown(..)) => learned.forget(&plan),
                _ => {}
            }
            Ok(vec![outcomes?])
        };
        apart(Box::pin(run), move || is_large).await
    }

    async fn in_a_round(&mut self, lane: QueueKind, travels: bool) -> Result<Done, Failure> {
        let (Jobs { rounds, notes, .. }, home) = (self.jobs, self.home);
        match lane {
            // Its neighbours need not find that out by themselves.
            QueueKind::BatchLeader(_)
                if !self.has_waited && !self.jobs.is_noted(&self.plans[0].keys) =>
            {
                notes.set(&self.plans[0].keys, home.shard, Some(home))
            }
            QueueKind::BatchLeader(_) => {}
            QueueKind::Blocked(_) | QueueKind::Heavy(_) => self.plans.truncate(1),
        }
        self.has_waited = true;
        let is_home = matches!(lane, QueueKind::BatchLeader(_));
        let report = if travels {
            let (plans, travel) = (self.plans.clone(), &self.jobs.travel);
            travel
                .send(home, plans, self.priority, self.with_source, self.deadline)
                .await?
        } else {
            let alive = Arc::new(());
            let slot = |(place, plan): (usize, &Arc<Plan>)| Slot {
                plan: plan.clone(),
                priority: self.priority,
                follows: place > 0,
                fate: None,
            };
            let bundle = Bundle {
                seq: None,
                slots: self.plans.iter().enumerate().map(slot).collect(),
                wanted: Arc::downgrade(&alive),
            };
            rounds.submit(lane, bundle, self.deadline).await?
        };
        self.take_in(report, is_home.then_some(home.shard)).await
    }

    /// `said_by`: the home that has made the report, if one has.
    async fn take_in(
        &mut self,
        report: JobsReport,
        said_by: Option<ShardId>,
    ) -> Result<Done, Failure> {
        let JobsReport {
            fates,
            channels,
            homes,
            hot,
        } = report;
        if let Some(said_by) = said_by {
            let home = BatchLeader {
                shard: said_by,
                locks: true,
            };
            self.jobs
                .notes
                .set_hashed(hot.into_iter(), said_by, Some(home));
            for (plan, home) in self.plans.iter().zip(&homes) {
                self.jobs.notes.set(&plan.keys, said_by, *home);
            }
        }
        let (mut done, mut fate) = (Vec::new(), JobOutcome::Again);
        for one in fates {
            let JobOutcome::Done(outcomes) = one else {
                fate = one;
                break;
            };
            done.push(outcomes);
        }
        if !done.is_empty() {
            if !channels.is_empty() {
                let cluster = self.jobs.rounds.transactor.cluster.until(self.deadline);
                let cluster = cluster.with_doubts(self.doubts.clone());
                cluster.until_sent(channels).await;
            }
            return Ok(done);
        }
        let named = homes.first().copied().flatten();
        self.home = named.map_or(self.home, |named| joined(self.home, named));
        self.misses += usize::from(matches!(
            fate,
            JobOutcome::Again | JobOutcome::NoSource | JobOutcome::Free
        ));
        self.home.locks |= self.misses > Threshold::WriteTries.get();
        self.with_source |= fate == JobOutcome::NoSource;
        if fate == JobOutcome::Long {
            self.jobs.long.set(&self.plans[0].keys, 0, Some(self.home));
        }
        Err(Failure::Stopped(match fate {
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
