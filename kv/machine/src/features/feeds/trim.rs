//! Bounds the feeds of a group: by size in the command that makes them grow, and by age in one
//! that the leader proposes.

use super::table::Subscription;
use super::{Feeds, Id};
use crate::features::quota::Space;
use crate::features::shards::Shards;
use crate::formats::command::Ack;
use crate::formats::feed::Summary;

use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// Most bytes of the entries of a group. Beyond it, the longest queue loses its oldest ones.
pub const MAX_BYTES: u64 = Threshold::FeedBytes.usual() as u64;
/// They also take at most the quota divided by this.
const QUOTA_PART: u64 = 16;
/// Most bytes of memory for the subscriptions of a group. Beyond it, new watches are refused.
/// Shards that arrive may bring more.
pub(super) const MAX_WEIGHT: usize = 32 << 20;
/// Above half of that, a subscription lapses this long after its last renewal, milliseconds.
const CROWDED_MS: u64 = 300_000;

/// What is to be trimmed of a subscription.
enum Due {
    All,
    /// The rows from before this time of its copy.
    Before(u64),
}

impl Feeds {
    fn excess(&self, space: &Space) -> u64 {
        let most = Threshold::FeedBytes.get() as u64;
        let share = space.limit().map_or(most, |quota| quota / QUOTA_PART);
        self.totals.bytes.saturating_sub(share.min(most))
    }

    /// Whether the present command has appended rows, for which [`Feeds::shed`] makes room.
    pub(crate) fn has_grown(&self) -> bool {
        self.appended > 0
    }

    /// Makes room for what the present command has appended.
    pub(crate) fn shed(&mut self, space: &Space, rows: &mut Rows) -> Result<(), StoreError> {
        let new = std::mem::take(&mut self.appended);
        self.shorten(space, rows, Threshold::TrimmedRows.get() + 2 * new)
    }

    fn shorten(
        &mut self,
        space: &Space,
        rows: &mut Rows,
        mut budget: usize,
    ) -> Result<(), StoreError> {
        while let (excess @ 1.., 1..) = (self.excess(space), budget)
            && let Some(&(bytes, id)) = self.totals.sizes.last()
        {
            world::mark!("feed: the longest queue loses its oldest events");
            let max_bytes = bytes - excess.min(bytes.div_ceil(2));
            self.change(id, |longest| {
                longest.queue.trim(rows, 0, max_bytes, &mut budget)
            })?;
        }
        Ok(())
    }

    fn due(&self, shards: &Shards, log_ms: u64) -> impl Iterator<Item = (Id, Due)> {
        let is_crowded = self.topics.weight(shards.level()) > MAX_WEIGHT / 2;
        self.copies.iter().flat_map(move |(shard, feed)| {
            let (now_ms, uptime) = (shards[*shard].time(log_ms), shards.uptime(log_ms));
            let all = feed.subscriptions.iter();
            all.filter_map(move |of| {
                Some(((*shard, of.since()), due(of, now_ms, uptime, is_crowded)?))
            })
        })
    }

    /// At a log time.
    pub(crate) fn summary(&self, shards: &Shards, space: &Space, log_ms: u64) -> Summary {
        Summary {
            subscriptions: self.topics.subscriptions(),
            bytes: self.totals.bytes,
            is_due: self.excess(space) > 0 || self.due(shards, log_ms).next().is_some(),
        }
    }

    /// Deletes a bounded number of rows that are due at a log time.
    pub(crate) fn trim(
        &mut self,
        shards: &Shards,
        space: &Space,
        rows: &mut Rows,
        log_ms: u64,
    ) -> Result<Ack, StoreError> {
        let mut budget = Threshold::TrimmedRows.get();
        for (id, due) in self
            .due(shards, log_ms)
            .take(Threshold::TrimmedRows.get() / 4)
            .collect::<Vec<_>>()
        {
            match due {
                Due::All => self.wind_up(rows, id, &mut budget)?,
                Due::Before(time_ms) => {
                    self.change(id, |old| {
                        old.queue.trim(rows, time_ms, u64::MAX, &mut budget)
                    })?;
                }
            }
        }
        self.shorten(space, rows, budget)?;
        Ok(Ack::Done)
    }

    fn wind_up(&mut self, rows: &mut Rows, id: Id, budget: &mut usize) -> Result<(), StoreError> {
        self.feed(id.0).lapse(rows, id.1)?;
        self.change(id, |lapsed| {
            while *budget > 0
                && let Some((filter, _)) = lapsed.listeners_mut().filters.pop_last()
            {
                *budget -= 1;
                lapsed.listen(rows, &filter, 0)?;
            }
            lapsed.queue.trim(rows, 0, 0, budget)
        })?;
        let feed = self.feed(id.0);
        if *budget > 0
            && let Some(empty) = feed.remove(id.1)
        {
            if feed.is_silent() && feed.limits.is_empty() {
                self.copies.remove(&id.0);
            }
            self.totals.remove(id, &empty);
            self.topics.release(&empty.held);
            empty.delete(rows)?;
        }
        Ok(())
    }

    /// Lets all subscriptions lapse.
    pub(crate) fn end_feeds(&mut self, rows: &mut Rows) -> Result<Ack, StoreError> {
        for feed in self.copies.values_mut() {
            let all = Vec::from_iter(feed.subscriptions.iter().map(Subscription::since));
            // From the last on, so that few have to move up.
            for since in all.into_iter().rev() {
                feed.lapse(rows, since)?;
            }
        }
        Ok(Ack::Done)
    }
}

fn due(subscription: &Subscription, now_ms: u64, uptime: u64, is_crowded: bool) -> Option<Due> {
    let ttl = subscription.topic().ttl().as_millis() as u64;
    let leased = if is_crowded { ttl.min(CROWDED_MS) } else { ttl };
    let age = |time_ms| now_ms.saturating_sub(time_ms).min(uptime);
    if subscription
        .renewed_ms
        .is_none_or(|renewed| age(renewed) > leased)
    {
        return Some(Due::All);
    }
    // Later than needed, so that one command trims many rows.
    (age(subscription.queue.oldest_ms()?) > ttl + ttl / 8).then(|| Due::Before(now_ms - ttl))
}
