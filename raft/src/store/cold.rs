//! Reads that do not wait for the disk. Such a read fails at the first block that is *cold*: not
//! in the system's cache. Its owner has that block loaded, and repeats the read. A reader that
//! knows which further rows it needs has them loaded at the same time.

use super::StoreError;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Where a read may get its blocks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    Disk,
    Cache,
}

impl Reach {
    /// Reads what the system has cached. If that is not enough and this allows it, reads again
    /// from the disk, and counts that in `waited`.
    pub(super) fn read<T>(
        self,
        waited: &AtomicU64,
        read: impl Fn(Reach) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match read(Reach::Cache) {
            Err(error) if self == Reach::Disk && error.is_cold() => {
                world::mark!("store: a read waits for the disk");
                waited.fetch_add(1, Relaxed);
                read(Reach::Disk)
            }
            result => result,
        }
    }
}

/// What a read has missed of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{missed:?} is not in the system's cache")]
pub(crate) struct Cold {
    pub(super) run: u64,
    pub(super) missed: Missed,
}

/// The reads that a state machine has [announced](super::Rows::prefetch).
#[derive(Default)]
pub(crate) struct Prefetched {
    /// The number of all of them.
    pub(crate) reads: usize,
    /// What they have missed.
    pub(crate) cold: BTreeSet<Cold>,
}

/// A piece of the file of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Missed {
    /// The blocks between these offsets.
    Blocks { start: u64, end: u64 },
    /// A page of the index, by its number.
    Index(usize),
    /// A page of the filter.
    Filter(usize),
}

impl Cold {
    /// Whether these are blocks that begin at most `gap` bytes behind `earlier` ones of their run.
    pub(crate) fn follows(self, earlier: Cold, gap: u64) -> bool {
        match (self.missed, earlier.missed) {
            (Missed::Blocks { start, .. }, Missed::Blocks { end, .. }) => {
                self.run == earlier.run && (end..=end + gap).contains(&start)
            }
            _ => false,
        }
    }

    pub(super) fn into_error(self, path: PathBuf) -> StoreError {
        let source = io::Error::new(io::ErrorKind::WouldBlock, self);
        StoreError::Io { path, source }
    }
}

impl StoreError {
    /// Whether this only says that a read would have had to wait for the disk.
    pub fn is_cold(&self) -> bool {
        self.cold().is_some()
    }

    /// The block, if this is the error of a read that has missed it.
    pub(crate) fn cold(&self) -> Option<Cold> {
        match self {
            StoreError::Io { source, .. } => source.get_ref()?.downcast_ref().copied(),
            _ => None,
        }
    }
}
