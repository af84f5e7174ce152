//! The size limits of one transaction.
//!
//! A transaction that fits into one log entry has fixed limits. Those of a larger one depend on its
//! coordinator's memory, so only the coordinator checks them: members with different amounts of
//! memory would diverge. [`Size`] tells which case a write is.
//!
//! *Work* is a budget for computation, in units of about one copied byte. A computation is *heavy*
//! if it takes more than some milliseconds, so that a coordinator does it and not a member.

use crate::op::{MAX_BATCH, MAX_VALUE, Op, check_key};
use crate::op::{MAX_BATCH_BYTES, MAX_FOUND_BYTES, MAX_LARGE_BYTES, MAX_LARGE_KEYS};
use kv_thresholds::Threshold;

/// Most keys of one log entry.
pub const MAX_KEYS: usize = 16 << 10;
/// Most shards that one log entry locks or empties. Below feature level 4 this also limits a whole
/// transaction.
pub const MAX_SHARDS: usize = 256;
/// A transaction with more keys than this needs admission: it waits until its coordinator runs only
/// a few such transactions.
pub const UNADMITTED_KEYS: usize = 256;
/// The memory per request from which on a coordinator has the full limits.
const AMPLE: usize = 512 << 20;
/// The work budget of a heavy computation with the least memory. It takes some seconds.
const MIN_HEAVY_WORK: u64 = 3 << 30;
/// The work budget of a heavy computation with [`AMPLE`] memory.
const MAX_HEAVY_WORK: u64 = 8 << 30;

/// The size limits of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Most keys, and most commands.
    pub keys: usize,
    /// Most bytes of the changes, and separately of the replies.
    pub bytes: usize,
    /// Most bytes of the strings that the transaction reads or builds.
    pub read: usize,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity::ENTRY
    }
}

impl Capacity {
    /// The limits of one log entry, and of all transactions below feature level 4.
    pub const ENTRY: Capacity = Capacity {
        keys: MAX_KEYS,
        bytes: MAX_BATCH_BYTES,
        read: MAX_FOUND_BYTES,
    };
    /// The limits of a coordinator with ample memory.
    pub const FULL: Capacity = Capacity {
        keys: MAX_LARGE_KEYS,
        bytes: MAX_LARGE_BYTES,
        read: AMPLE,
    };

    /// The limits of a server that has `memory` bytes for one request. They grow in proportion to
    /// that, between [`Capacity::ENTRY`] and [`Capacity::FULL`].
    pub fn of(memory: usize) -> Capacity {
        let part = |full: usize| (full as u64 * memory.min(AMPLE) as u64 / AMPLE as u64) as usize;
        Capacity {
            keys: part(Capacity::FULL.keys).max(Capacity::ENTRY.keys),
            bytes: part(Capacity::FULL.bytes).max(Capacity::ENTRY.bytes),
            read: part(Capacity::FULL.read).max(Capacity::ENTRY.read),
        }
    }

    /// Most bytes of pages, the nodes of collections, that a computation may fetch.
    pub fn fetched(self) -> usize {
        self.read.max(2 * MAX_FOUND_BYTES)
    }

    /// The [work](kv_redis::Keyspace::spend) budget of a heavy computation, without the allowance
    /// for its arguments.
    pub fn work(self) -> u64 {
        (MAX_HEAVY_WORK / AMPLE as u64 * self.read as u64).max(MIN_HEAVY_WORK)
    }

    /// Checks the length of each key, their number, and their total bytes.
    pub(crate) fn check_keys<'a>(
        self,
        mut keys: impl Iterator<Item = &'a bytes::Bytes>,
    ) -> Result<(), String> {
        let (mut count, mut bytes) = (0, 0);
        keys.try_for_each(|key| {
            (count, bytes) = (count + 1, bytes + key.len());
            check_key(key)
        })?;
        match count <= self.keys {
            true => self.check_bytes(bytes),
            false => Err(format!(
                "{count} keys in one transaction: the limit is {}",
                self.keys
            )),
        }
    }

    /// Checks the total bytes of a transaction's keys and new values.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check_bytes(self, bytes: usize) -> Result<(), String> {
        match bytes <= self.bytes {
            true => Ok(()),
            false => Err(format!(
                "{bytes} bytes of keys and new values in one transaction: the limit is {}",
                self.bytes
            )),
        }
    }
}

/// How a write compares with one log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Size {
    /// The write suits one entry.
    Small,
    /// The write fits into one entry, but applying that would hold up all other keys of its group.
    Slow,
    /// The write does not fit into one entry.
    Large,
}

impl Size {
    /// Classifies the write that consists of `ops`.
    pub fn of(ops: &[Op]) -> Size {
        let (mut keys, mut arguments, mut bytes) = (0, 0, 0);
        for op in ops {
            if op.longest() > MAX_VALUE {
                return Size::Large;
            }
            keys += op.key_list().len();
            arguments += op.words().map_or(0, kv_redis::Words::arguments);
            bytes += op.bytes();
        }
        if keys > MAX_KEYS || bytes > MAX_BATCH_BYTES || ops.len() > MAX_BATCH {
            return Size::Large;
        }
        match are_many(keys.max(arguments / 2)) {
            true => Size::Slow,
            false => Size::Small,
        }
    }
}

/// Whether a transaction with this many keys locks them in *slices*, one log entry for each.
pub fn are_many(keys: usize) -> bool {
    keys > 2 * Threshold::SliceKeys.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_memory_lowers_no_limit_below_that_of_an_entry() {
        assert_eq!(Capacity::of(0), Capacity::ENTRY);
        assert_eq!(Capacity::of(usize::MAX), Capacity::FULL);
        assert_eq!(Capacity::of(AMPLE / 2).keys, MAX_LARGE_KEYS / 2);
    }
}
