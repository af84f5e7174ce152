//! Runs: immutable files of rows in key order.
//!
//! ```text
//! run     blocks of rows, then one block with the index (`index.rs`)
//! block   contents, codec u8 (0: plain; 1: length u32, LZ4), xxh3 u64 of both
//! row     key length, value length + 1 (0: a deletion marker), key, value; lengths are varints
//! ```
//!
//! Numbers are little-endian. A run has a random id, which is in its name. Id and offset seed the
//! checksum of a block, so a block of another file or another place does not pass.

mod block;
mod cursor;
mod directory;
mod index;
mod run;
mod unpacked;
mod writer;

pub(super) use cursor::{Merged, Row, Source, Span};
pub(super) use directory::{Directory, id_of, name_of};
pub(super) use run::{Run, RunEntry};
pub(super) use writer::{Room, RunWriter};

/// Bytes that a row counts for in runs and parts: about what it takes before compression.
pub(super) fn row_bytes(key: usize, value: usize) -> u64 {
    (key + value + 3) as u64
}
