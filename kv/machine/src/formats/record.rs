//! A key as a backup has it: independent of rows, shards and log time.

use super::keys;
use super::pages::Pages;
use super::value::{self, Stored};
use bytes::{Bytes, BytesMut};
use ctrler_client::config::ShardId;
use kv_redis::collection::Lifetimes;
use kv_redis::{Deadline, Kind, Now};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Most records of one [`Batch`].
pub const BATCH_RECORDS: usize = Threshold::BackupRecords.usual();
/// A [`Batch`] ends with the record that brings its keys and values to this many bytes.
pub const BATCH_BYTES: usize = 256 << 10;

/// A key with all that belongs to it, or one of the pages that come before that.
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
    /// The head of a [collection](kv_redis::collection).
    Head(Kind, Bytes),
    /// A page of one, with its number.
    Page(u64, Bytes),
    /// The end of a string whose pieces have come as pages. Like a head, it says how many bytes
    /// those have. Level 4.
    Long(Bytes),
}

impl Value {
    /// The end of a string of `len` bytes.
    pub fn long(len: usize) -> Value {
        Value::Long(world::codec::encode(&(len as u64)))
    }

    /// Its bytes.
    pub fn bytes(&self) -> &Bytes {
        let (Value::String(bytes)
        | Value::Head(_, bytes)
        | Value::Page(_, bytes)
        | Value::Long(bytes)) = self;
        bytes
    }
}

/// The place of a record in its shard: its key, and the number of its page or [`WHOLE`].
pub type Mark = (Bytes, u64);
/// Stands in the [`Mark`] of the last record of a key.
pub const WHOLE: u64 = u64::MAX;

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The wall-clock time, in Unix milliseconds.
    pub unix_ms: u64,
    /// A client has named this wall-clock time, and not a TTL.
    pub dated: bool,
}

impl Record {
    /// Bytes of its key and its value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.bytes().len()
    }

    /// Whether another record of its key follows.
    pub fn is_page(&self) -> bool {
        matches!(self.value, Value::Page(..))
    }

    /// Whether it ends a string that has pages.
    pub fn is_long(&self) -> bool {
        matches!(self.value, Value::Long(_))
    }

    /// Whether it ends a hash whose fields have deadlines.
    pub fn is_timed(&self) -> bool {
        matches!(&self.value, Value::Head(kind, head) if Lifetimes::of(*kind, head).is_some())
    }

    /// Whether no group of level 3 can take it.
    pub fn is_of_level_4(&self) -> bool {
        self.is_long() || self.is_timed()
    }

    /// Whether it ends a JSON document, which needs level 5.
    pub fn is_json(&self) -> bool {
        matches!(self.value, Value::Head(Kind::Json, _))
    }

    /// Its place.
    pub fn mark(&self) -> Mark {
        match self.value {
            Value::Page(number, _) => (self.key.clone(), number),
            _ => (self.key.clone(), WHOLE),
        }
    }
}

/// Consecutive keys of a shard, without those that have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The keys, in the order of their rows.
    pub records: Vec<Record>,
    /// The place after which the next batch begins. `None`: this is the last.
    pub next: Option<Mark>,
}

/// The clocks of a group at one position of its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// The log time and the wall-clock time by which keys expire.
    pub(crate) now: Now,
    /// The wall-clock time, even in a group that does not keep it.
    pub(crate) unix_ms: u64,
}

impl Moment {
    /// A deadline as a wall-clock time.
    pub(crate) fn expiry(self, at: Deadline) -> Expiry {
        let counted = || self.unix_ms.saturating_add(at.remaining(self.now));
        Expiry {
            unix_ms: at.unix_ms.unwrap_or_else(counted),
            dated: at.unix_ms.is_some(),
        }
    }
}

/// Reads the keys of a generation of a shard that follow `after`. A key that `is_kept`, given
/// whether it has pages, counts even if it has expired: its transaction may give it more time.
pub(crate) fn batch(
    rows: &Rows,
    shard: ShardId,
    generation: u64,
    moment: Moment,
    after: Option<&Mark>,
    is_kept: impl Fn(&Bytes, bool) -> bool,
) -> Result<Batch, StoreError> {
    let row_after = |key: &[u8]| [&keys::data(shard, generation, key)[..], &[0]].concat();
    let from = match after {
        None => keys::data_from(shard, generation, keys::Place::default()),
        Some((key, WHOLE)) => row_after(key),
        Some((key, _)) => keys::data(shard, generation, key).to_vec(),
    };
    let end = keys::data_end(shard, generation);
    let (mut batch, mut bytes) = (Batch::default(), 0);
    let most = Threshold::BackupRecords.get();
    for (row, stored) in rows.range(&from, &end, most, BATCH_BYTES)? {
        let key = row.slice(keys::DATA_PREFIX_LEN.min(row.len())..);
        batch.next = Some((key.clone(), WHOLE));
        let head = value::head(rows, &stored)?;
        if !(head.lives(moment.now) || is_kept(&key, head.value.paged().is_some())) {
            continue;
        }
        let expiry = head.expires().map(|at| moment.expiry(at));
        // Returns whether the batch is full.
        let mut push = |value| {
            let (key, version) = (key.clone(), head.change);
            let expiry = expiry.filter(|_| !matches!(value, Value::Page(..)));
            let record = Record {
                key,
                version,
                expiry,
                value,
            };
            (bytes, batch.next) = (bytes + record.bytes(), Some(record.mark()));
            batch.records.push(record);
            bytes >= BATCH_BYTES || batch.records.len() == most
        };
        let mut next = after
            .filter(|after| after.0 == key)
            .map_or(0, |after| after.1 + 1);
        if let Stored::Paged(collection, len) = head.value {
            for number in next..value::pieces(len).into() {
                let piece = Pages(shard, generation).piece(rows, collection, number as u32, len)?;
                if push(Value::Page(number, piece)) {
                    return Ok(batch);
                }
            }
        }
        while let Stored::Collection(_, collection @ 1.., _) = head.value
            && let pages = Pages(shard, generation).range(
                rows,
                collection,
                next..=WHOLE - 1,
                64,
                BATCH_BYTES,
            )?
            && !pages.is_empty()
        {
            for (number, page) in pages {
                next = number + 1;
                if push(Value::Page(number, page)) {
                    return Ok(batch);
                }
            }
        }
        let value = match head.value {
            Stored::Whole(value) => Value::String(value),
            Stored::Collection(kind, _, head) => Value::Head(kind, head),
            Stored::Paged(_, len) => Value::long(len),
            Stored::Pieces(len) => {
                let mut whole = BytesMut::with_capacity(len);
                for number in 0..value::pieces(len) {
                    let piece = value::piece(rows, shard, generation, &key, number, len)?;
                    whole.extend_from_slice(&piece);
                }
                Value::String(whole.freeze())
            }
        };
        if push(value) {
            break;
        }
    }
    if let Some((last, _)) = &batch.next
        && rows.range(&row_after(last), &end, 1, 1)?.is_empty()
    {
        batch.next = None;
    }
    Ok(batch)
}
