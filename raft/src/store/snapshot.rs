//! Snapshots: the state of one index, read in chunks ([`super::chunk`]) for a transfer.
//!
//! The chunks are usually spooled to a file ([`super::spool`]). If the disk has no space for it,
//! they are read from the state file during the transfer ([`super::direct`]).

use super::base::Base;
use super::chunk::{HEADER, ROW_HEADER};
use super::direct::{Cursor, Direct};
use super::spool::{Spool, Spooled, write_spool};
use super::{Stamp, StoreError};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A snapshot. The store continues meanwhile. Dropping the value removes the file, if it has one.
pub struct Snapshot {
    /// What it covers.
    pub stamp: Stamp,
    /// Random id. It names the transfer, and the file.
    pub id: u128,
    /// Number of chunks.
    pub chunks: u64,
    /// Length of all chunks together.
    pub bytes: u64,
    source: Source,
}

/// Where the chunks come from.
enum Source {
    Spool(Spool),
    Direct(Arc<Direct>),
}

impl Snapshot {
    /// Reads one encoded chunk, for [`super::Install::add`]. Each transfer has a cursor of its own.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// The disk failed, or there is no such chunk. An error for which [`StoreError::is_full`] is
    /// true means that the store has closed a snapshot without a file, because it kept space of the
    /// disk from being used again.
    pub fn chunk(&self, number: u64, cursor: &mut Cursor) -> Result<Bytes, StoreError> {
        match &self.source {
            Source::Spool(spool) => spool.chunk(number, self.chunks, self.bytes),
            Source::Direct(direct) => direct.chunk(number, cursor),
        }
    }

    /// Whether it has no file of its own, and is read from the state file.
    pub fn is_direct(&self) -> bool {
        matches!(self.source, Source::Direct(_))
    }

    /// What reads it from the state file, if it has no file of its own.
    pub(super) fn reader(&self) -> Option<&Arc<Direct>> {
        match &self.source {
            Source::Spool(_) => None,
            Source::Direct(direct) => Some(direct),
        }
    }

    /// Whether the store has closed it; see [`Snapshot::chunk`].
    pub fn is_closed(&self) -> bool {
        matches!(&self.source, Source::Direct(direct) if direct.is_closed())
    }
}

/// A snapshot of what `base` sees, in chunks of `chunk_bytes` bytes.
pub(super) fn read_directly(base: Base, chunk_bytes: usize) -> Result<Snapshot, StoreError> {
    let (stamp, totals) = base.stamp()?;
    let piece_bytes = chunk_bytes - HEADER;
    let stream = totals.bytes + totals.rows * ROW_HEADER as u64;
    let chunks = stream.div_ceil(piece_bytes as u64);
    let direct = Direct::new(base, piece_bytes, chunks);
    Ok(Snapshot {
        stamp,
        id: world::random::random_u128(),
        chunks,
        bytes: stream + chunks * HEADER as u64,
        source: Source::Direct(Arc::new(direct)),
    })
}

/// A snapshot of what `base` sees, in a spool file; see [`write_spool`].
pub(super) fn spool(
    base: &Base,
    sizes: (usize, u64),
    cancel: &AtomicBool,
) -> Result<Option<Snapshot>, StoreError> {
    let snapshot = |spooled: Spooled| Snapshot {
        stamp: spooled.stamp,
        id: spooled.id,
        chunks: spooled.chunks,
        bytes: spooled.bytes,
        source: Source::Spool(spooled.spool),
    };
    Ok(write_spool(base, sizes, cancel)?.map(snapshot))
}
