//! Answers [`Call::Follow`](kv_wire::feed::Call::Follow).
//!
//! A reader gets a mark when it has all entries of its shards. From then on the mark stands for its
//! positions.

use super::Feeds;
use super::queue::PullBudget;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::feed::{FeedReply, FeedRequest, Mark, Topic};
use raft::store::{Rows, StoreError};

impl Feeds {
    /// The short form of the answers to a request without a mark, if each shard has told entries.
    pub(super) fn marked(
        &self,
        topic: &Topic,
        request: &FeedRequest,
        all: Vec<(ShardId, FeedReply)>,
    ) -> Vec<(ShardId, FeedReply)> {
        let has_entries = |(_, reply): &(_, FeedReply)| matches!(reply, FeedReply::Entries(_));
        if all.len() < request.shards.len() || !all.iter().all(has_entries) {
            return all;
        }
        let (mut found, mut has_all) = (Vec::new(), true);
        for ((shard, reply), (_, from)) in all.into_iter().zip(&request.shards) {
            if let (FeedReply::Entries(entries), Some(from)) = (reply, from) {
                has_all &= self.reaches_the_end(shard, topic, from.ordinal, &entries);
                found.extend((!entries.is_empty()).then_some((shard, entries)));
            }
        }
        let held = self.topics.get(topic).filter(|_| has_all);
        let mark = held.map(|held| held.mark(request.shards.len()));
        vec![(request.shards[0].0, FeedReply::Followed(mark, found))]
    }

    /// The entries after a mark. Neither they nor a new mark: the reader must name its positions.
    pub(super) fn entries_after(
        &self,
        rows: &Rows,
        topic: &Topic,
        mark: Mark,
    ) -> Result<FeedReply, StoreError> {
        let (void, held) = (
            FeedReply::Followed(None, Vec::new()),
            self.topics.get(topic),
        );
        let Some((held, firsts)) = held.and_then(|held| Some((held, held.since(mark)?))) else {
            world::mark!("feed: a mark is void");
            return Ok(void);
        };
        let (mut found, mut has_all, mut budget) = (Vec::new(), true, PullBudget::default());
        for (shard, from) in firsts {
            let open = self.subscription(shard, topic);
            let Some((_, open)) = open.filter(|(_, open)| open.queue.reaches(from)) else {
                return Ok(void);
            };
            world::mark!("feed: entries are found by a mark");
            let entries = open.queue.read(rows, from, &mut budget)?;
            has_all &= self.reaches_the_end(shard, topic, from, &entries);
            found.push((shard, entries));
        }
        Ok(FeedReply::Followed(has_all.then(|| held.mark(0)), found))
    }

    /// Whether these are all entries from an ordinal on.
    fn reaches_the_end(
        &self,
        shard: ShardId,
        topic: &Topic,
        from: u64,
        entries: &[(Bytes, u64)],
    ) -> bool {
        let read = entries.last().map_or(from, |(_, after)| *after);
        (self.subscription(shard, topic)).is_some_and(|(_, open)| open.queue.end() == read)
    }
}
