//! The log task as the rest of the replica sees it. Only the Raft task sends it work.

use crate::log::SECTOR;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::sync::lock;

/// Tells what the log task has published.
#[derive(Default)]
pub(crate) struct LogHandle {
    bytes: AtomicU64,
    recent: Mutex<Recent>,
}

/// Sums over the recent records. A record takes whole sectors, so an entry that arrives alone may
/// take several times its length.
#[derive(Default)]
struct Recent {
    entry_bytes: u64,
    disk_bytes: u64,
}

impl LogHandle {
    /// Bytes of the log on disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn publish(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Takes in a record with so many bytes of entries. About `window` bytes of records count.
    pub(super) fn note_record(&self, entry_bytes: u64, window: usize) {
        let recent = &mut *lock(&self.recent);
        if recent.disk_bytes > window as u64 {
            recent.entry_bytes /= 2;
            recent.disk_bytes /= 2;
        }
        recent.entry_bytes += entry_bytes;
        recent.disk_bytes += entry_bytes.next_multiple_of(SECTOR);
    }

    /// The bytes of the disk that a byte of an entry has taken lately. At least 1.
    pub(crate) fn expansion(&self) -> f64 {
        let recent = lock(&self.recent);
        (recent.disk_bytes as f64 / recent.entry_bytes.max(1) as f64).max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_entries_count_with_their_sectors_until_batches_follow() {
        let log = LogHandle::default();
        assert_eq!(log.expansion(), 1.0);
        (0..100).for_each(|_| log.note_record(SECTOR / 8, 1 << 20));
        assert_eq!(log.expansion(), 8.0);
        (0..100).for_each(|_| log.note_record(100_000, 1 << 20));
        assert!(log.expansion() < 1.01);
    }
}
