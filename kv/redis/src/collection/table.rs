//! Names with values in a tree: the fields of a hash, the members of a set or a sorted set.
//!
//! An item is a hash of its name, the name behind its length, and the value. A small tree has them
//! in the order of insertion, any other in that of the hashes, whose first bits are the cursors of
//! a scan.

use super::codec::{Buffer, Reader, put_bytes};
use super::db::CommandResult;
use super::tree::{HASH, Item, Tree};
use bytes::{Buf, Bytes};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

/// Bits of a cursor. It fits a signed integer of 32 bits, and the 14 digits that Lua prints.
pub(crate) const CURSOR_BITS: u32 = 31;
/// Bits of a cursor below level 6.
pub(crate) const HASH_BITS: u32 = 8 * HASH as u32;

/// A name and its value.
pub(crate) type Pair = (Bytes, Bytes);

fn item(name: &[u8], value: &[u8]) -> Buffer {
    let mut item = Buffer::new();
    item.extend_from_slice_copy(&xxh3_64(name).to_be_bytes()[..HASH]);
    put_bytes(&mut item, name);
    item.extend_from_slice_copy(value);
    item
}

/// Where the name is in an item.
fn name_in(item: &[u8]) -> CommandResult<Range<usize>> {
    let mut reader = Reader(item);
    reader.array::<HASH>()?;
    let len = reader.bytes()?.len();
    let end = item.len() - reader.0.len();
    Ok(end - len..end)
}

pub(crate) fn pair(item: Item<'_>) -> CommandResult<Pair> {
    name_in(&item).map(|name| item.split(name.start, name.end))
}

/// Where a name is, or belongs.
pub(crate) struct Slot {
    at: u64,
    pub(crate) value: Option<Bytes>,
}

impl Tree<'_> {
    pub(crate) fn slot(&self, name: &[u8]) -> CommandResult<Slot> {
        self.spend(4 * name.len())?;
        let named = item(name, &[]);
        let slot = |at, value| Ok(Slot { at, value });
        if self.is_small() {
            return match self.search_root(&named)? {
                Some((at, item)) => slot(at, Some(item.bytes_from(named.len()))),
                None => slot(self.len(), None),
            };
        }
        let mut at = self.rank(&named[..HASH])?;
        while let Some(mut item) = self.get_if(at, &named[..HASH])? {
            if item.starts_with(&named) {
                item.advance(named.len());
                return slot(at, Some(item));
            }
            at += 1;
        }
        slot(at, None)
    }

    pub(crate) fn value(&self, name: &[u8]) -> CommandResult<Option<Bytes>> {
        Ok(self.slot(name)?.value)
    }

    /// Sets a name whose slot was found since the last change. Returns whether it is new.
    pub(crate) fn fill(&mut self, slot: Slot, name: &[u8], value: &[u8]) -> CommandResult<bool> {
        if slot.value.as_deref() != Some(value) {
            let old = slot.at..slot.at + u64::from(slot.value.is_some());
            self.splice(old, [&item(name, value)])?;
        }
        Ok(slot.value.is_none())
    }

    /// Returns whether the name is new.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8]) -> CommandResult<bool> {
        self.fill(self.slot(name)?, name, value)
    }

    /// Removes a name, and returns its value.
    pub(crate) fn unset(&mut self, name: &[u8]) -> CommandResult<Option<Bytes>> {
        let Slot { at, value } = self.slot(name)?;
        self.remove(at..at + u64::from(value.is_some()))?;
        Ok(value)
    }

    /// Fills an empty tree with different names.
    pub(crate) fn set_all(
        &mut self,
        pairs: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> CommandResult<()> {
        let pairs = pairs.into_iter();
        self.splice(
            0..0,
            pairs.map(|(name, value)| item(name.as_ref(), value.as_ref())),
        )
    }

    pub(crate) fn pairs(&self) -> CommandResult<Vec<Pair>> {
        self.map(0..self.len(), false, pair)
    }

    pub(crate) fn names(&self) -> CommandResult<Vec<Bytes>> {
        self.map(0..self.len(), false, |item| Ok(pair(item)?.0))
    }

    /// About `count` pairs from a cursor on, and the next cursor: 0 after the last. A cursor has so
    /// many `bits` of a hash. One with more is a whole hash, from before the rise to level 6.
    pub(crate) fn scan(
        &self,
        cursor: u64,
        count: u64,
        bits: u32,
    ) -> CommandResult<(Vec<Pair>, u64)> {
        if self.is_small() {
            return Ok((self.pairs()?, 0));
        }
        let unused = HASH_BITS - bits;
        let from = match cursor >> bits {
            0 => cursor << unused,
            _ => cursor,
        };
        let start = self.rank(&from.to_be_bytes()[8 - HASH..])?;
        let (mut pairs, mut last, mut next) = (Vec::new(), 0, 0);
        self.each(start..self.len(), false, &mut |item| {
            let hash = item
                .iter()
                .take(HASH)
                .fold(0, |hash, byte| hash << 8 | u64::from(*byte))
                >> unused;
            if pairs.len() as u64 >= count && hash != last {
                next = hash;
                return Ok(false);
            }
            last = hash;
            pairs.push(pair(item)?);
            Ok(true)
        })?;
        Ok((pairs, next))
    }
}
