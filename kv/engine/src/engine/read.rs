//! Executes one read, on keys of any shards, through the retry loop.
//!
//! A read comes here if no shared query has answered it. A read of one hash slot goes to a member
//! of its group. Any other is coordinated here: first optimistically, unless a snapshot has just
//! tried that, and under locks if its keys change.

use super::port::{are_spread, one_slot};
use super::{Context, Work};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::job::{Job, PlainJob};
use crate::reply_budget::ReplyBudget;
use crate::retry_loop::{RoutedTask, follow_routes};
use crate::route::{Kind, RetryReason, Route, SenderView, Span, WorkShape};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_wire::api::{MAX_VALUE, Op, Outcome};
use kv_wire::capacity::are_many;
use kv_wire::slot;
use std::sync::Arc;

/// Most bytes of a reply that fit into one frame from another server. A coordinator fetches a
/// longer reply in pieces.
const MAX_ANSWER: usize = MAX_VALUE + (1 << 20);

/// One command that changes nothing.
pub struct Read<'a> {
    pub read: kv_redis::Read,
    /// On the cluster port, any member may answer, and not only the leader.
    pub read_only: bool,
    /// The memory that the reply may use.
    pub budget: &'a Arc<ReplyBudget>,
}

/// A read while it goes through the retry loop.
struct ReadTask<'a> {
    context: Context<'a>,
    work: Read<'a>,
    /// A snapshot has found that its keys change.
    has_changed: bool,
}

impl Work for Read<'_> {
    type Done = Result<Reply, Failure>;

    fn execute(self, context: Context<'_>) -> impl Future<Output = Self::Done> + Send {
        self.execute_after(context, context.caller.retry_reason)
    }
}

impl Read<'_> {
    /// Executes the read. `retry_reason` says why a burst has not, if one has tried.
    pub(super) async fn execute_after(
        self,
        context: Context<'_>,
        retry_reason: Option<RetryReason>,
    ) -> Result<Reply, Failure> {
        let shape = {
            let keys = self.read.key_list();
            let kind = match self.read {
                kv_redis::Read::Watch(_) => Kind::Versions,
                kv_redis::Read::GetAll(_)
                | kv_redis::Read::Exists(_)
                | kv_redis::Read::Touch(_)
                    if keys.len() > 1 =>
                {
                    Kind::DivisibleRead
                }
                _ => Kind::Read,
            };
            let span = match are_spread(keys.iter().copied()) {
                true if !context.has_sessions() => return Err(Failure::CrossSlot),
                true => Span::Groups,
                false => Span::Shard,
            };
            WorkShape {
                is_large: are_many(keys.len()),
                ..WorkShape::new(kind, span)
            }
        };
        let mut task = ReadTask {
            context,
            work: self,
            has_changed: retry_reason == Some(RetryReason::Changed),
        };
        follow_routes(shape, &mut task).await
    }
}

impl RoutedTask for ReadTask<'_> {
    type Done = Reply;

    fn view(&self) -> SenderView {
        SenderView {
            has_sessions: self.context.has_sessions(),
            may_share: false,
            may_join_batch: true,
            is_contended: self.has_changed
                || self.context.has_leader_hint(self.work.read.key_list()),
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<Reply, Failure> {
        let (
            context,
            Read {
                read,
                read_only,
                budget,
            },
        ) = (self.context, &self.work);
        // Boxed, or the future of every read would be as large as these.
        match route {
            Route::Alone => {
                let slot = one_slot(read.key_list())?;
                // Only a reply from another server has to fit into a frame.
                let limit = match context.own_group() {
                    Some(_) => budget.uncharged_bytes,
                    None => budget.uncharged_bytes.min(MAX_ANSWER),
                };
                let replies = context.read_in(slot, vec![read.clone()], *read_only, limit);
                match replies.await {
                    // The reply fits the budget but not a frame, so a coordinator must fetch it.
                    Err(Failure::ReplyTooLong(bytes))
                        if bytes <= budget.uncharged_bytes as u64
                            && limit < budget.uncharged_bytes =>
                    {
                        Err(RetryReason::Heavy.into())
                    }
                    replies => replies?.pop().ok_or_else(no_reply),
                }
            }
            Route::Parts => Box::pin(context.read_in_parts(read, budget.uncharged_bytes)).await,
            _ => Box::pin(self.coordinate(route)).await,
        }
    }
}

impl ReadTask<'_> {
    /// Executes the read with this process as its coordinator: without locks, as a job in a
    /// transaction batch, or on any other route as a transaction of its own.
    async fn coordinate(&self, route: Route) -> Result<Reply, Failure> {
        let (context, read, fits) = (self.context, &self.work.read, self.work.budget.as_closure());
        let (keys, shards) = (read.key_list(), context.shards().await?);
        // The shards of very many keys are not listed.
        let few = keys.iter().filter(|_| !are_many(keys.len()));
        let named: Vec<ShardId> = few.map(|key| slot::shard(key, shards)).collect();
        match route {
            Route::Unlocked => {
                let read_unlocked =
                    |cluster: Cluster| async move { cluster.read_unlocked(read, fits).await };
                context
                    .call(&named, read_unlocked)
                    .await?
                    .ok_or(RetryReason::Changed.into())
            }
            Route::Job => {
                // A read becomes a job only when it is contended. It need not wait for in-doubt
                // writes, so it gets an empty set of them.
                let job: Arc<dyn Job> =
                    PlainJob::new(vec![Op::Redis(kv_redis::Op::Read(read.clone()))]);
                let mut sequence = context.engine.jobs.sequence_of(
                    std::iter::once(job),
                    shards,
                    // `is_contended`
                    true,
                    // `in_doubt`
                    Arc::default(),
                );
                let execute = |cluster: Cluster| async move {
                    match sequence.execute(cluster, context.caller.client).await {
                        // A full disk must not fail a read, so it takes the next route.
                        Err(Failure::Full(_)) => Err(RetryReason::Limit.into()),
                        done => done.map_err(Failure::of_a_read),
                    }
                };
                match context
                    .call(&named, execute)
                    .await?
                    .into_iter()
                    .flatten()
                    .next()
                {
                    Some(Outcome::Reply(reply)) if fits(reply.size()) => Ok(reply),
                    Some(Outcome::Reply(reply)) => Err(Failure::ReplyTooLong(reply.size() as u64)),
                    _ => Err(RetryReason::Limit.into()),
                }
            }
            _ => {
                let alone = |cluster: Cluster| async move {
                    cluster.read_fitting(read.clone(), fits).await
                };
                context.call(&named, alone).await
            }
        }
    }
}

pub(super) fn no_reply() -> Failure {
    Failure::Invalid("the server gave no reply to this command".into())
}
