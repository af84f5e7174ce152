//! Writes and reads of keys in any shards. Each tries its cheap way first, and then takes locks.

use super::Client;
use super::compute::{Computed, Job};
use super::looks::{Looks, needed};
use crate::api::{Op, Outcome, check_read};
use crate::error::{ReadError, WriteError};
use crate::execute::is_heavy;
use crate::step::{Batch, Obstacle, Step, Stepped};
use crate::txn::{Claim, Claims, check_claims, claims};
use crate::{limits, slot};
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use std::sync::Arc;
use world::Boxed;
use world::clock::{Instant, now};

impl Client {
    /// For Holdfast's own servers: like [`Client::batch`] for operations that have passed
    /// `check_write`, but no other write of this client waits behind it at a lock.
    #[doc(hidden)]
    pub async fn write_across(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        let deadline = now() + self.timeout;
        let config = self.config().await?;
        let shards = config.shards.len() as u32;
        let (home, is_alone) = limits::home(&ops, shards).map_err(WriteError::Invalid)?;
        let owner = |shard| config.shards[shard as usize];
        let in_one_group = is_alone
            || (ops.iter().flat_map(Op::key_list))
                .all(|key| owner(slot::shard(key, shards)) == owner(home));
        let step = Arc::new(Step::Run(vec![Batch(ops)]));
        let ops = || step.ops().cloned().collect::<Vec<Op>>();
        for _ in 0..if in_one_group {
            Threshold::WriteTries.get()
        } else {
            0
        } {
            let steps = &self.inner.steps;
            let stepped = match steps
                .write(home, step.clone(), deadline, self.timeout)
                .await
            {
                // Its group is below level 3, and has neither steps nor locks.
                Err(WriteError::Invalid(_)) if is_alone => {
                    let write =
                        self.inner
                            .writers
                            .write(home, ops().into(), deadline, self.timeout);
                    match Box::pin(write).await? {
                        // Its level has risen meanwhile, or the shard has moved.
                        outcomes if is_heavy(&outcomes) => break,
                        outcomes => return Ok(outcomes),
                    }
                }
                stepped => stepped?,
            };
            match stepped {
                Stepped::Ran(mut written, None) if written.len() == 1 => {
                    return written.remove(0).map_err(WriteError::Full);
                }
                Stepped::Ran(_, Some(Obstacle::Locked(shard))) => {
                    let claim = claims(&ops(), shards).remove(&shard).unwrap_or_default();
                    let (client, ticket) = (self.until(deadline), world::random::random_u64());
                    client.await_turn(shard, &claim, ticket, false).await?;
                }
                Stepped::Ran(_, Some(_)) => break,
                other => return Err(WriteError::Unknown(format!("unexpected answer {other:?}"))),
            }
        }
        let ops = ops();
        let claims = claims(&ops, shards);
        // Boxed, or the future of every write would be larger.
        Box::pin(self.locked(claims, Arc::new(move |scratch| scratch.run(&ops)), deadline)).await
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
            check_read(std::slice::from_ref(&read)).map_err(ReadError::Invalid)?;
            let deadline = now() + self.timeout;
            let shards = self.config().await?.shards.len() as u32;
            let claims = claims(&[Op::Redis(kv_redis::Op::Read(read.clone()))], shards);
            check_claims(&claims).map_err(ReadError::Invalid)?;
            let own = read.clone();
            let job: Job<_> = Arc::new(move |scratch| {
                let reply = own.execute(scratch).map_err(ReadError::Invalid)?;
                let size = reply.size() as u64;
                Ok(if size <= limit { Ok(reply) } else { Err(size) })
            });
            for _ in 0..Threshold::ReadTries.get() {
                let first = self
                    .until(deadline)
                    .look_at_all(&claims, Threshold::ShortValues.get() as u64)
                    .await?;
                if let Read::GetAll(keys) = &read {
                    let empty = Reply::Array(vec![Reply::Null; keys.len()]).size() as u64;
                    let size = empty + needed(&claims, &first, |_| true);
                    if size > limit {
                        return Ok(Err(size));
                    }
                }
                let seen = versions(&first);
                // The memory is free again before the second look, which may wait for locks.
                let reply = match self.until(deadline).load(None, &claims, first).await? {
                    Some((mut scratch, _memory)) => {
                        match self.run_job(&mut scratch, &job, false, deadline).await? {
                            Computed::Done(reply, _) => reply,
                            Computed::Lacks(_) | Computed::Stale => break,
                        }
                    }
                    None => continue,
                };
                // One look is one moment.
                if claims.len() == 1
                    || versions(&self.until(deadline).look_at_all(&claims, 0).await?) == seen
                {
                    return reply;
                }
            }
            world::mark!("read: its keys keep changing, and are locked");
            match self.locked(claims, job, deadline).await {
                Ok(reply) => reply,
                Err(WriteError::Invalid(reason)) => Err(ReadError::Invalid(reason)),
                Err(
                    WriteError::Unavailable(why) | WriteError::Unknown(why) | WriteError::Full(why),
                ) => Err(ReadError::Unavailable(why)),
            }
        })
    }
}

/// If these are equal in two looks, all keys were like this at one moment between them.
fn versions(looks: &Looks) -> Vec<u64> {
    let found = looks.values().flat_map(|look| &look.found);
    found.map(|found| found.version).collect()
}
