//! Calls to the [`Cluster`] within the time that a command has.
//!
//! Reads and writes that are not in a shared request reach the groups through these methods. A call
//! that fails records what the connection's later commands must know: that a group has not answered
//! in time, so they fail fast, or that a write is *in doubt*, because it may still take effect, so
//! they wait for its outcome.

use super::{Context, Port};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrite;
use crate::job::{Job, PlainJob};
use crate::overload;
use crate::route::{Kind, Span};
use crate::timeouts::{StepDeadline, WaitTarget};
use bytes::Bytes;
use ctrler_client::config::{Config, ShardId};
use kv_wire::feed::{FeedReply, FeedRequest};
use kv_wire::txn_batch::BatchLeader;
use kv_wire::{Op, Outcome, ShardSize};
use smallvec::SmallVec;
use std::sync::Arc;
use world::admission::{Permit, Request, Work};

impl Context<'_> {
    /// The deadline of the command's next wait, which is for `target`. Fails if earlier commands of
    /// the pipeline have used up the time for that target.
    pub fn step_deadline(self, target: WaitTarget) -> Result<StepDeadline, Failure> {
        self.caller.time.allow(target).ok_or(Failure::Overdue)
    }

    /// Makes a call that concerns these shards, or any if the list is empty. It fails at once if
    /// the caller has no time left for one of their groups.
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
        let target = match groups[..] {
            [group] => group,
            _ if groups
                .iter()
                .all(|group| self.step_deadline(*group).is_ok()) =>
            {
                WaitTarget::AllGroups
            }
            _ => return Err(Failure::Overdue),
        };
        self.call_at(target, call).await
    }

    /// Makes one call that may read from any group, even on the cluster port. It is no broadcast:
    /// `call` decides whom it asks.
    pub async fn call_everywhere<T, F: Future<Output = Result<T, Failure>>>(
        self,
        call: impl FnOnce(Cluster) -> F,
    ) -> Result<T, Failure> {
        self.call_at(WaitTarget::AllGroups, call).await
    }

    /// Gives `call` a cluster handle with the step deadline, priority and in-doubt writes of the
    /// caller, and records its failure.
    async fn call_at<T, F: Future<Output = Result<T, Failure>>>(
        self,
        target: WaitTarget,
        call: impl FnOnce(Cluster) -> F,
    ) -> Result<T, Failure> {
        let (step_deadline, cluster) = (self.step_deadline(target)?, &self.engine.cluster);
        let priority = cluster.priority_of(&self.caller.time);
        let cluster = cluster
            .with_timeout(step_deadline.left())
            .with_priority(priority);
        let result = call(cluster.with_in_doubt(self.caller.in_doubt.clone())).await;
        result.inspect_err(|failure| {
            step_deadline.failed();
            self.note_in_doubt(failure);
        })
    }

    /// Makes the connection's later writes wait, if `failure` is an unknown outcome that a session
    /// will resolve.
    pub(super) fn note_in_doubt(self, failure: &Failure) {
        if let Failure::Unknown(_, Some(session_key)) = failure {
            self.caller.in_doubt.add(InDoubtWrite::Write(*session_key));
        }
    }

    /// Waits until admission control lets a search begin. `index` identifies the index that it
    /// reads, and is not 0.
    pub async fn admit_search(self, index: u64) -> Result<Permit, Failure> {
        let (cluster, deadline) = (
            &self.engine.cluster,
            self.step_deadline(WaitTarget::AllGroups)?.until(),
        );
        let request = Request {
            flow: self.caller.client,
            ..overload::request((Work::Searches, index), 1, cluster.timeout(), deadline)
        };
        let permit = cluster.gate().enter(request).await;
        permit.map_err(|refusal| self.note_refusal(refusal.into()))
    }

    /// Records a refusal by admission control, and returns it. The rest of the pipeline then fails
    /// fast, or each of its commands would wait as long.
    pub(super) fn note_refusal(self, refusal: Failure) -> Failure {
        if let Ok(step_deadline) = self.step_deadline(WaitTarget::AllGroups) {
            step_deadline.ran_out();
        }
        refusal
    }

    /// Records the failure of a shared entry. The entry had the earliest deadline among its writes,
    /// so it can time out while this caller still has some time.
    pub(super) fn note_failed_entry(self, step_deadline: &StepDeadline, failure: &Failure) {
        match failure {
            Failure::Unavailable(_) => step_deadline.ran_out(),
            _ => step_deadline.failed(),
        }
        self.note_in_doubt(failure);
    }

    /// Waits until the caller has no in-doubt write, so that its next write overtakes none.
    pub async fn settle(self) -> Result<(), Failure> {
        while let Some(in_doubt) = self.caller.in_doubt.first() {
            // Boxed, or the future of every write would be larger.
            let result = Box::pin(self.settle_one(in_doubt)).await;
            result.map_err(|failure| match failure {
                Failure::Overdue => failure,
                _ => Failure::unavailable("an earlier write of this connection has no outcome yet"),
            })?;
        }
        Ok(())
    }

    async fn settle_one(self, in_doubt: InDoubtWrite) -> Result<(), Failure> {
        match in_doubt.clone() {
            InDoubtWrite::Write(session_key) => {
                world::mark!("proxy: a write waits for one whose outcome is unknown");
                let settle = |cluster: Cluster| async move { cluster.settle(session_key).await };
                self.call(&[session_key.shard()], settle).await?;
            }
            InDoubtWrite::Messages(shard, channel) => {
                // The channel is locked like a key until its messages are sent.
                let sent = |cluster: Cluster| async move {
                    cluster.await_keys(shard, vec![channel]).await
                };
                self.call(&[shard], sent).await?;
            }
        }
        self.caller.in_doubt.remove(&in_doubt);
        Ok(())
    }

    /// Executes the first of consecutive jobs, and those that can go with it. Returns the results
    /// of the first jobs, and at least one.
    ///
    /// The first job names keys of the `named` shards. If that list is empty, it may need any.
    /// `is_contended`: it has found those keys locked or changing.
    pub(super) async fn execute_jobs(
        self,
        jobs: impl Iterator<Item = Arc<dyn Job>>,
        named: &[ShardId],
        is_contended: bool,
    ) -> Vec<Result<Vec<Outcome>, Failure>> {
        let mut sequence = match self.shards().await {
            Ok(shards) => self.engine.jobs.sequence_of(
                jobs,
                shards,
                is_contended,
                self.caller.in_doubt.clone(),
            ),
            Err(failure) => return vec![Err(failure)],
        };
        sequence.retry_reason = self.caller.retry_reason;
        let client = self.caller.client;
        match self
            .call(named, |cluster| sequence.execute(cluster, client))
            .await
        {
            Ok(done) => done.into_iter().map(Ok).collect(),
            // These two failures concern every job of the sequence. After any other one, the jobs
            // after the first have had no effect, and the caller submits them again.
            Err(refusal) if sequence.is_refused => {
                vec![Err(self.note_refusal(refusal)); sequence.len()]
            }
            Err(unknown @ Failure::Unknown(..)) => vec![Err(unknown); sequence.len()],
            Err(failure) => vec![Err(failure)],
        }
    }

    /// Whether one of these keys has a *leader hint*: it was contended lately, so that work on it
    /// goes straight to a transaction batch at its batch leader. Always false except on the proxy
    /// port.
    pub fn has_leader_hint<'k>(self, keys: impl IntoIterator<Item = &'k Bytes>) -> bool {
        self.leader_hint(keys).is_some()
    }

    /// The batch leader that the [leader hints](Context::has_leader_hint) of these keys name.
    pub fn leader_hint<'k>(self, keys: impl IntoIterator<Item = &'k Bytes>) -> Option<BatchLeader> {
        match self.caller.port {
            Port::Proxy => self.engine.jobs.hint(keys),
            Port::Cluster | Port::Library => None,
        }
    }

    /// A write as a job that may go with scripts in [`Programs`](super::Programs). `None`: it is
    /// invalid, spans groups, or may need a route of its own.
    pub fn job_of(self, ops: Vec<Op>) -> Option<Arc<dyn Job>> {
        // `false`: it is no `TentativeWrite`.
        let (_, shape) = self.shape_of(&ops, self.known_shards()?, false).ok()?;
        if shape.kind != Kind::Write || shape.span == Span::Groups {
            return None;
        }
        Some(PlainJob::new(ops))
    }

    /// Sends a request about change feeds, and returns the reply of each of its shards.
    pub async fn ask_feeds(self, request: FeedRequest) -> Result<Vec<FeedReply>, Failure> {
        let changes = request.changes();
        let send = |cluster: Cluster| async move { cluster.ask_feeds(request).await };
        match self.call_at(WaitTarget::AllGroups, send).await {
            // A request that changes state may have reached some of its shards.
            Err(Failure::Unavailable(reason)) if changes => Err(Failure::unknown(reason)),
            replies => replies,
        }
    }

    /// The sizes of shards in any groups, read linearizably.
    pub async fn sizes(self, shards: &[ShardId]) -> Result<Vec<ShardSize>, Failure> {
        let ask = |cluster: Cluster| async move { cluster.sizes(shards).await };
        self.call_at(WaitTarget::AllGroups, ask).await
    }

    /// The newest configuration that this process has seen. Waits for the first one.
    pub(super) async fn config(self) -> Result<Arc<Config>, Failure> {
        let ask = |cluster: Cluster| async move { cluster.config().await };
        match self.call_at(WaitTarget::Controllers, ask).await? {
            config if config.shards.is_empty() => Err(Failure::unavailable("no configuration yet")),
            config => Ok(config),
        }
    }
}
