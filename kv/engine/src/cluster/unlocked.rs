//! Optimistic reads of keys in any shards, such as an `MGET` across groups.
//!
//! The keys are read without locks, and the reply is computed from them. The read is then validated
//! by reading their versions again. If none has changed, the reply is that of a consistent
//! snapshot, and has cost no log entry. Otherwise the read is repeated under locks, either here or
//! on the engine's next route.

use super::Cluster;
use super::compute::{Computation, ExecutionResult, Options, erased, restored};
use super::shard_reads::{Prefetch, ShardReads, needed};
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use kv_redis::{Keyspace, Kind, Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, check_read};
use kv_wire::capacity::are_many;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claims, claims};
use std::sync::Arc;
use world::Boxed;
use world::sync::apart;

/// Decides whether a reply of so many bytes may be kept. It may be called several times for one
/// command, and each call replaces the reservation of the one before.
pub type ReplyFits = Arc<dyn Fn(usize) -> bool + Send + Sync>;

impl Cluster {
    /// Executes one read of keys in any shards, whose reply may have `limit` bytes. It takes locks
    /// only if the optimistic read fails its validation.
    pub fn read_across(&self, read: Read, limit: u64) -> Boxed<'_, Result<Reply, Failure>> {
        self.read_fitting(read, Arc::new(move |bytes| bytes as u64 <= limit))
    }

    /// Like [`Cluster::read_across`], but `fits` decides about the reply once its length is known.
    pub(crate) fn read_fitting(
        &self,
        read: Read,
        fits: ReplyFits,
    ) -> Boxed<'_, Result<Reply, Failure>> {
        Box::pin(async move {
            let (txn_deadline, priority) = (TxnDeadline::new(self.timeout), self.priority());
            if let Some(reply) = self
                .read_optimistically(&read, fits.clone(), &txn_deadline)
                .await?
            {
                return Ok(reply);
            }
            let (claims, job) = self
                .until(txn_deadline.deadline())
                .prepare_read(&read, fits)
                .await?;
            let cluster = self.until(txn_deadline.deadline()).with_priority(priority);
            let locked = cluster.transact(claims, job, Options::default()).await;
            locked.map_err(Failure::of_a_read)?
        })
    }

    /// Executes one read of keys in any shards, and never takes locks. `None` means that a key has
    /// changed meanwhile.
    pub(crate) fn read_unlocked<'a>(
        &'a self,
        read: &'a Read,
        fits: ReplyFits,
    ) -> Boxed<'a, Result<Option<Reply>, Failure>> {
        Box::pin(async move {
            self.read_optimistically(read, fits, &TxnDeadline::new(self.timeout))
                .await
        })
    }

    /// Does the work of [`Cluster::read_unlocked`] within a given deadline. A large read moves to
    /// other threads.
    async fn read_optimistically(
        &self,
        read: &Read,
        fits: ReplyFits,
        txn_deadline: &Arc<TxnDeadline>,
    ) -> Result<Option<Reply>, Failure> {
        if are_many(read.key_list().len()) {
            txn_deadline.lengthen().await;
        }
        let (cluster, read, moved_deadline) = (self.clone(), read.clone(), txn_deadline.clone());
        let reading = async move {
            let (claims, job) = cluster.prepare_read(&read, fits.clone()).await?;
            moved_deadline.progress();
            // The length of an `MGET`'s reply is known from the key states, so one that is too long
            // is refused before the remaining values are fetched.
            let too_long = |shard_reads: &ShardReads| {
                let Read::GetAll(keys) = &read else {
                    return None;
                };
                let empty = (Reply::Null.size() * (1 + keys.len())) as u64;
                let size = empty + needed(&claims, shard_reads, |_| true);
                (!fits(size as usize)).then_some(Err(Failure::ReplyTooLong(size)))
            };
            let is_eager = matches!(read, Read::GetAll(_));
            let result =
                cluster.compute_unlocked(&claims, is_eager, &job, too_long, &moved_deadline);
            let result = result.await?;
            release_if_no_result(&fits, result).transpose()
        };
        apart(Box::pin(reading), || txn_deadline.is_long()).await
    }

    /// Executes a valid transaction that changes nothing, without locks. `None` means that a key
    /// has changed meanwhile, or that only a log entry can judge the `WATCH` of a stream. An empty
    /// list of outcomes means that the replies do not fit.
    pub(crate) fn read_all_unlocked<'a>(
        &'a self,
        ops: &'a [Op],
        fits: ReplyFits,
    ) -> Boxed<'a, Result<Option<Vec<Outcome>>, Failure>> {
        Box::pin(async move {
            let txn_deadline = TxnDeadline::new(self.timeout);
            let claims = claims(ops, self.shards().await?);
            (self.capacity().check_claims(&claims)).map_err(Failure::Invalid)?;
            let ops_copy = ops.to_vec();
            let reply_fits = fits.clone();
            // An entry for several shards judges a `WATCH` by the versions alone, as this does.
            let is_one_shard = claims.len() == 1;
            let job: Computation<Option<Vec<Outcome>>> = Arc::new(move |workspace| {
                let outcomes = workspace.run_write_within(&ops_copy, &*reply_fits);
                let is_open = is_one_shard && fails_at_stream(workspace, &ops_copy, &outcomes);
                (!is_open).then_some(outcomes)
            });
            // Long strings are fetched only as far as they are used, and there is no early result.
            let result = self.compute_unlocked(&claims, false, &job, |_| None, &txn_deadline);
            Ok(release_if_no_result(&fits, result.await?.flatten()))
        })
    }

    /// Executes a computation that changes nothing on a consistent snapshot of its keys. `None`
    /// means that a key has changed, or that the computation needs keys beyond its claims.
    ///
    /// `early_result` may return the result from the first shard reads alone, which is then not
    /// validated. `is_eager` says that the computation needs whole values.
    async fn compute_unlocked<T: Send + 'static>(
        &self,
        claims: &Claims,
        is_eager: bool,
        job: &Computation<T>,
        early_result: impl Fn(&ShardReads) -> Option<T>,
        txn_deadline: &TxnDeadline,
    ) -> Result<Option<T>, Failure> {
        let cluster = || self.until(txn_deadline.deadline());
        let prefetch = match is_eager {
            true => Prefetch::Values,
            false => Prefetch::Blocks,
        };
        let value_bytes = Threshold::ShortValues.get() as u64;
        let (first_reads, is_one_moment) = cluster().read_per_group(claims, value_bytes).await?;
        txn_deadline.progress();
        if let Some(result) = early_result(&first_reads) {
            return Ok(Some(result));
        }
        let first_versions = versions(&first_reads);
        // The workspace and its memory are freed before the validation, which may wait for locks.
        let computed = match self
            .load(None, claims, first_reads, prefetch, txn_deadline)
            .await?
        {
            Some((mut workspace, mut memory)) => {
                // `false` below: a light execution is quick, and needs no other thread.
                let job = erased(job);
                match self
                    .run_job(&mut workspace, &mut memory, &job, false, txn_deadline)
                    .await?
                {
                    ExecutionResult::Done(result, ..) => Some(restored(result)),
                    ExecutionResult::MissingKeys(_) | ExecutionResult::Stale => None,
                }
            }
            None => None,
        };
        // The second read needs only versions, so it asks for 0 bytes of values.
        if computed.is_some()
            && (is_one_moment
                || versions(&cluster().read_all_shards(claims, 0).await?) == first_versions)
        {
            return Ok(computed);
        }
        world::mark!("read: its keys keep changing, and are locked");
        Ok(None)
    }

    /// The versions of a read's keys, however many they are. Unlike those of `WATCH`, the version
    /// of an absent key does not change when other keys are created.
    pub(crate) async fn read_versions(&self, read: &Read) -> Result<Vec<u64>, Failure> {
        let op = Op::Redis(kv_redis::Op::Read(read.clone()));
        let claims = claims(&[op], self.shards().await?);
        Ok(versions(&self.read_all_shards(&claims, 0).await?))
    }

    /// Checks a read's limits, and returns its claims and the computation that executes it on a
    /// workspace.
    async fn prepare_read(
        &self,
        read: &Read,
        fits: ReplyFits,
    ) -> Result<(Claims, Computation<Result<Reply, Failure>>), Failure> {
        check_read(std::slice::from_ref(read)).map_err(Failure::Invalid)?;
        let shards = self.shards().await?;
        let claims = claims(&[Op::Redis(kv_redis::Op::Read(read.clone()))], shards);
        (self.capacity().check_claims(&claims)).map_err(Failure::Invalid)?;
        let read_copy = read.clone();
        let job: Computation<_> = Arc::new(move |workspace| {
            let reply = workspace.run_read(&read_copy).map_err(Failure::Invalid)?;
            let size = reply.size();
            fits(size)
                .then_some(reply)
                .ok_or(Failure::ReplyTooLong(size as u64))
        });
        Ok((claims, job))
    }
}

/// Whether a transaction has failed because a watched stream has a new version. A change of the
/// stream's consumer groups raises that version too, and breaks no `WATCH`.
fn fails_at_stream(workspace: &mut Workspace<'_>, ops: &[Op], outcomes: &[Outcome]) -> bool {
    ops.iter().zip(outcomes).any(|pair| match pair {
        (Op::Expect { key, .. }, Outcome::Changed) => {
            matches!(workspace.stat(key), Ok(Some(stat)) if stat.kind == Kind::Stream)
        }
        _ => false,
    })
}

/// Frees the memory reserved for a reply if there is no result, so that the read holds none while
/// it waits for locks.
fn release_if_no_result<T>(fits: &ReplyFits, result: Option<T>) -> Option<T> {
    if result.is_none() {
        fits(0);
    }
    result
}

/// The versions of all keys. If two reads find the same versions, all keys had them at one moment
/// between the reads.
pub(super) fn versions(shard_reads: &ShardReads) -> Vec<u64> {
    let states = shard_reads
        .values()
        .flat_map(|shard_read| &shard_read.key_states);
    states.map(|state| state.version).collect()
}
