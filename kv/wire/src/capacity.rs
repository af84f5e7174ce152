//! The limits of one transaction. They depend on its coordinator's memory, which no member judges.

use crate::op::{MAX_BATCH, MAX_VALUE, Op, check_key};
use crate::op::{MAX_BATCH_BYTES, MAX_FOUND_BYTES, MAX_LARGE_BYTES, MAX_LARGE_KEYS};
use kv_thresholds::Threshold;

/// Most keys of one log entry.
pub const MAX_KEYS: usize = 16 << 10;
/// Most shards that one step locks or flushes, and those of a transaction below feature level 4.
pub const MAX_SHARDS: usize = 256;
/// A transaction with more keys waits until its client runs only a few like it.
pub const UNADMITTED_KEYS: usize = 256;
/// The memory for one request with which a coordinator has the full limits.
const AMPLE: usize = 512 << 20;
/// The work of a heavy computation, with the least memory and with that: some seconds.
const WORK: (u64, u64) = (3 << 30, 8 << 30);

/// What one transaction may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Keys, and commands.
    pub keys: usize,
    /// Bytes of its changes, and those of its replies.
    pub bytes: usize,
    /// Bytes of the strings that it reads or makes.
    pub read: usize,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity::ENTRY
    }
}

impl Capacity {
    /// That of one log entry, and of all transactions below feature level 4.
    pub const ENTRY: Capacity = Capacity {
        keys: MAX_KEYS,
        bytes: MAX_BATCH_BYTES,
        read: MAX_FOUND_BYTES,
    };
    /// That of a coordinator with ample memory.
    pub const FULL: Capacity = Capacity {
        keys: MAX_LARGE_KEYS,
        bytes: MAX_LARGE_BYTES,
        read: AMPLE,
    };

    /// That of a server which has `memory` bytes for one request.
    pub fn of(memory: usize) -> Capacity {
        let part = |full: usize| (full as u64 * memory.min(AMPLE) as u64 / AMPLE as u64) as usize;
        Capacity {
            keys: part(Capacity::FULL.keys).max(Capacity::ENTRY.keys),
            bytes: part(Capacity::FULL.bytes).max(Capacity::ENTRY.bytes),
            read: part(Capacity::FULL.read).max(Capacity::ENTRY.read),
        }
    }

    /// Bytes of the pages that a computation may fetch.
    pub fn fetched(self) -> usize {
        self.read.max(2 * MAX_FOUND_BYTES)
    }

    /// The [work](kv_redis::Keyspace::spend) of a heavy computation, besides that for its input.
    pub fn work(self) -> u64 {
        (WORK.1 / AMPLE as u64 * self.read as u64).max(WORK.0)
    }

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

    /// The limit of its changes.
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
    /// It is for one.
    Small,
    /// It fits into one, for which all other keys of its group would wait.
    Slow,
    /// It fits into none.
    Large,
}

impl Size {
    /// That of these operations.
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

/// Whether so many keys are locked in slices.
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
