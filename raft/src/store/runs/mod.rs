//! Runs: immutable files of rows in key order.
//!
//! ```text
//! run     blocks of rows, one block with the index (`index.rs`), and, if that is long, one block
//!         with its summary (`summary.rs`)
//! block   contents, codec u8 (0: plain; 1: length u32, LZ4), xxh3 u64 of both
//! row     key length, value length + 1 (0: a deletion marker), key, value; lengths are varints
//! ```
//!
//! Numbers are little-endian. A run has a random id, which is in its name. Id and offset seed the
//! checksum of a block, so a block of another file or another place does not pass.
//!
//! The manifest gives the length of a run without its summary, and release 0.5.0 reads no further.
//! So that release opens these files too. A run without a summary gets one when it is opened.

mod block;
mod cursor;
mod directory;
mod entry;
mod file;
mod index;
mod index_cache;
mod pages;
mod run;
mod summary;
mod unpacked;
mod writer;

pub(super) use cursor::{Merged, Row, Source, Span};
pub(super) use directory::{Directory, id_of, name_of};
pub(super) use entry::RunEntry;
pub(super) use run::{Run, preload};
pub(super) use writer::{Room, RunWriter};

/// Bytes that a row counts for in runs and parts: about what it takes before compression.
pub(super) fn row_bytes(key: usize, value: usize) -> u64 {
    (key + value + 3) as u64
}
