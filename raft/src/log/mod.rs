//! The Raft log on disk: a chain of segment files that hold checksummed batches of entries.
//!
//! ```text
//! log/0000000000000007.seg      segments, numbered in sequence (16 decimal digits)
//! log/new.tmp, log/spare.tmp    segments in the making: not part of the log, removed at start
//! log/last-record               copy of the last record; exists only during a recovery
//!
//! segment  | header | second copy | record | record | … | zeros …      |
//!          0        4096          8192 (each at a multiple of 512)  length
//!
//! record   | fixed header      | body             | zeros to a multiple of 512 |
//!          | term, vote, last  | new base, if any |
//!          | index, checksums  | runs of entries  |
//! ```
//!
//! `format.rs` lists every field.
//!
//! # Order of writes and syncs
//!
//! - Append: one batch is one record, one write and one fdatasync. It starts only after the
//!   previous sync returned, so a power failure can damage only the last record.
//! - Conflicting suffix: a later batch supersedes it. Nothing is cut in place.
//! - New segment: write and sync the header, rename the file, sync the directory, then append. The
//!   file already has its full length, and zeros are written ahead of use ([`Maintenance`],
//!   [`Log::prepare`]), so that the sync of an append changes no metadata. That is left out while
//!   records are long.
//! - Purge: sync a record with the new base, then remove old segments, oldest first.
//! - Reset: write all that remains into one new segment. Its rename hides the older segments, which
//!   are removed afterwards.
//!
//! # Recovery
//!
//! A start verifies headers, checksums, the sequence of batch numbers and that entries are
//! consecutive. What follows depends on the first record that is missing or bad:
//!
//! - Torn tail: nothing valid was written after it. This is an ordinary power failure. The tail is
//!   overwritten with zeros, and the zeros are synced, before anything is appended.
//! - Damage: a later record or segment is valid, so the bad record had been synced. The log is cut
//!   there and the node abstains from voting until its log matches a leader's again. One new
//!   segment holds both the cut and the abstention; a crash before its rename finds the damage
//!   again.
//! - Unknown term: the newest segment is truncated or its header is unreadable, or all segments are
//!   gone. The log refuses to open (`discover.rs` says why abstaining is not enough).
//!
//! Segments whose entries the durable state covers are not read, except the newest
//! [`LogOptions::recover_bytes`] of them, which are kept for followers that lag.
//!
//! # Assumptions and limits
//!
//! - A write to a 512-byte sector is all or nothing, or the sector reads back as neither. It leaves
//!   other sectors alone. So synced bytes are never overwritten while they are the only copy.
//! - What fdatasync, or the fsync of a directory, confirmed survives a power failure.
//! - After a failed write or sync the contents of the files are unknown: the log refuses all use.
//! - Damage to the very last record looks like a torn write. [`Log::seal`] appends an empty batch,
//!   which makes the data of an idle log provable.
//! - A batch is at most [`MAX_BATCH_BYTES`] long.
//!
//! # Source files
//!
//! `writer.rs` appends, `reader.rs` reads entries back. A start runs through `discover.rs` (which
//! files count), `replay.rs` (what they hold) and `recover.rs` (what is kept).

mod discover;
mod format;
mod last_record;
mod maintenance;
mod reader;
mod recover;
mod replay;
mod restart;
mod segment;
mod space;
mod writer;

pub use format::MAX_BATCH_BYTES;
pub(crate) use format::SECTOR;
pub use maintenance::{Finished, Maintenance};
pub use reader::{LogReader, Place};
pub use writer::Log;

use raft_protocol::{Entry, HardState, Index, SnapshotMeta};
use std::path::PathBuf;

/// Sizes of a log's files, in bytes.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Length of a segment file. A batch that does not fit gets a longer one.
    pub segment_bytes: u64,
    /// Step in which zeros are written ahead of use.
    pub fill_bytes: u64,
    /// Of the segments that hold only what the state covers durably, a start keeps about this much,
    /// newest first, and removes the rest unread.
    pub recover_bytes: u64,
    /// When less than this is free on the disk, nothing is made ahead of use (no spare segment, no
    /// zeros), and a segment is an eighth of the free space, at least 64 KiB.
    pub reserve_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions {
            segment_bytes: 16 << 20,
            fill_bytes: 1 << 20,
            recover_bytes: 64 << 20,
            reserve_bytes: 64 << 20,
        }
    }
}

/// Whose log it is. Every segment header says so, and a log of another owner is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LogOwner {
    /// Id of the replica group.
    pub group: u64,
    /// Id of the node in its group.
    pub node: u64,
    /// Random id of the disk.
    pub disk: u128,
}

impl std::fmt::Display for LogOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let who = crate::identity::name_of(self.group, self.node);
        write!(f, "{who} with disk {:032x}", self.disk)
    }
}

/// What one sync makes durable.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// Hard state from this batch on.
    pub hard_state: HardState,
    /// Entries through this index are committed. They are in this batch or in earlier ones.
    pub commit: Index,
    /// Runs of consecutive entries, in the order written. Each run replaces every entry from its
    /// first index on.
    pub runs: Vec<Vec<Entry>>,
}

/// What [`Log::open`] found. All of it is synced.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// Term, vote and abstention.
    pub hard_state: HardState,
    /// The highest [`Batch::commit`] among the records kept, at most the last index.
    pub commit: Index,
    /// The log begins after this index.
    pub base: SnapshotMeta,
    /// Entries after the base, consecutive.
    pub entries: Vec<Entry>,
    /// True when the directory held no log.
    pub fresh: bool,
    /// A torn tail was cut, which an ordinary power failure leaves: the place and what is wrong.
    pub torn: Option<String>,
    /// Synced data was damaged and is cut off: the place and what is wrong. `hard_state.abstain` is
    /// set.
    pub damage: Option<String>,
}

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file is damaged and recovery cannot prove what it held.
    #[error("{path}: {reason}")]
    Damaged {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A file is intact, and of a format that another build reads.
    #[error("{path}: {format} {version} is not known to this program")]
    UnknownFormat {
        /// The file.
        path: PathBuf,
        /// What the message calls the format of such files.
        format: &'static str,
        /// The version in its header.
        version: u32,
    },
    /// The segments belong to another group, node or disk.
    #[error("{path} belongs to {found}, not to {expected}")]
    Foreign {
        /// The segment file.
        path: PathBuf,
        /// The owner in its header.
        found: LogOwner,
        /// The owner that opened the log.
        expected: LogOwner,
    },
    /// The disk failed. The log must not be used again.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// The error for a write that the caller should not have asked for.
fn refuse(why: String) -> LogError {
    std::io::Error::new(std::io::ErrorKind::InvalidInput, why).into()
}

#[cfg(test)]
#[path = "forged_tests.rs"]
mod forged_tests;
