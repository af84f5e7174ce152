//! The commands of a [burst](super::burst) whose keys are contended.
//!
//! Such keys have a *leader hint*, which names the batch leader that executes all work on them in
//! transaction batches. Consecutive scripts and writes with the same hint go there as one sequence
//! of jobs, so they share a batch, and their replies leave together. Writes without a script are
//! left to the write routes, which take them back to the shared entries once their keys are free.

use super::ClientState;
use super::scripts::count_limits;
use crate::redis::scripts::ReadyScript;
use kv_engine::route::RetryReason;
use kv_engine::{BurstResult, Failure, Job, JoinResult, Programs, RunSize};
use kv_wire::api::{Op, Outcome};
use kv_wire::txn_batch::BatchLeader;
use smallvec::SmallVec;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use world::clock::Instant;
use world::net::BoxFuture;
use world::sync::lock;

/// The scripts among some jobs, each with its index in those.
type Scripts = SmallVec<(usize, ReadyScript), 1>;

/// The results of the first jobs of a sequence, and of at least one.
type JobResults = Vec<Result<Vec<Outcome>, Failure>>;

/// Jobs that have not been sent, so that further ones can join them.
#[derive(Default)]
pub(super) struct OpenJobs {
    /// The leader hint of all jobs. `None` while there is no job.
    leader: Option<BatchLeader>,
    jobs: Vec<Arc<dyn Job>>,
    scripts: Scripts,
    /// The writes reserve no memory for their replies, so together they have the limits of a run.
    writes: RunSize,
}

/// Jobs whose results are awaited.
pub(super) struct SentJobs {
    /// The mutex only makes this `Sync`, as a [`ClientState`] has to be.
    results: Mutex<BoxFuture<JobResults>>,
    scripts: Scripts,
}

impl OpenJobs {
    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The number of jobs whose replies need memory: the scripts, and a first job that is a write.
    pub(super) fn scripts(&self) -> usize {
        let follows_write = self.scripts.first().is_some_and(|(index, _)| *index > 0);
        self.scripts.len() + usize::from(follows_write)
    }

    /// Whether a command with this leader hint is offered to the jobs, and not to a shared request.
    pub(super) fn is_meant(&self, leader: Option<BatchLeader>) -> bool {
        leader.is_some() || !self.is_empty()
    }

    /// The answer to a read, a write or a `MULTI` that cannot join. It would wait for a script on
    /// any route, but may go together with writes.
    pub(super) fn turn_away(&self) -> JoinResult {
        match self.scripts.is_empty() {
            true => JoinResult::No,
            false => JoinResult::Next,
        }
    }

    /// Offers a write whose keys have the hint `leader`.
    pub(super) fn add_write(
        &mut self,
        engine: kv_engine::Context<'_>,
        leader: Option<BatchLeader>,
        ops: Vec<Op>,
    ) -> JoinResult {
        let fits = self.writes.add(&ops);
        match fits && engine.job_of(ops).is_some_and(|job| self.add(leader, job)) {
            true => JoinResult::Yes,
            false => self.turn_away(),
        }
    }

    /// Offers a script whose keys have the hint `leader`. Outside a burst, scripts with different
    /// hints still share a batch.
    pub(super) fn add_script(
        &mut self,
        leader: Option<BatchLeader>,
        script: ReadyScript,
    ) -> JoinResult {
        if !self.add(leader, script.job()) {
            return JoinResult::No;
        }
        self.scripts.push((self.jobs.len() - 1, script));
        JoinResult::Yes
    }

    /// Adds a job if it can be forwarded to the batch leader of the others. Returns whether it has.
    fn add(&mut self, leader: Option<BatchLeader>, job: Arc<dyn Job>) -> bool {
        let fits = (self.is_empty() || self.leader == leader) && job.can_forward();
        if fits {
            self.leader = leader;
            self.jobs.push(job);
        }
        fits
    }
}

impl ClientState {
    /// Begins the jobs of a burst that was opened at `began`. `None`: they have no script.
    pub(super) fn send_jobs(&self, open: OpenJobs, began: Instant) -> Option<SentJobs> {
        let OpenJobs { jobs, scripts, .. } = open;
        if scripts.is_empty() {
            return None;
        }
        let mut context = self.relay_context();
        context.begin_at(began);
        // The extra time of an earlier transaction does not apply.
        context.keep_waiting(None);
        let results: BoxFuture<JobResults> =
            Box::pin(async move { context.execute(Programs(jobs.into_iter())).await });
        let results = Mutex::new(results);
        Some(SentJobs { results, scripts })
    }

    /// Polls for the results of the first jobs. Any further jobs have had no effect. It must not be
    /// called again once they are ready.
    pub(super) fn poll_jobs(
        &self,
        sent: &SentJobs,
        cx: &mut Context<'_>,
    ) -> Poll<Vec<BurstResult>> {
        let results = ready!(lock(&sent.results).as_mut().poll(cx));
        let again = || Poll::Ready(vec![BurstResult::Retry(RetryReason::Unreached)]);
        // The first job is a write that can return to the shared entries.
        if matches!(&results[..], [Err(Failure::Retry(RetryReason::Free))]) {
            return again();
        }
        for (index, script) in sent.scripts.iter() {
            let Some(result) = results.get(*index) else {
                break;
            };
            let outcomes = result.as_deref().unwrap_or_default();
            // A script that lacks input has changed nothing, and no job has gone with it.
            if results.len() == 1 && outcomes.iter().any(Outcome::fails) && script.lacks_input() {
                return again();
            }
            count_limits(&self.port, outcomes);
            if let Some(denial) = script.denial() {
                self.caller().log_denial(&denial);
            }
        }
        let each = results.into_iter();
        let each = each.map(|result| result.map_or_else(BurstResult::Failed, BurstResult::Written));
        Poll::Ready(each.collect())
    }
}
