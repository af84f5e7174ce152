//! A set of changes in memory: the overlay, or a frozen one.
//!
//! A layer is a hash table, because the write of a client needs no order. Keys are sorted when
//! somebody asks for them in order: by the flush, on its own thread, and by a read of a range.

use super::arena::{Arena, NewValue, Value};
use super::family::{Family, Holes};
use super::key::Key;
use super::kinds::Kinds;
use super::order::{self, Order};
use super::runs::Span;
use super::slots::{Hides, Position, Slot, Slots, Sought};
use super::totals::Summand;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::{Arc, Mutex, PoisonError};
use world::sync::lock;

/// Bytes of memory that a row takes besides its key and value: its place in the table, and an
/// allocation. A read of a range adds a second copy of the key, which is not counted.
pub(super) const ROW_OVERHEAD: usize = 128;

/// Fewer slots are removed from the order one by one. With more, it is given up.
const FEW: usize = 4 << 10;

/// Keys that are [found together](Layer::find_each) without an allocation.
pub(super) const AT_ONCE: usize = 64;

/// Keys that no layer above has decided, each with a number.
pub(super) type Open<'a> = SmallVec<(usize, Sought<'a>), AT_ONCE>;

/// The key of a changed row, and its value. `None`: the row is removed.
pub(super) type Change<'a> = (&'a [u8], Option<&'a Value>);

/// Changes that hide the rows of the layers below.
#[derive(Default)]
pub(super) struct Layer {
    slots: Slots,
    arena: Arena,
    order: Mutex<Order>,
    bytes: usize,
    /// The families that are hidden in the layers below.
    pub(super) dropped: Holes,
}

impl Layer {
    /// `None`: no change of this key. `Some(None)`: the row is removed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&Value>> {
        Some(self.find(Sought::new(key))?.0)
    }

    /// The same, with the [`Summand::hash`] of the row.
    pub(super) fn find(&self, sought: Sought<'_>) -> Option<(Option<&Value>, u64)> {
        let slot = &self.slots[self.slots.find(sought)?];
        Some((slot.value.as_ref(), slot.hash))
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
        let guesses = open.iter().map(|(_, sought)| self.slots.guess(*sought));
        let guesses = SmallVec::<_, AT_ONCE>::from_iter(guesses);
        for position in guesses.iter().flatten() {
            touch(&self.slots[*position]);
        }
        let mut guesses = guesses.iter().map(|at| Some(&self.slots[(*at)?]));
        open.retain(|&(number, sought)| {
            let change =
                guesses
                    .next()
                    .flatten()
                    .and_then(|slot| match slot.key[..] == *sought.key {
                        true => Some(slot.value.as_ref()),
                        false => Some(self.find(sought)?.0),
                    });
            if let Some(Some(value)) = change {
                found(number, value);
            }
            change.is_none() && self.dropped.hidden(sought.key) == 0
        });
    }

    /// Looks a key up once, for reading and for changing it.
    pub(super) fn entry<'a>(&'a mut self, key: &'a [u8]) -> LayerEntry<'a> {
        let sought = Sought::new(key);
        let position = self.slots.find(sought);
        LayerEntry {
            layer: self,
            sought,
            position,
        }
    }

    /// Removes the changes of a family, and hides it in the layers below.
    pub(super) fn drop_family(&mut self, family: Family) {
        let end = family.end();
        let ordered = self.ordered(Span::new(family.start(), &end));
        let keys = ordered.range(family.start(), &end).take(FEW);
        let mut keys: Vec<Key> = keys.map(|(key, _)| Key::from(key)).collect();
        drop(ordered);
        if keys.len() == FEW {
            self.order = Mutex::default();
            let all = self.slots.iter().map(|slot| &slot.key);
            keys = Vec::from_iter(all.filter(|key| Family::of(key) == Some(family)).cloned());
        }
        for key in keys {
            self.entry(&key).vacate();
        }
        self.dropped.insert(family, 1);
        self.bytes += ROW_OVERHEAD;
    }

    /// Makes space for this number of further rows.
    pub(super) fn reserve(&mut self, rows: usize) {
        self.slots.reserve(rows);
    }

    /// Bytes of memory, estimated.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.arena.excess()
    }

    /// Number of changed rows.
    pub(super) fn rows(&self) -> usize {
        self.slots.len()
    }

    /// All changes in key order. Each call sorts them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Change<'_>, Hides)> {
        let mut rest = order::sort(self.slots.iter()).into_iter();
        std::iter::from_fn(move || {
            // In key order, the slots are scattered. Some are read ahead, so their waits overlap.
            if rest.len().is_multiple_of(AT_ONCE) {
                for slot in rest.as_slice().iter().take(AT_ONCE) {
                    touch(slot);
                    black_box(slot.value.as_ref().and_then(|value| value.first().copied()));
                }
            }
            let slot = rest.next()?;
            Some(((&slot.key[..], slot.value.as_ref()), slot.hides))
        })
    }

    /// A view for reading ranges within a span. Sorts the keys of its kinds that were added since
    /// the last call.
    pub(super) fn ordered(&self, span: Span<'_>) -> Ordered<'_> {
        Ordered {
            layer: self,
            sorted: lock(&self.order).sorted(&self.slots, Kinds::within(span)),
        }
    }

    /// Adds a slot without a value.
    fn insert(&mut self, sought: Sought<'_>, hides: Hides) -> Position {
        self.bytes += sought.key.len() + ROW_OVERHEAD;
        let position = self.slots.insert(sought, hides);
        let order = self.order.get_mut().unwrap_or_else(PoisonError::into_inner);
        order.add(&mut self.slots, Kinds::of(sought.key), position);
        position
    }

    /// Takes the value out of a slot.
    fn take(&mut self, position: Position) -> Option<Value> {
        let value = self.slots[position].value.take()?;
        self.arena.release(&value);
        self.bytes -= value.len();
        Some(value)
    }

    /// Removes a slot without a value.
    fn remove(&mut self, sought: Sought<'_>, position: Position) {
        self.bytes -= sought.key.len() + ROW_OVERHEAD;
        let order = self.order.get_mut().unwrap_or_else(PoisonError::into_inner);
        order.remove(&mut self.slots, Kinds::of(sought.key), position);
        self.slots.remove(sought, position);
    }
}

/// Brings a slot and its key into the processor's cache.
fn touch(slot: &Slot) {
    let ends = (slot.key.first().copied(), slot.key.last().copied());
    black_box((ends, slot.value.is_some(), slot.hash));
}

/// A layer whose keys within some span are sorted.
pub(super) struct Ordered<'a> {
    pub(super) layer: &'a Layer,
    sorted: Arc<BTreeSet<Key>>,
}

impl Ordered<'_> {
    /// Changes with `from <= key < to` in key order; an empty `to` means to the end. `from` must
    /// not be above `to`, and both must be within the span.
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
    position: Option<Position>,
}

impl LayerEntry<'_> {
    /// Same as [`Layer::get`].
    pub(super) fn get(&self) -> Option<Option<&Value>> {
        Some(self.layer.slots[self.position?].value.as_ref())
    }

    /// What the row adds to the totals, if its value is in this layer.
    pub(super) fn summand(&self) -> Option<Summand> {
        let slot = &self.layer.slots[self.position?];
        Some(Summand {
            hash: slot.hash,
            bytes: (self.sought.key.len() + slot.value.as_ref()?.len()) as u64,
        })
    }

    /// Sets the row, whose [`Summand::hash`] is `hash`. `hides` counts only if there is no slot:
    /// below a removed row there may still be one.
    pub(super) fn set(self, value: impl NewValue, hash: u64, hides: Hides) {
        let (layer, sought) = (self.layer, self.sought);
        let position = self.position.unwrap_or_else(|| layer.insert(sought, hides));
        let slot = &mut layer.slots[position];
        layer.bytes += value.len();
        layer.bytes -= slot.value.as_ref().map_or(0, |old| old.len());
        slot.hash = hash;
        layer.arena.assign(&mut slot.value, value);
    }

    /// Removes the row, which must exist here or below. Returns the value that this layer had.
    pub(super) fn remove(self, hides: Hides) -> Option<Value> {
        let (layer, sought) = (self.layer, self.sought);
        let position = self.position.unwrap_or_else(|| layer.insert(sought, hides));
        let old = layer.take(position);
        if layer.slots[position].hides.is_none() {
            layer.remove(sought, position);
        }
        old
    }

    /// Removes the slot, because the row becomes hot. Returns what it hid, or `None` if there was
    /// no slot.
    pub(super) fn vacate(self) -> Option<Hides> {
        let position = self.position?;
        let hides = self.layer.slots[position].hides;
        self.layer.take(position);
        self.layer.remove(self.sought, position);
        Some(hides)
    }
}

#[cfg(test)]
#[path = "layer_tests.rs"]
mod tests;
