//! Long strings in a workspace, which are divided into *blocks* of a fixed size. Only the blocks
//! that commands use are fetched, and only the bytes that change are added to the write set. So a
//! `SETRANGE` or an `APPEND` does not move the whole string.
//!
//! Blocks are fetched and cached like the pages of a collection, so names with `page` cover both.

use super::{Key, Workspace};
use crate::op::MAX_VALUE;
use crate::txn::Overwrite;
use bytes::{Bytes, BytesMut};
use kv_redis::{Keyspace, Kind};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::ops::Range;

/// A string that is held in blocks of a fixed size, and not as one value. A block that is shorter
/// than that size is implicitly padded with zeros.
#[derive(Clone, Default)]
pub(super) struct Blocks {
    /// The length of the stored string, which supplies the blocks that are not in `local`.
    stored_len: usize,
    /// The string replaces what the key held, and the write set does not say so yet.
    fresh: bool,
    /// The blocks that the workspace has written, or has cut from a whole value, by their numbers.
    local: BTreeMap<u64, Bytes>,
    /// For each changed block, the range of it that is not in the write set yet.
    dirty: BTreeMap<u64, Range<usize>>,
}

fn block_bytes() -> usize {
    Threshold::StringBlock.get()
}

/// The number of each block that a byte range touches, with the touched range within that block.
fn spans(range: Range<usize>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let (size, Range { start, end }) = (block_bytes(), range);
    let last = if start < end { end.div_ceil(size) } else { 0 };
    (start / size..last).map(move |number| {
        let first = number * size;
        let within = start.saturating_sub(first)..size.min(end - first);
        (number as u64, within)
    })
}

impl Blocks {
    /// The blocks of a stored string of this length, or `None` if it is short enough to be fetched
    /// whole.
    pub(super) fn of_stored(stored: usize) -> Option<Box<Blocks>> {
        (stored > block_bytes()).then(|| {
            Box::new(Blocks {
                stored_len: stored,
                ..Blocks::default()
            })
        })
    }

    /// Cuts a value that is in memory into blocks. `fresh` is `false` if it is the key's stored
    /// value. Otherwise all of it must be written.
    fn of_value(value: &Bytes, fresh: bool) -> Blocks {
        let block = |(number, within): (u64, Range<usize>)| {
            let first = number as usize * block_bytes();
            (number, value.slice(first..first + within.end))
        };
        Blocks {
            stored_len: 0,
            fresh,
            local: spans(0..value.len()).map(block).collect(),
            dirty: spans(0..if fresh { value.len() } else { 0 }).collect(),
        }
    }

    /// Takes the changes since the last call, for a string that now has `len` bytes.
    pub(super) fn take_changes(&mut self, len: u64) -> Overwrite {
        let run = |(number, range): (u64, Range<usize>)| {
            let offset = number * block_bytes() as u64 + range.start as u64;
            (offset, Bytes::copy_from_slice(&self.local[&number][range]))
        };
        Overwrite {
            runs: std::mem::take(&mut self.dirty)
                .into_iter()
                .map(run)
                .collect(),
            fresh: std::mem::take(&mut self.fresh),
            len,
        }
    }
}

impl Key {
    /// Whether the key is a stored long string of which no block is fetched yet.
    fn is_unfetched(&self) -> bool {
        let has_none = self
            .fetched
            .as_ref()
            .is_some_and(|held| held.pages.is_empty());
        has_none && self.blocks.as_ref().is_some_and(|held| held.stored_len > 0)
    }
}

impl Workspace<'_> {
    /// Returns a block of a key that has [`Blocks`]. If it is not fetched yet, records it as
    /// missing and returns `None`.
    fn block(&mut self, name: &Bytes, number: u64) -> Option<Bytes> {
        let key = self.keys.get(name)?;
        let blocks = key.blocks.as_ref()?;
        if let Some(local) = blocks.local.get(&number) {
            return Some(local.clone());
        } else if number as usize * block_bytes() >= blocks.stored_len {
            return Some(Bytes::new());
        }
        let fetched = key.fetched.as_ref()?.pages.get(&number).cloned();
        let block = fetched.or_else(|| self.load_page(name, number));
        if block.is_none() {
            self.record_missing_page(name, number);
        }
        block.map(Option::unwrap_or_default)
    }

    /// Returns several blocks. It tries all of them before it fails, so that one execution finds
    /// all that are missing.
    fn blocks(&mut self, name: &Bytes, numbers: Vec<u64>) -> Result<Vec<Bytes>, String> {
        let all = Vec::from_iter(numbers.into_iter().map(|number| self.block(name, number)));
        let all: Option<_> = all.into_iter().collect();
        all.ok_or_else(|| "a part of a string is not fetched yet".to_owned())
    }

    /// Returns a byte range of a string that is held in blocks. Fails if one of them is missing.
    pub(super) fn read_blocks(
        &mut self,
        name: &Bytes,
        range: Range<usize>,
    ) -> Result<Bytes, String> {
        // Joining the blocks copies them, which counts against the budget for computation.
        self.spend(range.len() as u64)?;
        let numbers = spans(range.clone()).map(|(number, _)| number).collect();
        let blocks = self.blocks(name, numbers).inspect_err(|_| {
            if range.len() as u64 == self.keys[name].state.len {
                self.read_ahead_strings_like(range.len());
            }
        })?;
        let mut joined = BytesMut::with_capacity(range.len());
        for ((_, within), block) in spans(range).zip(blocks) {
            let end = joined.len() + within.len();
            joined.extend_from_slice(
                &block[within.start.min(block.len())..within.end.min(block.len())],
            );
            joined.resize(end, 0);
        }
        Ok(joined.freeze())
    }

    /// Records the other unfetched strings of a similar length as missing too. A job that reads one
    /// string whole tends to read the others, and would discover only one of them per execution.
    fn read_ahead_strings_like(&mut self, len: usize) {
        let longest = (4 * len).max(Threshold::HeavyBytes.get()) as u64;
        let mut left = self.capacity.read as u64 / 2;
        if std::mem::replace(&mut self.has_read_strings_ahead, true) || self.source.is_some() {
            return;
        }
        for (name, key) in &self.keys {
            if key.is_unfetched() && key.state.len <= longest.min(left) {
                left -= key.state.len;
                let numbers = spans(0..key.stored_len as usize).map(|(number, _)| number);
                self.missing_pages
                    .entry(name.clone())
                    .or_default()
                    .extend(numbers);
            }
        }
    }

    /// Implements [`KeyspaceMut::write`](kv_redis::KeyspaceMut::write) for a string that is longer
    /// than a block afterwards.
    pub(super) fn write_blocks(
        &mut self,
        name: &Bytes,
        offset: usize,
        mut bytes: &[u8],
    ) -> Result<(), String> {
        let range = offset..offset + bytes.len();
        if self.key(name)?.blocks.is_none() {
            let (value, key) = (self.value(name)?, self.key(name)?);
            let fresh = key.changed || !key.state.exists();
            key.blocks = Some(Box::new(Blocks::of_value(&value, fresh)));
        }
        // Only the blocks at the edges, which are overwritten in part, need their old contents. Get
        // them before anything changes, since they may be missing.
        let is_part = |(_, within): &(u64, Range<usize>)| within.len() < block_bytes();
        let edges = spans(range.clone())
            .filter(is_part)
            .map(|(number, _)| number);
        let mut edges = self.blocks(name, edges.collect())?.into_iter();
        let len = self.key(name)?.state.len as usize;
        // A longer string is stored in pages, where the zeros of a gap take no space.
        if range.end <= MAX_VALUE {
            self.count(range.end.saturating_sub(len))?;
        }
        let key = self.key(name)?;
        (key.changed, key.state.version) = (true, key.next_version);
        (key.state.kind, key.state.value) = (Kind::String, None);
        key.state.len = len.max(range.end) as u64;
        let blocks = &mut **key.blocks.as_mut().expect("it has got them");
        for span in spans(range) {
            let before = is_part(&span).then(|| edges.next()).flatten();
            let (number, within) = span;
            // Drop this reference, so that the buffer can be changed in place without a copy.
            blocks.local.remove(&number);
            let mut block = BytesMut::from(before.unwrap_or_default());
            block.resize(block.len().max(within.end), 0);
            let (first, rest) = bytes.split_at(within.len());
            block[within.clone()].copy_from_slice(first);
            blocks.local.insert(number, block.freeze());
            let dirty_range = blocks.dirty.entry(number).or_insert(within.clone());
            (*dirty_range, bytes) = (
                dirty_range.start.min(within.start)..dirty_range.end.max(within.end),
                rest,
            );
        }
        Ok(())
    }
}
