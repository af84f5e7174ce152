//! The keys of all databases are in one order. So a database that has few of a shard's keys gets a
//! *list* of its own, and a scan of it reads no others. From level 4 on.
//!
//! Lists do not move with their shard: the new owner makes them again. A flush drops them.

use super::keys::{self, COPY_LEN, DATA, LISTED, LISTS, Place};
use super::row::{Row, row, with_plain};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::database;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Which databases have lists. Each has one bit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// Their lists have all their keys.
    pub complete: u16,
    /// Theirs have the keys before `cursor`, and those that were created since they began.
    pub(crate) growing: u16,
    pub(crate) cursor: u64,
}

row!(Listed, "the databases that have lists");

/// The bit of a database. The store's own have none.
pub(crate) fn bit(database: u8) -> u16 {
    1u16.checked_shl(database.into()).unwrap_or(0)
}

/// The lists of the generation with this shard and number.
#[derive(Clone, Copy)]
pub(crate) struct Lists(pub(crate) ShardId, pub(crate) u64);

impl Lists {
    pub(crate) fn listed(self, rows: &Rows) -> Result<Listed, StoreError> {
        let row = rows.get(&keys::numbered(self.0, self.1, LISTED, &[]))?;
        row.map_or(Ok(Listed::default()), |row| Listed::from_row(&row))
    }

    pub(crate) fn put(self, rows: &mut Rows, listed: Listed) -> Result<(), StoreError> {
        let key = keys::numbered(self.0, self.1, LISTED, &[]);
        with_plain(&listed, |row| rows.put_hot(&key, row))
    }

    /// What the rows of a list begin with. A place and a key follow, as in the rows of keys.
    pub(crate) fn prefix(self, database: u8) -> Vec<u8> {
        [&keys::copy(self.0, self.1)[..], &[LISTS, database]].concat()
    }

    fn row(self, key: &[u8]) -> Vec<u8> {
        [
            &self.prefix(database::of(key)),
            &Place::of(key).to_bytes()[..],
            key,
        ]
        .concat()
    }

    /// The row of the key that a row of a list stands for.
    pub(crate) fn data(self, listed: &[u8]) -> Bytes {
        let (copy, rest) = listed.split_at(COPY_LEN);
        [copy, &[DATA], &rest[2..]].concat().into()
    }

    pub(crate) fn add(self, rows: &mut Rows, key: &[u8]) -> Result<(), StoreError> {
        rows.put(&self.row(key), &[])
    }

    /// Takes in that a key has got its row, or else lost it. In a shard that `is_large` the row
    /// that it reads stays hot, or each such key might read a block of the disk for it.
    pub(crate) fn count(
        self,
        rows: &mut Rows,
        key: &[u8],
        exists: bool,
        is_large: bool,
    ) -> Result<(), StoreError> {
        let listed = self.listed(rows)?;
        if is_large {
            self.put(rows, listed)?;
        }
        match (
            (listed.complete | listed.growing) & bit(database::of(key)),
            exists,
        ) {
            (0, _) => Ok(()),
            (_, true) => self.add(rows, key),
            (_, false) => rows.delete(&self.row(key)).map(drop),
        }
    }
}
