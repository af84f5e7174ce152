//! What a backup, its verification or a restore reports while it runs.

use super::index::Index;
use bytes::Bytes;
use std::time::Duration;

/// A step forward.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// At this moment all groups hold. If the backup with this id succeeds, it has the keys as they
    /// are now.
    AllHold(u128),
    /// The cut is made. Writes have waited for at most this long.
    Cut(Duration),
    /// A stage begins, with its name, and about how many bytes of keys and values it has.
    Stage(&'static str, u64),
    /// So many more of these bytes are done.
    Bytes(u64),
    /// Something that an operator should know.
    Note(String),
    /// An archiver has stored this cut.
    Archived(Box<Index>),
    /// It has stored a base.
    Based(Box<Index>),
    /// What the retention of an archive is, or what it removes.
    Retention(String),
    /// A dry run has found a key that a restore would store.
    Planned {
        /// The key, with its database.
        key: Bytes,
        /// The cluster has one of this name, which would be overwritten.
        exists: bool,
    },
}

/// Takes the [`Progress`].
pub type Report<'a> = &'a (dyn Fn(Progress) + Sync);
