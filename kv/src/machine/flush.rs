//! Deletes all keys of a shard in one command, from level 3 on.
//!
//! The copy begins a new generation of keys, and the store drops the rows of the old one unread.
//! Sessions, loaded scripts and the counter of versions continue. A move in rounds begins anew.

use super::ledger::Ledger;
use super::pages::Pages;
use super::rounds::replace;
use super::state::{Counters, Row, Tombstone};
use super::{KvMachine, absence, keys, value};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::Op;
use kv_client::slot;
use kv_redis::{Reply, Write, database};
use raft::LogPosition;
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Carries out a flush of a shard that is served here.
    pub(super) fn flush_for(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        op: &Op,
    ) -> Result<Reply, StoreError> {
        let here = &self.shards[&shard];
        let others = Ledger(shard, here.row.incarnation).databases(rows)?;
        let has_first = here.counters.keys > others.iter().map(|(_, (keys, _))| keys).sum();
        let mut used = others
            .iter()
            .map(|(database, _)| *database)
            .chain(has_first.then_some(0));
        if let Op::Redis(kv_redis::Op::Write(Write::FlushDatabase(only))) = op
            && used.any(|used| used != *only && used != database::CODE)
        {
            return Ok(Reply::Integer(0));
        }
        self.flush(rows, at, shard, has_first).map(|()| Reply::ok())
    }

    /// `is_seen`: it deletes keys of database 0, which may be watched.
    fn flush(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        is_seen: bool,
    ) -> Result<(), StoreError> {
        let here = self.shards.get_mut(&shard);
        let Some(here) = here.filter(|here| here.counters.keys > 0) else {
            return Ok(());
        };
        let (old, before) = (here.row.generation(), here.counters);
        here.row.flushed = Some(keys::generation(at.index));
        here.counters = Counters::empty(self.meta.level);
        here.counters.more.created = before.more.created;
        let ledger = Ledger(shard, here.row.incarnation);
        ledger.clear(rows)?;
        keep_libraries(
            rows,
            ledger,
            [old, here.row.generation()],
            &mut here.counters,
        )?;
        self.wakeup.waits().ring_all();
        rows.put(&keys::shard(shard), &here.row.to_row())?;
        rows.put(&keys::counters(shard), &here.counters.to_row())?;
        // A key that was absent when it was watched, and is deleted here, was created since.
        let copy = (shard, here.row.incarnation);
        absence::deleted(rows, copy, absence::ALL_KEYS, before.more.created)?;
        self.bury(rows, shard, old, before.bytes)?;
        self.sweep(rows, shard, old)?;
        self.wakeup.changed();
        let ((first, last), mut report) = (
            slot::slots(shard, self.total_shards()),
            self.feeds.report(shard),
        );
        if is_seen {
            report.flushed(first..=last, self.shards[&shard].row.change(at.index));
        }
        self.announce(rows, (shard, at.time_ms), report.entries)
    }

    /// Notes that the rows under a prefix are to be deleted. They have `bytes` of keys and values.
    pub(super) fn bury(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        number: u64,
        bytes: u64,
    ) -> Result<(), StoreError> {
        // The first generation of a copy may be noted already.
        let dead: &mut Tombstone = self.dead.entry((shard, number)).or_default();
        dead.bytes += bytes;
        dead.swept = Bytes::new();
        rows.put(&keys::dead(shard, number), &dead.to_row())
    }
}

/// Copies the loaded scripts and functions, whose size has a limit, into a new generation.
fn keep_libraries(
    rows: &mut Rows,
    ledger @ Ledger(shard, _): Ledger,
    [old, new]: [u64; 2],
    counters: &mut Counters,
) -> Result<(), StoreError> {
    for name in database::LIBRARIES {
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
            Pages(shard, old).range(rows, collection, 0..=u64::MAX, (usize::MAX, usize::MAX))?;
        let pages = pages.into_iter().map(|(number, page)| (number, Some(page)));
        Pages(shard, new).store(rows, collection, pages.collect(), counters)?;
        replace(rows, &keys::data(shard, new, &key), Some(row), counters)?;
        ledger.count(rows, &key, [None, Some(head.deadline.is_some())])?;
    }
    Ok(())
}
