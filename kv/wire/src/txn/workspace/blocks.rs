//! Long strings on a copy. It fetches the blocks that are used, and hands in the bytes that change.

use super::{Key, Workspace};
use crate::op::MAX_VALUE;
use crate::txn::Overwrite;
use bytes::{Bytes, BytesMut};
use kv_redis::{Keyspace, Kind};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::ops::Range;

/// A string that is not whole in memory. A block that is shorter than its place ends with zeros.
#[derive(Clone, Default)]
pub(super) struct Blocks {
    /// Bytes of the stored string, which has the blocks that are not its own.
    stored: usize,
    /// It replaces what the key held, and that is not handed in.
    fresh: bool,
    own: BTreeMap<u64, Bytes>,
    /// The ranges of blocks that have changed, and are not handed in.
    dirty: BTreeMap<u64, Range<usize>>,
}

fn block_bytes() -> usize {
    Threshold::StringBlock.get()
}

/// The blocks that a range touches, each with its part of the range.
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
    /// Those of a stored string, if it is too long to be fetched whole.
    pub(super) fn of_stored(stored: usize) -> Option<Box<Blocks>> {
        (stored > block_bytes()).then(|| {
            Box::new(Blocks {
                stored,
                ..Blocks::default()
            })
        })
    }

    /// Those of a value that is in memory. It is `fresh` unless the key has it already.
    fn of_value(value: &Bytes, fresh: bool) -> Blocks {
        let block = |(number, own): (u64, Range<usize>)| {
            let first = number as usize * block_bytes();
            (number, value.slice(first..first + own.end))
        };
        Blocks {
            stored: 0,
            fresh,
            own: spans(0..value.len()).map(block).collect(),
            dirty: spans(0..if fresh { value.len() } else { 0 }).collect(),
        }
    }

    /// Its changes since the last call, for a string that now has `len` bytes.
    pub(super) fn hand_in(&mut self, len: u64) -> Overwrite {
        let run = |(number, range): (u64, Range<usize>)| {
            let offset = number * block_bytes() as u64 + range.start as u64;
            (offset, Bytes::copy_from_slice(&self.own[&number][range]))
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
    /// Whether its value is a stored string of which it has no blocks yet.
    fn is_unfetched(&self) -> bool {
        let has_none = self.fetched.as_ref().is_some_and(|of| of.pages.is_empty());
        has_none && self.blocks.as_ref().is_some_and(|of| of.stored > 0)
    }
}

impl Workspace<'_> {
    /// A block of a key that has [`Blocks`]. `None`: the run lacks it.
    fn block(&mut self, name: &Bytes, number: u64) -> Option<Bytes> {
        let key = self.keys.get(name)?;
        let blocks = key.blocks.as_ref()?;
        if let Some(own) = blocks.own.get(&number) {
            return Some(own.clone());
        } else if number as usize * block_bytes() >= blocks.stored {
            return Some(Bytes::new());
        }
        let fetched = key.fetched.as_ref()?.pages.get(&number).cloned();
        let block = fetched.or_else(|| self.take_page(name, number));
        if block.is_none() {
            self.lack_page(name, number);
        }
        block.map(Option::unwrap_or_default)
    }

    /// Several blocks. One run finds all that it lacks of them.
    fn blocks(&mut self, name: &Bytes, numbers: Vec<u64>) -> Result<Vec<Bytes>, String> {
        let all = Vec::from_iter(numbers.into_iter().map(|number| self.block(name, number)));
        let all: Option<_> = all.into_iter().collect();
        all.ok_or_else(|| "a part of a string is not fetched yet".to_owned())
    }

    pub(super) fn read_blocks(
        &mut self,
        name: &Bytes,
        range: Range<usize>,
    ) -> Result<Bytes, String> {
        self.spend(range.len() as u64)?;
        let numbers = spans(range.clone()).map(|(number, _)| number).collect();
        let blocks = self.blocks(name, numbers).inspect_err(|_| {
            if range.len() as u64 == self.keys[name].found.len {
                self.lack_strings_like(range.len());
            }
        })?;
        let mut joined = BytesMut::with_capacity(range.len());
        for ((_, own), block) in spans(range).zip(blocks) {
            let end = joined.len() + own.len();
            joined.extend_from_slice(&block[own.start.min(block.len())..own.end.min(block.len())]);
            joined.resize(end, 0);
        }
        Ok(joined.freeze())
    }

    /// Who reads one string whole tends to read the others, and would find one of them in each run.
    fn lack_strings_like(&mut self, len: usize) {
        let longest = (4 * len).max(Threshold::HeavyBytes.get()) as u64;
        let mut left = self.capacity.read as u64 / 2;
        if std::mem::replace(&mut self.lacks_strings, true) || self.source.is_some() {
            return;
        }
        for (name, key) in &self.keys {
            if key.is_unfetched() && key.found.len <= longest.min(left) {
                left -= key.found.len;
                let all = spans(0..key.stored as usize).map(|(number, _)| number);
                self.lacking_pages
                    .entry(name.clone())
                    .or_default()
                    .extend(all);
            }
        }
    }

    /// [`KeyspaceMut::write`](kv_redis::KeyspaceMut::write) for a string that is long afterwards.
    pub(super) fn write_blocks(
        &mut self,
        name: &Bytes,
        offset: usize,
        mut bytes: &[u8],
    ) -> Result<(), String> {
        let range = offset..offset + bytes.len();
        if self.key(name)?.blocks.is_none() {
            let (value, key) = (self.value(name)?, self.key(name)?);
            let fresh = key.changed || !key.found.exists();
            key.blocks = Some(Box::new(Blocks::of_value(&value, fresh)));
        }
        let is_part = |(_, own): &(u64, Range<usize>)| own.len() < block_bytes();
        let edges = spans(range.clone())
            .filter(is_part)
            .map(|(number, _)| number);
        let mut edges = self.blocks(name, edges.collect())?.into_iter();
        let len = self.key(name)?.found.len as usize;
        // Beyond that length the zeros are not stored.
        if range.end <= MAX_VALUE {
            self.count(range.end.saturating_sub(len))?;
        }
        let key = self.key(name)?;
        (key.changed, key.found.version) = (true, key.next_version);
        (key.found.kind, key.found.value) = (Kind::String, None);
        key.found.len = len.max(range.end) as u64;
        let Blocks { own, dirty, .. } = &mut **key.blocks.as_mut().expect("it has got them");
        for span in spans(range) {
            let before = is_part(&span).then(|| edges.next()).flatten();
            let (number, within) = span;
            // Without a second owner it changes in place.
            own.remove(&number);
            let mut block = BytesMut::from(before.unwrap_or_default());
            block.resize(block.len().max(within.end), 0);
            let (first, rest) = bytes.split_at(within.len());
            block[within.clone()].copy_from_slice(first);
            own.insert(number, block.freeze());
            let all = dirty.entry(number).or_insert(within.clone());
            (*all, bytes) = (all.start.min(within.start)..all.end.max(within.end), rest);
        }
        Ok(())
    }
}
