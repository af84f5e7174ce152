//! Why a store cannot be used, and how errors of the disk map to that.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// Why the state cannot be used. Fatal for the server; at a start, `Damaged` means a lost state.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file does not hold what was written.
    #[error("{path}: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The disk failed or is full.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the disk.
        source: io::Error,
    },
    /// A newer build wrote the state, and it is intact. This build must not continue with it,
    /// because it would answer differently than the newer ones.
    #[error(
        "it is at feature level {level}, and this build knows levels up to {known}: expected a build \
         that knows level {level}"
    )]
    Newer {
        /// Feature level of the state.
        level: u32,
        /// The highest level that this build knows.
        known: u32,
    },
    /// An older build wrote the state, and this build does not read what it wrote.
    #[error(
        "it is at feature level {level}, and this build knows levels from {least} on: expected a build \
         that knows level {level}, to copy the keys into a new cluster"
    )]
    Older {
        /// Feature level of the state.
        level: u32,
        /// The lowest level that this build knows.
        least: u32,
    },
    /// The log has a command that this build cannot read. Other members may carry it out, so this
    /// one must not pass it.
    #[error(
        "entry {index} of the log has a command that this build does not know: expected the build \
         of the other members, or a newer one"
    )]
    Unreadable {
        /// Index of the entry.
        index: u64,
    },
}

impl StoreError {
    /// Refuses a state at a feature level that a build does not know.
    pub fn check_level(level: u32, known: RangeInclusive<u32>) -> Result<(), StoreError> {
        let (least, known) = known.into_inner();
        match level {
            _ if level > known => Err(StoreError::Newer { level, known }),
            _ if level < least => Err(StoreError::Older { level, least }),
            _ => Ok(()),
        }
    }

    /// True when the disk, or the quota, is full.
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, StoreError::Io { source, .. }
            if matches!(source.kind(), StorageFull | QuotaExceeded))
    }

    /// An intact file in a format that this build does not know. That is no damage: another build
    /// can read it.
    pub(super) fn unknown_format(path: &Path, format: u8) -> StoreError {
        let why = format!("format {format} is not known: expected the build that wrote it");
        StoreError::from_io(path, io::Error::new(io::ErrorKind::Unsupported, why))
    }

    /// Maps an error of the disk. `InvalidData` is how a checksummed file reports damage.
    pub(super) fn from_io(path: &Path, source: io::Error) -> StoreError {
        match source.kind() {
            io::ErrorKind::InvalidData => StoreError::Damaged {
                path: path.to_path_buf(),
                reason: source.to_string(),
            },
            _ => StoreError::Io {
                path: path.to_path_buf(),
                source,
            },
        }
    }
}
