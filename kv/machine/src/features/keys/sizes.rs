//! Stores the size of a shard once for all writes of an entry.
//!
//! The quota counts the bytes of all rows, and the length of the row with a size depends on its
//! numbers. So the sizes are also stored before the quota judges a write that might not fit. Every
//! decision is then the same as if each write had stored the size of its shard.

use super::Keys;
use crate::formats::keys;
use ctrler_client::config::ShardId;
use raft::store::{Rows, StoreError};

/// Most bytes by which the row with the size of a shard makes the state grow.
const SIZE_ROW: u64 = 128;

/// The shards whose sizes may differ from their rows, in their order. Between entries there are
/// none.
#[derive(Default)]
pub(super) struct Unstored(Vec<ShardId>);

impl Unstored {
    pub(super) fn insert(&mut self, shard: ShardId) {
        if let Err(at) = self.0.binary_search(&shard) {
            self.0.insert(at, shard);
        }
    }
}

impl Keys {
    /// Stores the sizes that writes have changed.
    pub(crate) fn store_sizes(&mut self, rows: &mut Rows) -> Result<(), StoreError> {
        while let Some(shard) = self.unstored.0.pop() {
            let (key, counters) = (keys::counters(shard), self.counters(shard));
            counters.with_row(|row| rows.put_hot(&key, row))?;
        }
        Ok(())
    }

    /// Most bytes that [`Keys::store_sizes`] adds.
    pub(crate) fn unstored_bytes(&self) -> u64 {
        self.unstored.0.len() as u64 * SIZE_ROW
    }
}
