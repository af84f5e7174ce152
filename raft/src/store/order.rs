//! The sorted keys of a layer, for reads of ranges.
//!
//! A key is sorted by the first read that asks for its [kind](super::kinds). So a state machine
//! that polls a few rows does not pay for the order of all others.

use super::key::Key;
use super::kinds::Kinds;
use super::slots::{Position, Slot, Slots};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Order {
    /// Readers share it. It is copied only if a reader adds keys while another one reads.
    sorted: Arc<BTreeSet<Key>>,
    /// The kinds that a read has asked for.
    read: Kinds,
    /// For each of these: the slots that were added since its last read. `sorted` has its others.
    added: BTreeMap<Kinds, Vec<Position>>,
}

impl Order {
    /// Takes in a new slot, whose key is of this kind.
    pub(super) fn add(&mut self, slots: &mut Slots, kind: Kinds, position: Position) {
        if self.read.overlap(kind) {
            let added = self.added.entry(kind).or_default();
            slots[position].listed = added.len() as u32;
            added.push(position);
        }
    }

    /// Takes in that a slot, whose key is of this kind, is about to be removed.
    pub(super) fn remove(&mut self, slots: &mut Slots, kind: Kinds, position: Position) {
        if !self.read.overlap(kind) {
            return;
        }
        let listed = slots[position].listed;
        match self.added.get_mut(&kind) {
            Some(added) if added.get(listed as usize) == Some(&position) => {
                added.swap_remove(listed as usize);
                if let Some(moved) = added.get(listed as usize) {
                    slots[*moved].listed = listed;
                }
            }
            _ => {
                Arc::make_mut(&mut self.sorted).remove(&slots[position].key);
            }
        }
    }

    /// All keys of these kinds, and some others.
    pub(super) fn sorted(&mut self, slots: &Slots, kinds: Kinds) -> Arc<BTreeSet<Key>> {
        let lists = self.added.extract_if(.., |kind, _| kinds.overlap(*kind));
        let added = lists.flat_map(|(_, added)| added);
        let mut new = Vec::from_iter(added.map(|position| &slots[position]));
        let unread = kinds.without(self.read);
        self.read = self.read.with(kinds);
        if !unread.is_empty() {
            let is_unread = |slot: &&Slot| unread.overlap(Kinds::of(&slot.key));
            new.extend(slots.iter().filter(is_unread));
        }
        if !new.is_empty() {
            let sorted = Arc::make_mut(&mut self.sorted);
            let keys = sort(new).into_iter().map(|slot| slot.key.clone());
            match keys.len() < sorted.len() {
                true => sorted.extend(keys),
                // Builds the tree without a search per key.
                false => sorted.append(&mut keys.collect()),
            }
        }
        self.sorted.clone()
    }
}

/// These slots in key order.
pub(super) fn sort<'a>(slots: impl IntoIterator<Item = &'a Slot>) -> Vec<&'a Slot> {
    let mut slots = Vec::from_iter(slots.into_iter().map(|slot| (start(&slot.key), slot)));
    slots.sort_unstable_by_key(|&(start, slot)| (start, &slot.key));
    slots.into_iter().map(|(_, slot)| slot).collect()
}

/// The first 32 bytes of a key as big-endian numbers, filled up with zeros. They decide nearly
/// every comparison of a sort, which then stays within the processor's cache.
fn start(key: &[u8]) -> [u64; 4] {
    let mut start = [[0; 8]; 4];
    let len = key.len().min(32);
    start.as_flattened_mut()[..len].copy_from_slice(&key[..len]);
    start.map(u64::from_be_bytes)
}
