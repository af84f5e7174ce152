//! What stays in memory of a run: where its blocks are, and a Bloom filter of its keys.

use bytes::Bytes;
use sbbf_rs_safe::Filter;
use serde::{Deserialize, Serialize};
use world::codec::{decode, encode};

/// With these, one in a hundred keys that a run does not have passes its filter.
const BITS_PER_KEY: usize = 10;

/// The blocks of a run, and sums over its rows.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Index {
    /// A key for each block, one after the other: above all keys of the blocks before, and not
    /// above its first.
    separators: Vec<u8>,
    /// For each block: where its separator ends, and its offset in the file.
    blocks: Vec<(u32, u64)>,
    /// The highest key.
    pub(super) last: Vec<u8>,
    /// Rows, with deletion markers.
    pub(super) rows: u64,
    /// Their [`row_bytes`](super::row_bytes).
    pub(super) row_bytes: u64,
}

impl Index {
    /// Notes a block that begins with `key`, before that becomes [`Index::last`].
    pub(super) fn begin_block(&mut self, key: &[u8], offset: u64) {
        let separator = &key[..self.separator_len(key)];
        self.separators.extend_from_slice(separator);
        self.blocks.push((self.separators.len() as u32, offset));
    }

    fn separator_len(&self, key: &[u8]) -> usize {
        let common = key.iter().zip(&self.last).take_while(|(a, b)| a == b);
        match self.blocks.is_empty() {
            true => key.len(),
            false => common.count() + 1,
        }
    }

    /// Bytes of memory for a block that begins with `key`.
    pub(super) fn cost(&self, key: &[u8]) -> usize {
        self.separator_len(key) + size_of::<(u32, u64)>()
    }

    pub(super) fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// The offset of a block, if there is one of that number.
    pub(super) fn offset(&self, block: usize) -> Option<u64> {
        self.blocks.get(block).map(|(_, offset)| *offset)
    }

    /// The number of blocks whose separators are `wanted`. Those must be the first ones.
    pub(super) fn count(&self, wanted: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.blocks.len());
        while low < high {
            let middle = low.midpoint(high);
            let start = middle.checked_sub(1).map_or(0, |at| self.blocks[at].0);
            match wanted(&self.separators[start as usize..self.blocks[middle].0 as usize]) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Bytes of memory.
    pub(super) fn memory(&self) -> usize {
        self.separators.len() + size_of_val(&self.blocks[..]) + self.last.len()
    }

    /// The contents of a run's last block: postcard of the index, and of the filter's bytes.
    pub(super) fn encode(&self, filter: &Filter) -> Bytes {
        encode(&(self, Bytes::copy_from_slice(filter.as_bytes())))
    }

    /// `None` also if a separator is not in the index, or a block not before `index_at`.
    pub(super) fn decode(contents: &[u8], index_at: u64) -> Option<(Index, Filter)> {
        let (mut index, filter): (Index, Bytes) = decode(contents)?;
        index.shrink();
        let end = (u32::try_from(index.separators.len()).ok()?, index_at);
        let places = index.blocks.iter().chain([&end]);
        let is_sound = places.is_sorted_by(|one, next| one.0 <= next.0 && one.1 < next.1);
        is_sound.then_some((index, Filter::from_bytes(&filter)?))
    }

    pub(super) fn shrink(&mut self) {
        self.separators.shrink_to_fit();
        self.blocks.shrink_to_fit();
    }
}

/// The filter of keys with these hashes: a split block Bloom filter, as Parquet specifies it.
pub(super) fn filter(hashes: &[u64]) -> Filter {
    let mut filter = Filter::new(BITS_PER_KEY, hashes.len());
    for hash in hashes {
        filter.insert_hash(*hash);
    }
    filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_outside_the_separators_or_the_blocks_are_refused() {
        let decodes = |blocks: &[(u32, u64)]| {
            let index = Index {
                separators: b"ab".into(),
                blocks: blocks.into(),
                ..Index::default()
            };
            Index::decode(&index.encode(&filter(&[])), 100).is_some()
        };
        assert!(decodes(&[]) && decodes(&[(0, 0), (2, 50)]));
        for second in [(3, 50), (0, 50), (2, 0), (2, 100), (2, u64::MAX)] {
            assert!(!decodes(&[(1, 0), second]), "{second:?}");
        }
    }
}
