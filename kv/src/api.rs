//! Operations, outcomes and limits as release df87bec had them. [`kv_client::api`] has more of
//! each, so these enums are types of their own: a `match` without a wildcard still compiles.

mod messages;

use bytes::Bytes;
pub use kv_client::api::{
    CHANNEL, GROUP_CHANNEL, MAX_BATCH, MAX_BATCH_BYTES, MAX_FOUND_BYTES, MAX_KEY, MAX_VALUE,
    ShardState, ShardStatus,
};
pub use messages::{KvStatus, Request, Response};
use serde::{Deserialize, Serialize};

/// One operation of a write. All operations of a write are on one shard and apply atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Sets a key.
    Put {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// Appends to a key's value; an absent key counts as empty.
    Append {
        /// The key.
        key: Bytes,
        /// What is appended.
        value: Bytes,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Sets a key if its value is `expected` (`None`: if it is absent), else changes nothing.
    /// `value` `None` removes it. In a batch a failed compare makes the whole batch do nothing.
    CompareAndSet {
        /// The key.
        key: Bytes,
        /// What it must be.
        expected: Option<Bytes>,
        /// What it becomes.
        value: Option<Bytes>,
    },
}

/// What one operation did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Put, or Append (the new length in bytes), done.
    Written {
        /// Length of the value now.
        len: u64,
    },
    /// Delete done; whether the key was there.
    Deleted {
        /// The key existed.
        existed: bool,
    },
    /// CompareAndSet swapped.
    Swapped,
    /// CompareAndSet found something else: nothing changed. Its present value, when it is not
    /// longer than 4 KiB (replies are bounded).
    Mismatch {
        /// The key exists.
        exists: bool,
        /// Its value, if short.
        actual: Option<Bytes>,
    },
    /// The operation would pass a limit: nothing changed.
    TooLarge(String),
    /// Not tried: another operation of the batch failed.
    Aborted,
}

impl Op {
    /// The same operation for [`kv_client`].
    pub(crate) fn into_current(self) -> kv_client::Op {
        match self {
            Op::Put { key, value } => kv_client::Op::Put { key, value },
            Op::Append { key, value } => kv_client::Op::Append { key, value },
            Op::Delete { key } => kv_client::Op::Delete { key },
            Op::CompareAndSet {
                key,
                expected,
                value,
            } => kv_client::Op::CompareAndSet {
                key,
                expected,
                value,
            },
        }
    }
}

impl Outcome {
    /// The same outcome, or back what no [`Op`] results in.
    pub(crate) fn from_current(outcome: kv_client::Outcome) -> Result<Outcome, kv_client::Outcome> {
        Ok(match outcome {
            kv_client::Outcome::Written { len } => Outcome::Written { len },
            kv_client::Outcome::Deleted { existed } => Outcome::Deleted { existed },
            kv_client::Outcome::Swapped => Outcome::Swapped,
            kv_client::Outcome::Mismatch { exists, actual } => Outcome::Mismatch { exists, actual },
            kv_client::Outcome::TooLarge(reason) => Outcome::TooLarge(reason),
            kv_client::Outcome::Aborted => Outcome::Aborted,
            other => return Err(other),
        })
    }
}
