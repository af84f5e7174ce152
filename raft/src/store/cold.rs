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

/// A block of a run that a read has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("block {block} is not in the system's cache")]
pub(crate) struct Cold {
    pub(super) run: u64,
    pub(super) block: usize,
}

impl Cold {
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
