//! Consecutive reads of a connection. None overtakes another.
//!
//! Those of one group join the query that all connections share, which answers them in their order.
//! One that the query leaves open is asked again alone: it may wait for a lock, the disk or a move.

use super::refusal::Refusal;
use super::{Kind, Store, Unread, one_slot};
use crate::redis::routing::To;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_client::question::{Answered, Question};
use kv_client::{Novelty, slot};
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use smallvec::SmallVec;
use world::clock::timeout;

/// Most reads of one connection in a query, after one has stayed open.
const AFTER_OPEN: usize = 32;
/// A pipeline that changes its group more than this many times `FewRuns` is read at one moment.
const MANY_RUNS: usize = 4;

impl Store {
    /// Like [`Store::read`] for the first of these reads, with replies that are not long. None: the
    /// first has to be read alone. `has_failed` is set when another attempt at all would not pay.
    pub(in crate::redis) async fn read_some(
        &self,
        reads: &[Read],
        read_only: bool,
        has_failed: &mut bool,
    ) -> Vec<Result<Reply, Unread>> {
        let shards = self.port.shards.get().copied();
        let shard = |read: &Read| {
            let keys = read.key_list();
            let slot = one_slot(keys.iter().copied())
                .ok()
                .filter(|_| !keys.is_empty());
            Some(slot::shard_of(slot?, shards?))
        };
        let homes: SmallVec<[ShardId; 16]> = reads.iter().map_while(shard).collect();
        let group = |shard: &ShardId| {
            (self.port.kind == Kind::Proxy).then(|| self.port.client.group_of(*shard))
        };
        let is_one = homes.len() < 2 || self.port.client.has_one_group();
        let mut runs = homes.chunk_by(|a, b| is_one || a == b || group(a) == group(b));
        let run = runs.next().unwrap_or_default();
        let is_spread = !*has_failed && runs.nth(MANY_RUNS * Threshold::FewRuns.get()).is_some();
        match run
            .first()
            .and_then(|home| self.queried_with(*home, read_only))
        {
            Some(to) if !is_spread => {
                self.read_shared((to, run), reads, read_only, has_failed)
                    .await
            }
            _ if *has_failed || reads.len() == 1 => Vec::new(),
            _ => Box::pin(self.read_at_one_moment(reads, read_only, has_failed)).await,
        }
    }

    /// Where a read of a shard may share a query.
    pub(super) fn queried_with(&self, shard: ShardId, read_only: bool) -> Option<To> {
        let (to, _) = self.shared_with(shard, read_only)?;
        let is_old =
            matches!(to, To::Group(group) if !self.port.client.may_have(group, Novelty::Questions));
        (!is_old).then_some(to)
    }

    /// The first reads, which have these shards, up to one that the query leaves open.
    async fn read_shared(
        &self,
        (to, homes): (To, &[ShardId]),
        reads: &[Read],
        read_only: bool,
        has_failed: &mut bool,
    ) -> Vec<Result<Reply, Unread>> {
        let most = if *has_failed { AFTER_OPEN } else { homes.len() };
        let question = |(shard, read): (&ShardId, &Read)| Question::Read(*shard, read.clone());
        let questions = homes.iter().zip(reads).take(most).map(question).collect();
        let answers = self
            .port
            .routing
            .queries
            .ask((to, homes[0]), questions)
            .await;
        let reply = |answered| match answered {
            Answered::Reply(reply) => Some(Ok(reply)),
            Answered::Long(bytes) => Some(Err(Unread::Long(bytes as usize))),
            _ => None,
        };
        let mut replies: Vec<_> = answers.into_iter().map(reply).collect();
        if let Some(first) = replies.iter().position(Option::is_none) {
            world::mark!("read: one of a shared query is asked again alone");
            let open = replies
                .iter()
                .zip(reads)
                .filter(|(reply, _)| reply.is_none());
            // Only the first counts. The others have their blocks loaded for the next query.
            let wanted = if std::mem::replace(has_failed, true) {
                1
            } else {
                AFTER_OPEN
            };
            let limit = Threshold::LongReply.get();
            let again = |(_, read): (_, &Read)| self.read(read.clone(), read_only, limit);
            let again: Vec<_> = open.take(wanted).map(again).collect();
            replies.truncate(first);
            replies.push(join_all(again).await.into_iter().next());
        }
        replies.into_iter().flatten().collect()
    }

    async fn read_at_one_moment(
        &self,
        reads: &[Read],
        read_only: bool,
        has_failed: &mut bool,
    ) -> Vec<Result<Reply, Unread>> {
        // Most of the time stays for reading them alone: one shard may be down, and others not.
        let limit = Threshold::LongReply.get();
        let together = timeout(
            self.timeout() / 4,
            self.read_together(reads, read_only, limit),
        );
        let (replies, tried) = together
            .await
            .ok()
            .flatten()
            .unwrap_or((Vec::new(), reads.len()));
        *has_failed = 4 * replies.len() < tried;
        let within = |reply: Reply| match reply.size() {
            bytes if bytes > limit => Err(Unread::Long(bytes)),
            _ => Ok(reply),
        };
        replies.into_iter().map(within).collect()
    }

    /// Whether a key may exist. A locked one may.
    pub(in crate::redis) async fn probe(
        &self,
        key: &Bytes,
        read_only: bool,
    ) -> Result<bool, Reply> {
        let shard = slot::shard(key, self.shards().await?);
        let answered = match self.queried_with(shard, read_only) {
            Some(to) => {
                let question = Question::Probe(shard, key.clone());
                self.port
                    .routing
                    .queries
                    .ask_one((to, shard), question)
                    .await
            }
            None => Answered::Open,
        };
        let found = match answered {
            Answered::Reply(reply) => Ok(reply),
            _ => Box::pin(self.read(Read::Exists(vec![key.clone()]), read_only, usize::MAX)).await,
        };
        match found {
            Ok(error @ Reply::Error(_)) | Err(Unread::Error(error)) => Err(error),
            found => Ok(!matches!(found, Ok(Reply::Integer(0)))),
        }
    }

    /// Carries out reads of the shard that has a slot, at one moment. Returns their replies, or the
    /// size of those if it is above `limit`.
    pub(super) async fn read_in(
        &self,
        slot: u32,
        reads: Vec<Read>,
        read_only: bool,
        limit: usize,
    ) -> Result<Result<Result<Vec<Reply>, u64>, Refusal>, Reply> {
        let (shard, limit) = (slot::shard_of(slot, self.shards().await?), limit as u64);
        Ok(match self.port.kind {
            Kind::Cluster => {
                let own = self.told(self.own_group(slot, shard))?;
                own.read(reads, read_only, limit).await
            }
            Kind::Proxy => self.any_group().read(shard, reads, limit).await,
        })
    }
}
