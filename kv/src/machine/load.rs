//! Rebuilds the fields of the machine from its rows, at a start and after a snapshot.

use super::backup::Backups;
use super::command::LEVEL;
use super::level_1::LEVEL_1;
use super::moving::Moving;
use super::state::{self, Counters, Layout, Meta, Row, Tombstone};
use super::{KvMachine, Shard, keys, quota};
use bytes::Bytes;
use kv_client::api::ShardState;
use raft::store::{Rows, StoreError};

/// Rows read at a time by [`scan`].
const LOAD_ROWS: usize = 512;

impl KvMachine {
    pub(super) fn rebuild(&mut self, rows: &Rows) -> Result<(), StoreError> {
        self.meta = match rows.get(keys::META)? {
            Some(row) => Meta::from_row(&row)?,
            None => Meta::default(),
        };
        // Before any other row is read: their formats depend on the level.
        if self.meta.uid.is_some() {
            StoreError::check_level(self.meta.level, LEVEL_1..=LEVEL)?;
        }
        self.layout = match rows.get(keys::LAYOUT)? {
            Some(row) => Layout::from_row(&row)?,
            None => Layout::default(),
        };
        self.wakeup.set_level(self.meta.level);
        self.wakeup.set_shards(self.total_shards());
        self.unix_ms = state::number(rows, keys::TIME_OF_DAY)?;
        self.backups = match rows.get(keys::BACKUPS)? {
            Some(row) => Backups::from_row(&row)?,
            None => Backups::default(),
        };
        self.space = quota::Space::load(rows)?;
        while let Some(shard) = self.txns.keys().next() {
            self.drop_txns(*shard);
        }
        self.feeds = Default::default();
        self.wakeup.waits().ring_all();
        self.shards.clear();
        self.moving = Moving::default();
        self.dead.clear();
        let (from, to) = keys::all_shards();
        for (key, value) in scan(rows, &from, &to)? {
            let Some(shard) = keys::shard_of(&key) else {
                continue;
            };
            let counters = match rows.get(&keys::counters(shard))? {
                Some(row) => Counters::from_row(&row)?,
                None => Counters::default(),
            };
            let row = self.decode_shard(rows, &value)?;
            self.moving.update(shard, Some(&row));
            let is_complete = row.state != ShardState::Arriving;
            self.shards.insert(shard, Shard::new(shard, row, counters));
            if is_complete && self.meta.level >= 3 {
                self.load_txns(rows, shard)?;
            }
            self.follow_shard(rows, shard)?;
        }
        let (from, to) = keys::all_dead();
        for (key, value) in scan(rows, &from, &to)? {
            let Some(copy) = keys::copy_of(&key) else {
                continue;
            };
            self.dead.insert(copy, Tombstone::from_row(&value)?);
        }
        self.wakeup.changed();
        Ok(())
    }
}

/// All rows of a range. For ranges that fit into memory.
pub(super) fn scan(rows: &Rows, from: &[u8], to: &[u8]) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
    let mut all: Vec<(Bytes, Bytes)> = Vec::new();
    let mut from = from.to_vec();
    loop {
        let mut found = rows.range(&from, to, LOAD_ROWS, usize::MAX)?;
        match found.last() {
            None => return Ok(all),
            Some((key, _)) => from = [&key[..], &[0]].concat(),
        }
        all.append(&mut found);
    }
}
