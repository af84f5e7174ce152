//! Hot rows: short rows that nearly every command changes, such as sessions, replies and counters.
//!
//! They belong to the overlay, but stay in a small table of their own until they are written back:
//! at a flush, or when that table is full. Most replies are removed before that. A change allocates
//! nothing, and updates the totals at once, so the digest is exact after every entry.
//!
//! The table uses the hash of the key that the digest needs anyway. That one is not secret, but
//! clients do not choose these keys, and [`MAX_ROWS`] bounds a search.

use super::family::Family;
use super::key::Key;
use super::kinds::Kinds;
use super::layer::ROW_OVERHEAD;
use super::runs::Span;
use super::slots::Hides;
use super::totals::{HashedKey, Summand};
use bytes::Bytes;
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::{RawEntryApiV1, RawEntryMut, RawOccupiedEntryMut};
use smallvec::SmallVec;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Most hot rows. They fill 8 192 buckets as far as a table allows.
pub(super) const MAX_ROWS: usize = 7 << 10;

/// A read of a range looks at every row. After this many reads of the same keys, they are sorted:
/// a state machine may read a range for each of thousands of shards.
pub(super) const SCANS: usize = 16;

/// Longest value of a hot row, bytes.
pub(super) const MAX_VALUE: usize = 24;

/// A value that needs no allocation if it is short enough for a hot row.
pub type ShortValue = SmallVec<u8, MAX_VALUE>;

pub(super) struct HotRow {
    pub(super) key: Key,
    pub(super) value: ShortValue,
    /// [`Summand::hash`] of the row.
    pub(super) hash: u64,
    pub(super) hides: Hides,
}

impl HotRow {
    pub(super) fn summand(&self) -> Summand {
        Summand {
            hash: self.hash,
            bytes: (self.key.len() + self.value.len()) as u64,
        }
    }

    /// Bytes of memory that it takes once it is written back.
    fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + ROW_OVERHEAD
    }
}

/// The table of hot rows.
#[derive(Default)]
pub(super) struct HotRows {
    /// Has no hasher of its own. Replies are removed in the order of their creation, and so this
    /// table, unlike a plain one, passes through its memory in order.
    table: IndexMap<HotRow, (), ()>,
    bytes: usize,
    order: Order,
    /// The kinds that have had a row here. Most never have one, and then nothing is searched.
    kinds: Kinds,
}

/// What reads of ranges have done since a row was last added or removed.
#[derive(Default)]
struct Order {
    reads: AtomicUsize,
    /// Positions of all rows, in key order.
    sorted: OnceLock<Vec<usize>>,
}

impl HotRows {
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// Bytes of memory that the rows take once they are written back.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        if !self.kinds.overlap(Kinds::of(key)) {
            return None;
        }
        let table = self.table.raw_entry_v1();
        let (row, ()) = table.from_hash(HashedKey::new(key).hash, |row| *row.key == *key)?;
        Some(&row.value)
    }

    fn occupied(&mut self, key: HashedKey<'_>) -> Option<RawOccupiedEntryMut<'_, HotRow, (), ()>> {
        if !self.kinds.overlap(Kinds::of(key.bytes)) {
            return None;
        }
        let table = self.table.raw_entry_mut_v1();
        match table.from_hash(key.hash, |row| *row.key == *key.bytes) {
            RawEntryMut::Occupied(found) => Some(found),
            RawEntryMut::Vacant(_) => None,
        }
    }

    /// Adds a row whose key is not in the table.
    pub(super) fn insert(&mut self, key: HashedKey<'_>, value: &[u8], hash: u64, hides: Hides) {
        let row = HotRow {
            key: Key::from(key.bytes),
            value: ShortValue::from(value),
            hash,
            hides,
        };
        self.bytes += row.bytes();
        self.kinds = self.kinds.with(Kinds::of(key.bytes));
        self.order = Order::default();
        let table = self.table.raw_entry_mut_v1();
        let RawEntryMut::Vacant(free) = table.from_hash(key.hash, |_| false) else {
            unreachable!("no key was asked for");
        };
        free.insert_hashed_nocheck(key.hash, row, ());
    }

    /// Changes a row if it is in the table. Returns what it added to the totals before.
    pub(super) fn update(
        &mut self,
        key: HashedKey<'_>,
        value: &[u8],
        hash: u64,
    ) -> Option<Summand> {
        let row = self.occupied(key)?.into_key();
        let old = row.summand();
        row.hash = hash;
        let replaced = std::mem::replace(&mut row.value, ShortValue::from(value));
        self.bytes = self.bytes + value.len() - replaced.len();
        Some(old)
    }

    pub(super) fn remove(&mut self, key: HashedKey<'_>) -> Option<HotRow> {
        let (row, ()) = self.occupied(key)?.swap_remove_entry();
        self.bytes -= row.bytes();
        self.order = Order::default();
        Some(row)
    }

    /// Removes the rows of a family.
    pub(super) fn drop_family(&mut self, family: Family) {
        for (key, _) in Vec::from_iter(self.range(family.start(), &family.end())) {
            self.remove(HashedKey::new(&key));
        }
    }

    /// Removes all rows.
    pub(super) fn take(&mut self) -> impl Iterator<Item = HotRow> + use<> {
        std::mem::take(self).table.into_keys()
    }

    /// Rows with `from <= key < to` in key order; an empty `to` means to the end.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> {
        let before_end = |key: &[u8]| to.is_empty() || key < to;
        let positions = if !self.kinds.overlap(Kinds::within(Span::new(from, to))) {
            Vec::new()
        } else if self.order.reads.fetch_add(1, Ordering::Relaxed) < SCANS {
            self.sort(|key| from <= key && before_end(key))
        } else {
            let all = self.order.sorted.get_or_init(|| self.sort(|_| true));
            let rest = &all[all.partition_point(|at| *self.row(*at).key < *from)..];
            rest[..rest.partition_point(|at| before_end(&self.row(*at).key))].to_vec()
        };
        let copy = Bytes::copy_from_slice;
        let rows = positions.into_iter().map(|at| self.row(at));
        rows.map(move |row| (copy(&row.key), copy(&row.value)))
    }

    /// Positions of the rows whose keys are `wanted`, in key order.
    fn sort(&self, wanted: impl Fn(&[u8]) -> bool) -> Vec<usize> {
        let key = |at: &usize| &self.row(*at).key;
        let mut found: Vec<_> = (0..self.len()).filter(|at| wanted(key(at))).collect();
        found.sort_unstable_by_key(key);
        found
    }

    fn row(&self, position: usize) -> &HotRow {
        self.table.get_index(position).expect("it was found").0
    }
}
