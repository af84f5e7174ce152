//! Writes and reads of keys in any shards. Each tries its cheap way first, and then takes locks.

use super::Client;
use super::compute::{Computed, Job};
use super::looks::{Looks, needed, unexpected};
use crate::api::{Op, Outcome, check_read};
use crate::error::{ReadError, WriteError};
use crate::execute::is_heavy;
use crate::route::{self, Kind, Next, Route, Span, Stop, View, Work};
use crate::step::{Batch, Step, Stepped};
use crate::txn::{Claim, Claims, check_claims, claims};
use crate::{limits, slot};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use std::collections::BTreeSet;
use std::sync::Arc;
use world::Boxed;
use world::clock::{Instant, now};

/// The outcomes of a write, or why its route has not taken it.
pub type Tried = Result<Vec<Outcome>, Stop>;

/// A reply, or its bytes if they are above a limit.
type Within = Result<Reply, u64>;

impl Client {
    /// For Holdfast's own programs: like [`Client::batch`] for operations that have passed
    /// `check_write`, but no other write of this client waits behind it at a lock.
    #[doc(hidden)]
    pub async fn write_across(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        let deadline = now() + self.timeout;
        let shards = self.config().await?.shards.len() as u32;
        let (home, span) = self.span(&ops, shards).map_err(WriteError::Invalid)?;
        let work = Work {
            kind: Kind::Write,
            span,
            needs_steps: true,
        };
        let view = View {
            level: 3,
            has_sessions: true,
            shares: false,
        };
        let (mut taken, mut stops) = (route::route(work, view), 0);
        loop {
            let client = self.until(deadline);
            let tried = match taken {
                Route::Alone => client.write_alone(home, ops.clone()).await,
                Route::Older => Box::pin(client.write_older(home, ops.clone())).await,
                _ => break,
            };
            let (stop, refusal) = match tried {
                Ok(Ok(outcomes)) => return Ok(outcomes),
                Ok(Err(stop)) => (stop, None),
                Err(error) => (error.stop().ok_or_else(|| error.clone())?, Some(error)),
            };
            stops += 1;
            match route::next(taken, stop, stops, work, view) {
                Next::Take(next) => taken = next,
                Next::AfterTurn(shard) => {
                    client
                        .await_keys(shard, keys_in(&ops, shard, shards))
                        .await?
                }
                Next::Refuse => return Err(refusal.unwrap_or_else(|| unexpected(&stop).into())),
            }
        }
        let claims = claims(&ops, shards);
        // Boxed, or the future of every write would be larger.
        Box::pin(self.locked(claims, Arc::new(move |scratch| scratch.run(&ops)), deadline)).await
    }

    /// The lowest shard of a write, and where its keys seem to be. The error: it has none.
    #[doc(hidden)]
    pub fn span(&self, ops: &[Op], shards: u32) -> Result<(ShardId, Span), String> {
        let (home, is_alone) = limits::home(ops, shards)?;
        if is_alone {
            return Ok((home, Span::Shard));
        }
        let (own, mut keys) = (self.group_of(home), ops.iter().flat_map(Op::key_list));
        Ok(
            match keys.all(|key| self.group_of(slot::shard(key, shards)) == own) {
                true => (home, Span::Group),
                false => (home, Span::Groups),
            },
        )
    }

    /// For Holdfast's own servers: [`Route::Alone`].
    #[doc(hidden)]
    pub async fn write_alone(&self, home: ShardId, ops: Vec<Op>) -> Result<Tried, WriteError> {
        match self.step(home, Step::Run(vec![Batch(ops)]).into()).await? {
            Stepped::Ran(mut written, None) if written.len() == 1 => {
                written.remove(0).map(Ok).map_err(WriteError::Full)
            }
            Stepped::Ran(_, Some(obstacle)) => Ok(Err(obstacle.into())),
            other => Err(WriteError::Unknown(format!("unexpected answer {other:?}"))),
        }
    }

    /// For Holdfast's own servers: [`Route::Older`].
    #[doc(hidden)]
    pub async fn write_older(&self, shard: ShardId, ops: Vec<Op>) -> Result<Tried, WriteError> {
        let (writers, deadline) = (&self.inner.writers, now() + self.timeout);
        let write = writers.write(shard, ops.into(), deadline, self.timeout);
        // Its level may have risen meanwhile, or the shard may have moved.
        Ok(Some(write.await?)
            .filter(|outcomes| !is_heavy(outcomes))
            .ok_or(Stop::Heavy))
    }

    /// For Holdfast's own servers: [`Next::AfterTurn`].
    #[doc(hidden)]
    pub async fn await_keys(&self, shard: ShardId, keys: Vec<Bytes>) -> Result<(), ReadError> {
        let ticket = world::random::random_u64();
        self.await_turn(shard, keys, ticket, false).await
    }

    async fn locked<T: Send + 'static>(
        &self,
        claims: Claims,
        job: Job<T>,
        deadline: Instant,
    ) -> Result<T, WriteError> {
        let computed = self
            .until(deadline)
            .compute((claims, Claim::default()), job, false)
            .await;
        computed.map_err(|(error, _)| error)
    }

    /// For Holdfast's own servers: executes valid writes in their order, as one transaction.
    /// `None`: one of them fails, and none has had an effect.
    #[doc(hidden)]
    pub fn write_together<'a>(
        &'a self,
        writes: &'a [Batch],
    ) -> Boxed<'a, Result<Option<Vec<Vec<Outcome>>>, WriteError>> {
        Box::pin(async move {
            let deadline = now() + self.timeout;
            let shards = self.config().await?.shards.len() as u32;
            let claims = claims(writes.iter().flat_map(|write| &write.0), shards);
            let writes = writes.to_vec();
            self.locked(
                claims,
                Arc::new(move |scratch| scratch.run_each(&writes)),
                deadline,
            )
            .await
        })
    }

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
        let deadline = now() + self.timeout;
        for _ in 0..Threshold::ReadTries.get() {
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

/// The keys of a write that are in one of the cluster's `shards`.
pub fn keys_in(ops: &[Op], shard: ShardId, shards: u32) -> Vec<Bytes> {
    let keys = ops.iter().flat_map(Op::key_list);
    let own = keys.filter(|key| slot::shard(key, shards) == shard);
    Vec::from_iter(BTreeSet::from_iter(own.cloned()))
}
