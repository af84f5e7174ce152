//! Sends the requests that change keys: plain writes, steps, and jobs for a batch leader.
//!
//! Each request gets a number in a session, by which its group recognises a retry, so it takes
//! effect at most once. The engine's routes and the transaction coordinator call these methods, and
//! [`Writers`](crate::writers::Writers) does the numbering and the retries.
//!
//! A *plain write* has operations on one shard, and waits at a lock. A *step* also becomes one log
//! entry, but may concern several shards of a group, and never waits at a lock. It may consist of
//! *shares*, each with the writes of one connection.

use super::Cluster;
use super::cleanup::Cleanup;
use super::compute::Options;
use crate::failure::Failure;
use crate::pops;
use crate::write_handle::{OnWithdrawal, WriteTime};
use crate::write_session::{JobsPayload, RevocableStep};
use ctrler_client::config::ShardId;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::step::{AtomicWrite, SessionKey, Step, StepReply};
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn_batch::JobsReport;
use std::sync::Arc;
use world::Boxed;
use world::clock::{now, timeout};

impl Cluster {
    /// Executes a step in the session of `shard`, and returns its reply.
    pub async fn step(&self, shard: ShardId, step: Arc<Step>) -> Result<StepReply, Failure> {
        // Without tokens, no share is ever withdrawn.
        let wanted = Vec::new();
        self.revocable_step(shard, RevocableStep { step, wanted })
            .await
    }

    /// Like [`Cluster::step`], for a step whose shares may be withdrawn.
    pub(crate) async fn revocable_step(
        &self,
        shard: ShardId,
        step: RevocableStep,
    ) -> Result<StepReply, Failure> {
        let (steps, time) = (&self.inner.steps, self.write_time());
        let (session_key, release) = (
            SessionKey::Steps(shard),
            self.release_if_late(shard, &step.step),
        );
        let note = pops::concern(&step.step, self.pops.as_ref()).then(|| {
            let (step, computed) = (step.step.clone(), self.pops.clone());
            move |reply: &StepReply| pops::note_step(&step, computed.as_ref(), reply)
        });
        // If the caller gives up, a late reply must still release its locks or settle its pops.
        let if_late = release.or_else(|| Some(self.note_if_late(note.clone()?)));
        let reply = steps.write(session_key, step.into(), time, if_late).await?;
        note.inspect(|note| note(&reply));
        Ok(reply)
    }

    /// The time limits of a write that begins now.
    fn write_time(&self) -> WriteTime {
        let (began, margin) = (now(), self.margin());
        WriteTime {
            began,
            latest_start: began + self.timeout.saturating_sub(margin),
            deadline: began + self.timeout,
        }
    }

    /// Returns a callback that passes the result of a request with pops to `note`, in case it
    /// arrives after the caller has given up. The session goes on until that request's outcome is
    /// known.
    fn note_if_late<D: Send + 'static>(
        &self,
        note: impl FnOnce(&D) + Send + Sync + 'static,
    ) -> OnWithdrawal<D> {
        let cleanup = Cleanup::new(self);
        Box::new(move |answer| {
            cleanup.run(async move {
                if let Ok(Ok(Ok(done))) = timeout(pops::LONGEST, answer).await {
                    world::mark!("pop: its outcome comes after it was given up");
                    note(&done);
                }
            });
        })
    }

    /// Waits until everything that was sent in a session has its outcome, by sending an empty
    /// request after it.
    pub(crate) async fn settle(&self, session_key: SessionKey) -> Result<(), Failure> {
        match session_key {
            SessionKey::Steps(session_shard) => {
                self.step(session_shard, Arc::default()).await.map(drop)
            }
            SessionKey::Writes(shard) => self.write_plain(shard, Arc::default()).await.map(drop),
            SessionKey::Jobs(..) => self
                .send_jobs(session_key, JobsPayload::default())
                .await
                .map(drop),
        }
    }

    /// Forwards jobs to their batch leader, and returns its report of their outcomes.
    pub(crate) async fn send_jobs(
        &self,
        session_key: SessionKey,
        jobs: JobsPayload,
    ) -> Result<JobsReport, Failure> {
        let (writers, time) = (&self.inner.jobs, self.write_time());
        let note = jobs.pops.iter().any(Option::is_some).then(|| {
            let job_pops = jobs.pops.clone();
            move |report: &JobsReport| {
                pops::note_job_outcomes(job_pops.iter().map(Option::as_ref), report)
            }
        });
        let if_late = note.clone().map(|note| self.note_if_late(note));
        let report = writers
            .write(session_key, jobs.into(), time, if_late)
            .await?;
        note.inspect(|note| note(&report));
        Ok(report)
    }

    /// Sends a plain write, which is not a step, to one shard. If a key is locked the write waits,
    /// and later plain writes to that shard wait for it.
    pub(crate) async fn write_plain(
        &self,
        shard: ShardId,
        ops: Arc<Vec<Op>>,
    ) -> Result<Vec<Outcome>, Failure> {
        let (writers, time) = (&self.inner.writers, self.write_time());
        Failure::unless_heavy(
            writers
                .write(SessionKey::Writes(shard), ops, time, None)
                .await?,
        )
    }

    /// Executes a write of one shard: as a plain write, or as a transaction if it is too much for
    /// one log entry.
    pub async fn write_in(&self, shard: ShardId, ops: Vec<Op>) -> Result<Vec<Outcome>, Failure> {
        if Size::of(&ops) == Size::Large {
            return self.write_locked(ops).await;
        }
        let (deadline, priority, ops) = (now() + self.timeout, self.priority(), Arc::new(ops));
        match self.write_plain(shard, ops.clone()).await {
            Err(Failure::TooHeavy) => {
                let ops = Arc::unwrap_or_clone(ops);
                let cluster = self.until(deadline).with_priority(priority);
                cluster.write_locked(ops).await
            }
            result => result,
        }
    }

    /// Executes a write whose keys are in one group, as a step of its own. At a lock it fails with
    /// [`Failure::Retry`], and does not wait.
    pub(crate) async fn write_alone(
        &self,
        session_shard: ShardId,
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        match self
            .step(session_shard, Step::Run(vec![AtomicWrite(ops)]).into())
            .await?
        {
            StepReply::Ran(mut written, None) if written.len() == 1 => {
                written.remove(0).map_err(Failure::Full)
            }
            StepReply::Ran(_, Some(obstacle)) => Err(obstacle.into()),
            other => Err(Failure::unknown(format!("unexpected answer {other:?}"))),
        }
    }

    /// Executes a write of any keys, as a transaction of its own.
    pub(crate) fn write_locked(&self, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, Failure>> {
        Box::pin(async move {
            let claims = claims(&ops, self.shards().await?);
            let run = Arc::new(move |workspace: &mut Workspace<'static>| workspace.run(&ops));
            self.transact(claims, run, Options::default()).await
        })
    }
}
