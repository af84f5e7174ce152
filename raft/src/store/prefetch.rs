//! Collects the cold pieces of rows that will be needed soon, so that they are loaded side by side.

use super::{Rows, StoreError};
use world::sync::lock;

/// Most cold reads that [`Rows::prefetch_each`] takes: their blocks have to stay in the system's
/// cache until the query is repeated.
const MAX_COLD_READS: usize = 1024;

impl Rows {
    /// Takes the result of a read that a look ahead or a query will repeat. If it is
    /// [cold](StoreError::is_cold), what it has missed is loaded first. Any other error is dropped,
    /// because it shows again. Returns the value, if there is one.
    pub fn prefetch<T>(&self, read: Result<T, StoreError>) -> Option<T> {
        let mut prefetched = lock(&self.prefetched);
        prefetched.reads += 1;
        (prefetched.cold).extend(read.as_ref().err().and_then(StoreError::cold));
        read.ok()
    }

    /// [Prefetches](Rows::prefetch) the reads of an iterator, until many of them were cold.
    pub fn prefetch_each<T>(&self, reads: impl Iterator<Item = Result<T, StoreError>>) {
        for failed in reads.filter(Result::is_err).take(MAX_COLD_READS) {
            self.prefetch(failed);
        }
    }
}
