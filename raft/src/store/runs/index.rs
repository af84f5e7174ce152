//! The index of a run as it is written: where the blocks are, and a Bloom filter of the keys.
//! Readers use it in pages, which the run's [summary](super::summary) lists.

use bytes::Bytes;
use sbbf_rs_safe::Filter;
use serde::Serialize;
use world::codec::encode;

/// With these, one in a hundred keys that a run does not have passes its filter.
const BITS_PER_KEY: usize = 10;

/// The blocks of a run, and sums over its rows.
#[derive(Default, Serialize)]
pub(super) struct Index {
    /// A key for each block, one after the other: above all keys of the blocks before, and not
    /// above its first.
    pub(super) separators: Vec<u8>,
    /// The *place* of each block: where its separator ends, and its offset in the file.
    pub(super) places: Vec<(u32, u64)>,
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
        self.places.push((self.separators.len() as u32, offset));
    }

    fn separator_len(&self, key: &[u8]) -> usize {
        let common = key.iter().zip(&self.last).take_while(|(a, b)| a == b);
        match self.places.is_empty() {
            true => key.len(),
            false => common.count() + 1,
        }
    }

    /// Most bytes of the index for a block that begins with `key`.
    pub(super) fn cost(&self, key: &[u8]) -> usize {
        self.separator_len(key) + size_of::<(u32, u64)>()
    }

    /// The contents of the index block: postcard of the index, and of the bytes of a split block
    /// Bloom filter, as Parquet specifies it, of the keys with these hashes.
    pub(super) fn encode(&self, hashes: &[u64]) -> Bytes {
        let mut filter = Filter::new(BITS_PER_KEY, hashes.len());
        for hash in hashes {
            filter.insert_hash(*hash);
        }
        encode(&(self, Bytes::copy_from_slice(filter.as_bytes())))
    }
}
