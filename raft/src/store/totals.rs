//! Running sums over all rows: count, bytes, digest.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Seed of the row hashes. Must never change, because replicas compare digests.
const SEED: u64 = 0x686f_6c64_6661_7374;

/// Sums over all rows, updated with every change of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    /// Sum of the hashes of all rows, independent of their order.
    pub(crate) digest: u64,
    /// Number of rows.
    pub(crate) rows: u64,
    /// Bytes of all keys and values.
    pub(crate) bytes: u64,
}

impl std::fmt::Display for Totals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (rows, bytes, digest) = (self.rows, self.bytes, self.digest);
        write!(f, "{rows} rows, {bytes} bytes, digest {digest:016x}")
    }
}

/// What one row adds to the [`Totals`].
#[derive(Clone, Copy)]
pub(super) struct Summand {
    /// Its part of the digest.
    pub(super) hash: u64,
    /// Bytes of its key and value.
    pub(super) bytes: u64,
}

/// A key with its hash.
#[derive(Clone, Copy)]
pub(super) struct HashedKey<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) hash: u64,
}

impl HashedKey<'_> {
    pub(super) fn new(bytes: &[u8]) -> HashedKey<'_> {
        let hash = xxh3_64_with_seed(bytes, SEED);
        HashedKey { bytes, hash }
    }
}

impl Summand {
    pub(super) fn of(key: HashedKey<'_>, value: &[u8]) -> Summand {
        Summand {
            // The key's hash seeds the value's. So moving a byte from the key to the value changes
            // the hash.
            hash: xxh3_64_with_seed(value, key.hash),
            bytes: (key.bytes.len() + value.len()) as u64,
        }
    }
}

impl Totals {
    pub(super) fn insert(&mut self, row: Summand) {
        self.digest = self.digest.wrapping_add(row.hash);
        self.rows += 1;
        self.bytes += row.bytes;
    }

    pub(super) fn remove(&mut self, row: Summand) {
        self.digest = self.digest.wrapping_sub(row.hash);
        self.rows -= 1;
        self.bytes -= row.bytes;
    }
}
