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
mod queue;
pub(crate) mod report;
mod table;
pub(crate) mod trim;

use crate::features::shards::Shards;
use crate::formats::feed::pieces;
use crate::shared::wakeup::Wakeup;
use ctrler_client::config::ShardId;
use kv_client::feed::Pause;
use kv_redis::eviction::Limit;
use raft::store::{Rows, StoreError};
use report::{Addressed, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use table::{Feed, Subscription};

/// A subscription: its shard, and the version at which it began.
type Id = (ShardId, u64);

/// The feeds of the shards that are served here. Other copies neither answer nor change.
pub(crate) struct Feeds {
    copies: BTreeMap<ShardId, Feed>,
    totals: Totals,
    /// Rows that the present command has appended.
    appended: usize,
    wakeup: Arc<Wakeup>,
}

/// The sums over all subscriptions.
#[derive(Default)]
struct Totals {
    /// Each, by the bytes of its queue.
    sizes: BTreeSet<(u64, Id)>,
    bytes: u64,
    weight: usize,
}

impl Totals {
    fn add(&mut self, id: Id, subscription: &Subscription) {
        self.sizes.insert((subscription.queue.bytes(), id));
        self.bytes += subscription.queue.bytes();
        self.weight += table::weight(&subscription.lease.topic);
    }

    fn remove(&mut self, id: Id, subscription: &Subscription) {
        self.sizes.remove(&(subscription.queue.bytes(), id));
        self.bytes -= subscription.queue.bytes();
        self.weight -= table::weight(&subscription.lease.topic);
    }

    /// Changes a subscription that exists, and counts it anew.
    fn change<T>(
        &mut self,
        copies: &mut BTreeMap<ShardId, Feed>,
        id: Id,
        change: impl FnOnce(&mut Subscription) -> T,
    ) -> T {
        let feed = copies.get_mut(&id.0);
        let found = feed.and_then(|feed| feed.subscriptions.get_mut(&id.1));
        let subscription = found.expect("it was found before");
        self.remove(id, subscription);
        let changed = change(subscription);
        self.add(id, subscription);
        changed
    }
}

impl Feeds {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Feeds {
        Feeds {
            copies: BTreeMap::new(),
            totals: Totals::default(),
            appended: 0,
            wakeup,
        }
    }

    /// Forgets all feeds, before they are read anew.
    pub(crate) fn clear(&mut self) {
        *self = Feeds::new(self.wakeup.clone());
    }

    /// An empty report about a shard.
    pub(crate) fn report(&self, shard: ShardId) -> Report<'_> {
        Report {
            heat: Some(&self.wakeup.heat),
            ..Report::new(self.copies.get(&shard))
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
        let Feeds { copies, totals, .. } = self;
        let row = &shards[shard];
        if !row.accepts() {
            for (since, gone) in copies
                .remove(&shard)
                .into_iter()
                .flat_map(|of| of.subscriptions)
            {
                totals.remove((shard, since), &gone);
                self.wakeup.bells().ring(&gone.lease.topic);
            }
        } else if shards.level() >= 3
            && !copies.contains_key(&shard)
            && let Some(feed) = Feed::load(rows, shard, row.incarnation)?
        {
            for (since, subscription) in &feed.subscriptions {
                world::mark!("feed: a subscription is read from its rows");
                totals.add((shard, *since), subscription);
                self.wakeup.bells().ring(&subscription.lease.topic);
            }
            for (database, limit) in &feed.limits {
                self.wakeup.limits().raise(*database, *limit);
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
        (shard, now_ms): (ShardId, u64),
        entries: Vec<Addressed>,
    ) -> Result<(), StoreError> {
        for (readers, entry, grown) in entries {
            world::mark!("feed: an event is stored");
            let pieces = pieces(&entry);
            for since in readers {
                self.appended += pieces.len();
                self.totals
                    .change(&mut self.copies, (shard, since), |subscription| {
                        self.wakeup.bells().ring(&subscription.lease.topic);
                        subscription
                            .queue
                            .push(rows, (&pieces, grown.as_ref()), now_ms)
                    })?;
            }
        }
        Ok(())
    }
}
