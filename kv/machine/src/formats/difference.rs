//! Reads what has changed in a shard between two states, as [edits](super::archive).
//!
//! Every change of a key rewrites its own row, so those rows say which keys to read. A key that has
//! kept its pages sends only the changed ones. Any other is dropped and sent whole: a `RENAME`
//! changes no page.

use super::archive::{Again, Edit, Edits, Spot, Wanted, Within};
use super::keys;
use super::pages::Pages;
use super::record::{BATCH_BYTES, Moment, Record, Value, WHOLE};
use super::value::{self, PIECE_BYTES, Stored, pieces};
use bytes::Bytes;
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;

/// Work that finds no change counts as a sixteenth of its bytes.
const IDLE: usize = 16;

/// What a key has besides its own row.
#[derive(Clone, Copy, PartialEq)]
enum Body {
    /// The pieces of a string of this length.
    Pieces(usize),
    /// The pages under this number, and the length of the string if they are one.
    Pages(u64, Option<usize>),
}

impl Body {
    fn of(value: &Stored) -> Option<Body> {
        match *value {
            Stored::Whole(_) | Stored::Collection(_, 0, _) => None,
            Stored::Pieces(len) => Some(Body::Pieces(len)),
            Stored::Paged(number, len) => Some(Body::Pages(number, Some(len))),
            Stored::Collection(_, number, _) => Some(Body::Pages(number, None)),
        }
    }

    /// Whether both are in the same rows.
    fn continues(self, older: Body) -> bool {
        match (self, older) {
            (Body::Pieces(_), Body::Pieces(_)) => true,
            (Body::Pages(new, len), Body::Pages(old, was)) => {
                new == old && len.is_some() == was.is_some()
            }
            _ => false,
        }
    }

    /// The length of its string; 0 for a collection.
    fn len(self) -> usize {
        match self {
            Body::Pieces(len) | Body::Pages(_, Some(len)) => len,
            Body::Pages(_, None) => 0,
        }
    }
}

/// The next edits of a generation that `rows` and `older` both have. Without `older`, those that
/// fill an empty shard.
pub(crate) fn edits(
    rows: &Rows,
    older: Option<&Rows>,
    generation: u64,
    moment: Moment,
    wanted: &Wanted,
) -> Result<Edits, StoreError> {
    let empty = &Rows::in_memory();
    let mut reader = Reader {
        rows,
        older: older.unwrap_or(empty),
        empty,
        pages: Pages(wanted.shard, generation),
        moment,
        found: Edits::default(),
        edits_left: Threshold::BackupRecords.get(),
        bytes_left: BATCH_BYTES,
    };
    reader.keys(wanted)?;
    Ok(reader.found)
}

/// Its methods return whether there is room for more.
struct Reader<'a> {
    rows: &'a Rows,
    older: &'a Rows,
    empty: &'a Rows,
    pages: Pages,
    moment: Moment,
    found: Edits,
    /// The edits, and the bytes, for which the answer still has room.
    edits_left: usize,
    bytes_left: usize,
}

impl Reader<'_> {
    fn add(&mut self, edit: Edit) {
        self.bytes_left = self.bytes_left.saturating_sub(edit.bytes());
        self.found.edits.push(edit);
    }

    /// Notes that all is found up to a place.
    fn pass(&mut self, key: &Bytes, within: Within) -> bool {
        self.found.next = Some(Spot(key.clone(), within));
        self.edits_left = self.edits_left.saturating_sub(1);
        self.edits_left > 0 && self.bytes_left > 0
    }

    fn keys(&mut self, wanted: &Wanted) -> Result<bool, StoreError> {
        let Pages(shard, generation) = self.pages;
        let row_of = |key: &[u8]| Bytes::copy_from_slice(&keys::data(shard, generation, key));
        let key_of = |row: &Bytes| row.slice(keys::DATA_PREFIX_LEN.min(row.len())..);
        let again = wanted.again.iter().map(|(key, what)| (row_of(key), what));
        let again = BTreeMap::from_iter(again);
        let mut from = keys::data_from(shard, generation, keys::Place::default());
        if let Some(Spot(key, within)) = &wanted.after {
            let row = row_of(key);
            if *within < Within::End {
                let (stored, again) = (self.rows.get(&row)?, again.get(&row).copied());
                if !self.key(key, &row, stored, again, Some(*within))? {
                    return Ok(false);
                }
            }
            from = [&row[..], &[0]].concat();
        }
        let end = keys::data_end(shard, generation);
        let changed = self
            .rows
            .since(self.older, &from, &end, self.edits_left, self.bytes_left)?;
        let is_due =
            |row: &&Bytes| **row >= from && changed.last.as_ref().is_none_or(|l| *row <= l);
        let mut rows = Vec::from_iter(again.keys().filter(is_due).map(|row| (row.clone(), None)));
        rows.splice(
            ..0,
            (changed.rows.into_iter()).map(|(row, new)| (row, Some(new))),
        );
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        rows.dedup_by(|later, first| later.0 == first.0);
        for (row, stored) in rows {
            let stored = stored.map_or_else(|| self.rows.get(&row), Ok)?;
            if !self.key(&key_of(&row), &row, stored, again.get(&row).copied(), None)? {
                return Ok(false);
            }
        }
        self.found.next = changed.last.map(|row| Spot(key_of(&row), Within::End));
        Ok(true)
    }

    /// Adds the edits of a key that follow `after`.
    fn key(
        &mut self,
        key: &Bytes,
        row: &Bytes,
        stored: Option<Bytes>,
        again: Option<&Again>,
        after: Option<Within>,
    ) -> Result<bool, StoreError> {
        let Some(stored) = stored else {
            self.add(Edit::Drop(key.clone()));
            return Ok(self.pass(key, Within::End));
        };
        let head = value::head(self.rows, &stored)?;
        let (body, mut had) = (Body::of(&head.value), None);
        if let Some(body) = body.filter(|_| again != Some(&Again::Whole))
            && let Some(old) = self.older.get(row)?
        {
            let old = Body::of(&value::head(self.older, &old)?.value);
            had = old.filter(|old| body.continues(*old));
        }
        if had.is_none() && after.is_none() {
            self.add(Edit::Drop(key.clone()));
        }
        let first = match after {
            Some(Within::Page(number)) => number.saturating_add(1),
            _ => 0,
        };
        let has_room = match body {
            Some(Body::Pieces(len)) => self.pieces(key, first, [had.map_or(0, Body::len), len])?,
            Some(Body::Pages(number, len)) => self.pages(key, first, number, len, had, again)?,
            None => true,
        };
        if !has_room {
            return Ok(false);
        }
        self.add(Edit::Put(Record {
            key: key.clone(),
            version: head.change,
            expiry: head.expires().map(|at| self.moment.expiry(at)),
            value: match head.value {
                Stored::Whole(value) => Value::String(value),
                Stored::Collection(kind, _, head) => Value::Head(kind, head),
                Stored::Pieces(len) | Stored::Paged(_, len) => Value::long(len),
            },
        }));
        Ok(self.pass(key, Within::End))
    }

    /// Compares the pieces of a string, whose old and new lengths are `lens`.
    fn pieces(&mut self, key: &Bytes, first: u64, lens: [usize; 2]) -> Result<bool, StoreError> {
        let Pages(shard, generation) = self.pages;
        for number in first..pieces(lens[0].max(lens[1])).into() {
            let read = |rows: &Rows, len: usize| {
                let exists = number < pieces(len).into();
                let piece =
                    exists.then(|| value::piece(rows, shard, generation, key, number as u32, len));
                piece.transpose()
            };
            let (old, new) = (read(self.older, lens[0])?, read(self.rows, lens[1])?);
            match old == new {
                true => self.bytes_left = self.bytes_left.saturating_sub(PIECE_BYTES / IDLE),
                false => self.add(Edit::page(key.clone(), number, new)),
            }
            if !self.pass(key, Within::Page(number)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn pages(
        &mut self,
        key: &Bytes,
        first: u64,
        collection: u64,
        len: Option<usize>,
        had: Option<Body>,
        again: Option<&Again>,
    ) -> Result<bool, StoreError> {
        let older = had.map_or(self.empty, |_| self.older);
        let [from, to] = [first, WHOLE].map(|number| self.pages.row(collection, number));
        let changed = self
            .rows
            .since(older, &from, &to, self.edits_left, self.bytes_left)?;
        let last = changed.last.as_deref().map(keys::last_number);
        // A string that grows gets zeros, which no row has.
        let (old, new) = (had.map_or(0, Body::len), len.unwrap_or(0));
        let end = if old == new { 0 } else { pieces(old.max(new)) };
        let grown = first.max((old.min(new) / PIECE_BYTES) as u64)..end.into();
        let named = match again {
            Some(Again::Pages(numbers)) => &numbers[numbers.partition_point(|n| *n < first)..],
            _ => &[],
        };
        let further =
            (grown.take(self.edits_left)).chain(named.iter().copied().take(self.edits_left));
        let further = further.filter(|number| last.is_none_or(|last| *number <= last));
        let mut all = BTreeMap::from_iter(further.map(|number| (number, None)));
        all.extend(
            (changed.rows.into_iter()).map(|(row, page)| (keys::last_number(&row), Some(page))),
        );
        for (number, page) in all {
            let page = match (len, page) {
                (Some(len), _) if number >= pieces(len).into() => None,
                (Some(len), _) => {
                    Some(
                        self.pages
                            .piece(self.rows, collection, number as u32, len)?,
                    )
                }
                (None, Some(page)) => page,
                (None, None) => self.rows.get(&self.pages.row(collection, number))?,
            };
            self.add(Edit::page(key.clone(), number, page));
            if !self.pass(key, Within::Page(number)) {
                return Ok(false);
            }
        }
        if let Some(last) = last {
            self.pass(key, Within::Page(last));
        }
        Ok(last.is_none())
    }
}
