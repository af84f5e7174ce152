//! Reads of keys in any shards. They look twice, and take locks only if a key has changed.

use super::Cluster;
use super::compute::{Computation, Computed, Options, erased, restored};
use super::shard_reads::{Prefetch, ShardReads, needed};
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, check_read};
use kv_wire::capacity::are_many;
use kv_wire::txn::{Claims, claims};
use std::sync::Arc;
use world::Boxed;
use world::sync::apart;

/// Whether a reply of so many bytes may be kept. It may be asked often, and the last answer counts.
pub type Fits = Arc<dyn Fn(usize) -> bool + Send + Sync>;

impl Cluster {
    /// One read of keys in any shards, whose reply may have `limit` bytes.
    pub fn read_across(&self, read: Read, limit: u64) -> Boxed<'_, Result<Reply, Failure>> {
        self.read_fitting(read, Arc::new(move |bytes| bytes as u64 <= limit))
    }

    /// The same with a limit that is found when the length is known.
    pub(crate) fn read_fitting(&self, read: Read, fits: Fits) -> Boxed<'_, Result<Reply, Failure>> {
        Box::pin(async move {
            let (patience, priority) = (TxnDeadline::new(self.timeout), self.priority());
            if let Some(reply) = self.read_patiently(&read, fits.clone(), &patience).await? {
                return Ok(reply);
            }
            let (claims, job) = self.until(patience.deadline()).reading(&read, fits).await?;
            let cluster = self.until(patience.deadline()).with_priority(priority);
            let locked = cluster.transact(claims, job, Options::default()).await;
            locked.map_err(Failure::of_a_read)?
        })
    }

    /// The same without locks. `None`: a key has changed meanwhile.
    pub(crate) fn read_unlocked<'a>(
        &'a self,
        read: &'a Read,
        fits: Fits,
    ) -> Boxed<'a, Result<Option<Reply>, Failure>> {
        Box::pin(async move {
            self.read_patiently(read, fits, &TxnDeadline::new(self.timeout))
                .await
        })
    }

    async fn read_patiently(
        &self,
        read: &Read,
        fits: Fits,
        patience: &Arc<TxnDeadline>,
    ) -> Result<Option<Reply>, Failure> {
        if are_many(read.key_list().len()) {
            patience.lengthen().await;
        }
        let (cluster, read, own) = (self.clone(), read.clone(), patience.clone());
        let reading = async move {
            let (claims, job) = cluster.reading(&read, fits.clone()).await?;
            own.progress();
            let too_long = |looks: &ShardReads| {
                let Read::GetAll(keys) = &read else {
                    return None;
                };
                let empty = (Reply::Null.size() * (1 + keys.len())) as u64;
                let size = empty + needed(&claims, looks, |_| true);
                (!fits(size as usize)).then_some(Err(Failure::ReplyTooLong(size)))
            };
            let is_eager = matches!(read, Read::GetAll(_));
            let found = cluster.unlocked(&claims, is_eager, &job, too_long, &own);
            let found = found.await?;
            give_back(&fits, found).transpose()
        };
        apart(Box::pin(reading), || patience.is_long()).await
    }

    /// The same for a valid transaction that changes nothing. No outcomes: the bytes of its replies
    /// do not fit.
    pub(crate) fn read_all_unlocked<'a>(
        &'a self,
        ops: &'a [Op],
        fits: Fits,
    ) -> Boxed<'a, Result<Option<Vec<Outcome>>, Failure>> {
        Box::pin(async move {
            let patience = TxnDeadline::new(self.timeout);
            let claims = claims(ops, self.shards().await?);
            (self.capacity().check_claims(&claims)).map_err(Failure::Invalid)?;
            let own = ops.to_vec();
            let judge = fits.clone();
            let job: Computation<_> =
                Arc::new(move |scratch| scratch.run_write_within(&own, &*judge));
            let found = self.unlocked(&claims, false, &job, |_| None, &patience);
            Ok(give_back(&fits, found.await?))
        })
    }

    /// Runs a job that changes nothing on keys of one moment. `None`: one has changed. `early`
    /// may tell its result from the first look. `is_eager`: it reads whole values.
    async fn unlocked<T: Send + 'static>(
        &self,
        claims: &Claims,
        is_eager: bool,
        job: &Computation<T>,
        early: impl Fn(&ShardReads) -> Option<T>,
        patience: &TxnDeadline,
    ) -> Result<Option<T>, Failure> {
        let cluster = || self.until(patience.deadline());
        let fetching = match is_eager {
            true => Prefetch::Values,
            false => Prefetch::Blocks,
        };
        let room = Threshold::ShortValues.get() as u64;
        let (first, is_one_moment) = cluster().look_per_group(claims, room).await?;
        patience.progress();
        if let Some(result) = early(&first) {
            return Ok(Some(result));
        }
        let seen = versions(&first);
        // The memory is free again before the second look, which may wait for locks.
        let computed = match self.load(None, claims, first, fetching, patience).await? {
            Some((mut scratch, mut memory)) => {
                let job = erased(job);
                match self
                    .run_job(&mut scratch, &mut memory, &job, false, patience)
                    .await?
                {
                    Computed::Done(result, ..) => Some(restored(result)),
                    Computed::Lacks(_) | Computed::Stale => None,
                }
            }
            None => None,
        };
        if computed.is_some()
            && (is_one_moment || versions(&cluster().look_at_all(claims, 0).await?) == seen)
        {
            return Ok(computed);
        }
        world::mark!("read: its keys keep changing, and are locked");
        Ok(None)
    }

    /// The keys of a read, and what carries it out on a copy of them.
    async fn reading(
        &self,
        read: &Read,
        fits: Fits,
    ) -> Result<(Claims, Computation<Result<Reply, Failure>>), Failure> {
        check_read(std::slice::from_ref(read)).map_err(Failure::Invalid)?;
        let shards = self.shards().await?;
        let claims = claims(&[Op::Redis(kv_redis::Op::Read(read.clone()))], shards);
        (self.capacity().check_claims(&claims)).map_err(Failure::Invalid)?;
        let own = read.clone();
        let job: Computation<_> = Arc::new(move |scratch| {
            let reply = scratch.run_read(&own).map_err(Failure::Invalid)?;
            let size = reply.size();
            fits(size)
                .then_some(reply)
                .ok_or(Failure::ReplyTooLong(size as u64))
        });
        Ok((claims, job))
    }
}

/// A read without a result needs no room while it waits for its locks.
fn give_back<T>(fits: &Fits, found: Option<T>) -> Option<T> {
    if found.is_none() {
        fits(0);
    }
    found
}

/// If these are equal in two looks, all keys were like this at one moment between them.
fn versions(looks: &ShardReads) -> Vec<u64> {
    let found = looks.values().flat_map(|look| &look.found);
    found.map(|found| found.version).collect()
}
