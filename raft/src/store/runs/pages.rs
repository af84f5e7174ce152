//! Pages of a run's index and of its Bloom filter, as the [cache](super::index_cache) holds them.

use super::index_cache::Weighed;
use super::summary::{BUCKET, PageLocation, partition_point};
use postcard::take_from_bytes;
use sbbf_rs_safe::Filter;
use std::ops::Range;

/// Lists consecutive blocks of a run, and at least one.
pub(super) struct IndexPage {
    /// The prefix that all separators share, and then the rest of each.
    keys: Box<[u8]>,
    prefix: u32,
    /// For each block: where its separator ends in `keys`, and its offset from the first block.
    blocks: Box<[(u32, u32)]>,
    /// The bytes of the file that the blocks take.
    bytes: Range<u64>,
}

impl IndexPage {
    /// `None`: the places are not in order, or not within the separators and the blocks.
    pub(super) fn decode(
        location: &PageLocation,
        separators: &[u8],
        mut places: &[u8],
    ) -> Option<IndexPage> {
        let (mut all, mut start) = (Vec::<(&[u8], u32)>::new(), 0);
        while !places.is_empty() {
            let ((end, offset), rest) = take_from_bytes::<(u32, u64)>(places).ok()?;
            let end = end.checked_sub(location.separators_before)? as usize;
            location.blocks.contains(&offset).then_some(())?;
            let offset = u32::try_from(offset - location.blocks.start).ok()?;
            all.push((separators.get(start..end)?, offset));
            (start, places) = (end, rest);
        }
        let &(first, 0) = all.first()? else {
            return None;
        };
        all.is_sorted_by(|one, next| one.1 < next.1).then_some(())?;
        let shared = |key: &[u8]| key.iter().zip(first).take_while(|(a, b)| a == b).count();
        let prefix = all.iter().map(|(key, _)| shared(key)).min()?;
        let mut keys = first[..prefix].to_vec();
        let add = |(key, offset): (&[u8], u32)| {
            keys.extend_from_slice(&key[prefix..]);
            (keys.len() as u32, offset)
        };
        Some(IndexPage {
            blocks: all.into_iter().map(add).collect(),
            keys: keys.into(),
            prefix: prefix as u32,
            bytes: location.blocks.clone(),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.blocks.len()
    }

    /// The number of blocks whose separators are not above `key`.
    pub(super) fn count_through(&self, key: &[u8]) -> usize {
        self.count(key, |separator, key| separator <= key)
    }

    /// The number of blocks whose separators are below `key`.
    pub(super) fn count_below(&self, key: &[u8]) -> usize {
        self.count(key, |separator, key| separator < key)
    }

    fn count(&self, key: &[u8], is_before: impl Fn(&[u8], &[u8]) -> bool) -> usize {
        let prefix = &self.keys[..self.prefix as usize];
        let Some(rest) = key.strip_prefix(prefix) else {
            return if key < prefix { 0 } else { self.len() };
        };
        partition_point(self.len(), |block| {
            let start = (block.checked_sub(1)).map_or(self.prefix, |before| self.blocks[before].0);
            let end = self.blocks[block].0;
            is_before(&self.keys[start as usize..end as usize], rest)
        })
    }

    /// The bytes of the file that a block takes.
    pub(super) fn block(&self, number: usize) -> Range<u64> {
        let offset = |number: usize| match self.blocks.get(number) {
            Some((_, offset)) => self.bytes.start + u64::from(*offset),
            None => self.bytes.end,
        };
        offset(number)..offset(number + 1)
    }
}

impl Weighed for IndexPage {
    fn memory(&self) -> usize {
        size_of::<IndexPage>() + self.keys.len() + size_of_val(&*self.blocks)
    }
}

/// Consecutive buckets of a filter.
pub(super) struct FilterPage(Filter);

impl FilterPage {
    /// `None`: these are not whole buckets.
    pub(super) fn decode(bytes: &[u8]) -> Option<FilterPage> {
        Filter::from_bytes(bytes).map(FilterPage)
    }

    /// Whether the run may have a key with this hash, which falls into this bucket of the page.
    pub(super) fn may_contain(&self, bucket: u32, hash: u64) -> bool {
        // The lower half of a hash chooses the bits. The upper half is replaced by the least
        // fraction that chooses this bucket.
        let buckets = (self.0.as_bytes().len() / BUCKET) as u64;
        let fraction = (u64::from(bucket) << 32).div_ceil(buckets);
        self.0
            .contains_hash(fraction << 32 | u64::from(hash as u32))
    }
}

impl Weighed for FilterPage {
    fn memory(&self) -> usize {
        size_of::<FilterPage>() + self.0.as_bytes().len()
    }
}
