//! The rows of transactions, and what the machine tells others about them.
//!
//! ```text
//!   copy │ 76 │ 00 │ key                        a Lock
//!   copy │ 76 │ 01 │ version u64                a Record
//!   copy │ 76 │ 01 │ version u64 │ number u32   a piece of its parts, once it is committed
//! ```

use super::row::{Row, row};
use bytes::Bytes;
use ctrler::report::OldLock;
use ctrler_client::config::ShardId;
use kv_client::txn::{Part, Parts, TxnId};
use kv_redis::Now;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const LOCK: u8 = 0;
pub(crate) const RECORD: u8 = 1;
/// Bytes of a piece. A move sends no row in parts.
const PIECE: usize = kv_thresholds::Threshold::RecordPiece.usual();

/// The lock of a key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) id: TxnId,
    /// The version of the entry that took it.
    pub(crate) version: u64,
    /// The copy's time and the time of day there.
    pub(crate) since: (u64, u64),
}

impl Lock {
    /// The moment at which its key is judged.
    pub(crate) fn now(&self) -> Now {
        let (log_ms, unix_ms) = self.since;
        Now { log_ms, unix_ms }
    }
}

/// The record of a transaction in its home.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: TxnId,
    /// The copy's time of its beginning, and of its coordinator's last sign of life.
    pub(crate) begun_ms: u64,
    pub(crate) renewed_ms: u64,
    /// The changes in the other shards, and their bytes as rows. `None`: it is open.
    #[serde(skip)]
    pub(crate) committed: Option<(Parts, usize)>,
}

row!(Lock, "a lock");
row!(Record, "the record of a transaction");
row!(Parts, "the changes of a transaction");

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8]) -> bool {
    match (key.get(1), key.len()) {
        (Some(&LOCK), _) => Lock::from_row(value).is_ok(),
        (Some(&RECORD), 10) => Record::from_row(value).is_ok(),
        (Some(&RECORD), 14) => value.len() <= PIECE,
        _ => false,
    }
}

/// The locked keys of one shard, in their order.
#[derive(Clone, Copy)]
pub(crate) struct Locked<'a>(pub(crate) Option<&'a BTreeMap<Bytes, TxnId>>);

impl<'a> Locked<'a> {
    pub(crate) fn keys(self) -> impl ExactSizeIterator<Item = &'a Bytes> {
        self.0.map(BTreeMap::keys).unwrap_or_default()
    }

    pub(crate) fn count(self) -> usize {
        self.0.map_or(0, BTreeMap::len)
    }

    pub(crate) fn has(self, key: &[u8]) -> bool {
        self.0.is_some_and(|locked| locked.contains_key(key))
    }

    /// Whether one of these keys is locked.
    pub(crate) fn has_any<'k>(self, mut keys: impl Iterator<Item = &'k Bytes>) -> bool {
        self.0
            .is_some_and(|locked| keys.any(|key| locked.contains_key(key)))
    }
}

/// Work for the leader of a group. Any member may do it, at any later time, and twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Chore {
    /// Send each part of a committed transaction to its shard. When all have confirmed, forget it.
    Finish(TxnId),
    /// Abort an open one.
    Abort(TxnId),
    /// Ask the home. If it has no record, release the locks in this shard.
    Ask(TxnId, ShardId),
}

/// The transactions that are under way in a group.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Backlog {
    /// Those whose home it has.
    pub records: usize,
    /// Its locked keys.
    pub locked: usize,
    /// Its oldest lock.
    pub oldest: Option<OldLock>,
}

/// What a backup must know of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unfinished {
    /// It holds keys of a shard.
    Locks {
        /// The transaction, and the shard.
        of: (TxnId, ShardId),
        /// The keys, in their order.
        keys: Vec<Bytes>,
        /// The version that changed keys get.
        version: u64,
        /// The time of day at which they were locked, milliseconds since 1970.
        unix_ms: u64,
    },
    /// It is committed, with these changes in a shard.
    Committed((TxnId, ShardId), Arc<Part>),
}

impl Unfinished {
    /// About how many bytes it has.
    pub fn bytes(&self) -> usize {
        64 + match self {
            Unfinished::Locks { keys, .. } => keys.iter().map(|key| key.len() + 4).sum(),
            Unfinished::Committed(_, part) => part.bytes() + 32 * part.subjects().count(),
        }
    }
}
