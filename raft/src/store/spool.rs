//! Spool files: a snapshot written to a file of its own, from which a transfer reads it.
//!
//! The copy is made quickly, and a transfer may take long. redb cannot use pages again that a
//! reader still sees, so a state file that is read during a transfer may grow.

use super::base::Base;
use super::chunk::{HEADER, chunk_of, open_chunk, put_row};
use super::error::check_free;
use super::{Stamp, StoreError, Totals};
use bytes::{Bytes, BytesMut};
use std::sync::atomic::{AtomicBool, Ordering};
use world::disk::{Disk, File, Open};

/// Bytes written between two syncs. A spool need not be durable, but unsynced writes would delay
/// the log's next sync.
const SYNC_STEP: usize = 4 << 20;
/// How the names of spool files begin.
pub(super) const PREFIX: &str = "spool-";

/// A file of chunks. Dropping the value removes it.
pub(super) struct Spool {
    disk: Disk,
    file: File,
    name: String,
    chunk_bytes: usize,
}

impl Spool {
    /// Creates an empty file. Refused when the disk has less than `needed` bytes free.
    fn create(base: &Base, id: u128, chunk_bytes: usize, needed: u64) -> Result<Spool, StoreError> {
        let disk = base.generation.place.disk.clone();
        let name = format!("{PREFIX}{id:032x}");
        let path = disk.path(&name);
        check_free(&disk, &path, needed)?;
        let file = disk
            .open(&name, Open::CreateNew)
            .map_err(|e| StoreError::from_io(&path, e))?;
        Ok(Spool {
            disk,
            file,
            name,
            chunk_bytes,
        })
    }

    /// Reads a chunk of a complete file with `chunks` chunks and `bytes` bytes.
    pub(super) fn chunk(&self, number: u64, chunks: u64, bytes: u64) -> Result<Bytes, StoreError> {
        let damaged = |reason| StoreError::Damaged {
            path: self.disk.path(&self.name),
            reason,
        };
        if number >= chunks {
            return Err(damaged(format!(
                "it has {chunks} chunks, not a chunk {number}"
            )));
        }
        let start = number * self.chunk_bytes as u64;
        let length = (bytes - start).min(self.chunk_bytes as u64);
        let mut chunk = vec![0; length as usize];
        self.file
            .read_exact_at(&mut chunk, start)
            .map_err(|e| self.io(e))?;
        open_chunk(number, &chunk).map_err(damaged)?;
        Ok(chunk.into())
    }

    fn io(&self, error: std::io::Error) -> StoreError {
        StoreError::from_io(&self.disk.path(&self.name), error)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = self.disk.remove(&self.name);
    }
}

/// A complete spool file, and what is in it.
pub(super) struct Spooled {
    pub(super) spool: Spool,
    pub(super) stamp: Stamp,
    pub(super) id: u128,
    pub(super) chunks: u64,
    pub(super) bytes: u64,
}

/// Writes what `base` sees to a spool file. `None` when cancelled. Refused when the disk would have
/// less than `reserve` bytes free. Blocks.
pub(super) fn write_spool(
    base: &Base,
    (chunk_bytes, reserve): (usize, u64),
    cancel: &AtomicBool,
) -> Result<Option<Spooled>, StoreError> {
    let (stamp, expected) = base.stamp()?;
    let needed = reserve.saturating_add(expected.bytes);
    let id = world::random::random_u128();
    let spool = Spool::create(base, id, chunk_bytes, needed)?;
    let piece_bytes = chunk_bytes - HEADER;
    let (mut chunks, mut bytes) = (0, 0);
    let mut totals = Totals::default();
    let mut unsynced = 0;
    let mut stream = BytesMut::new();
    let mut rows = base.range(&[], &[])?;
    loop {
        let row = rows.next().transpose()?;
        let ended = row.is_none();
        if let Some((key, value)) = row {
            totals.add(&key, &value);
            put_row(&mut stream, &key, &value);
        }
        while stream.len() >= piece_bytes || (ended && !stream.is_empty()) {
            let piece = stream.split_to(stream.len().min(piece_bytes));
            let chunk = chunk_of(chunks, &piece);
            let written = spool.file.write_all_at(&chunk, bytes);
            written.map_err(|e| spool.io(e))?;
            chunks += 1;
            bytes += chunk.len() as u64;
            unsynced += chunk.len();
            if unsynced >= SYNC_STEP {
                spool.file.sync_data().map_err(|e| spool.io(e))?;
                unsynced = 0;
                check_free(&spool.disk, &spool.disk.path(&spool.name), reserve)?;
            }
            if cancel.load(Ordering::Relaxed) {
                return Ok(None);
            }
        }
        if ended {
            break;
        }
    }
    if totals != expected {
        return Err(base.generation.place.damaged(format_args!(
            "its rows ({totals}) are not those of its stamp ({expected})"
        )));
    }
    Ok(Some(Spooled {
        stamp,
        id,
        chunks,
        bytes,
        spool,
    }))
}
