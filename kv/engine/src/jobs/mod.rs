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
//! The engine makes a [`JobSequence`] of a connection's consecutive jobs, and `routes.rs` executes
//! it. A contended job then passes these files:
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
mod routes;
mod splitting;
mod transact;
mod txn_batch;
mod unlocked;

pub use batch_leader::{BatchLeaderQueue, SenderTimes};
pub(crate) use leader_hints::AttemptGuard;
pub(crate) use transact::leader_execution;

use crate::cluster::Cluster;
use crate::in_doubt::InDoubtWrites;
use crate::job::Job;
use crate::priority::Priority;
use crate::route::{Kind, RetryReason, Span, WorkShape};
use crate::shared::{Entries, Queries};
use bytes::Bytes;
use forwarder::JobForwarder;
use kv_wire::api::Outcome;
use kv_wire::capacity::UNADMITTED_KEYS;
use kv_wire::txn::effects::Effects;
use kv_wire::txn_batch::BatchLeader;
use leader_hints::{Attempts, LeaderHints, common_leader};
use plan::{BatchLoad, Plan};
use queue::BatchQueues;
use std::sync::Arc;
use transact::Transactor;
use world::admission::{Permit, Work};
use world::clock::{Instant, now};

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
