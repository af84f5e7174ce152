//! Sizes and limits of a store.

use std::time::Duration;

/// Sizes and limits of a store.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The overlay is flushed when it holds this many bytes. Values of 4 KiB and more count four
    /// times here, but not in `overlay_limit`: that is what absorbs a burst of them.
    pub overlay_bytes: usize,
    /// The first flush is due at this share of `overlay_bytes`, and so is the next one after a
    /// flush that started early or late. The members of a group apply the same rows: with different
    /// shares they flush in turn, not all at once.
    pub first_share: f32,
    /// Hard limit in bytes of overlay and frozen overlay together.
    pub overlay_limit: usize,
    /// Bytes of redb's page cache. A flush takes up to half as much again, to sort its pages.
    pub cache_bytes: usize,
    /// A generation file with more bytes than this is rewritten when it is also much larger than
    /// its rows.
    pub rewrite_min_bytes: u64,
    /// Bytes of the disk that stay free for votes, for deletions and for a start. A snapshot that
    /// is sent must leave them, because the log and the flushes stop the server when the disk is
    /// full. A rewrite and a received snapshot leave a quarter: they free the old file.
    pub reserve_bytes: u64,
    /// Bytes of a chunk of a snapshot. State machines may use it for their own transfers.
    pub chunk_bytes: usize,
    /// Pause between two steps, of 1 MiB each, of the scrub that verifies the current generation.
    pub scrub_pause: Duration,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            overlay_bytes: 32 << 20,
            first_share: 1.0,
            overlay_limit: 64 << 20,
            cache_bytes: 32 << 20,
            rewrite_min_bytes: 8 << 20,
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
}

/// How little free space the disk has. It decides how soon a generation file is rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// There is enough.
    None,
    /// Files of more than twice their rows are rewritten, even small ones.
    Short,
    /// Files of more than 5/4 of their rows are rewritten, even small ones.
    NearlyFull,
}
