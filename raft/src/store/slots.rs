//! The hash table of a layer. A slot never moves, so the table neither copies slots when it grows,
//! nor touches another slot when one is removed. A new slot takes the place that was freed last,
//! which is probably in the processor's cache.
//!
//! The hash function has a random key, so clients cannot choose keys that collide. Nothing that a
//! layer returns depends on it. All layers share it, so a lookup hashes its key once.

use super::arena::Value;
use super::key::Key;
use hashbrown::HashTable;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::ops::{Index, IndexMut};
use std::sync::LazyLock;

/// Slots in one allocation.
const CHUNK: usize = 512;

/// The length of the value in the layers below that a change hides. `None`: they have no such row.
pub(super) type Hides = Option<u32>;

/// A change of one row.
pub(super) struct Slot {
    pub(super) key: Key,
    /// `None`: the row is removed, and this hides one in a layer below.
    pub(super) value: Option<Value>,
    /// The row's part of the digest. With it, a value can be replaced without being read.
    pub(super) hash: u64,
    /// If it hides nothing, removing the row leaves no slot.
    pub(super) hides: Hides,
    /// The slot's number in a list of the [order](super::order), if that list has it.
    pub(super) listed: u32,
}

/// The place of a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Position(u32);

/// A key with its hash for the table of any layer.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    pub(super) key: &'a [u8],
    hash: u32,
}

impl<'a> Sought<'a> {
    /// Keys that differ only in their last three bits are neighbours in the table. So rows that are
    /// numbered, such as pieces, share lines of the processor's cache.
    pub(super) fn new(key: &'a [u8]) -> Sought<'a> {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let (last, rest) = key.split_last().unwrap_or((&0, key));
        let mut hasher = HASHER.build_hasher();
        hasher.write(rest);
        hasher.write_u8(last >> 3);
        // The lowest bits choose the bucket. The highest tell neighbours apart.
        let low = u32::from(last & 7);
        let hash = hasher.finish() as u32 ^ low ^ (low << 29);
        Sought { key, hash }
    }
}

/// A bucket has the hash of its key, so that only a lookup of that key reads the slot.
struct Bucket {
    hash: u32,
    position: Position,
}

/// The hash in the form that a [`HashTable`] takes: it uses the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[derive(Default)]
pub(super) struct Slots {
    buckets: HashTable<Bucket>,
    /// All but the last have [`CHUNK`] places.
    chunks: Vec<Vec<Option<Slot>>>,
    /// The places without a slot.
    free: Vec<Position>,
}

impl Slots {
    pub(super) fn len(&self) -> usize {
        self.buckets.len()
    }

    /// Makes space in the buckets for this number of further slots.
    pub(super) fn reserve(&mut self, slots: usize) {
        self.buckets.reserve(slots, |bucket| widen(bucket.hash));
    }

    /// All slots, in the order of their places.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.chunks.iter().flatten().flatten()
    }

    pub(super) fn find(&self, sought: Sought<'_>) -> Option<Position> {
        self.search(sought, |position| self[position].key[..] == *sought.key)
    }

    /// Like [`Slots::find`], but reads no slot. In rare cases it returns that of another key.
    pub(super) fn guess(&self, sought: Sought<'_>) -> Option<Position> {
        self.search(sought, |_| true)
    }

    fn search(&self, sought: Sought<'_>, is_it: impl Fn(Position) -> bool) -> Option<Position> {
        let is_it = |bucket: &Bucket| bucket.hash == sought.hash && is_it(bucket.position);
        Some(self.buckets.find(widen(sought.hash), is_it)?.position)
    }

    /// Adds a slot without a value, for a key that has none.
    pub(super) fn insert(&mut self, sought: Sought<'_>, hides: Hides) -> Position {
        let (hash, position) = (sought.hash, self.free.pop().unwrap_or_else(|| self.grow()));
        *self.place(position) = Some(Slot {
            key: Key::from(sought.key),
            value: None,
            hash: 0,
            hides,
            listed: 0,
        });
        let bucket = Bucket { hash, position };
        (self.buckets).insert_unique(widen(hash), bucket, |bucket| widen(bucket.hash));
        position
    }

    /// Removes the slot of a key, which was found at `position`.
    pub(super) fn remove(&mut self, sought: Sought<'_>, position: Position) {
        let is_it = |bucket: &Bucket| bucket.position == position;
        let bucket = self.buckets.find_entry(widen(sought.hash), is_it).ok();
        bucket.expect("it was found").remove();
        *self.place(position) = None;
        self.free.push(position);
    }

    /// Adds a place. Only called when none is free.
    fn grow(&mut self) -> Position {
        let places = self.len();
        if places == self.chunks.len() * CHUNK {
            // The first chunk begins small, because a layer may have only a few rows.
            self.chunks.push(Vec::with_capacity(places.min(CHUNK)));
        }
        self.chunks[places / CHUNK].push(None);
        Position(u32::try_from(places).expect("a layer fits into memory"))
    }

    fn place(&mut self, Position(at): Position) -> &mut Option<Slot> {
        &mut self.chunks[at as usize / CHUNK][at as usize % CHUNK]
    }
}

impl Index<Position> for Slots {
    type Output = Slot;

    fn index(&self, Position(at): Position) -> &Slot {
        let place = &self.chunks[at as usize / CHUNK][at as usize % CHUNK];
        place.as_ref().expect("it was found")
    }
}

impl IndexMut<Position> for Slots {
    fn index_mut(&mut self, position: Position) -> &mut Slot {
        self.place(position).as_mut().expect("it was found")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_with_one_hash_are_told_apart_and_freed_places_are_used_again() {
        let keys = Vec::from_iter((0..2 * CHUNK + 1).map(usize::to_be_bytes));
        let sought = |number: usize| Sought {
            key: &keys[number],
            hash: number as u32 / 3,
        };
        let mut slots = Slots::default();
        for _ in 0..3 {
            let all = Vec::from_iter((0..keys.len()).map(|n| slots.insert(sought(n), None)));
            for (number, position) in all.into_iter().enumerate().rev() {
                assert!(slots.find(sought(number)) == Some(position));
                slots.remove(sought(number), position);
                assert!(slots.find(sought(number)).is_none());
            }
        }
        assert_eq!(slots.chunks.iter().flatten().count(), keys.len());
        assert_eq!((slots.len(), slots.iter().count()), (0, 0));
    }
}
