//! Commands on keys: the work that each is for the engine, and the reply that its result is.

use super::CommandContext;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::users::Right;
use kv_engine::{Failure, Job, Programs, Read, Reads, ReplyBudget, Tentative, Work, Write, Writes};
use kv_redis::{Reply, database};
use kv_wire::api::{Op, Outcome, ScanFilter};
use kv_wire::step::AtomicWrite;
use std::sync::Arc;

/// The outcomes of a write, or its error.
pub(in crate::redis) type Outcomes = Result<Vec<Outcome>, Reply>;

/// Keys, and the next cursor unless they are the last.
type Scanned = (Vec<Bytes>, Option<u64>);

/// Why a read has no reply yet.
pub(in crate::redis) enum ReadFailure {
    /// It has an error instead.
    Error(Reply),
    /// The size of the reply in bytes: it is above the limit.
    Long(usize),
}

impl CommandContext {
    pub(in crate::redis) fn execute<'a, W: Work + 'a>(
        &'a self,
        work: W,
    ) -> impl Future<Output = W::Done> + Send + 'a {
        self.port.engine.execute(work, &self.caller)
    }

    fn unread(&self, failure: Failure) -> ReadFailure {
        match failure {
            Failure::ReplyTooLong(bytes) => ReadFailure::Long(bytes as usize),
            failure => ReadFailure::Error(self.refusal(failure)),
        }
    }

    /// See [`Read`].
    pub(in crate::redis) async fn read(
        &self,
        read: kv_redis::Read,
        read_only: bool,
        room: &Arc<ReplyBudget>,
    ) -> Result<Reply, ReadFailure> {
        let reply = self
            .execute(Read {
                read,
                read_only,
                room,
            })
            .await;
        reply.map_err(|failure| self.unread(failure))
    }

    /// See [`Reads`].
    pub(in crate::redis) async fn read_some(
        &self,
        reads: Reads<'_>,
    ) -> Vec<Result<Reply, ReadFailure>> {
        let all = self.execute(reads).await.into_iter();
        all.map(|reply| reply.map_err(|failure| self.unread(failure)))
            .collect()
    }

    /// Carries operations out, atomically.
    pub(in crate::redis) async fn write(&self, ops: Vec<Op>) -> Outcomes {
        self.told(self.execute(Write(ops)).await)
    }

    /// The same for one command.
    pub(in crate::redis) async fn write_one(&self, write: kv_redis::Write) -> Reply {
        let outcomes = self.write(vec![Op::Redis(kv_redis::Op::Write(write))]);
        outcomes.await.map_or_else(|error| error, only_reply)
    }

    /// See [`Writes`].
    pub(in crate::redis) async fn write_each(
        &self,
        writes: Vec<AtomicWrite>,
    ) -> impl Iterator<Item = Outcomes> {
        let all = self.execute(Writes(writes)).await;
        all.into_iter().map(|outcomes| self.told(outcomes))
    }

    /// See [`Tentative`].
    pub(in crate::redis) async fn write_within(
        &self,
        ops: &[Op],
        room: &Arc<ReplyBudget>,
    ) -> Result<Option<Vec<Outcome>>, Reply> {
        self.told(self.execute(Tentative(ops.to_vec(), room.clone())).await)
    }

    /// See [`Programs`].
    pub(in crate::redis) async fn compute_some(
        &self,
        jobs: impl Iterator<Item = Arc<dyn Job>> + Send,
    ) -> Vec<Outcomes> {
        let all = self.execute(Programs(jobs)).await.into_iter();
        all.map(|outcomes| self.told(outcomes)).collect()
    }

    /// The same for one.
    pub(in crate::redis) async fn compute(&self, job: Arc<dyn Job>) -> Outcomes {
        self.compute_some(std::iter::once(job)).await.remove(0)
    }

    /// One step through a shard, as far as the user may see its keys.
    pub(in crate::redis) async fn scan(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<Scanned, Reply> {
        let scanned = self.context().scan(shard, from, count, filter).await;
        Ok(self.visible(self.told(scanned)?))
    }

    /// The same through neighbours. `None`: they have to be asked one by one.
    pub(in crate::redis) async fn scan_on(
        &self,
        shards: &[ShardId],
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Option<Scanned> {
        Some(self.visible(self.context().scan_on(shards, from, count, filter).await?))
    }

    fn visible(&self, (mut keys, next): Scanned) -> Scanned {
        keys.iter_mut()
            .for_each(|key| *key = key.slice_ref(database::name(key)));
        keys.retain(|key| self.rights.may_by_any_rule(Right::Read, key));
        (keys, next)
    }
}

pub(in crate::redis) fn only_reply(mut outcomes: Vec<Outcome>) -> Reply {
    let missing = || Reply::error("the server gave no reply to this command");
    outcomes.pop().map_or_else(missing, CommandContext::reply)
}
