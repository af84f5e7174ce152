//! Executes the pipelined reads of a connection outside a burst, so that none overtakes another.
//!
//! Reads of one group join the query that all connections share, which answers them in their order.
//! A read that the query leaves *open*, without an answer, is retried alone, where it can wait for
//! a lock, the disk or a shard move. A pipeline that keeps changing its group is read as one
//! snapshot (`together.rs`).

use super::port::one_slot;
use super::read::Read;
use super::{Context, Work};
use crate::failure::Failure;
use crate::reply_budget::ReplyBudget;
use crate::shared::{Recipient, ShardAddress};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::question::{Question, QuestionReply};
use kv_wire::slot;
use smallvec::SmallVec;
use world::clock::timeout;

/// Most reads of one connection in a query, after a query has left one of its reads open.
const AFTER_OPEN: usize = 32;
/// The requests that a snapshot makes one after the other. Reads that would need more become one.
const PASSES: usize = 2;

/// Consecutive reads. The result has the replies to the first ones, and a long reply is a failure.
/// If the result is empty, the caller has to execute the first read as a [`Read`].
pub struct Reads<'a> {
    pub reads: &'a [kv_redis::Read],
    /// On the cluster port, any member may answer, and not only the leader.
    pub read_only: bool,
    /// Set when an attempt at all the reads has answered few of them. The caller passes it to the
    /// next call, which then attempts less.
    pub has_failed: &'a mut bool,
}

type Replies = Vec<Result<Reply, Failure>>;

impl Work for Reads<'_> {
    type Done = Replies;

    async fn execute(self, context: Context<'_>) -> Replies {
        let shards = context.known_shards();
        let shard = |read: &kv_redis::Read| {
            let keys = read.key_list();
            let slot = one_slot(keys.iter().copied())
                .ok()
                .filter(|_| !keys.is_empty());
            Some(slot::shard_of(slot?, shards?))
        };
        // The shards of the first reads, up to one that is not of a single hash slot.
        let read_shards: SmallVec<ShardId, 16> = self.reads.iter().map_while(shard).collect();
        let is_one = read_shards.len() < 2 || context.engine.cluster.has_one_group();
        // A run is the consecutive reads of one group.
        let mut runs = read_shards.chunk_by(|a, b| {
            is_one || a == b || context.destination(*a) == context.destination(*b)
        });
        let run = runs.next().unwrap_or_default();
        // A read of several slots takes two passes by itself.
        let is_part = |read: &&kv_redis::Read| context.is_divisible(read) || shard(read).is_some();
        let further = self.reads[read_shards.len()..].iter().take(PASSES);
        let further = further.take_while(is_part).count();
        let requests = usize::from(!run.is_empty())
            + runs.take(PASSES).count()
            + further
            + usize::from(further > 0);
        let is_spread = !*self.has_failed && requests > PASSES;
        match (run.first()).and_then(|shard| context.shared_with(*shard, self.read_only)) {
            Some((to, _)) if !is_spread => self.in_shared_query(context, to, run).await,
            _ if *self.has_failed || self.reads.len() == 1 => Vec::new(),
            _ => Box::pin(self.at_one_moment(context)).await,
        }
    }
}

impl Reads<'_> {
    /// Sends the first reads, whose shards are `read_shards`, in a shared query. Returns the
    /// replies up to and including the first read that the query leaves open, which is retried
    /// alone.
    async fn in_shared_query(
        self,
        context: Context<'_>,
        to: Recipient,
        read_shards: &[ShardId],
    ) -> Replies {
        let Reads {
            reads,
            read_only,
            has_failed,
        } = self;
        let most = if *has_failed {
            AFTER_OPEN
        } else {
            read_shards.len()
        };
        let question =
            |(shard, read): (&ShardId, &kv_redis::Read)| Question::Read(*shard, read.clone());
        let questions = read_shards
            .iter()
            .zip(reads)
            .take(most)
            .map(question)
            .collect();
        let address = ShardAddress {
            to,
            shard: read_shards[0],
        };
        let answers = match context.engine.queries.ask(address, questions).await {
            Ok(answers) => answers,
            Err(refusal) => return vec![Err(context.note_refusal(refusal)); read_shards.len()],
        };
        let reply = |answer| match answer {
            QuestionReply::Reply(reply) => Some(Ok(reply)),
            QuestionReply::Long(bytes) => Some(Err(Failure::ReplyTooLong(bytes))),
            _ => None,
        };
        let mut replies: Vec<_> = answers.into_iter().map(reply).collect();
        if let Some(first) = replies.iter().position(Option::is_none) {
            world::mark!("read: one of a shared query is asked again alone");
            let open = replies
                .iter()
                .zip(reads)
                .filter(|(reply, _)| reply.is_none());
            // Only the first retry counts, or replies would be out of order. The others load their
            // blocks from disk, so that the next query can answer them.
            let wanted = if std::mem::replace(has_failed, true) {
                1
            } else {
                AFTER_OPEN
            };
            let budget = &ReplyBudget::new(Threshold::LongReply.get(), None);
            let again = |(_, read): (_, &kv_redis::Read)| {
                let read = read.clone();
                Read {
                    read,
                    read_only,
                    budget,
                }
                .execute(context)
            };
            let again: Vec<_> = open.take(wanted).map(again).collect();
            replies.truncate(first);
            replies.push(join_all(again).await.into_iter().next());
        }
        replies.into_iter().flatten().collect()
    }

    /// Reads as many of the reads as possible as one snapshot, and returns the first replies.
    async fn at_one_moment(self, context: Context<'_>) -> Replies {
        // Most of the time is kept for reading them alone: one shard may be down, and others not.
        let limit = Threshold::LongReply.get();
        let together = context.read_together(self.reads);
        let together = timeout(context.caller.time.timeout() / 8, together).await;
        let (replies, tried) = together.unwrap_or((Vec::new(), self.reads.len()));
        *self.has_failed = 4 * replies.len() < tried;
        let within = |reply: Reply| match reply.size() {
            bytes if bytes > limit => Err(Failure::ReplyTooLong(bytes as u64)),
            _ => Ok(reply),
        };
        replies.into_iter().map(within).collect()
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
