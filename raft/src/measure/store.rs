//! What a store counts.

use super::Counter;
use std::sync::atomic::{AtomicU64, Ordering};

/// A number that rises and falls.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn subtract(&self, less: u64) {
        self.0.fetch_sub(less, Ordering::Relaxed);
    }

    /// The gauge's present value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The measurements of a store, since it was opened.
#[derive(Debug, Default)]
pub struct StoreMeasures {
    /// Pages of indexes and filters that a read has found in their cache.
    pub index_hits: Counter,
    /// Pages of indexes and filters that had to be read from a file.
    pub index_misses: Counter,
    /// Bytes of memory of the indexes and filters.
    pub index_bytes: Gauge,
    /// The limit of the memory of the indexes and filters, in bytes.
    pub index_limit: Gauge,
    /// Bytes of the indexes and filters in all files, about what they would take of the cache.
    pub index_total: Gauge,
    /// Reads of the disk that a job has made for a command, while the group went on.
    pub loads: Counter,
    /// The loads of pages of indexes and filters among those.
    pub index_loads: Counter,
    /// The time that all loads have taken, in microseconds.
    pub load_micros: Counter,
    /// Lookups and ranges that have waited for the disk on the thread of their caller.
    pub blocking_reads: Counter,
    /// How many jobs of merges have to run between two flushes. 0: merges keep up.
    pub merge_backlog: Gauge,
    /// The runs of the state.
    pub runs: Gauge,
}
