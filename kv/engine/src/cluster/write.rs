//! Requests that change keys. Each has a number in a session, and takes effect once.

use super::Cluster;
use super::cleanup::Cleanup;
use super::compute::Options;
use super::lock_queue::WaitPolicy;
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
    /// Carries out a step whose home is `shard`.
    pub async fn step(&self, shard: ShardId, step: Arc<Step>) -> Result<StepReply, Failure> {
        let wanted = Vec::new();
        self.revocable_step(shard, RevocableStep { step, wanted })
            .await
    }

    /// The same for a step whose shares may be withdrawn.
    pub(crate) async fn revocable_step(
        &self,
        shard: ShardId,
        step: RevocableStep,
    ) -> Result<StepReply, Failure> {
        let (steps, time) = (&self.inner.steps, self.write_time());
        let (lane, release) = (
            SessionKey::Steps(shard),
            self.release_if_late(shard, &step.step),
        );
        let note = pops::concern(&step.step, self.pops.as_ref()).then(|| {
            let (step, computed) = (step.step.clone(), self.pops.clone());
            move |stepped: &StepReply| pops::note_step(&step, computed.as_ref(), stepped)
        });
        let if_late = release.or_else(|| Some(self.note_if_late(note.clone()?)));
        let stepped = steps.write(lane, step.into(), time, if_late).await?;
        note.inspect(|note| note(&stepped));
        Ok(stepped)
    }

    fn write_time(&self) -> WriteTime {
        let (began, margin) = (now(), self.margin());
        WriteTime {
            began,
            latest_start: began + self.timeout.saturating_sub(margin),
            deadline: began + self.timeout,
        }
    }

    /// What takes in the result of a request with pops, if that comes after its caller has given
    /// up. The session goes on until the number of that request is settled.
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

    /// Waits until all that was sent in a session has its outcome.
    pub(crate) async fn settle(&self, lane: SessionKey) -> Result<(), Failure> {
        match lane {
            SessionKey::Steps(home) => self.step(home, Arc::default()).await.map(drop),
            SessionKey::Writes(shard) => self.write_plain(shard, Arc::default()).await.map(drop),
            SessionKey::Jobs(..) => self.send_jobs(lane, JobsPayload::default()).await.map(drop),
        }
    }

    /// Lets their home carry out jobs.
    pub(crate) async fn send_jobs(
        &self,
        lane: SessionKey,
        jobs: JobsPayload,
    ) -> Result<JobsReport, Failure> {
        let (writers, time) = (&self.inner.jobs, self.write_time());
        let note = jobs.pops.iter().any(Option::is_some).then(|| {
            let all = jobs.pops.clone();
            move |report: &JobsReport| pops::note_fates(all.iter().map(Option::as_ref), report)
        });
        let if_late = note.clone().map(|note| self.note_if_late(note));
        let report = writers.write(lane, jobs.into(), time, if_late).await?;
        note.inspect(|note| note(&report));
        Ok(report)
    }

    /// A write that is no step. It waits at a lock, and later ones to its shard wait behind it.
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

    /// The same, or under locks if that is too much for one entry.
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

    /// A write of keys of one group, as a step of its own.
    pub(crate) async fn write_alone(
        &self,
        home: ShardId,
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        match self
            .step(home, Step::Run(vec![AtomicWrite(ops)]).into())
            .await?
        {
            StepReply::Ran(mut written, None) if written.len() == 1 => {
                written.remove(0).map_err(Failure::Full)
            }
            StepReply::Ran(_, Some(obstacle)) => Err(obstacle.into()),
            other => Err(Failure::unknown(format!("unexpected answer {other:?}"))),
        }
    }

    /// A write of any keys, as a transaction of its own.
    pub(crate) fn write_locked(&self, ops: Vec<Op>) -> Boxed<'_, Result<Vec<Outcome>, Failure>> {
        Box::pin(async move {
            let claims = claims(&ops, self.shards().await?);
            let run = Arc::new(move |keys: &mut Workspace<'static>| keys.run(&ops));
            self.transact(claims, run, Options::default()).await
        })
    }

    /// Executes valid writes in their order, as one transaction that waits for no lock. `None`: one
    /// of them fails, and none has had an effect.
    pub(crate) fn write_together<'a>(
        &'a self,
        writes: &'a [AtomicWrite],
    ) -> Boxed<'a, Result<Option<Vec<Vec<Outcome>>>, Failure>> {
        Box::pin(async move {
            let ops = writes.iter().flat_map(|write| &write.0);
            let (claims, writes) = (claims(ops, self.shards().await?), writes.to_vec());
            let has_pops = writes
                .iter()
                .any(|write| pops::followed(&write.0).is_some());
            let computed = has_pops.then(pops::Computed::default);
            let cluster = self.with_pops(computed.clone());
            let run = Arc::new(move |keys: &mut Workspace<'static>| {
                let all = keys.run_each(&writes);
                let each = writes.iter().map(|write| pops::followed(&write.0));
                pops::compute(computed.as_ref(), each.zip(all.iter().flatten()));
                all
            });
            let options = Options {
                waits: WaitPolicy::Never,
                ..Options::default()
            };
            cluster.transact(claims, run, options).await
        })
    }
}
