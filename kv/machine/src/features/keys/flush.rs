//! Deletes all keys of a shard in one command, from level 3 on.
//!
//! The copy begins a new generation of keys, and the store drops the rows of the old one unread.
//! Sessions, loaded scripts and the counter of versions continue. A move in copy passes begins
//! anew.

use super::Keys;
use crate::features::feeds::Feeds;
use crate::features::shards::Shards;
use crate::features::tombstones::Tombstones;
use crate::formats::chunk::replace;
use crate::formats::ledger::Ledger;
use crate::formats::pages::Pages;
use crate::formats::state::Counters;
use crate::formats::{absence, keys, value};
use ctrler_client::config::ShardId;
use kv_redis::level::SEARCH_INDEXES;
use kv_redis::{Reply, Write, database};
use kv_wire::api::Op;
use kv_wire::slot;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

impl Keys {
    /// Executes a flush of a shard that is served here.
    pub(crate) fn flush_for(
        &mut self,
        shards: &mut Shards,
        tombstones: &mut Tombstones,
        feeds: &mut Feeds,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        op: &Op,
    ) -> Result<Reply, StoreError> {
        let only = match op {
            Op::Redis(kv_redis::Op::Write(Write::FlushDatabase(only))) => Some(*only),
            _ => None,
        };
        let here = &shards[shard];
        let target = shards.target(shard, here, at.time_ms, 0);
        self.returns.flush(rows, &target, only)?;
        let others = Ledger(shard, here.incarnation).databases(rows)?;
        let has_first = self.counters(shard).keys > others.iter().map(|(_, (keys, _))| keys).sum();
        let mut used = others
            .iter()
            .map(|(database, _)| *database)
            .chain(has_first.then_some(0));
        if only.is_some_and(|only| used.any(|used| used != only && used != database::CODE)) {
            return Ok(Reply::Integer(0));
        }
        self.flush(shards, tombstones, feeds, rows, at, shard, has_first)
            .map(|()| Reply::ok())
    }

    /// `is_seen`: it deletes keys of database 0, which may be watched.
    fn flush(
        &mut self,
        shards: &mut Shards,
        tombstones: &mut Tombstones,
        feeds: &mut Feeds,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        is_seen: bool,
    ) -> Result<(), StoreError> {
        let before = self.counters(shard);
        if before.keys == 0 {
            return Ok(());
        }
        world::mark!("flush: a shard is emptied");
        world::show!(&kv_wire::txn::Fact::Flushed(shard));
        let (level, here) = (shards.level(), shards.row_mut(shard));
        let old = here.generation();
        here.flushed = Some(keys::generation(at.index));
        let counters = self.counters_mut(shard);
        *counters = Counters::empty(level);
        counters.more.created = before.more.created;
        let ledger = Ledger(shard, here.incarnation);
        ledger.clear(rows)?;
        keep_libraries(rows, level, ledger, [old, here.generation()], counters)?;
        self.shared.awaited().notify_all_changed();
        shards.put_again(rows, shard)?;
        self.put_counters(rows, shard)?;
        // A key that was absent when it was watched, and is deleted here, was created since.
        let incarnation = shards[shard].incarnation;
        absence::deleted(
            rows,
            shard,
            incarnation,
            absence::ALL_KEYS,
            before.more.created,
        )?;
        tombstones.bury(rows, shard, old, before.bytes)?;
        tombstones.sweep(shards, rows, shard, old)?;
        self.shared.changed();
        let ((first, last), mut report) = (slot::slots(shard, shards.total()), feeds.report(shard));
        report.touched(None);
        if is_seen {
            report.flushed(first..=last, shards[shard].change(at.index));
        }
        feeds.announce(rows, shard, at.time_ms, report.entries)
    }
}

/// Copies the loaded scripts and functions, and from level 5 on the catalogue of indexes, into a
/// new generation. Their sizes have limits.
fn keep_libraries(
    rows: &mut Rows,
    level: u32,
    ledger @ Ledger(shard, _): Ledger,
    [old, new]: [u64; 2],
    counters: &mut Counters,
) -> Result<(), StoreError> {
    let catalogue = (level >= SEARCH_INDEXES).then_some(database::INDEXES);
    for name in database::LIBRARIES.into_iter().chain(catalogue) {
        let key = database::key(database::CODE, &name.into());
        let Some(row) = rows.get(&keys::data(shard, old, &key))? else {
            continue;
        };
        let head = value::head(rows, &row)?;
        if head.value.kind() != kv_redis::Kind::Hash {
            continue;
        }
        let collection = head.value.paged().unwrap_or(0);
        let pages =
            Pages(shard, old).range(rows, collection, 0..=u64::MAX, usize::MAX, usize::MAX)?;
        let pages = pages.into_iter().map(|(number, page)| (number, Some(page)));
        Pages(shard, new).store(rows, collection, pages.collect(), counters)?;
        replace(rows, &keys::data(shard, new, &key), Some(row), counters)?;
        ledger.count(rows, &key, [None, Some(head.deadline.is_some())])?;
    }
    Ok(())
}
