//! The rows of transactions, and what the machine tells others about them.
//!
//! ```text
//!   copy │ 76 │ 00 │ key                        a Lock
//!   copy │ 76 │ 01 │ version u64                a Record
//!   copy │ 76 │ 01 │ version u64 │ number u32   a piece of its parts, once it is committed
//!   copy │ 76 │ 02 │ id                         the Staging of a large one (level 4)
//!   copy │ 76 │ 03 │ id │ slice u32 │ piece u32 a piece of a slice of its changes
//!   copy │ 76 │ 04 │ id │ number u32            a list of its locked keys, which have no Lock
//!
//!   id: primary shard u32 │ version u64 │ secret u64
//! ```

use super::keys::{COPY_LEN, TRANSACTIONS};
use super::row::{Row, row};
use super::target::Target;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::report::OldLock;
use kv_redis::Now;
use kv_redis::level::STAGED_WRITES;
use kv_wire::txn::slices::Slice;
use kv_wire::txn::{Part, Parts, TxnId};
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const LOCK: u8 = 0;
pub(crate) const RECORD: u8 = 1;
pub(crate) const STAGING: u8 = 2;
const SLICE: u8 = 3;
const KEYS: u8 = 4;
/// Bytes of a piece. A move sends no row in parts.
const PIECE: usize = kv_thresholds::Threshold::RecordPiece.usual();

/// The lock of a key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) id: TxnId,
    /// The version of the entry that took it.
    pub(crate) version: u64,
    /// The copy's time and the wall-clock time there.
    pub(crate) since: (u64, u64),
}

impl Lock {
    /// The lock that a command takes for a transaction, with the version and the times of `target`.
    pub(crate) fn of(id: TxnId, target: &Target) -> Lock {
        let (version, since) = (target.change, (target.now.log_ms, target.now.unix_ms));
        Lock { id, version, since }
    }

    /// The moment at which its key is judged.
    pub(crate) fn now(&self) -> Now {
        let (log_ms, unix_ms) = self.since;
        Now { log_ms, unix_ms }
    }
}

/// The record of a transaction, which is kept in its primary shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: TxnId,
    /// See [`Record::begun`]; and the copy's time of its coordinator's last sign of life.
    pub(crate) begun_ms: u64,
    pub(crate) renewed_ms: u64,
    /// The changes in the other shards, and their bytes as rows. `None`: it is open.
    #[serde(skip)]
    pub(crate) committed: Option<(Parts, usize)>,
}

/// Marks the beginning of a record that is prolonged. Level 4.
const PROLONGED: u64 = 1 << 62;

impl Record {
    pub(crate) fn prolong(&mut self) {
        self.begun_ms |= PROLONGED;
    }

    /// The copy's time of its beginning, and whether it is prolonged.
    pub(crate) fn begun(&self) -> (u64, bool) {
        (self.begun_ms & !PROLONGED, self.begun_ms & PROLONGED != 0)
    }
}

/// What a shard knows of the outcome of a large transaction. The first that it hears stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KnownOutcome {
    Open,
    Committed,
    Dropped,
}

/// A transaction whose locks or changes in a shard take several entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Staging {
    /// Stands for the locks of all its keys.
    pub(crate) lock: Lock,
    pub(crate) outcome: KnownOutcome,
    /// The numbers of the slices that are kept.
    pub(crate) slices: std::ops::Range<u32>,
    /// Bytes of all that it has staged.
    pub(crate) bytes: u64,
    /// The number of the lists of its keys.
    pub(crate) lists: u32,
    /// So many of the lowest of those keys are free again.
    pub(crate) freed: u32,
}

/// Of the row of a large transaction that has committed and still has slices: how many of its
/// lowest keys are free again. Any other key of it may have only some of its changes.
pub fn freed_while_applied(row: &[u8]) -> Option<u32> {
    let staging = Staging::from_row(row).ok()?;
    (staging.outcome == KnownOutcome::Committed && !staging.slices.is_empty())
        .then_some(staging.freed)
}

#[derive(Serialize, Deserialize)]
struct KeyList(Vec<Bytes>);

/// The rows of a transaction's [`Staging`] in a copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stage(pub(crate) [u8; COPY_LEN], pub(crate) TxnId);

impl Stage {
    fn prefix(self, kind: u8) -> Vec<u8> {
        let Stage(
            copy,
            TxnId {
                primary,
                version,
                secret,
            },
        ) = self;
        let (primary, version, secret) = (
            primary.to_be_bytes(),
            version.to_be_bytes(),
            secret.to_be_bytes(),
        );
        [
            &copy[..],
            &[TRANSACTIONS, kind],
            &primary,
            &version,
            &secret,
        ]
        .concat()
    }

    pub(crate) fn row(self) -> Vec<u8> {
        self.prefix(STAGING)
    }

    fn pieces(self, slice: u32) -> impl Iterator<Item = Vec<u8>> {
        let prefix = [&self.prefix(SLICE)[..], &slice.to_be_bytes()].concat();
        (0u32..).map(move |piece| [&prefix[..], &piece.to_be_bytes()].concat())
    }

    pub(crate) fn list_row(self, number: u32) -> Vec<u8> {
        [&self.prefix(KEYS)[..], &number.to_be_bytes()].concat()
    }

    /// Stores keys in further lists, and counts those.
    pub(crate) fn put_keys(self, rows: &mut Rows, lists: &mut u32, keys: &[Bytes]) {
        let (mut bytes, most) = (0, kv_thresholds::Threshold::RecordPiece.get());
        let fits = |key: &Bytes, _: &Bytes| {
            bytes += key.len() + 3;
            bytes = if bytes < most { bytes } else { 0 };
            bytes > 0
        };
        for list in keys.chunk_by(fits) {
            let row = KeyList(list.to_vec()).to_row();
            rows.known(&self.list_row(*lists), None).set(row.into());
            *lists += 1;
        }
    }

    /// The keys that are still locked, in their order.
    pub(crate) fn keys(self, rows: &Rows, staging: &Staging) -> Result<Vec<Bytes>, StoreError> {
        let mut keys = Vec::new();
        for number in 0..staging.lists {
            let row = rows.get(&self.list_row(number))?.unwrap_or_default();
            keys.extend(KeyList::from_row(&row)?.0);
        }
        keys.sort();
        keys.drain(..keys.len().min(staging.freed as usize));
        Ok(keys)
    }

    /// Stores a new slice. Returns its bytes.
    pub(crate) fn put(self, rows: &mut Rows, number: u32, slice: &Slice) -> usize {
        let encoded = slice.to_row();
        let pieces = encoded.chunks(kv_thresholds::Threshold::RecordPiece.get());
        for (piece, row) in pieces.zip(self.pieces(number)) {
            rows.known(&row, None).set(Bytes::copy_from_slice(piece));
        }
        encoded.len()
    }

    pub(crate) fn get(self, rows: &Rows, number: u32) -> Result<Slice, StoreError> {
        let pieces = self
            .pieces(number)
            .map_while(|row| rows.get(&row).transpose());
        Slice::from_row(&pieces.collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Deletes a slice, and returns it as it is encoded.
    pub(crate) fn take(self, rows: &mut Rows, number: u32) -> Result<Vec<u8>, StoreError> {
        let pieces = self
            .pieces(number)
            .map_while(|row| rows.take(&row).transpose());
        Ok(pieces.collect::<Result<Vec<_>, _>>()?.concat())
    }
}

/// Whether a copy has a [`Staging`].
pub(crate) fn has_staging(rows: &Rows, copy: &[u8]) -> Result<bool, StoreError> {
    let [from, to] = [STAGING, SLICE].map(|kind| [copy, &[TRANSACTIONS, kind]].concat());
    Ok(!rows.range(&from, &to, 1, 1)?.is_empty())
}

/// Whether a copy has a [`Record`] or a [`Staging`].
pub(crate) fn has_changes(rows: &Rows, copy: &[u8]) -> Result<bool, StoreError> {
    let [from, to] = [RECORD, SLICE].map(|kind| [copy, &[TRANSACTIONS, kind]].concat());
    Ok(!rows.range(&from, &to, 1, 1)?.is_empty())
}

row!(Lock, "a lock");
row!(Staging, "a large transaction");
row!(KeyList, "locked keys");
row!(Slice, "staged changes");
row!(Record, "the record of a transaction");
row!(Parts, "the changes of a transaction");

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &[u8], level: u32) -> bool {
    match (key.get(1), key.len()) {
        (Some(&LOCK), _) => Lock::from_row(value).is_ok(),
        (Some(&RECORD), 10) => Record::from_row(value).is_ok(),
        (Some(&RECORD), 14) => value.len() <= PIECE,
        (Some(&STAGING), 22) => level >= STAGED_WRITES && Staging::from_row(value).is_ok(),
        (Some(&SLICE), 30) => level >= STAGED_WRITES && value.len() <= PIECE,
        (Some(&KEYS), 26) => level >= STAGED_WRITES && KeyList::from_row(value).is_ok(),
        _ => false,
    }
}

/// Work for the leader of a group. Any member may do it, at any later time, and twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Chore {
    /// Send each part of a committed transaction to its shard. When all have confirmed, forget it.
    Finish(TxnId),
    /// Abort an open one.
    Abort(TxnId),
    /// Ask the transaction's primary shard. If that has no record, release the locks in this shard.
    Ask(TxnId, ShardId),
    /// Let a shard that knows the outcome of a large one proceed, until nothing is left.
    Proceed(TxnId, ShardId),
}

/// The transactions that are under way in a group.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Backlog {
    /// The number of transactions whose primary shard is in the group.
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
        /// Some or all of the keys, in their order.
        keys: Vec<Bytes>,
        /// The version that changed keys get.
        version: u64,
        /// The wall-clock time at which they were locked, milliseconds since 1970.
        unix_ms: u64,
    },
    /// It is committed, with these changes in a shard.
    Committed((TxnId, ShardId), Arc<Part>),
    /// It has staged changes that a shard has not applied. Level 4.
    Staged {
        /// The transaction, and the shard.
        of: (TxnId, ShardId),
        /// The version that changed keys get, and the wall-clock time at which they were locked.
        locked: (u64, u64),
        /// The shard knows that the transaction is committed. If false, its primary shard may know.
        is_committed: bool,
        /// The changes that follow those of the last such item.
        part: Arc<Part>,
    },
}

impl Unfinished {
    /// About how many bytes it has.
    pub fn bytes(&self) -> usize {
        64 + match self {
            Unfinished::Locks { keys, .. } => keys.iter().map(|key| key.len() + 4).sum(),
            Unfinished::Committed(_, part) | Unfinished::Staged { part, .. } => {
                part.bytes() + 32 * part.subjects().count()
            }
        }
    }
}
