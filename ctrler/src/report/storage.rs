//! How well a server's memory and disk have served its data lately.

use super::last_minute::LastMinute;
use raft::measure::{Measures, StoreMeasures};
use serde::{Deserialize, Serialize};
use world::clock::Instant;

/// The counts and times are those of the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    /// The reads of the disk that commands have waited for.
    pub reads: u64,
    /// The reads of indexes and filters among them.
    pub index_reads: u64,
    /// The time that all reads have taken, in microseconds.
    pub read_micros: u64,
    /// For how long writes were held back because flushes or merges were behind, in milliseconds.
    pub held_ms: u64,
    /// The bytes of the indexes and filters of all data files.
    pub index_bytes: u64,
    /// The bytes that their cache may have.
    pub index_limit: u64,
}

impl Storage {
    /// The memory with which the cache would hold all indexes and filters.
    pub fn memory_for_indexes(&self) -> u64 {
        self.index_bytes
            .saturating_mul(raft::replica::INDEX_DIVISOR)
    }
}

/// Samples the counters of a store, which keep no history.
pub(super) struct StorageMeter(LastMinute<4>);

fn totals(measures: &Measures, store: &StoreMeasures) -> [u64; 4] {
    [
        store.loads.get(),
        store.index_loads.get(),
        store.load_micros.get(),
        measures.stalls.read().sum().as_millis() as u64,
    ]
}

impl StorageMeter {
    pub(super) fn new() -> StorageMeter {
        StorageMeter(LastMinute::new())
    }

    pub(super) fn sample(&mut self, measures: &Measures, now: Instant) {
        if let Some(store) = measures.store.get() {
            self.0.push(totals(measures, store), now);
        }
    }

    pub(super) fn read(&self, measures: &Measures) -> Storage {
        let Some(store) = measures.store.get() else {
            return Storage::default();
        };
        let [reads, index_reads, read_micros, held_ms] = self.0.lately(totals(measures, store));
        Storage {
            reads,
            index_reads,
            read_micros,
            held_ms,
            index_bytes: store.index_total.get(),
            index_limit: store.index_limit.get(),
        }
    }
}
