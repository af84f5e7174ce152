//! Feeds: what a shard keeps for watchers and subscribers. `kv/docs/watch.md` has the reasons.
//!
//! Each topic that somebody reads has a subscription, with a queue of numbered rows. The command
//! that makes a change appends them, and moves and snapshots carry them like any row.
//!
//! ```text
//!            Join            no renewal               its rows are trimmed
//!   none ──────────▶ open ───────────────▶ lapsed ─────────────────────────▶ none
//! ```

pub(crate) mod bells;
mod calls;
mod queue;
mod report;
pub(super) mod table;
mod trim;

pub(super) use report::Hearers;
pub use report::Report;
pub use trim::{MAX_BYTES, Summary};

use super::KvMachine;
use ctrler_client::config::ShardId;
use raft::store::{Rows, StoreError};
use report::Addressed;
use std::collections::{BTreeMap, BTreeSet};
use table::{Feed, Subscription};

/// A subscription: its shard, and the version at which it began.
type Id = (ShardId, u64);

/// The feeds of the shards that are served here. Other copies neither answer nor change.
#[derive(Default)]
pub(super) struct Feeds {
    shards: BTreeMap<ShardId, Feed>,
    totals: Totals,
    /// Rows that the present command has appended.
    appended: usize,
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
}

impl Feeds {
    /// An empty report about a shard.
    pub(super) fn report(&self, shard: ShardId) -> Report<'_> {
        Report::new(self.shards.get(&shard))
    }

    fn feed(&mut self, shard: ShardId) -> &mut Feed {
        self.shards.get_mut(&shard).expect("it has a subscription")
    }

    /// Changes a subscription that exists.
    fn change<T>(&mut self, id: Id, change: impl FnOnce(&mut Subscription) -> T) -> T {
        let feed = self.shards.get_mut(&id.0);
        let found = feed.and_then(|feed| feed.subscriptions.get_mut(&id.1));
        let subscription = found.expect("it was found before");
        self.totals.remove(id, subscription);
        let changed = change(subscription);
        self.totals.add(id, subscription);
        changed
    }
}

impl KvMachine {
    /// Reads the feed of a shard that is served, or forgets that of one that is not.
    pub(super) fn follow_shard(&mut self, rows: &Rows, shard: ShardId) -> Result<(), StoreError> {
        let Feeds { shards, totals, .. } = &mut self.feeds;
        let row = &self.shards[&shard].row;
        if !row.accepts() {
            for (since, gone) in shards
                .remove(&shard)
                .into_iter()
                .flat_map(|of| of.subscriptions)
            {
                totals.remove((shard, since), &gone);
                self.wakeup.bells().ring(&gone.lease.topic);
            }
        } else if self.meta.level >= 3
            && !shards.contains_key(&shard)
            && let Some(feed) = Feed::load(rows, shard, row.incarnation)?
        {
            for (since, subscription) in &feed.subscriptions {
                world::mark!("feed: a subscription is read from its rows");
                totals.add((shard, *since), subscription);
                self.wakeup.bells().ring(&subscription.lease.topic);
            }
            shards.insert(shard, feed);
        }
        Ok(())
    }

    /// Appends the entries of a report, at a time of the shard's copy.
    pub(super) fn announce(
        &mut self,
        rows: &mut Rows,
        (shard, now_ms): (ShardId, u64),
        entries: Vec<Addressed>,
    ) -> Result<(), StoreError> {
        for (readers, entry) in entries {
            let pieces = queue::pieces(&entry, now_ms);
            for since in readers {
                self.feeds.appended += pieces.len();
                self.feeds.change((shard, since), |subscription| {
                    self.wakeup.bells().ring(&subscription.lease.topic);
                    subscription.queue.push(rows, &pieces, now_ms)
                })?;
            }
        }
        Ok(())
    }
}
