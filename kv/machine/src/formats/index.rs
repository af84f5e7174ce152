//! The rows of a shard's indexes, and the steps that change them. Level 5.
//!
//! ```text
//!  generation │ 6c │ index u64 │ 00               its definition
//!  generation │ 6c │ index u64 │ 01               its Tally
//!  generation │ 6d │ key                          a due key: its entries may be out of date
//!  generation │ 6e │ index u64 │ key              the Label of an entry, and its first piece
//!  generation │ 6f │ index u64 │ posting          see `kv_search::posting`
//!  generation │ 6f │ index u64 │ ff │ key │ u32   a further piece of an entry
//! ```

use super::keys::{self, COPY_LEN, DUE, ENTRIES, INDEXES, POSTINGS};
use super::row::{Row, row, unreadable};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Deadline;
use kv_search::{Definition, IndexId};
use raft::store::{Key, Rows, StoreError};
use serde::{Deserialize, Serialize};

/// Bytes of a row's key up to the id of its index, that included.
pub const PREFIX_LEN: usize = COPY_LEN + 9;
/// Follows the id in the row of a piece. No posting begins with it.
pub const PIECE: u8 = u8::MAX;

/// A step. Only leaders propose them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Begins an index in some of the served shards that lack it. It has the encoded definition.
    Install(Bytes),
    /// Marks some older keys as due, or deletes some rows of a dropped index.
    Proceed,
    /// Gives an index up in some of the served shards that have it.
    Drop(IndexId),
    /// Replaces entries.
    Update(Vec<Update>),
}

impl Step {
    /// The lowest feature level of a group in which the step may be proposed.
    pub(crate) fn level(&self) -> u32 {
        let definition = match self {
            Step::Install(encoded) => Definition::from_bytes(encoded),
            Step::Proceed | Step::Drop(_) | Step::Update(_) => None,
        };
        definition.map_or(kv_redis::level::SEARCH_INDEXES, |definition| {
            definition.level()
        })
    }
}

/// What a leader has made of a due key. It is ignored if the key has changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The key. It loses its entries in the indexes of which it is no document.
    pub key: Bytes,
    /// Its version. `None`: it has no row.
    pub version: Option<u64>,
    /// Its entry in one index, or why it cannot have one.
    pub entry: Option<(IndexId, Result<Bytes, String>)>,
}

/// How far an index of a shard is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The keys from this cursor on may have neither an entry nor a mark.
    Backfill(u64),
    /// Each of its documents has a current entry, or is due.
    #[default]
    Complete,
    /// The rows of the index are being deleted, and all before this one are gone. The row's key is
    /// without the prefix of the copy.
    Dropped(Bytes),
}

/// The state and the size of an index in a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// How far it is.
    pub phase: Phase,
    /// The sums of its entries.
    pub sums: Sums,
    /// The last key that could not have an entry, and why.
    pub last_failure: Option<(Bytes, String)>,
}

/// What one entry counts, or many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    /// Documents that have an entry.
    pub documents: u64,
    /// Documents that cannot have an entry.
    pub failures: u64,
    /// Words in their text.
    pub words: u64,
    /// Postings.
    pub postings: u64,
    /// The wide ones among those.
    pub wide: u64,
    /// Bytes of the entries and of the postings.
    pub bytes: u64,
}

impl Sums {
    /// The sums of one entry with its postings. `entry` is empty if its document could not be
    /// indexed.
    pub fn of(entry: &[u8], postings: &[Vec<u8>]) -> Sums {
        let is_wide = |posting: &&Vec<u8>| kv_search::posting::is_wide(posting);
        Sums {
            documents: (!entry.is_empty()).into(),
            failures: entry.is_empty().into(),
            words: kv_search::Entry(entry).words(),
            postings: postings.len() as u64,
            wide: postings.iter().filter(is_wide).count() as u64,
            bytes: (entry.len() + postings.iter().map(Vec::len).sum::<usize>()) as u64,
        }
    }

    /// Takes in that one summand has changed.
    pub fn replace(&mut self, old: Sums, new: Sums) {
        for (sum, old, new) in [
            (&mut self.documents, old.documents, new.documents),
            (&mut self.failures, old.failures, new.failures),
            (&mut self.words, old.words, new.words),
            (&mut self.postings, old.postings, new.postings),
            (&mut self.wide, old.wide, new.wide),
            (&mut self.bytes, old.bytes, new.bytes),
        ] {
            *sum = sum.saturating_add(new).saturating_sub(old);
        }
    }
}

row!(Tally, "the state of an index");

/// What the row of an entry begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The version of the key from which the entry was made.
    pub version: u64,
    /// The key's deadline, in the time of its copy and as a wall-clock time.
    pub(crate) deadline: Option<(u64, Option<u64>)>,
    /// The wall-clock time at which its first field expires. From then on the entry says too much.
    pub(crate) until: Option<u64>,
    /// Number of its further pieces.
    pub(crate) pieces: u32,
    /// Number of its postings.
    pub(crate) postings: u32,
}

impl Label {
    pub(crate) fn to_row(self, piece: &[u8]) -> Vec<u8> {
        let row = postcard::serialize_with_flavor(&self, Vec::with_capacity(32 + piece.len()));
        let mut row = row.expect("rows are plain data");
        row.extend_from_slice(piece);
        row
    }

    /// Decodes the row of an entry into its label and its first piece.
    pub(crate) fn from_row(row: &Bytes) -> Result<(Label, Bytes), StoreError> {
        let taken = postcard::take_from_bytes(row);
        let (label, piece) = taken.map_err(|error| unreadable("an entry of an index", error))?;
        Ok((label, row.slice_ref(piece)))
    }

    pub(crate) fn expires(self) -> Option<Deadline> {
        let deadline = |(log_ms, unix_ms)| Deadline { log_ms, unix_ms };
        self.deadline.map(deadline)
    }
}

/// The rows of one index in the generation with this shard and number.
#[derive(Clone, Copy)]
pub struct IndexRows(pub ShardId, pub u64, pub IndexId);

impl IndexRows {
    /// The key of a row of this kind.
    pub fn row(self, kind: u8, rest: &[u8]) -> Key {
        let mut row = keys::numbered(self.0, self.1, kind, &[self.2]);
        row.extend_from_slice_copy(rest);
        row
    }

    /// The end of all rows of this kind.
    pub fn end(self, kind: u8) -> Key {
        match self.2.checked_add(1) {
            Some(next) => keys::numbered(self.0, self.1, kind, &[next]),
            None => keys::numbered(self.0, self.1, kind + 1, &[]),
        }
    }

    pub(crate) fn definition(self) -> Key {
        self.row(INDEXES, &[0])
    }

    pub(crate) fn tally(self) -> Key {
        self.row(INDEXES, &[1])
    }

    pub(crate) fn piece(self, key: &[u8], number: u32) -> Key {
        self.row(POSTINGS, &[&[PIECE], key, &number.to_be_bytes()].concat())
    }

    /// The label of a key's entry, if it has one, and the first piece.
    pub fn label(self, rows: &Rows, key: &[u8]) -> Result<Option<(Label, Bytes)>, StoreError> {
        let row = rows.get(&self.row(ENTRIES, key))?;
        row.as_ref().map(Label::from_row).transpose()
    }

    /// Reads the whole entry of a key, given the label and the first piece from its row.
    pub fn entry(
        self,
        rows: &Rows,
        key: &[u8],
        label: Label,
        first: Bytes,
    ) -> Result<Bytes, StoreError> {
        if label.pieces == 0 {
            return Ok(first);
        }
        let mut whole = first.to_vec();
        for number in 0..label.pieces {
            let missing = || rows.damaged("a piece of an index's entry is missing");
            whole.extend(rows.get(&self.piece(key, number))?.ok_or_else(missing)?);
        }
        Ok(whole.into())
    }
}

/// The row that marks a key as due.
pub fn mark(shard: ShardId, generation: u64, key: &[u8]) -> Key {
    let mut row = keys::numbered(shard, generation, DUE, &[]);
    row.extend_from_slice_copy(key);
    row
}

/// Whether a generation has any of these rows. It reads nothing.
pub(crate) fn has_rows(rows: &Rows, shard: ShardId, generation: u64) -> bool {
    let [from, to] =
        [INDEXES, POSTINGS + 1].map(|kind| keys::numbered(shard, generation, kind, &[]));
    rows.families(&from, &to)
        .iter()
        .any(|(_, bytes)| *bytes > 0)
}

/// Whether a row that another group sends can be read. `key` is without the prefix of the copy.
pub(crate) fn is_sound(key: &[u8], value: &Bytes) -> bool {
    match (key[0], key.get(9..)) {
        (INDEXES, Some([0])) => Definition::from_bytes(value).is_some(),
        (INDEXES, Some([1])) => Tally::from_row(value).is_ok(),
        (DUE, _) => value.is_empty(),
        (ENTRIES, Some(_)) => Label::from_row(value).is_ok(),
        (POSTINGS, Some([PIECE, ..])) => true,
        (POSTINGS, Some(posting)) => kv_search::posting::split(posting).is_some(),
        _ => false,
    }
}
