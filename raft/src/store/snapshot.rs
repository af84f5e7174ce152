//! Snapshots: the durable state of one index, read in chunks ([`super::chunk`]) for a transfer.

use super::base::Base;
use super::chunk::{HEADER, ROW_HEADER, chunk_of, put_row};
use super::{Pin, Rows, Stamp, StoreError, Totals};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{Error, ErrorKind};
use std::path::PathBuf;

/// A snapshot. It is a [`Pin`] of runs, and the store continues meanwhile.
pub struct Snapshot {
    /// What it covers.
    pub stamp: Stamp,
    /// Random id. It names the transfer.
    pub id: u128,
    /// Number of chunks.
    pub chunks: u64,
    /// Length of all chunks together.
    pub bytes: u64,
    /// Bytes of the stream in each chunk but the last.
    piece_bytes: usize,
    path: PathBuf,
    pin: Pin,
}

/// Where one transfer is in a snapshot. With it, the chunk that was read last and the one after it
/// are found at once; for others the state is read up to there.
#[derive(Default)]
pub struct Cursor {
    last: (u64, Start),
    next: (u64, Start),
}

/// A place in the stream.
#[derive(Clone, Default)]
struct Start {
    /// A row.
    key: Bytes,
    /// How many bytes of that row, and of its lengths, lie before this place.
    skip: usize,
}

/// Length of the stream of rows with these totals.
fn stream_bytes(totals: Totals) -> u64 {
    totals.bytes + totals.rows * ROW_HEADER as u64
}

impl Rows {
    /// About the length of a snapshot of them.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        stream_bytes(self.sums.all)
    }
}

impl Snapshot {
    /// A snapshot of what is durable of `rows`, in chunks of `chunk_bytes` bytes.
    pub(super) fn of(rows: &mut Rows, chunk_bytes: usize) -> Snapshot {
        let (base, piece_bytes) = (rows.base.clone(), chunk_bytes.saturating_sub(HEADER).max(1));
        let stream = stream_bytes(base.sums.all);
        let chunks = stream.div_ceil(piece_bytes as u64);
        Snapshot {
            stamp: base.stamp.clone(),
            id: world::random::random_u128(),
            chunks,
            bytes: stream + chunks * HEADER as u64,
            piece_bytes,
            path: rows.path(),
            pin: rows.keep(Rows::new(base)),
        }
    }

    /// Reads one encoded chunk, for [`super::Install::add`]. Each transfer has a cursor of its own.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// The disk failed, or there is no such chunk. An error for which [`StoreError::is_full`] is
    /// true means that the store has closed the snapshot, because it needed its space.
    pub fn chunk(&self, number: u64, cursor: &mut Cursor) -> Result<Bytes, StoreError> {
        if number >= self.chunks {
            let why = format!("it has {} chunks, not a chunk {number}", self.chunks);
            return Err(self.refused(ErrorKind::InvalidInput, &why));
        }
        let Cursor { last, next } = std::mem::take(cursor);
        let known = [next, last].into_iter().find(|(at, _)| *at <= number);
        let (mut at, mut start) = known.unwrap_or_default();
        loop {
            // A flush may wait to close it, so it is locked for one piece only.
            let read = self.pin.read(|rows| self.piece(&rows.base, &start));
            let closed = || self.refused(ErrorKind::StorageFull, "its space was needed");
            let (piece, end) = read.ok_or_else(closed)??;
            if at == number {
                *cursor = Cursor {
                    last: (at, start),
                    next: (at + 1, end),
                };
                return Ok(chunk_of(number, &piece).into());
            }
            (at, start) = (at + 1, end);
        }
    }

    /// Whether the store has closed it; see [`Snapshot::chunk`].
    pub fn is_closed(&self) -> bool {
        self.pin.is_closed()
    }

    /// The piece of the stream from `start` on, and where it ends.
    fn piece(&self, base: &Base, start: &Start) -> Result<(BytesMut, Start), StoreError> {
        let mut piece = BytesMut::new();
        let mut end = start.clone();
        for row in base.rows_from(&start.key) {
            let (key, value) = row?;
            let before = piece.len();
            put_row(&mut piece, &key, &value);
            let skip = if key == start.key { start.skip } else { 0 };
            piece.advance(skip);
            let taken = piece.len().min(self.piece_bytes) - before;
            end = Start {
                key,
                skip: skip + taken,
            };
            if piece.len() >= self.piece_bytes {
                piece.truncate(self.piece_bytes);
                break;
            }
        }
        Ok((piece, end))
    }

    fn refused(&self, kind: ErrorKind, why: &str) -> StoreError {
        StoreError::Io {
            path: self.path.clone(),
            source: Error::new(kind, format!("a snapshot of it cannot be read: {why}")),
        }
    }
}
