//! A set of changes in memory: the overlay, or a frozen one.
//!
//! A layer is a hash table, because the write of a client needs no order. Keys are sorted when
//! somebody asks for them in order: by the flush, on its own thread, and by a read of a range.
//!
//! The hash function has a random key, so clients cannot choose keys that collide. Nothing that a
//! layer returns depends on it. All layers share it, so a lookup hashes its key once.

use super::arena::{Arena, NewValue, Value};
use super::family::{Family, Holes};
use super::key::Key;
use super::totals::Summand;
use bytes::Bytes;
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::{RawEntryApiV1, RawEntryMut};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;
use std::sync::{Arc, LazyLock, Mutex};
use world::sync::lock;

/// Bytes of memory that a row takes besides its key and value: its place in the table, and an
/// allocation. A read of a range adds a second copy of the key, which is not counted.
pub(super) const ROW_OVERHEAD: usize = 128;

/// Fewer slots are removed one by one, and more in a pass over the table.
const FEW: usize = 4 << 10;

/// Keys that are [found together](Layer::find_each) without an allocation.
pub(super) const AT_ONCE: usize = 64;

/// Keys that no layer above has decided, each with a number.
pub(super) type Open<'a> = SmallVec<(usize, Sought<'a>), AT_ONCE>;

/// The key of a changed row, and its value. `None`: the row is removed.
pub(super) type Change<'a> = (&'a [u8], Option<&'a Value>);

/// The length of the value in the layers below that a change hides. `None`: they have no such row.
pub(super) type Hides = Option<u32>;

/// A change of one row.
struct Slot {
    /// `None`: the row is removed, and this hides one in a layer below.
    value: Option<Value>,
    /// [`Summand::hash`] of the row. With it, a value can be replaced without being read.
    hash: u64,
    /// If it hides nothing, removing the row leaves no slot.
    hides: Hides,
}

/// Changes that hide the rows of the layers below.
#[derive(Default)]
pub(super) struct Layer {
    /// Has no hasher of its own: see [`Sought`].
    map: IndexMap<Key, Slot, ()>,
    arena: Arena,
    /// The keys at the first `sorted.len()` positions of `map`. Readers share it once it has all,
    /// so it is never copied.
    sorted: Mutex<Arc<BTreeSet<Key>>>,
    bytes: usize,
    /// The families that are hidden in the layers below.
    pub(super) dropped: Holes,
}

/// A key with its place in the table of any layer.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    key: &'a [u8],
    hash: u64,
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
        // The lowest bits choose the place. The highest tell neighbours apart.
        let low = u64::from(last & 7);
        let hash = hasher.finish() ^ low ^ (low << 61);
        Sought { key, hash }
    }
}

impl Layer {
    /// `None`: no change of this key. `Some(None)`: the row is removed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&Value>> {
        Some(self.find(Sought::new(key))?.0)
    }

    /// The same, with the [`Summand::hash`] of the row.
    pub(super) fn find(&self, sought: Sought<'_>) -> Option<(Option<&Value>, u64)> {
        let slot = &self.map[self.position(sought)?];
        Some((slot.value.as_ref(), slot.hash))
    }

    fn position(&self, Sought { key, hash }: Sought<'_>) -> Option<usize> {
        let table = self.map.raw_entry_v1();
        table.index_from_hash(hash, |found| found[..] == *key)
    }

    /// Hands the values of keys to `found`, and leaves those that the layers below decide.
    ///
    /// A lookup waits for memory twice: for its position, and for its slot. In a pass over all keys
    /// those waits overlap. So the first pass compares no key, and may guess wrong.
    pub(super) fn find_each<'a>(
        &'a self,
        open: &mut Open<'_>,
        mut found: impl FnMut(usize, &'a Value),
    ) {
        let table = || self.map.raw_entry_v1();
        let guess = |(_, sought): &(_, Sought)| table().index_from_hash(sought.hash, |_| true);
        let guesses = SmallVec::<_, AT_ONCE>::from_iter(open.iter().map(guess));
        for (key, slot) in guesses.iter().filter_map(|at| self.map.get_index((*at)?)) {
            black_box((key.first().copied(), slot.value.is_some()));
        }
        let mut guesses = guesses.iter().map(|at| self.map.get_index((*at)?));
        open.retain(|&(number, sought)| {
            let change =
                guesses
                    .next()
                    .flatten()
                    .and_then(|(key, slot)| match key[..] == *sought.key {
                        true => Some(slot.value.as_ref()),
                        false => Some(self.find(sought)?.0),
                    });
            change
                .flatten()
                .into_iter()
                .for_each(|value| found(number, value));
            change.is_none() && self.dropped.hidden(sought.key) == 0
        });
    }

    /// Looks a key up once, for reading and for changing it.
    pub(super) fn entry<'a>(&'a mut self, key: &'a [u8]) -> LayerEntry<'a> {
        let sought = Sought::new(key);
        let position = self.position(sought);
        LayerEntry {
            layer: self,
            sought,
            position,
        }
    }

    /// Removes the changes of a family, and hides it in the layers below.
    pub(super) fn drop_family(&mut self, family: Family) {
        let (ordered, end) = (self.ordered(), family.end());
        let keys = ordered.range(family.start(), &end).take(FEW);
        let keys: Vec<Key> = keys.map(|(key, _)| Key::from(key)).collect();
        drop(ordered);
        if keys.len() < FEW {
            for key in keys {
                self.entry(&key).vacate();
            }
        } else {
            self.map.retain(|key, slot| {
                let stays = Family::of(key) != Some(family);
                if !stays {
                    let value = slot.value.as_ref().map_or(0, |value| value.len());
                    self.bytes -= key.len() + value + ROW_OVERHEAD;
                    self.arena.assign(&mut slot.value, None::<Bytes>);
                }
                stays
            });
            self.sorted = Mutex::default();
        }
        self.dropped.insert(family, 1);
        self.bytes += ROW_OVERHEAD;
    }

    /// Makes space for this number of further rows.
    pub(super) fn reserve(&mut self, rows: usize) {
        self.map.reserve(rows);
    }

    /// Bytes of memory, estimated.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.arena.excess()
    }

    /// Number of changed rows.
    pub(super) fn rows(&self) -> usize {
        self.map.len()
    }

    /// All changes in key order. Each call sorts them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Change<'_>, Hides)> {
        let all = self.sort_from(0);
        all.map(|(key, slot)| ((&key[..], slot.value.as_ref()), slot.hides))
    }

    /// A view for reading ranges. Sorts the keys that were added since the last call.
    pub(super) fn ordered(&self) -> Ordered<'_> {
        let mut sorted = lock(&self.sorted);
        if sorted.len() < self.map.len() {
            let sorted = Arc::make_mut(&mut sorted);
            let added = self.sort_from(sorted.len());
            let added = added.map(|(key, _)| key.clone());
            match sorted.is_empty() {
                // Builds the tree without a search per key.
                true => *sorted = added.collect(),
                false => sorted.extend(added),
            }
        }
        Ordered {
            layer: self,
            sorted: sorted.clone(),
        }
    }

    /// The slots from a position of the table on, in key order.
    fn sort_from(&self, position: usize) -> impl Iterator<Item = (&Key, &Slot)> {
        let slots = self.map[position..].iter();
        let mut slots: Vec<_> = slots.map(|(key, slot)| (start(key), key, slot)).collect();
        slots.sort_unstable_by_key(|(start, key, _)| (*start, *key));
        slots.into_iter().map(|(_, key, slot)| (key, slot))
    }

    /// Replaces the value of a slot.
    fn replace(&mut self, position: usize, value: Option<impl NewValue>) {
        let added = value.as_ref().map_or(0, |value| value.len());
        let place = &mut self.map[position].value;
        let removed = place.as_ref().map_or(0, |old| old.len());
        self.arena.assign(place, value);
        self.bytes = self.bytes + added - removed;
    }

    /// Removes a slot without a value. The last one takes its position.
    fn remove_slot(&mut self, position: usize) {
        let (key, _) = self.map.swap_remove_index(position).expect("it was found");
        self.bytes -= key.len() + ROW_OVERHEAD;
        let mut sorted = lock(&self.sorted);
        if position < sorted.len() {
            let sorted = Arc::make_mut(&mut sorted);
            sorted.remove(&key);
            sorted.extend(self.map.get_index(position).map(|(moved, _)| moved.clone()));
        }
    }
}

/// The first 32 bytes of a key as big-endian numbers, filled up with zeros. They decide nearly
/// every comparison of a sort, which then stays within the processor's cache.
fn start(key: &[u8]) -> [u64; 4] {
    let mut start = [[0; 8]; 4];
    let len = key.len().min(32);
    start.as_flattened_mut()[..len].copy_from_slice(&key[..len]);
    start.map(u64::from_be_bytes)
}

/// A layer with all its keys sorted.
pub(super) struct Ordered<'a> {
    pub(super) layer: &'a Layer,
    sorted: Arc<BTreeSet<Key>>,
}

impl Ordered<'_> {
    /// Changes with `from <= key < to` in key order; an empty `to` means to the end. `from` must
    /// not be above `to`.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Change<'_>> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let upper = match to {
            [] => Unbounded,
            to => Excluded(to),
        };
        let keys = self.sorted.range::<[u8], _>((Included(from), upper));
        keys.map(|key| (&key[..], self.layer.get(key).expect("it has a slot")))
    }
}

/// The slot of a key in a layer, taken or free.
pub(super) struct LayerEntry<'a> {
    layer: &'a mut Layer,
    pub(super) sought: Sought<'a>,
    position: Option<usize>,
}

impl LayerEntry<'_> {
    /// Same as [`Layer::get`].
    pub(super) fn get(&self) -> Option<Option<&Value>> {
        Some(self.layer.map[self.position?].value.as_ref())
    }

    /// What the row adds to the totals, if its value is in this layer.
    pub(super) fn summand(&self) -> Option<Summand> {
        let slot = &self.layer.map[self.position?];
        Some(Summand {
            hash: slot.hash,
            bytes: (self.sought.key.len() + slot.value.as_ref()?.len()) as u64,
        })
    }

    /// Sets the row, whose [`Summand::hash`] is `hash`. `hides` counts only if there is no slot:
    /// below a removed row there may still be one.
    pub(super) fn set(mut self, value: impl NewValue, hash: u64, hides: Hides) {
        let position = self.position.unwrap_or_else(|| self.insert(hides));
        self.layer.map[position].hash = hash;
        self.layer.replace(position, Some(value));
    }

    /// Removes the row, which must exist here or below. Returns the value that this layer had.
    pub(super) fn remove(mut self, hides: Hides) -> Option<Bytes> {
        let position = self.position.unwrap_or_else(|| self.insert(hides));
        let old = self.layer.map[position].value.as_ref().map(Value::to_bytes);
        self.layer.replace(position, None::<Bytes>);
        if self.layer.map[position].hides.is_none() {
            self.layer.remove_slot(position);
        }
        old
    }

    /// Removes the slot, because the row becomes hot. Returns what it hid, or `None` if there was
    /// no slot.
    pub(super) fn vacate(self) -> Option<Hides> {
        let position = self.position?;
        let hides = self.layer.map[position].hides;
        self.layer.replace(position, None::<Bytes>);
        self.layer.remove_slot(position);
        Some(hides)
    }

    /// Adds a slot without a value, and returns its position.
    fn insert(&mut self, hides: Hides) -> usize {
        self.layer.bytes += self.sought.key.len() + ROW_OVERHEAD;
        let table = self.layer.map.raw_entry_mut_v1();
        let RawEntryMut::Vacant(free) = table.from_hash(self.sought.hash, |_| false) else {
            unreachable!("no key was asked for");
        };
        let (position, value, hash) = (free.index(), None, 0);
        let slot = Slot { value, hash, hides };
        free.insert_hashed_nocheck(self.sought.hash, Key::from(self.sought.key), slot);
        position
    }
}

#[cfg(test)]
#[path = "layer_tests.rs"]
mod tests;
