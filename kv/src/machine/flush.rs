//! Deletes all keys of a shard in one command, from level 3 on.
//!
//! The copy begins a new generation of keys, and the store drops the rows of the old one unread.
//! Sessions and the counter of versions continue. A move in rounds begins anew.

use super::state::{Counters, Row, Tombstone};
use super::{KvMachine, absence, keys};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::slot;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Empties a shard that is served here.
    pub(super) fn flush(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let here = self.shards.get_mut(&shard);
        let Some(here) = here.filter(|here| here.counters.keys > 0) else {
            return Ok(());
        };
        let (old, before) = (here.row.generation(), here.counters);
        here.row.flushed = Some(keys::generation(at.index));
        here.counters = Counters::empty(self.meta.level);
        here.counters.more.created = before.more.created;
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
        report.flushed(first..=last, self.shards[&shard].row.change(at.index));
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
