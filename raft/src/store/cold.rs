//! Reads that do not wait for the disk. Such a read fails at the first block that is *cold*: not
//! in the system's cache. Its owner has that block loaded, and repeats the read.

use super::StoreError;
use std::io;
use std::path::PathBuf;

/// Where a read may get its blocks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    Disk,
    Cache,
}

/// What a read has missed of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{missed:?} is not in the system's cache")]
pub(crate) struct Cold {
    pub(super) run: u64,
    pub(super) missed: Missed,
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
