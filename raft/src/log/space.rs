//! What a disk with little free space means for a log: shorter segments, and nothing made ahead.
//!
//! Only whole segments are removed, so on a small disk they have to be small. A spare segment is a
//! convenience and must not take the space that a vote or an acknowledgement needs.

use super::LogOptions;
use super::format::{self, DATA_START, SECTOR};
use std::io::{Error, ErrorKind};

/// On a short disk a segment takes one part in this many of the free space.
const SHARE: u64 = 8;
/// But no less than this many bytes, unless [`LogOptions::segment_bytes`] is less. Compacted
/// entries keep their space while their segment is in use, so it has to be far less than a nearly
/// full disk has left. The headers take an eighth of it.
const LEAST: u64 = 64 << 10;
/// A disk with ample space is measured after records of one part in this many of the reserve.
const UNMEASURED: u64 = 256;
/// The shortest segment: both headers and a few records.
const MIN_SEGMENT_BYTES: u64 = DATA_START + 8 * SECTOR;

impl LogOptions {
    /// True when `free` bytes of free space are less than the reserve.
    pub(super) fn is_short(&self, free: u64) -> bool {
        free < self.reserve_bytes
    }

    /// Whether the disk has to be measured again, `written` bytes after `free` ones were found.
    pub(super) fn is_stale(&self, free: u64, written: u64) -> bool {
        let is_ample = free != u64::MAX && !self.is_short(free / 2);
        !is_ample || written >= self.reserve_bytes / UNMEASURED
    }

    /// Length of a new segment in bytes, when `free` bytes are free.
    pub(super) fn usual_length(&self, free: u64) -> u64 {
        match self.is_short(free) {
            true => (free / SHARE).max(LEAST).min(self.segment_bytes),
            false => self.segment_bytes,
        }
    }

    /// Length of a new segment that must hold `span` bytes of records, when `free` bytes are free.
    pub(super) fn length_for(&self, free: u64, span: u64) -> u64 {
        let least = format::whole_sectors(DATA_START + span + SECTOR);
        format::whole_sectors(self.usual_length(free).max(MIN_SEGMENT_BYTES)).max(least)
    }
}

/// True when an operation failed because the disk, or the quota, is full.
pub(super) fn is_full(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_with_ample_space_is_not_measured_for_each_record() {
        let (options, mib) = (LogOptions::default(), 1 << 20);
        assert!(!options.is_stale(128 * mib, mib / 8));
        for (free, written) in [
            (128 * mib, mib / 4),
            (127 * mib, SECTOR),
            (u64::MAX, SECTOR),
        ] {
            assert!(options.is_stale(free, written), "{free} {written}");
        }
    }
}
