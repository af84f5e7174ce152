//! Executes the pipelined reads that a connection has begun one by one, so that none overtakes
//! another.
//!
//! They go as a [`Burst`]: into the query that all connections share, or over several groups as one
//! snapshot. A read that this leaves *open*, without an answer, is retried alone, where it can wait
//! for a lock, the disk or a shard move.

use super::burst::{Burst, JoinResult};
use super::read::Read;
use super::sent::BurstResult;
use super::{Context, Work};
use crate::failure::Failure;
use crate::reply_budget::ReplyBudget;
use crate::route::RetryReason;
use crate::shared::ShardAddress;
use bytes::Bytes;
use futures_util::future::join_all;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::question::{Question, QuestionReply};
use kv_wire::slot;
use std::future::poll_fn;

/// Most reads of one connection in a query, after a query has left one of its reads open.
const AFTER_OPEN: usize = 32;

/// Consecutive reads. The result has the replies to the first ones, and a long reply is a failure.
/// If the result is empty, the caller has to execute the first read as a [`Read`].
pub struct Reads<'a> {
    pub reads: &'a [kv_redis::Read],
    /// On the cluster port, any member may answer, and not only the leader.
    pub read_only: bool,
    /// The caller passes this on to the call for the reads that are left.
    pub setbacks: &'a mut Setbacks,
}

/// What has gone wrong with the earlier reads of a series, so that the next attempt tries less.
#[derive(Default)]
pub struct Setbacks {
    /// A read was left open.
    has_open: bool,
    /// How many of the next reads have had their chance to load their blocks from the disk.
    loaded: usize,
    /// An attempt has answered few of its reads, so the next ones go group by group.
    has_gained_little: bool,
}

type Replies = Vec<Result<Reply, Failure>>;

impl Work for Reads<'_> {
    type Done = Replies;

    async fn execute(self, context: Context<'_>) -> Replies {
        let Reads {
            reads,
            read_only,
            setbacks,
        } = self;
        let most = match setbacks.has_open {
            true => AFTER_OPEN,
            false => reads.len(),
        };
        let (mut burst, mut tried) = (Burst::of_reads(!setbacks.has_gained_little), 0);
        for read in reads.iter().take(most) {
            match context.join_read(&mut burst, read.clone(), read_only) {
                JoinResult::Yes => tried += 1,
                JoinResult::Next | JoinResult::No => break,
            }
        }
        let Some(mut sent) = context.send(burst) else {
            return Vec::new();
        };
        let mut results = poll_fn(|cx| context.poll_burst(&mut sent, cx)).await;
        let (mut replies, mut retry_reason) = (Replies::with_capacity(tried), None);
        for result in results.by_ref() {
            replies.push(match result {
                BurstResult::Reply(reply) => Ok(reply),
                BurstResult::Long(bytes) => Err(Failure::ReplyTooLong(bytes as u64)),
                BurstResult::Failed(failure) => Err(failure),
                BurstResult::Retry(reason) => {
                    retry_reason = Some(reason);
                    break;
                }
                BurstResult::Written(_) => unreachable!("the burst has only reads"),
            });
        }
        // A long read takes effect when it is repeated, so no read after it is retried before.
        let retry_reason = retry_reason.filter(|_| replies.iter().all(Result::is_ok));
        let is_open = retry_reason == Some(RetryReason::Unshared);
        setbacks.has_open |= is_open;
        setbacks.has_gained_little |= !is_open && 4 * replies.len() < tried;
        if let Some(reason) = retry_reason {
            world::mark!("read: one of a shared query is asked again alone");
            // Only the first retry counts, or replies would be out of order. The others load their
            // blocks from disk, so that the next query can answer them.
            let mut open = vec![replies.len()];
            for (index, result) in (replies.len() + 1..).zip(results) {
                if index >= setbacks.loaded && open.len() < AFTER_OPEN {
                    let is_open = matches!(result, BurstResult::Retry(RetryReason::Unshared));
                    open.extend(is_open.then_some(index));
                    setbacks.loaded = index + 1;
                }
            }
            let budget = &ReplyBudget::new(Threshold::LongReply.get(), None);
            let mut again = Vec::with_capacity(open.len());
            for index in open {
                let read = Read {
                    read: reads[index].clone(),
                    read_only,
                    budget,
                };
                again.push(read.execute_after(context, again.is_empty().then_some(reason)));
            }
            replies.extend(join_all(again).await.into_iter().next());
        }
        setbacks.loaded = setbacks.loaded.saturating_sub(replies.len());
        replies
    }
}

impl Context<'_> {
    /// Like `EXISTS` of one key, but a locked key may count as one that exists, so that the answer
    /// need not wait for the lock.
    pub async fn probe(self, key: &Bytes, read_only: bool) -> Result<Reply, Failure> {
        let shard = slot::shard(key, self.shards().await?);
        if let Some((to, _)) = self.shared_with(shard, read_only) {
            let question = Question::Probe(shard, key.clone());
            if let QuestionReply::Reply(reply) = self
                .engine
                .queries
                .ask_one(ShardAddress { to, shard }, question)
                .await?
            {
                return Ok(reply);
            }
        }
        let (read, budget) = (
            kv_redis::Read::Exists(vec![key.clone()]),
            // The reply is one number, so it needs no limit and no memory account.
            &ReplyBudget::new(usize::MAX, None),
        );
        Box::pin(
            Read {
                read,
                read_only,
                budget,
            }
            .execute(self),
        )
        .await
    }
}
