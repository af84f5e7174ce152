//! A key as a backup has it: independent of rows, shards and log time.

use super::keys;
use super::value::{self, Stored};
use bytes::{Bytes, BytesMut};
use ctrler_client::config::ShardId;
use kv_redis::Now;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Most records of one [`Batch`].
pub const BATCH_RECORDS: usize = 1024;
/// A [`Batch`] ends with the record that brings its keys and values to this many bytes.
pub const BATCH_BYTES: usize = 256 << 10;

/// A key with all that belongs to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The version that it had.
    pub version: u64,
    /// When it expires.
    pub expiry: Option<Expiry>,
    /// Its value.
    pub value: Value,
}

/// A value, by its kind. Logs contain it, so variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// A string of bytes.
    String(Bytes),
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The time of day, milliseconds since 1970.
    pub unix_ms: u64,
    /// A client has named this time of day, and not a time to live.
    pub dated: bool,
}

impl Record {
    /// Bytes of its key and its value.
    pub fn bytes(&self) -> usize {
        let Value::String(value) = &self.value;
        self.key.len() + value.len()
    }
}

/// Consecutive keys of a shard, without those that have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The keys, in the order of their rows.
    pub records: Vec<Record>,
    /// The key after which the next batch begins. `None`: this is the last.
    pub next: Option<Bytes>,
}

/// The clocks of a group at one position of its log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// Those by which keys expire.
    pub(super) now: Now,
    /// The time of day, even in a group that does not keep it.
    pub(super) unix_ms: u64,
}

/// Reads the keys of a generation of a shard that follow the key `after`.
pub(super) fn batch(
    rows: &Rows,
    (shard, generation): (ShardId, u64),
    moment: Moment,
    after: Option<&[u8]>,
) -> Result<Batch, StoreError> {
    let behind = |key: &[u8]| [&keys::data(shard, generation, key)[..], &[0]].concat();
    let first = || keys::data_from(shard, generation, keys::Place::default());
    let (from, end) = (
        after.map_or_else(first, behind),
        keys::data_end(shard, generation),
    );
    let (mut batch, mut bytes) = (Batch::default(), 0);
    for (row, stored) in rows.range(&from, &end, BATCH_RECORDS, BATCH_BYTES)? {
        let key = row.slice(keys::DATA_PREFIX_LEN.min(row.len())..);
        batch.next = Some(key.clone());
        let head = value::head(rows, &stored)?;
        if !head.lives(moment.now) {
            continue;
        }
        let expiry = head.expires().map(|at| Expiry {
            unix_ms: at.unix_ms.unwrap_or_else(|| {
                let left = at.remaining(moment.now);
                moment.unix_ms.saturating_add(left)
            }),
            dated: at.unix_ms.is_some(),
        });
        let value = match head.value {
            Stored::Whole(value) => value,
            Stored::Pieces(len) => {
                let mut whole = BytesMut::with_capacity(len);
                for number in 0..value::pieces(len) {
                    let piece = value::piece(rows, (shard, generation), &key, number, len)?;
                    whole.extend_from_slice(&piece);
                }
                whole.freeze()
            }
        };
        bytes += key.len() + value.len();
        batch.records.push(Record {
            key,
            version: head.change,
            expiry,
            value: Value::String(value),
        });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    if let Some(last) = &batch.next
        && rows.range(&behind(last), &end, 1, 1)?.is_empty()
    {
        batch.next = None;
    }
    Ok(batch)
}
