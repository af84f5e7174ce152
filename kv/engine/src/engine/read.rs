//! One command that changes nothing, on keys of any shards.

use super::port::{are_spread, one_slot};
use super::{Context, Work};
use crate::cluster::Cluster;
use crate::drive::{Task, drive};
use crate::failure::Failure;
use crate::job::{Job, Plain};
use crate::reply_budget::ReplyBudget;
use crate::route::{Kind, RetryReason, Route, SenderView, Span, WorkShape};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_wire::api::{MAX_VALUE, Op, Outcome};
use kv_wire::capacity::are_many;
use kv_wire::slot;
use std::sync::Arc;

/// Most bytes of a reply that fit into one frame from another server. A coordinator fetches a
/// longer one in pieces.
const MAX_ANSWER: usize = MAX_VALUE + (1 << 20);

/// One command that changes nothing.
pub struct Read<'a> {
    /// The command.
    pub read: kv_redis::Read,
    /// On the cluster port: any member may answer, and not only the leader.
    pub read_only: bool,
    /// The memory for its reply.
    pub room: &'a Arc<ReplyBudget>,
}

struct Reading<'a> {
    context: Context<'a>,
    work: Read<'a>,
}

impl Work for Read<'_> {
    type Done = Result<Reply, Failure>;

    async fn execute(self, context: Context<'_>) -> Self::Done {
        let shape = {
            let keys = self.read.key_list();
            let kind = match self.read {
                kv_redis::Read::Watch(_) => Kind::Versions,
                kv_redis::Read::GetAll(_) | kv_redis::Read::Exists(_) if keys.len() > 1 => {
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
        let mut task = Reading {
            context,
            work: self,
        };
        drive(shape, &mut task).await
    }
}

impl Task for Reading<'_> {
    type Done = Reply;

    fn view(&self) -> SenderView {
        SenderView {
            has_sessions: self.context.has_sessions(),
            shares: false,
            has_rounds: true,
            has_met: self.context.is_noted(self.work.read.key_list()),
        }
    }

    async fn attempt(&mut self, route: Route) -> Result<Reply, Failure> {
        let (
            context,
            Read {
                read,
                read_only,
                room,
            },
        ) = (self.context, &self.work);
        // Boxed, or the future of every read would be as large as these.
        match route {
            Route::Alone => {
                let slot = one_slot(read.key_list())?;
                let limit = match context.own() {
                    Some(_) => room.own,
                    None => room.own.min(MAX_ANSWER),
                };
                let replies = context.read_in(slot, vec![read.clone()], *read_only, limit);
                match replies.await {
                    Err(Failure::ReplyTooLong(bytes))
                        if bytes <= room.own as u64 && limit < room.own =>
                    {
                        Err(RetryReason::Heavy.into())
                    }
                    replies => replies?.pop().ok_or_else(no_reply),
                }
            }
            Route::Parts => Box::pin(context.read_in_parts(read, room.own)).await,
            _ => Box::pin(self.coordinate(route)).await,
        }
    }
}

impl Reading<'_> {
    async fn coordinate(&self, route: Route) -> Result<Reply, Failure> {
        let (context, read, fits) = (self.context, &self.work.read, self.work.room.judge());
        let (keys, shards) = (read.key_list(), context.shards().await?);
        let few = keys.iter().filter(|_| !are_many(keys.len()));
        let named: Vec<ShardId> = few.map(|key| slot::shard(key, shards)).collect();
        match route {
            Route::Unlocked => {
                let look =
                    |cluster: Cluster| async move { cluster.read_unlocked(read, fits).await };
                context
                    .call(&named, look)
                    .await?
                    .ok_or(RetryReason::Changed.into())
            }
            Route::Job => {
                let job: Arc<dyn Job> =
                    Plain::new(vec![Op::Redis(kv_redis::Op::Read(read.clone()))]);
                let mut run =
                    context
                        .engine
                        .jobs
                        .run_of(std::iter::once(job), shards, true, Arc::default());
                let carry_out = |cluster: Cluster| async move {
                    match run.carry_out(cluster, context.caller.client).await {
                        Err(Failure::Full(_)) => Err(RetryReason::Limit.into()),
                        done => done.map_err(Failure::of_a_read),
                    }
                };
                match context
                    .call(&named, carry_out)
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
