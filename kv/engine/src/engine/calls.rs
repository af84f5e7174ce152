//! Calls to the cluster in the time that a command has. Each notes what its caller must know later:
//! that a place has not answered in time, or that a write may still take effect.

use super::{Context, InDoubtWrite, Port};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::job::Job;
use crate::overload;
use crate::timeouts::{StepDeadline, WaitTarget};
use bytes::Bytes;
use ctrler_client::config::{Config, ShardId};
use kv_wire::feed::{FeedReply, FeedRequest};
use kv_wire::{Outcome, ShardSize};
use smallvec::SmallVec;
use std::sync::Arc;
use world::admission::{Permit, Request, Work};

impl Context<'_> {
    /// The time that the next step may wait for a place.
    pub fn allow(self, place: WaitTarget) -> Result<StepDeadline, Failure> {
        self.caller.time.allow(place).ok_or(Failure::Overdue)
    }

    /// A call about any shards. It is refused at once if the time of one of their groups is over.
    pub(super) async fn call<T, F: Future<Output = Result<T, Failure>>>(
        self,
        shards: &[ShardId],
        call: impl FnOnce(Cluster) -> F,
    ) -> Result<T, Failure> {
        let config = self.config().await?;
        let group = |shard: &ShardId| {
            WaitTarget::Group(config.shards.get(*shard as usize).copied().flatten())
        };
        let mut groups: SmallVec<WaitTarget, 2> = shards.iter().map(group).collect();
        groups.dedup();
        let place = match groups[..] {
            [group] => group,
            _ if groups.iter().all(|group| self.allow(*group).is_ok()) => WaitTarget::AllGroups,
            _ => return Err(Failure::Overdue),
        };
        self.call_at(place, call).await
    }

    /// A read that may need any groups.
    pub async fn call_everywhere<T, F: Future<Output = Result<T, Failure>>>(
        self,
        call: impl FnOnce(Cluster) -> F,
    ) -> Result<T, Failure> {
        self.call_at(WaitTarget::AllGroups, call).await
    }

    async fn call_at<T, F: Future<Output = Result<T, Failure>>>(
        self,
        place: WaitTarget,
        call: impl FnOnce(Cluster) -> F,
    ) -> Result<T, Failure> {
        let (allowed, cluster) = (self.allow(place)?, &self.engine.cluster);
        let priority = cluster.priority_of(&self.caller.time);
        let cluster = cluster.with_timeout(allowed.left()).with_priority(priority);
        let result = call(cluster.with_doubts(self.caller.doubts.clone())).await;
        result.inspect_err(|failure| {
            allowed.failed();
            self.note_doubt(failure);
        })
    }

    pub(super) fn note_doubt(self, failure: &Failure) {
        if let Failure::Unknown(_, Some(lane)) = failure {
            self.caller.doubts.add(InDoubtWrite::Write(*lane));
        }
    }

    /// Waits until a search may begin. `index` is a number other than 0 for what it reads.
    pub async fn admit_search(self, index: u64) -> Result<Permit, Failure> {
        let (cluster, deadline) = (
            &self.engine.cluster,
            self.allow(WaitTarget::AllGroups)?.until(),
        );
        let request = Request {
            flow: self.caller.client,
            ..overload::request((Work::Searches, index), 1, cluster.timeout(), deadline)
        };
        let permit = cluster.gate().enter(request).await;
        permit.map_err(|refusal| self.refused(refusal.into()))
    }

    /// Takes in a refusal of admission control. The rest of the pipeline fails fast, or each of its
    /// commands would wait as long.
    pub(super) fn refused(self, refusal: Failure) -> Failure {
        if let Ok(allowed) = self.allow(WaitTarget::AllGroups) {
            allowed.ran_out();
        }
        refusal
    }

    /// Takes in the failure of a shared entry, which had the time of its most hurried write.
    pub(super) fn note_failed_entry(self, allowed: &StepDeadline, failure: &Failure) {
        match failure {
            Failure::Unavailable(_) => allowed.ran_out(),
            _ => allowed.failed(),
        }
        self.note_doubt(failure);
    }

    /// Waits until no earlier write of the caller can take effect any more.
    pub async fn settle(self) -> Result<(), Failure> {
        while let Some(doubt) = self.caller.doubts.first() {
            // Boxed, or the future of every write would be larger.
            let result = Box::pin(self.settle_one(doubt)).await;
            result.map_err(|failure| match failure {
                Failure::Overdue => failure,
                _ => Failure::unavailable("an earlier write of this connection has no outcome yet"),
            })?;
        }
        Ok(())
    }

    async fn settle_one(self, doubt: InDoubtWrite) -> Result<(), Failure> {
        match doubt.clone() {
            InDoubtWrite::Write(lane) => {
                world::mark!("proxy: a write waits for one whose outcome is unknown");
                let settle = |cluster: Cluster| async move { cluster.settle(lane).await };
                self.call(&[lane.shard()], settle).await?;
            }
            InDoubtWrite::Messages(shard, channel) => {
                let sent = |cluster: Cluster| async move {
                    cluster.await_keys(shard, vec![channel]).await
                };
                self.call(&[shard], sent).await?;
            }
        }
        self.caller.doubts.remove(&doubt);
        Ok(())
    }

    /// The results of the first of consecutive jobs, at least of one. That names keys of the
    /// `named` shards. `has_met`: it has found them locked or changing.
    pub(super) async fn as_jobs(
        self,
        jobs: impl Iterator<Item = Arc<dyn Job>>,
        named: &[ShardId],
        has_met: bool,
    ) -> Vec<Result<Vec<Outcome>, Failure>> {
        let mut run = match self.shards().await {
            Ok(shards) => {
                self.engine
                    .jobs
                    .run_of(jobs, shards, has_met, self.caller.doubts.clone())
            }
            Err(failure) => return vec![Err(failure)],
        };
        run.stopped = self.caller.stopped;
        let client = self.caller.client;
        match self
            .call(named, |cluster| run.carry_out(cluster, client))
            .await
        {
            Ok(done) => done.into_iter().map(Ok).collect(),
            Err(refusal) if run.is_refused => vec![Err(self.refused(refusal)); run.len()],
            Err(unknown @ Failure::Unknown(..)) => vec![Err(unknown); run.len()],
            Err(failure) => vec![Err(failure)],
        }
    }

    /// Whether work on one of these keys goes to a home at once.
    pub fn is_noted<'k>(self, keys: impl IntoIterator<Item = &'k Bytes>) -> bool {
        self.caller.port == Port::Proxy && self.engine.jobs.is_noted(keys)
    }

    /// The answers of all shards of a request.
    pub async fn ask_feeds(self, request: FeedRequest) -> Result<Vec<FeedReply>, Failure> {
        let changes = request.changes();
        let send = |cluster: Cluster| async move { cluster.ask_feeds(request).await };
        match self.call_at(WaitTarget::AllGroups, send).await {
            Err(Failure::Unavailable(reason)) if changes => Err(Failure::unknown(reason)),
            told => told,
        }
    }

    /// The sizes of shards anywhere, read linearizably.
    pub async fn sizes(self, shards: &[ShardId]) -> Result<Vec<ShardSize>, Failure> {
        let ask = |cluster: Cluster| async move { cluster.sizes(shards).await };
        self.call_at(WaitTarget::AllGroups, ask).await
    }

    /// The newest configuration that has been seen.
    pub(super) async fn config(self) -> Result<Arc<Config>, Failure> {
        let ask = |cluster: Cluster| async move { cluster.config().await };
        match self.call_at(WaitTarget::Controllers, ask).await? {
            config if config.shards.is_empty() => Err(Failure::unavailable("no configuration yet")),
            config => Ok(config),
        }
    }
}
