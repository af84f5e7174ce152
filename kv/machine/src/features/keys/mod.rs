//! The keys of clients: reads and writes, scans, expiry and flushes.
//!
//! Commands see them through [`view::View`] and [`changes::Changes`]. Both implement the traits of
//! the crate `kv_redis` on the rows of one copy of a shard, within limits. A key whose deadline has
//! passed does not exist for them, even if its rows do.

pub(crate) mod budget;
pub(crate) mod changes;
mod cuts;
mod eviction;
mod expiry;
mod flush;
mod front;
pub(crate) mod listing;
mod lists;
mod paged;
pub(crate) mod peeked;
pub(crate) mod plain;
pub(crate) mod read_ahead;
pub(crate) mod reading;
pub(crate) mod returns;
mod sizes;
mod storing;
mod touched;
mod usage;
pub(crate) mod view;
pub(crate) mod write;

use crate::features::by_shard::ByShard;
use crate::features::feeds::Feeds;
use crate::features::feeds::report::Report;
use crate::formats::keys;
use crate::formats::row::Row;
use crate::formats::state::Counters;
use crate::formats::target::Target;
use crate::shared::member_shared::MemberShared;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use eviction::Weight;
use front::Front;
use raft::store::{Rows, StoreError};
use returns::Returns;
use sizes::Unstored;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use usage::Usage;

/// The keys of the shards that are not Absent.
pub(crate) struct Keys {
    copies: ByShard<KeySummary>,
    unstored: Unstored,
    /// Where the row of a plain `SET` is put together.
    pub(crate) row: Vec<u8>,
    /// Whether any shard has an index.
    pub(crate) is_indexed: bool,
    /// If so, the hashes and JSON documents that the present entry has changed.
    pub(crate) rewritten: Vec<Rewritten>,
    pub(crate) returns: Returns,
    /// No result depends on it, so members may differ.
    usage: RefCell<Usage>,
    shared: Arc<MemberShared>,
}

/// A key that has held a hash or a JSON document before its change, or does so now.
pub(crate) struct Rewritten {
    pub(crate) shard: ShardId,
    pub(crate) key: Bytes,
    /// Only its rows are deleted, after its own deadline.
    pub(crate) has_expired: bool,
}

/// What is known of the keys of one copy without reading them.
struct KeySummary {
    counters: Counters,
    /// False once the index of deadlines was found empty, until a key gets a deadline. The leader
    /// asks for the next one every second, and reading a range sorts all changed rows.
    may_expire: Cell<bool>,
    /// The copy's time at which graves were last checked. Only a leader's choice depends on it.
    reaped_ms: u64,
    /// Where the two indices of deadlines begin: the one in log time, and the one of wall-clock
    /// times.
    fronts: [Front; 2],
    /// Where the graves begin: no collection with a lower number has one.
    first_grave: Cell<u64>,
    /// Of the databases that evict. Only a leader's choice depends on them.
    weights: RefCell<BTreeMap<u8, Weight>>,
}

impl KeySummary {
    fn front(&self, index: u8) -> &Front {
        &self.fronts[usize::from(index == keys::DATES)]
    }

    fn admit_graves(&mut self, report: &Report<'_>) {
        let first = self.first_grave.get_mut();
        *first = report.lowest_grave.map_or(*first, |low| low.min(*first));
    }
}

impl Keys {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Keys {
        Keys {
            copies: ByShard::default(),
            unstored: Unstored::default(),
            row: Vec::new(),
            is_indexed: false,
            rewritten: Vec::new(),
            returns: Returns::default(),
            usage: RefCell::default(),
            shared,
        }
    }

    /// Forgets all copies, before they are read anew. Blocked commands check their keys again.
    pub(crate) fn clear(&mut self) {
        self.shared.awaited().notify_all_changed();
        self.copies.clear();
        self.returns = Returns::default();
    }

    /// Reads the size of a copy from its row.
    pub(crate) fn load(&mut self, rows: &Rows, shard: ShardId) -> Result<(), StoreError> {
        let counters = match rows.get(&keys::counters(shard))? {
            Some(row) => Counters::from_row(&row)?,
            None => Counters::default(),
        };
        self.insert(shard, counters);
        Ok(())
    }

    /// Begins a copy with this size. The caller stores it.
    pub(crate) fn insert(&mut self, shard: ShardId, counters: Counters) {
        let summary = KeySummary {
            counters,
            may_expire: Cell::new(true),
            reaped_ms: 0,
            fronts: Default::default(),
            first_grave: Cell::default(),
            weights: RefCell::default(),
        };
        self.copies.insert(shard, summary);
    }

    /// Forgets a copy that is given up. The caller buries its keys.
    pub(crate) fn remove(&mut self, rows: &mut Rows, shard: ShardId) -> Result<(), StoreError> {
        self.copies.remove(&shard);
        self.returns.forget(shard);
        rows.delete(&keys::counters(shard)).map(drop)
    }

    /// The size of a shard. An Absent one has no keys.
    pub(crate) fn counters(&self, shard: ShardId) -> Counters {
        self.copies
            .get(&shard)
            .map(|summary| summary.counters)
            .unwrap_or_default()
    }

    /// The size of a shard that is here, for those who write its rows themselves. They store it.
    pub(crate) fn counters_mut(&mut self, shard: ShardId) -> &mut Counters {
        let summary = self.summary_mut(shard);
        (summary.fronts, summary.first_grave, summary.weights) = Default::default();
        &mut summary.counters
    }

    /// Stores the size of a shard.
    pub(crate) fn put_counters(&self, rows: &mut Rows, shard: ShardId) -> Result<(), StoreError> {
        rows.put(&keys::counters(shard), &self.counters(shard).to_row())
    }

    fn summary_mut(&mut self, shard: ShardId) -> &mut KeySummary {
        self.copies.get_mut(&shard).expect("ownership was judged")
    }

    fn note_rewritten(&mut self, is_document: bool, shard: ShardId, key: &[u8], has_expired: bool) {
        if is_document && self.is_indexed {
            let key = Bytes::copy_from_slice(key);
            self.rewritten.push(Rewritten {
                shard,
                key,
                has_expired,
            });
        }
    }

    /// Changes keys of a served shard, stores its new size, and feeds its subscriptions. `change`
    /// also returns whether a key expires earlier than before.
    pub(crate) fn changing<T>(
        &mut self,
        feeds: &mut Feeds,
        rows: &mut Rows,
        target: Target,
        change: impl FnOnce(&mut Rows, &mut Counters, &mut Report) -> Result<(T, bool), StoreError>,
    ) -> Result<T, StoreError> {
        let changed = self.changing_unstored(feeds, rows, target, change)?;
        self.store_sizes(rows).map(|()| changed)
    }

    /// Like [`Keys::changing`], but leaves the new size to [`Keys::store_sizes`].
    fn changing_unstored<T>(
        &mut self,
        feeds: &mut Feeds,
        rows: &mut Rows,
        Target { shard, now, .. }: Target,
        change: impl FnOnce(&mut Rows, &mut Counters, &mut Report) -> Result<(T, bool), StoreError>,
    ) -> Result<T, StoreError> {
        let here = self.summary_mut(shard);
        let (before, mut report) = (here.counters, feeds.report(shard));
        let (changed, expires) = change(rows, &mut here.counters, &mut report)?;
        *here.may_expire.get_mut() |= expires;
        here.admit_graves(&report);
        let mut is_news = report.has_graves;
        for (front, earliest) in here.fronts.iter_mut().zip(report.earliest) {
            is_news |= earliest.is_some_and(|ms| front.admit(ms));
        }
        if here.counters != before {
            self.unstored.insert(shard);
        }
        self.weigh_changes(shard, &report);
        if expires && is_news {
            self.shared.expires();
        }
        for (key, is_document) in report.collections.iter() {
            self.note_rewritten(*is_document, shard, key, false);
            self.shared.awaited().notify_changed(key);
        }
        feeds.announce(rows, shard, now.log_ms, report.entries)?;
        Ok(changed)
    }
}
