//! Reads of keys in any shards. They look twice, and take locks only if their keys keep changing.

use super::Client;
use super::compute::{Computed, Job};
use super::looks::{Looks, needed};
use crate::api::{Op, Outcome, check_read};
use crate::error::{ReadError, WriteError};
use crate::txn::{Claims, check_claims, claims};
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use std::sync::Arc;
use world::Boxed;
use world::clock::{Duration, now};

/// After this long no further try begins. Looks that have waited for locks would do so again.
const QUICK: Duration = Duration::from_millis(100);

/// A reply, or its bytes if they are above a limit.
type Within = Result<Reply, u64>;

impl Client {
    /// For Holdfast's own programs: like [`Client::read_within`] for one command, with keys in any
    /// shards. Feature level 3.
    #[doc(hidden)]
    pub fn read_across(
        &self,
        read: Read,
        limit: u64,
    ) -> Boxed<'_, Result<Result<Reply, u64>, ReadError>> {
        Box::pin(async move {
            let deadline = now() + self.timeout;
            if let Some(reply) = self.read_unlocked(&read, limit).await? {
                return Ok(reply);
            }
            let (claims, job) = self.until(deadline).reading(&read, limit).await?;
            match self.locked(claims, job, deadline).await {
                Ok(reply) => reply,
                Err(WriteError::Invalid(reason)) => Err(ReadError::Invalid(reason)),
                Err(
                    WriteError::Unavailable(why) | WriteError::Unknown(why) | WriteError::Full(why),
                ) => Err(ReadError::Unavailable(why)),
            }
        })
    }

    /// For Holdfast's own servers: the same without locks. `None`: its keys keep changing.
    #[doc(hidden)]
    pub fn read_unlocked<'a>(
        &'a self,
        read: &'a Read,
        limit: u64,
    ) -> Boxed<'a, Result<Option<Within>, ReadError>> {
        Box::pin(async move {
            let deadline = now() + self.timeout;
            let (claims, job) = self.reading(read, limit).await?;
            let too_long = |looks: &Looks| {
                let Read::GetAll(keys) = read else {
                    return None;
                };
                let empty = Reply::Array(vec![Reply::Null; keys.len()]).size() as u64;
                let size = empty + needed(&claims, looks, |_| true);
                (size > limit).then_some(Ok(Err(size)))
            };
            let client = self.until(deadline);
            client.unlocked(&claims, &job, too_long).await?.transpose()
        })
    }

    /// For Holdfast's own servers: the same for a valid transaction that changes nothing. No
    /// outcomes: its replies have more than `limit` bytes.
    #[doc(hidden)]
    pub fn read_all_unlocked<'a>(
        &'a self,
        ops: &'a [Op],
        limit: usize,
    ) -> Boxed<'a, Result<Option<Vec<Outcome>>, ReadError>> {
        Box::pin(async move {
            let deadline = now() + self.timeout;
            let claims = claims(ops, self.config().await?.shards.len() as u32);
            check_claims(&claims).map_err(ReadError::Invalid)?;
            let own = ops.to_vec();
            let job: Job<_> = Arc::new(move |scratch| scratch.run_write_within(&own, limit));
            self.until(deadline).unlocked(&claims, &job, |_| None).await
        })
    }

    /// Runs a job that changes nothing on keys of one moment. `None`: they keep changing. `early`
    /// may tell its result from the first look.
    async fn unlocked<T: Send + 'static>(
        &self,
        claims: &Claims,
        job: &Job<T>,
        early: impl Fn(&Looks) -> Option<T>,
    ) -> Result<Option<T>, ReadError> {
        let (began, deadline) = (now(), now() + self.timeout);
        let is_quick = |tries: &usize| *tries == 0 || began.elapsed() < QUICK;
        for _ in (0..Threshold::ReadTries.get()).take_while(is_quick) {
            let (first, is_one_moment) = self
                .until(deadline)
                .look_per_group(claims, Threshold::ShortValues.get() as u64)
                .await?;
            if let Some(result) = early(&first) {
                return Ok(Some(result));
            }
            let seen = versions(&first);
            // The memory is free again before the second look, which may wait for locks.
            let result = match self.until(deadline).load(None, claims, first).await? {
                Some((mut scratch, _memory)) => {
                    match self.run_job(&mut scratch, job, false, deadline).await? {
                        Computed::Done(result, _) => result,
                        Computed::Lacks(_) | Computed::Stale => break,
                    }
                }
                None => continue,
            };
            if is_one_moment
                || versions(&self.until(deadline).look_at_all(claims, 0).await?) == seen
            {
                return Ok(Some(result));
            }
        }
        world::mark!("read: its keys keep changing, and are locked");
        Ok(None)
    }

    /// The keys of a read, and what carries it out on a copy of them.
    async fn reading(
        &self,
        read: &Read,
        limit: u64,
    ) -> Result<(Claims, Job<Result<Within, ReadError>>), ReadError> {
        check_read(std::slice::from_ref(read)).map_err(ReadError::Invalid)?;
        let shards = self.config().await?.shards.len() as u32;
        let claims = claims(&[Op::Redis(kv_redis::Op::Read(read.clone()))], shards);
        check_claims(&claims).map_err(ReadError::Invalid)?;
        let own = read.clone();
        let job: Job<_> = Arc::new(move |scratch| {
            let reply = own.execute(scratch).map_err(ReadError::Invalid)?;
            let size = reply.size() as u64;
            Ok(if size <= limit { Ok(reply) } else { Err(size) })
        });
        Ok((claims, job))
    }
}

/// If these are equal in two looks, all keys were like this at one moment between them.
fn versions(looks: &Looks) -> Vec<u64> {
    let found = looks.values().flat_map(|look| &look.found);
    found.map(|found| found.version).collect()
}
