//! Installing a snapshot: its chunks fill new runs, which then may become the state.

use super::base::Base;
use super::chunk::open_chunk;
use super::filling::Filling;
use super::runs::{Directory, Room};
use super::sums::Sums;
use super::{Stamp, StoreError};
use bytes::{Buf, BytesMut};
use std::path::PathBuf;
use std::sync::Arc;

/// The most bytes that a key or a value may have. A longer one is refused as damage.
const MAX_FIELD: usize = 64 << 20;

/// A state that is being filled from a snapshot's chunks. Dropping it removes its files.
pub struct Install {
    /// What it will cover.
    pub stamp: Stamp,
    filling: Filling,
    path: PathBuf,
    sums: Sums,
    last_key: Option<Vec<u8>>,
    /// Number of the next chunk.
    next: u64,
    /// Bytes of the chunks so far.
    received: u64,
    /// The beginning of a row whose rest is in the next chunk.
    carry: BytesMut,
    /// Tells the store that an install is in progress.
    token: Arc<()>,
}

impl Install {
    /// Refused when the disk has no space for `bytes` and the `reserve`.
    pub(super) fn create(
        directory: &Directory,
        stamp: Stamp,
        bytes: u64,
        reserve: u64,
        part_bytes: u64,
        token: Arc<()>,
    ) -> Result<Install, StoreError> {
        let path = directory.disk.path("");
        directory.check_free(reserve.saturating_add(bytes))?;
        Ok(Install {
            stamp,
            filling: Filling::new(directory, Room::Leaving(reserve), part_bytes),
            path,
            sums: Sums::default(),
            last_key: None,
            next: 0,
            received: 0,
            carry: BytesMut::new(),
            token,
        })
    }

    /// The share of the chunks' bytes that their rows have taken of the disk so far.
    pub fn density(&self) -> f64 {
        self.filling.file_bytes() as f64 / self.received.max(1) as f64
    }

    /// Number of the next chunk, where an interrupted transfer resumes.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Adds the next chunk. Blocks.
    ///
    /// # Errors
    ///
    /// `Damaged` when the chunk is not the next one, does not decode, or has rows out of order. The
    /// install must then start again.
    pub fn add(&mut self, number: u64, chunk: &[u8]) -> Result<(), StoreError> {
        if number != self.next {
            return Err(self.refused(format!("chunk {number}, but {} is expected", self.next)));
        }
        let piece = open_chunk(number, chunk).map_err(|reason| self.refused(reason))?;
        self.next += 1;
        self.received += chunk.len() as u64;
        self.carry.extend_from_slice(piece);
        while let Some((lengths, _)) = self.carry.split_first_chunk::<8>() {
            let (mut key, mut value) = lengths.split_at(4);
            let (key, value) = (key.get_u32_le() as usize, value.get_u32_le() as usize);
            if key > MAX_FIELD || value > MAX_FIELD {
                return Err(self.refused(format!("a row of {key} and {value} bytes")));
            }
            if self.carry.len() < 8 + key + value {
                break;
            }
            self.carry.advance(8);
            let row = self.carry.split_to(key + value);
            let (key, value) = row.split_at(key);
            if self.last_key.as_deref().is_some_and(|last| last >= key) {
                return Err(self.refused("its rows are not in order".to_string()));
            }
            key.clone_into(self.last_key.get_or_insert_default());
            self.sums.add(key, value);
            self.filling.add(key, value)?;
        }
        Ok(())
    }

    /// Checks digest and number of rows against the stamp and syncs the runs. Blocks. Pass the
    /// result to [`super::Store::switch`].
    pub fn finish(self) -> Result<Installed, StoreError> {
        let totals = self.sums.all;
        if !self.carry.is_empty() {
            return Err(self.refused("it ends in the middle of a row".to_string()));
        }
        if (totals.digest, totals.rows) != (self.stamp.digest, self.stamp.rows) {
            return Err(self.refused(format!(
                "{} rows with digest {:x}, expected {} rows with digest {:x}",
                totals.rows, totals.digest, self.stamp.rows, self.stamp.digest
            )));
        }
        let base = Base {
            stamp: self.stamp.clone(),
            sums: self.sums,
            parts: self.filling.finish()?,
        };
        Ok(Installed {
            stamp: self.stamp,
            base: Box::new(base),
            _token: self.token,
        })
    }

    /// The peer sent it, so it is not noted as damage of this disk.
    fn refused(&self, reason: String) -> StoreError {
        StoreError::Damaged {
            path: self.path.clone(),
            reason: format!("snapshot at {}: {reason}", self.stamp.index),
        }
    }
}

/// A complete state that is not current yet. Dropping it removes its files.
pub struct Installed {
    /// What it covers.
    pub stamp: Stamp,
    pub(super) base: Box<Base>,
    _token: Arc<()>,
}
