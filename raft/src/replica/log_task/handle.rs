//! The log task as the rest of the replica sees it. Only the Raft task sends it work.

use std::sync::atomic::{AtomicU64, Ordering};

/// Tells what the log task has published.
#[derive(Default)]
pub(crate) struct LogHandle {
    bytes: AtomicU64,
}

impl LogHandle {
    /// Bytes of the log on disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn publish(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}
