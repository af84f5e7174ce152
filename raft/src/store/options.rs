//! Sizes and limits of a store.

use std::time::Duration;

/// A large state has about this many parts, so that a flush writes a bounded number of files.
const PARTS: u64 = 128;
/// A part takes at most this fraction of the disk, so that a full one has space to merge it.
const PARTS_PER_DISK: u64 = 64;
/// But no disk makes parts smaller than this many bytes.
const LEAST_PART: u64 = 32 << 10;

/// Sizes and limits of a store.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The overlay is flushed when it holds this many bytes.
    pub overlay_bytes: usize,
    /// The first flush is due at this share of `overlay_bytes`, and so is the next one after a
    /// flush that started early or late. The members of a group apply the same rows: with different
    /// shares they flush in turn, not all at once.
    pub first_share: f32,
    /// Hard limit in bytes of overlay and frozen overlay together.
    pub overlay_limit: usize,
    /// Flushed overlays stay in memory while they have fewer bytes than this. As many bytes of
    /// decompressed blocks do.
    pub cache_bytes: usize,
    /// Bytes of rows in a usual part; more in a large state, and fewer on a small disk.
    pub part_bytes: u64,
    /// So many bytes of overwritten and deleted rows are not worth a merge, unless the disk is
    /// short.
    pub merge_min_bytes: u64,
    /// Whether new blocks are compressed.
    pub compress: bool,
    /// Bytes of the cache for the indexes and filters of runs.
    pub index_bytes: usize,
    /// About the bytes of a page of an index or a filter, which is the unit of that cache.
    pub index_page_bytes: usize,
    /// Runs that are kept open. Others are opened for each read.
    pub open_files: usize,
    /// The floor of the disk: bytes that stay free for votes, for deletions and for a start. The
    /// log and the flushes stop the server when the disk is full.
    pub reserve_bytes: u64,
    /// Bytes of a chunk of a snapshot. State machines may use it for their own transfers.
    pub chunk_bytes: usize,
    /// Pause between two steps, of 1 MiB or more, of the scrub that verifies all runs.
    pub scrub_pause: Duration,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            overlay_bytes: 32 << 20,
            first_share: 1.0,
            overlay_limit: 64 << 20,
            cache_bytes: 0,
            part_bytes: 16 << 20,
            merge_min_bytes: 1 << 20,
            compress: true,
            index_bytes: 256 << 20,
            index_page_bytes: 8 << 10,
            open_files: 40,
            reserve_bytes: 8 << 20,
            chunk_bytes: 256 << 10,
            scrub_pause: Duration::from_secs(5),
        }
    }
}

impl StoreOptions {
    /// Defaults for member `node` of a group of three: its flushes fall between those of the
    /// others.
    pub fn in_turn(node: u64) -> StoreOptions {
        StoreOptions {
            first_share: (node % 3 + 1) as f32 / 3.0,
            ..StoreOptions::default()
        }
    }

    /// The row bytes that one job of merges reads. A flush waits for no more than one such job, and
    /// the overlay has room for what arrives meanwhile.
    pub(super) fn merge_step_bytes(&self) -> u64 {
        (self.overlay_bytes as u64 / 2).max(1)
    }

    /// Bytes of rows in a usual part of a state with `rows` bytes, which may have `disk` bytes.
    pub(super) fn part_bytes_on(&self, rows: u64, disk: u64) -> u64 {
        let most = (disk / PARTS_PER_DISK).max(LEAST_PART);
        self.part_bytes.max(rows / PARTS).clamp(1, most)
    }
}
