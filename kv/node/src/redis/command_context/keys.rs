//! The calls by which commands read and write keys. Each passes one kind of [`Work`] to the engine,
//! and turns a [`Failure`] into the error reply of the command's port.

use super::CommandContext;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::users::Right;
use kv_engine::{
    Failure, Job, Programs, Read, Reads, ReplyBudget, TentativeWrite, Work, Write, Writes,
};
use kv_redis::{Reply, database};
use kv_wire::api::{Op, Outcome, ScanFilter};
use kv_wire::step::AtomicWrite;
use std::sync::Arc;

/// The outcomes of a write, or its error reply.
pub(in crate::redis) type Outcomes = Result<Vec<Outcome>, Reply>;

/// The keys from one call of a scan, and the next cursor unless they are the last.
type ScanPage = (Vec<Bytes>, Option<u64>);

/// Why a read has no ordinary reply.
pub(in crate::redis) enum ReadFailure {
    /// The read has failed with this error reply.
    Error(Reply),
    /// The reply would have this many bytes, which exceeds its budget.
    Long(usize),
}

impl CommandContext {
    /// Has the engine execute work for this command.
    pub(in crate::redis) fn execute<'a, W: Work + 'a>(
        &'a self,
        work: W,
    ) -> impl Future<Output = W::Done> + Send + 'a {
        self.port.engine.execute(work, &self.caller)
    }

    fn read_failure(&self, failure: Failure) -> ReadFailure {
        match failure {
            Failure::ReplyTooLong(bytes) => ReadFailure::Long(bytes as usize),
            failure => ReadFailure::Error(self.refusal(failure)),
        }
    }

    /// Executes one read, whose reply must fit into `budget`. With `read_only`, a follower may
    /// serve it on the cluster port.
    pub(in crate::redis) async fn read(
        &self,
        read: kv_redis::Read,
        read_only: bool,
        budget: &Arc<ReplyBudget>,
    ) -> Result<Reply, ReadFailure> {
        let reply = self
            .execute(Read {
                read,
                read_only,
                budget,
            })
            .await;
        reply.map_err(|failure| self.read_failure(failure))
    }

    /// Executes the first of several consecutive reads, and returns a result for each that it has
    /// executed. See [`Reads`].
    pub(in crate::redis) async fn read_some(
        &self,
        reads: Reads<'_>,
    ) -> Vec<Result<Reply, ReadFailure>> {
        let results = self.execute(reads).await.into_iter();
        results
            .map(|reply| reply.map_err(|failure| self.read_failure(failure)))
            .collect()
    }

    /// Executes operations as one atomic write.
    pub(in crate::redis) async fn write(&self, ops: Vec<Op>) -> Outcomes {
        self.or_refusal(self.execute(Write(ops)).await)
    }

    /// Executes one command that writes, and returns its reply or its error.
    pub(in crate::redis) async fn write_one(&self, write: kv_redis::Write) -> Reply {
        let outcomes = self.write(vec![Op::Redis(kv_redis::Op::Write(write))]);
        outcomes.await.map_or_else(|error| error, only_reply)
    }

    /// Executes consecutive writes in their order, each atomically. See [`Writes`].
    pub(in crate::redis) async fn write_each(
        &self,
        writes: Vec<AtomicWrite>,
    ) -> impl Iterator<Item = Outcomes> {
        let results = self.execute(Writes(writes)).await;
        results
            .into_iter()
            .map(|outcomes| self.or_refusal(outcomes))
    }

    /// Executes a write only if its reply fits into `budget`. `Ok(None)` means that it has had no
    /// effect. See [`TentativeWrite`].
    pub(in crate::redis) async fn write_within(
        &self,
        ops: &[Op],
        budget: &Arc<ReplyBudget>,
    ) -> Result<Option<Vec<Outcome>>, Reply> {
        self.or_refusal(
            self.execute(TentativeWrite(ops.to_vec(), budget.clone()))
                .await,
        )
    }

    /// Executes the first of several consecutive jobs, at least one. A job is a script, a `MULTI`
    /// or another command that may need locks. See [`Programs`].
    pub(in crate::redis) async fn compute_some(
        &self,
        jobs: impl Iterator<Item = Arc<dyn Job>> + Send,
    ) -> Vec<Outcomes> {
        let results = self.execute(Programs(jobs)).await.into_iter();
        results.map(|outcomes| self.or_refusal(outcomes)).collect()
    }

    /// Executes one job.
    pub(in crate::redis) async fn compute(&self, job: Arc<dyn Job>) -> Outcomes {
        self.compute_some(std::iter::once(job)).await.remove(0)
    }

    /// Scans the next keys of a shard, from the cursor `from`. Returns only the keys that the user
    /// may read.
    pub(in crate::redis) async fn scan(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<ScanPage, Reply> {
        let scanned = self.engine().scan(shard, from, count, filter).await;
        Ok(self.visible(self.or_refusal(scanned)?))
    }

    /// Scans the next keys of neighbouring shards. `None` means that they have to be scanned one by
    /// one.
    pub(in crate::redis) async fn scan_on(
        &self,
        shards: &[ShardId],
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Option<ScanPage> {
        Some(self.visible(self.engine().scan_on(shards, from, count, filter).await?))
    }

    /// Strips the database from the keys, and drops those that the user may not read.
    fn visible(&self, page: ScanPage) -> ScanPage {
        let (mut keys, next) = page;
        keys.iter_mut()
            .for_each(|key| *key = key.slice_ref(database::name(key)));
        keys.retain(|key| self.rights.may_by_any_rule(Right::Read, key));
        (keys, next)
    }
}

/// The reply to a write of a single command.
pub(in crate::redis) fn only_reply(mut outcomes: Vec<Outcome>) -> Reply {
    let missing = || Reply::error("the server gave no reply to this command");
    outcomes.pop().map_or_else(missing, CommandContext::reply)
}
