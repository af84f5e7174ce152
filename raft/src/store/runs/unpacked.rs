//! The blocks that lookups have decompressed last. The system caches them only as they are stored,
//! and a write of many keys meets each block dozens of times.

use bytes::Bytes;
use lru::LruCache;

/// The id of a run, and the offset of a block in it.
type Name = (u64, u64);

pub(super) struct Unpacked {
    blocks: LruCache<Name, Bytes>,
    bytes: usize,
    limit: usize,
}

impl Unpacked {
    /// It keeps at most `limit` bytes.
    pub(super) fn new(limit: usize) -> Unpacked {
        Unpacked {
            blocks: LruCache::unbounded(),
            bytes: 0,
            limit,
        }
    }

    pub(super) fn get(&mut self, name: Name) -> Option<Bytes> {
        self.blocks.get(&name).cloned()
    }

    pub(super) fn add(&mut self, name: Name, contents: Bytes) {
        self.bytes += contents.len();
        self.bytes -= self.blocks.put(name, contents).map_or(0, |old| old.len());
        while self.bytes > self.limit
            && let Some((_, oldest)) = self.blocks.pop_lru()
        {
            self.bytes -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocks_that_were_used_last_stay_within_the_limit() {
        let mut unpacked = Unpacked::new(8);
        for (name, contents) in [((1, 0), "aaaa"), ((1, 0), "aaaa"), ((2, 0), "bbbb")] {
            unpacked.add(name, contents.into());
        }
        assert_eq!(unpacked.get((1, 0)), Some("aaaa".into()));
        unpacked.add((1, 1), "c".into());
        let kept = [(1, 0), (2, 0), (1, 1)].map(|name| unpacked.get(name));
        assert_eq!(kept, [Some("aaaa".into()), None, Some("c".into())]);
    }
}
