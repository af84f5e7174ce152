//! The values that `bench` writes. The servers compress blocks of rows, so it is not enough that
//! each is random: neighbours must differ too.

use bytes::Bytes;
use world::random::random_u64;

/// Number of different values.
const DIFFERENT: usize = 4 << 20;

/// Random bytes, of which each value is a part. Cheap to clone.
#[derive(Clone)]
pub(super) struct Values(Bytes);

impl Values {
    /// Values of this length.
    pub(super) fn new(len: usize) -> Values {
        let mut state = random_u64() | 1;
        let mut bytes = Vec::with_capacity(len + DIFFERENT + 8);
        while bytes.len() < len + DIFFERENT {
            // Xorshift is cheap, and its output does not compress.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            bytes.extend_from_slice(&state.to_le_bytes());
        }
        bytes.truncate(len + DIFFERENT);
        Values(bytes.into())
    }

    /// One of them, at random.
    pub(super) fn any(&self) -> Bytes {
        let start = random_u64() as usize % DIFFERENT;
        self.0.slice(start..start + self.0.len() - DIFFERENT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_do_not_compress_together() {
        let values = Values::new(256);
        let block: Vec<u8> = (0..64).flat_map(|_| values.any()).collect();
        let compressed = zstd::bulk::compress(&block, 1).expect("in memory");
        assert_eq!(block.len(), 64 * 256);
        assert!(compressed.len() > block.len() * 9 / 10);
    }
}
