//! The copy of a shard that a command works on, and the keys of its rows.

use super::ledger::Ledger;
use super::lists::{Lists, bit};
use super::pages::Pages;
use super::{keys, value};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::level::DATABASE_LISTS;
use kv_redis::{Now, database};
use kv_thresholds::Threshold;
use raft::store::{Key, Rows, StoreError};

/// What a command works on: a copy of a shard, at a position of the log.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The shard.
    pub shard: ShardId,
    /// The configuration with which the copy came to this group.
    pub incarnation: ConfigNum,
    /// The number in the prefix of its keys.
    pub generation: u64,
    /// The version that changed keys get. For a read: the highest with which a key was created.
    pub change: u64,
    /// Log time and wall-clock time.
    pub now: Now,
    /// The feature level of the group.
    pub level: u32,
}

impl Target {
    /// Shows the simulation that a key changes. If it `lasts`, it exists and has no deadline.
    #[inline]
    pub(crate) fn show_change(&self, key: &[u8], lasts: bool) {
        let key = || bytes::Bytes::copy_from_slice(key);
        world::show!(&kv_wire::txn::Fact::Changed(
            self.shard,
            key(),
            self.change,
            lasts
        ));
    }

    pub(crate) fn pages(&self) -> Pages {
        Pages(self.shard, self.generation)
    }

    pub(crate) fn ledger(&self) -> Ledger {
        Ledger(self.shard, self.incarnation)
    }

    pub(crate) fn lists(&self) -> Lists {
        Lists(self.shard, self.generation)
    }

    /// Counts the change of a key, in a shard of so many `keys`. Before and after it: whether it
    /// has a deadline, if it has a row.
    pub(crate) fn count(
        &self,
        rows: &mut Rows,
        key: &[u8],
        keys: u64,
        change @ [before, after]: [Option<bool>; 2],
    ) -> Result<(), StoreError> {
        if self.level >= DATABASE_LISTS && before.is_some() != after.is_some() {
            let (database, is_large) = (database::of(key), keys > Threshold::ScanKeys.get() as u64);
            // The first key of a database is all that its list needs.
            if (1..database::COUNT).contains(&database)
                && is_large
                && self.ledger().keys_of(rows, database)? == 0
            {
                let mut listed = self.lists().listed(rows)?;
                listed.complete |= bit(database);
                self.lists().put(rows, listed)?;
            }
            self.lists().count(rows, key, after.is_some(), is_large)?;
        }
        self.ledger().count(rows, key, change)
    }

    pub(crate) fn data(&self, key: &[u8]) -> Key {
        keys::data(self.shard, self.generation, key)
    }

    pub(crate) fn piece(&self, key: &[u8], number: u32) -> Vec<u8> {
        keys::piece(self.shard, self.generation, key, number)
    }

    /// Reads a piece of a value of `len` bytes from its row.
    pub(crate) fn stored_piece(
        &self,
        rows: &Rows,
        key: &[u8],
        number: u32,
        len: usize,
    ) -> Result<Bytes, StoreError> {
        value::piece(rows, self.shard, self.generation, key, number, len)
    }
}
