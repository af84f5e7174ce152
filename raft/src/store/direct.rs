//! A snapshot without a file of its own, for a disk that has no space for one: each chunk is read
//! from the state file when the transfer needs it.
//!
//! Meanwhile flushes cannot use the pages again that it sees, so the state file grows. The store
//! therefore closes the reader when it has cost half of the space that was free, and when another
//! state file has replaced this one.

use super::StoreError;
use super::base::Base;
use super::chunk::{chunk_of, put_row};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{Error, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use world::sync::lock;

/// Reads the chunks of a snapshot from a state file.
pub(super) struct Direct {
    path: PathBuf,
    /// Bytes of the stream in each chunk but the last.
    piece_bytes: usize,
    chunks: u64,
    /// Bytes of the disk that were free when it was opened.
    free: u64,
    closed: AtomicBool,
    /// `None` when the store has closed it.
    open: Mutex<Option<Base>>,
}

/// Where one transfer is in a snapshot. With it, the chunk that was read last and the one after it
/// are found at once; for others the state file is read up to there.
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

impl Direct {
    /// Reads what `base` sees: `chunks` pieces of `piece_bytes` bytes, the last one shorter.
    pub(super) fn new(base: Base, piece_bytes: usize, chunks: u64) -> Direct {
        Direct {
            path: base.path(),
            piece_bytes,
            chunks,
            free: base.generation.place.disk.free().unwrap_or(0),
            closed: AtomicBool::new(false),
            open: Mutex::new(Some(base)),
        }
    }

    /// Lets later flushes use all pages again. Waits for a chunk that is being read. Blocks.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        drop(lock(&self.open).take());
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Reads a chunk.
    pub(super) fn chunk(&self, number: u64, cursor: &mut Cursor) -> Result<Bytes, StoreError> {
        if number >= self.chunks {
            let why = format!("it has {} chunks, not a chunk {number}", self.chunks);
            return Err(self.refused(ErrorKind::InvalidInput, why));
        }
        let Cursor { last, next } = std::mem::take(cursor);
        let known = [next, last].into_iter().find(|(at, _)| *at <= number);
        let (mut at, mut start) = known.unwrap_or_default();
        loop {
            // A flush may wait to close it, so it is locked for one piece only.
            let (piece, end) = match &*lock(&self.open) {
                Some(base) => self.piece(base, &start)?,
                None => {
                    return Err(self.refused(ErrorKind::StorageFull, "its space was needed".into()));
                }
            };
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

    /// The piece of the stream from `start` on, and where it ends.
    fn piece(&self, base: &Base, start: &Start) -> Result<(BytesMut, Start), StoreError> {
        let mut piece = BytesMut::new();
        let mut end = start.clone();
        for row in base.range(&start.key, &[])? {
            let (key, value) = row?;
            let before = piece.len();
            put_row(&mut piece, &key, &value);
            let skip = match key == start.key {
                true => start.skip,
                false => 0,
            };
            if skip > 0 {
                piece.advance(skip);
            }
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

    fn refused(&self, kind: ErrorKind, why: String) -> StoreError {
        StoreError::Io {
            path: self.path.clone(),
            source: Error::new(kind, format!("a snapshot of it cannot be read: {why}")),
        }
    }
}

/// The readers that transfers may still use: one of an earlier snapshot can outlast the next.
#[derive(Clone, Default)]
pub(super) struct Readers(Vec<Weak<Direct>>);

impl Readers {
    /// Adds the reader of a snapshot, if it has one.
    pub(super) fn add(&mut self, direct: Option<&Arc<Direct>>) {
        self.0.retain(|reader| reader.strong_count() > 0);
        self.0.extend(direct.map(Arc::downgrade));
    }

    /// Whether any is open.
    pub(super) fn are_open(&self) -> bool {
        let mut readers = self.0.iter().filter_map(Weak::upgrade);
        readers.any(|reader| !reader.is_closed())
    }

    /// Closes those that would have cost half of the space that was free, or leave less than
    /// `reserve`, once only `free` bytes are free. Blocks.
    pub(super) fn make_way(&self, free: u64, reserve: u64) {
        let readers = self.0.iter().filter_map(Weak::upgrade);
        for reader in readers.filter(|reader| free < reserve.max(reader.free / 2)) {
            world::mark!("store: a snapshot without a file gives way to a flush");
            reader.close();
        }
    }

    /// Closes them all. Blocks.
    pub(super) fn close(&self) {
        let readers = self.0.iter().filter_map(Weak::upgrade);
        readers.for_each(|reader| reader.close());
    }
}
