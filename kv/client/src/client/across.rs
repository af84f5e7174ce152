//! Writes of keys in any shards. Each tries its cheap way first, and then takes locks.

use super::Client;
use super::compute::Job;
use super::looks::unexpected;
use super::patience::Patience;
use crate::error::{ReadError, WriteError};
use crate::route::{self, Kind, Next, Route, Span, Stop, View, Work};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::Size;
use kv_wire::execute::is_heavy;
use kv_wire::step::{Batch, Step, Stepped};
use kv_wire::txn::{Claim, Claims, claims};
use kv_wire::{limits, slot};
use std::collections::BTreeSet;
use std::sync::Arc;
use world::Boxed;
use world::clock::{Instant, now};

/// The outcomes of a write, or why its route has not taken it.
pub type Tried = Result<Vec<Outcome>, Stop>;

impl Client {
    /// For Holdfast's own programs: like [`Client::batch`] for operations within its
    /// limits, but no other write of this client waits behind it at a lock.
    #[doc(hidden)]
    pub async fn write_across(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, WriteError> {
        let deadline = now() + self.timeout;
        let shards = self.config().await?.shards.len() as u32;
        let (home, span) = self.span(&ops, shards).map_err(WriteError::Invalid)?;
        let work = Work {
            kind: Kind::Write,
            span,
            needs_steps: true,
            is_large: Size::of(&ops) == Size::Large,
        };
        let view = View {
            level: 3,
            has_sessions: true,
            shares: false,
        };
        let ticket = world::random::random_u64();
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
                        .await_keys(shard, keys_in(&ops, shard, shards), ticket)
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

    /// For Holdfast's own servers: [`Next::AfterTurn`]. All waits of a write have one `ticket`.
    #[doc(hidden)]
    pub async fn await_keys(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        ticket: u64,
    ) -> Result<(), ReadError> {
        let patience = Patience::new(self.timeout);
        self.await_turn(shard, keys, (ticket, false), patience)
            .await
    }

    pub(super) async fn locked<T: Send + 'static>(
        &self,
        claims: Claims,
        job: Job<T>,
        deadline: Instant,
    ) -> Result<T, WriteError> {
        let computed = self
            .until(deadline)
            .compute((claims, Claim::default()), job, (false, false))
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
}

/// The keys of a write that are in one of the cluster's `shards`.
pub fn keys_in(ops: &[Op], shard: ShardId, shards: u32) -> Vec<Bytes> {
    let keys = ops.iter().flat_map(Op::key_list);
    let own = keys.filter(|key| slot::shard(key, shards) == shard);
    Vec::from_iter(BTreeSet::from_iter(own.cloned()))
}
