//! Feeds: what a shard keeps for watchers and subscribers. `kv/docs/internals.md` says why.
//!
//! The settings that move with a shard are here too: its notifications, limits and pause.
//!
//! Each topic that somebody reads has a subscription, with a queue of numbered rows. The command
//! that makes a change appends them, and moves and snapshots carry them like any row.
//!
//! ```text
//!            Join            no renewal               its rows are trimmed
//!   none ──────────▶ open ───────────────▶ lapsed ─────────────────────────▶ none
//! ```

mod calls;
mod following;
mod queue;
pub(crate) mod report;
mod table;
mod topics;
pub(crate) mod trim;

use crate::features::shards::Shards;
use crate::formats::feed::pieces;
use crate::shared::member_shared::MemberShared;
use ctrler_client::config::ShardId;
use kv_redis::eviction::Limit;
use kv_redis::level::FEEDS;
use kv_wire::feed::Pause;
use raft::store::{Rows, StoreError};
use report::{Addressed, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use table::{Feed, Subscription};
use topics::Topics;

/// A subscription: its shard, and the version at which it began.
type Id = (ShardId, u64);

/// The feeds of the shards that are served here. Other copies neither answer nor change.
pub(crate) struct Feeds {
    copies: BTreeMap<ShardId, Feed>,
    topics: Topics,
    totals: Totals,
    /// Rows that the present command has appended.
    appended: usize,
    shared: Arc<MemberShared>,
}

/// The sizes of all queues.
#[derive(Default)]
struct Totals {
    /// Each subscription that has entries, by their bytes.
    sizes: BTreeSet<(u64, Id)>,
    bytes: u64,
}

impl Totals {
    fn add(&mut self, id: Id, subscription: &Subscription) {
        if let bytes @ 1.. = subscription.queue.bytes() {
            self.sizes.insert((bytes, id));
            self.bytes += bytes;
        }
    }

    fn remove(&mut self, id: Id, subscription: &Subscription) {
        if let bytes @ 1.. = subscription.queue.bytes() {
            self.sizes.remove(&(bytes, id));
            self.bytes -= bytes;
        }
    }

    /// Changes a subscription that exists, and counts it anew.
    fn change<T>(
        &mut self,
        copies: &mut BTreeMap<ShardId, Feed>,
        id: Id,
        change: impl FnOnce(&mut Subscription) -> T,
    ) -> T {
        let feed = copies.get_mut(&id.0);
        let found = feed.and_then(|feed| feed.get_mut(id.1));
        let subscription = found.expect("it was found before");
        self.remove(id, subscription);
        let changed = change(subscription);
        self.add(id, subscription);
        changed
    }
}

impl Feeds {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Feeds {
        Feeds {
            copies: BTreeMap::new(),
            topics: Topics::default(),
            totals: Totals::default(),
            appended: 0,
            shared,
        }
    }

    /// Forgets all feeds, before they are read anew.
    pub(crate) fn clear(&mut self) {
        *self = Feeds::new(self.shared.clone());
    }

    /// Whether the totals are those of the queues, and only served shards have feeds here.
    pub(crate) fn add_up(&self, shards: &Shards) -> bool {
        let mut sum = Totals::default();
        for (shard, feed) in &self.copies {
            (feed.subscriptions.iter()).for_each(|one| sum.add((*shard, one.since()), one));
        }
        (sum.bytes, &sum.sizes) == (self.totals.bytes, &self.totals.sizes)
            && self.copies.keys().all(|shard| shards.serves(*shard))
    }

    /// An empty report about a shard.
    pub(crate) fn report(&self, shard: ShardId) -> Report<'_> {
        Report {
            heat: Some(&self.shared.heat),
            ..Report::new(self.copies.get(&shard), &self.topics)
        }
    }

    fn pause(&self, shard: ShardId) -> Pause {
        self.copies
            .get(&shard)
            .map_or_else(Pause::default, |feed| feed.pause)
    }

    /// The limit of a database in a shard that is served here.
    pub(crate) fn limit(&self, shard: ShardId, database: u8) -> Limit {
        let found = self
            .copies
            .get(&shard)
            .and_then(|feed| feed.limits.get(&database));
        found.copied().unwrap_or_default()
    }

    fn feed(&mut self, shard: ShardId) -> &mut Feed {
        self.copies.get_mut(&shard).expect("it has a subscription")
    }

    /// Changes a subscription that exists.
    fn change<T>(&mut self, id: Id, change: impl FnOnce(&mut Subscription) -> T) -> T {
        self.totals.change(&mut self.copies, id, change)
    }

    /// Reads the feed of a shard that is served, or forgets that of one that is not.
    pub(crate) fn follow_shard(
        &mut self,
        shards: &mut Shards,
        rows: &Rows,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let (copies, topics, totals) = (&mut self.copies, &mut self.topics, &mut self.totals);
        let row = &shards[shard];
        if !row.accepts() {
            for gone in copies
                .remove(&shard)
                .into_iter()
                .flat_map(|of| of.subscriptions)
            {
                totals.remove((shard, gone.since()), &gone);
                topics.release(&gone.held);
                self.shared.topic_notifier().notify(gone.topic());
            }
        } else if shards.level() >= FEEDS
            && !copies.contains_key(&shard)
            && let Some(feed) = Feed::load(rows, shard, row.incarnation, topics)?
        {
            for subscription in &feed.subscriptions {
                world::mark!("feed: a subscription is read from its rows");
                totals.add((shard, subscription.since()), subscription);
                self.shared.topic_notifier().notify(subscription.topic());
            }
            for (database, limit) in &feed.limits {
                self.shared.limits().raise(*database, *limit);
            }
            copies.insert(shard, feed);
        }
        shards.set_paused(shard, self.pause(shard).lasts());
        Ok(())
    }

    /// Appends the entries of a report, at a time of the shard's copy.
    pub(crate) fn announce(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        now_ms: u64,
        entries: Vec<Addressed>,
    ) -> Result<(), StoreError> {
        for (readers, entry, grown) in entries {
            world::mark!("feed: an event is stored");
            let pieces = pieces(&entry);
            for since in readers {
                self.appended += pieces.len();
                self.totals
                    .change(&mut self.copies, (shard, since), |subscription| {
                        self.shared.topic_notifier().notify(subscription.topic());
                        subscription.held.append(shard, subscription.queue.end());
                        subscription
                            .queue
                            .push(rows, &pieces, grown.as_ref(), now_ms)
                    })?;
            }
        }
        Ok(())
    }
}
