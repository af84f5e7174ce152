//! What a shard counts once it has collections or further databases. Line 0 has the last number
//! that a collection was given, and each other line the keys of that database.
//!
//! A shard that has any line cannot move to a group of level 2.

use super::keys::{self, LEDGER};
use super::row::{Row, number};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::database;
use raft::store::{Rows, StoreError};

/// Keys, and those of them that have a deadline.
pub(crate) type Count = (u64, u64);

/// The ledger of the copy with this shard and incarnation.
#[derive(Clone, Copy)]
pub(crate) struct Ledger(pub(crate) ShardId, pub(crate) ConfigNum);

impl Ledger {
    fn line(self, line: u8) -> Vec<u8> {
        [&keys::copy(self.0, self.1)[..], &[LEDGER, line]].concat()
    }

    pub(crate) fn is_open(self, rows: &Rows) -> Result<bool, StoreError> {
        Ok(rows.get(&self.line(0))?.is_some())
    }

    pub(crate) fn open(self, rows: &mut Rows) -> Result<(), StoreError> {
        match self.is_open(rows)? {
            true => Ok(()),
            false => rows.put_hot(&self.line(0), &0u64.to_row()),
        }
    }

    /// A number that the shard has never given, from 1 on.
    pub(crate) fn next_number(self, rows: &mut Rows) -> Result<u64, StoreError> {
        let next = number(rows, &self.line(0))? + 1;
        rows.put_hot(&self.line(0), &next.to_row()).map(|()| next)
    }

    /// Counts the change of a key. Before and after it: whether it has a deadline, if it exists.
    pub(crate) fn count(
        self,
        rows: &mut Rows,
        key: &[u8],
        [before, after]: [Option<bool>; 2],
    ) -> Result<(), StoreError> {
        let database = database::of(key);
        if database == 0 || before == after {
            return Ok(());
        }
        let line = self.line(database);
        let (keys, expiring) = match rows.get(&line)? {
            Some(row) => Count::from_row(&row)?,
            None => self.open(rows).map(|()| (0, 0))?,
        };
        let changed = |count: u64, is: fn(Option<bool>) -> bool| {
            (count + u64::from(is(after))).saturating_sub(is(before).into())
        };
        match (
            changed(keys, |key| key.is_some()),
            changed(expiring, |key| key == Some(true)),
        ) {
            (0, _) => rows.delete(&line).map(drop),
            count => rows.put_hot(&line, &count.to_row()),
        }
    }

    /// The databases besides 0 that have keys.
    pub(crate) fn databases(self, rows: &Rows) -> Result<Vec<(u8, Count)>, StoreError> {
        if !self.is_open(rows)? {
            return Ok(Vec::new());
        }
        let lines = rows.range(&self.line(1), &self.line(u8::MAX), usize::MAX, usize::MAX)?;
        lines
            .iter()
            .map(|(key, row)| Ok((key[keys::COPY_LEN + 1], Count::from_row(row)?)))
            .collect()
    }

    /// Notes that no database has keys.
    pub(crate) fn clear(self, rows: &mut Rows) -> Result<(), StoreError> {
        let mut databases = self.databases(rows)?.into_iter();
        databases.try_for_each(|(database, _)| rows.delete(&self.line(database)).map(drop))
    }
}

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8]) -> bool {
    match key {
        [_, 0] => u64::from_row(value).is_ok(),
        [_, 1..=database::STAGED] => Count::from_row(value).is_ok(),
        _ => false,
    }
}
