//! What a shard counts once it has collections or further databases:
//!
//! | line | has |
//! |---|---|
//! | 0 | the last number that a collection was given |
//! | a database from 1 on | its keys |
//! | 128 + a database | its hashes whose fields have deadlines |
//! | 254 | the JSON documents, which only level 5 has |
//! | 255 | the values that level 3 lacks |
//!
//! A shard that has any line cannot move to a group of level 2.

use super::keys::{self, LEDGER};
use super::row::{Row, number, with_plain};
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::{EXTENDED_VALUES, JSON};
use kv_redis::{Kind, database};
use raft::store::{Key, Rows, StoreError};

/// Keys, and those of them that have a deadline.
pub(crate) type Count = (u64, u64);

/// The line of the values that are [`Newer`].
const NEWER: u8 = u8::MAX;
/// The line of the JSON documents.
const DOCUMENTS: u8 = NEWER - 1;
/// The line that counts the hashes of database 0 whose fields have deadlines.
const FIRST_TIMED: u8 = 128;
/// The line that counts the hashes of the last database whose fields have deadlines.
const LAST_TIMED: u8 = FIRST_TIMED + database::STAGED;

/// A value that level 3 lacks.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Newer {
    PagedString,
    TimedHash,
    Document,
}

impl Newer {
    pub(crate) fn of(kind: Kind, is_paged: bool, is_timed: bool) -> Option<Newer> {
        match kind {
            Kind::Json => Some(Newer::Document),
            _ => (is_paged.then_some(Newer::PagedString)).or(is_timed.then_some(Newer::TimedHash)),
        }
    }
}

/// The ledger of the copy with this shard and incarnation.
#[derive(Clone, Copy)]
pub(crate) struct Ledger(pub(crate) ShardId, pub(crate) ConfigNum);

impl Ledger {
    fn line(self, line: u8) -> Key {
        let mut row = keys::numbered(self.0, self.1, LEDGER, &[]);
        row.push(line);
        row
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
        with_plain(&next, |row| rows.put_hot(&self.line(0), row)).map(|()| next)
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
            count => with_plain(&count, |row| rows.put_hot(&line, row)),
        }
    }

    /// Counts the change of a key, with its value before and after it.
    pub(crate) fn count_newer(
        self,
        rows: &mut Rows,
        key: &[u8],
        values: [Option<Newer>; 2],
    ) -> Result<(), StoreError> {
        if values[0] == values[1] {
            return Ok(());
        }
        self.count_in(rows, NEWER, values.map(|value| value.is_some()))?;
        let are_documents = values.map(|value| value == Some(Newer::Document));
        self.count_in(rows, DOCUMENTS, are_documents)?;
        let are_timed = values.map(|value| value == Some(Newer::TimedHash));
        self.count_in(rows, FIRST_TIMED + database::of(key), are_timed)
    }

    fn count_in(self, rows: &mut Rows, line: u8, [was, is]: [bool; 2]) -> Result<(), StoreError> {
        if was == is {
            return Ok(());
        }
        self.open(rows)?;
        let line = self.line(line);
        match (number(rows, &line)? + u64::from(is)).saturating_sub(was.into()) {
            0 => rows.delete(&line).map(drop),
            count => rows.put(&line, &count.to_row()),
        }
    }

    pub(crate) fn has_newer(self, rows: &Rows) -> Result<bool, StoreError> {
        Ok(rows.get(&self.line(NEWER))?.is_some())
    }

    pub(crate) fn has_documents(self, rows: &Rows) -> Result<bool, StoreError> {
        Ok(rows.get(&self.line(DOCUMENTS))?.is_some())
    }

    /// The databases that have hashes whose fields have deadlines, with the number of those.
    pub(crate) fn timed(self, rows: &Rows) -> Result<Vec<(u8, u64)>, StoreError> {
        let mut all = Vec::new();
        if self.has_newer(rows)? {
            for line in FIRST_TIMED..=LAST_TIMED {
                all.push((line - FIRST_TIMED, number(rows, &self.line(line))?));
            }
        }
        all.retain(|(_, count)| *count > 0);
        Ok(all)
    }

    /// The keys of a database other than 0.
    pub(crate) fn keys_of(self, rows: &Rows, database: u8) -> Result<u64, StoreError> {
        let line = rows.get(&self.line(database))?;
        line.map_or(Ok(0), |row| Ok(Count::from_row(&row)?.0))
    }

    /// The databases besides 0 that have keys.
    pub(crate) fn databases(self, rows: &Rows) -> Result<Vec<(u8, Count)>, StoreError> {
        if !self.is_open(rows)? {
            return Ok(Vec::new());
        }
        // Reading a range would sort all changed rows.
        let mut all = Vec::new();
        for database in 1..=database::STAGED {
            if let Some(row) = rows.get(&self.line(database))? {
                all.push((database, Count::from_row(&row)?));
            }
        }
        Ok(all)
    }

    /// Notes that no database has keys.
    pub(crate) fn clear(self, rows: &mut Rows) -> Result<(), StoreError> {
        for (database, _) in self.timed(rows)? {
            rows.delete(&self.line(FIRST_TIMED + database))?;
        }
        for line in [DOCUMENTS, NEWER].map(|line| self.line(line)) {
            if rows.get(&line)?.is_some() {
                rows.delete(&line)?;
            }
        }
        let mut databases = self.databases(rows)?.into_iter();
        databases.try_for_each(|(database, _)| rows.delete(&self.line(database)).map(drop))
    }
}

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8], level: u32) -> bool {
    match key {
        [_, 0] => u64::from_row(value).is_ok(),
        [_, DOCUMENTS] => level >= JSON && u64::from_row(value).is_ok(),
        [_, line] if *line == NEWER || (FIRST_TIMED..=LAST_TIMED).contains(line) => {
            level >= EXTENDED_VALUES && u64::from_row(value).is_ok()
        }
        [_, 1..=database::STAGED] => Count::from_row(value).is_ok(),
        _ => false,
    }
}
