//! The operations of a write, their outcomes, and the limits of one log entry.
//!
//! The Rust client and the Redis ports turn commands into [`Op`]s. [`execute`](crate::execute)
//! applies them to keys, and returns an [`Outcome`] for each.
//!
//! A *batch* here is one write: a list of operations that take effect together or not at all.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Longest key, in bytes: 64 KiB.
pub const MAX_KEY: usize = 64 << 10;
/// Longest value in one log entry, in bytes: 8 MiB. Below feature level 4 no value is longer.
pub const MAX_VALUE: usize = kv_redis::MAX_VALUE;
/// Longest value, in bytes: 128 MiB. An append that would exceed it fails.
pub const MAX_STRING: usize = kv_redis::MAX_STRING;
/// Most keys of a write that takes many log entries.
pub const MAX_LARGE_KEYS: usize = 1 << 20;
/// Most bytes of keys and values in a write that takes many log entries.
pub const MAX_LARGE_BYTES: usize = 320 << 20;
/// Most operations of a batch in one log entry.
pub const MAX_BATCH: usize = 1024;
/// Most bytes of keys and values of a batch in one log entry, including the expected values of
/// comparisons.
pub const MAX_BATCH_BYTES: usize = MAX_VALUE + MAX_KEY;
/// Most bytes of current values that one write replaces, deletes or compares, because every member
/// reads them while it applies the write. Of a long value that is appended to, only the last piece
/// counts.
pub const MAX_FOUND_BYTES: usize = 8 * MAX_VALUE;

/// One operation of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Sets the value of a key.
    Put {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Appends to the value of a key. An absent key counts as empty.
    Append {
        /// The key.
        key: Bytes,
        /// The bytes to append.
        value: Bytes,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Sets a key to `value` if its value is `expected`. `None` stands for an absent key. If the
    /// key has another value, the whole batch changes nothing.
    CompareAndSet {
        /// The key.
        key: Bytes,
        /// The value that the key must have. `None` means that it must be absent.
        expected: Option<Bytes>,
        /// The new value. `None` deletes the key.
        value: Option<Bytes>,
    },
    /// A Redis command. An error is a reply like any other: the write's other operations still take
    /// effect.
    Redis(kv_redis::Op),
    /// Asserts the version of a key, and changes nothing. If the key has changed, the whole write
    /// does nothing.
    Expect {
        /// The key.
        key: Bytes,
        /// The version of the key's last change, or the number that [`kv_redis::Read::Watch`] has
        /// returned for it. `None` means that the key must be absent.
        version: Option<u64>,
    },
}

impl Op {
    /// Whether the operation may make the stored data grow. A server with a full disk refuses such
    /// operations.
    pub fn stores(&self) -> bool {
        match self {
            Op::Put { .. } | Op::Append { .. } => true,
            Op::CompareAndSet { value, .. } => value.is_some(),
            Op::Delete { .. } | Op::Expect { .. } => false,
            Op::Redis(op) => op.grows(),
        }
    }

    /// The operation that deletes the keys of one database in a shard, or of all databases if
    /// `database` is `None`.
    #[doc(hidden)]
    pub fn flush(database: Option<u8>) -> Op {
        let flush_all = kv_redis::Write::Flush;
        Op::Redis(kv_redis::Op::Write(
            database.map_or(flush_all, kv_redis::Write::FlushDatabase),
        ))
    }

    /// Whether the operation is a [flush](Op::flush).
    #[doc(hidden)]
    #[inline]
    pub fn is_flush(&self) -> bool {
        matches!(self, Op::Redis(kv_redis::Op::Write(write)) if write.is_flush())
    }

    /// Whether the operation [stores](Op::stores) data that the cluster did not have. One that only
    /// moves data between keys, such as `RENAME`, may exceed the disk quota a little.
    #[doc(hidden)]
    pub fn adds(&self) -> bool {
        self.stores() && !matches!(self, Op::Redis(op) if op.only_moves())
    }

    /// The command's name and arguments, if it is logged in that form, as those on collections are.
    #[doc(hidden)]
    #[inline]
    pub fn words(&self) -> Option<&kv_redis::Words> {
        match self {
            Op::Redis(op) => op.words(),
            _ => None,
        }
    }

    /// The keys that the operation names.
    pub fn keys(&self) -> Vec<&Bytes> {
        self.key_list().into_vec()
    }

    /// Like [`Op::keys`], but allocates nothing if the keys are few.
    #[doc(hidden)]
    #[inline]
    pub fn key_list(&self) -> kv_redis::KeyList<'_> {
        match self {
            Op::Put { key, .. }
            | Op::Append { key, .. }
            | Op::Delete { key }
            | Op::CompareAndSet { key, .. }
            | Op::Expect { key, .. } => kv_redis::KeyList::from(&[key]),
            Op::Redis(op) => op.key_list(),
        }
    }

    /// The bytes of the operation's keys and values.
    #[inline]
    pub fn bytes(&self) -> usize {
        let optional = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        match self {
            Op::Put { key, value } | Op::Append { key, value } => key.len() + value.len(),
            Op::Delete { key } | Op::Expect { key, .. } => key.len(),
            Op::CompareAndSet {
                key,
                expected,
                value,
            } => key.len() + optional(expected) + optional(value),
            Op::Redis(op) => op.bytes(),
        }
    }

    /// The length of the longest value that the operation carries.
    pub(crate) fn longest(&self) -> usize {
        match self {
            Op::Put { value, .. } | Op::Append { value, .. } => value.len(),
            Op::CompareAndSet {
                expected, value, ..
            } => {
                let values = [expected, value].into_iter().flatten();
                values.map(Bytes::len).max().unwrap_or(0)
            }
            // A Redis command checks the lengths of its values itself.
            Op::Delete { .. } | Op::Expect { .. } | Op::Redis(_) => 0,
        }
    }
}

/// Checks the length of a key.
///
/// # Errors
/// The reason names the limit.
pub fn check_key(key: &[u8]) -> Result<(), String> {
    match key.len() {
        0..=MAX_KEY => Ok(()),
        len => Err(format!("a key of {len} bytes: the limit is {MAX_KEY}")),
    }
}

/// Checks the number of commands in a read, and the lengths of their keys.
///
/// # Errors
/// The reason names the limit.
pub fn check_read(reads: &[kv_redis::Read]) -> Result<(), String> {
    if reads.len() > MAX_BATCH {
        let len = reads.len();
        return Err(format!(
            "{len} commands in one read: the limit is {MAX_BATCH}"
        ));
    }
    let mut keys = reads.iter().flat_map(kv_redis::Read::key_list);
    keys.try_for_each(|key| check_key(key))
}

/// Checks the limits of a write that do not depend on the stored data.
///
/// A client checks before it sends, and every member checks when it applies the write, so a change
/// of these limits needs a new feature level. A write without operations is allowed: a client sends
/// one to use up the number of a write that its caller has given up.
///
/// # Errors
/// The reason names the limit.
pub fn check_write(ops: &[Op]) -> Result<(), String> {
    if ops.len() > MAX_BATCH {
        let len = ops.len();
        return Err(format!(
            "{len} operations in one batch: the limit is {MAX_BATCH}"
        ));
    }
    for op in ops {
        match op {
            Op::Redis(kv_redis::Op::Read(kv_redis::Read::Sizes)) => {
                return Err("the sizes of shards cannot be read in a write".into());
            }
            _ if ops.len() > 1 && op.is_flush() => {
                return Err("a flush must be the only operation of its write".into());
            }
            _ => {}
        }
        op.key_list()
            .into_iter()
            .try_for_each(|key| check_key(key))?;
        let value = op.longest();
        if value > MAX_VALUE {
            return Err(format!(
                "a value of {value} bytes: the limit is {MAX_VALUE}"
            ));
        }
    }
    // A comparison carries two values, which together can exceed a frame or a log entry.
    let total: usize = ops.iter().map(Op::bytes).sum();
    if total > MAX_BATCH_BYTES {
        return Err(format!(
            "{total} bytes in one write: the limit is {MAX_BATCH_BYTES}"
        ));
    }
    Ok(())
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Put or Append succeeded.
    Written {
        /// The new length of the value in bytes.
        len: u64,
    },
    /// Delete succeeded.
    Deleted {
        /// False when there was no such key.
        existed: bool,
    },
    /// CompareAndSet found the expected value, and replaced it.
    Swapped,
    /// CompareAndSet found another value. The whole batch changed nothing.
    Mismatch {
        /// False when there is no such key.
        exists: bool,
        /// The value, if the key exists and has at most 4 KiB: the server stores replies, so they
        /// are short.
        actual: Option<Bytes>,
    },
    /// The operation would exceed a limit, or its key holds no string: the text says which. The
    /// whole batch changed nothing.
    TooLarge(String),
    /// Another operation of the batch failed, so this one changed nothing.
    Aborted,
    /// What a Redis command replied.
    Reply(kv_redis::Reply),
    /// Expect succeeded: the key has the expected version.
    Unchanged,
    /// Expect failed: the key has changed. The whole batch changed nothing.
    Changed,
    /// The operation succeeded, but its reply is lost: it was longer than 64 KiB, and such replies
    /// are not kept for a write that is repeated.
    Forgotten,
}

impl Outcome {
    /// Whether this outcome means that the whole write changed nothing.
    #[inline]
    pub fn fails(&self) -> bool {
        matches!(
            self,
            Outcome::Mismatch { .. } | Outcome::TooLarge(_) | Outcome::Aborted | Outcome::Changed
        )
    }
}
