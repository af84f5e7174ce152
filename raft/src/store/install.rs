//! Installing a snapshot: its chunks fill a new generation, which then may become current.

use super::base::Base;
use super::chunk::open_chunk;
use super::filling::Filling;
use super::generation::Place;
use super::{Stamp, StoreError, Totals};
use bytes::{Buf, Bytes, BytesMut};
use std::sync::Arc;

/// The most bytes that a key or a value may have. A longer one is refused as damage.
const MAX_FIELD: usize = 64 << 20;

/// A generation that is being filled from a snapshot's chunks. Dropping it removes its file.
pub struct Install {
    /// What it will cover.
    pub stamp: Stamp,
    filling: Filling,
    /// Number of the next chunk.
    next: u64,
    /// The beginning of a row whose rest is in the next chunk.
    carry: BytesMut,
    cache_bytes: usize,
    /// The store starts no rewrite while this exists.
    token: Arc<()>,
}

impl Install {
    pub(super) fn create(
        place: Place,
        stamp: Stamp,
        bytes: u64,
        (reserve, cache_bytes): (u64, usize),
        token: Arc<()>,
    ) -> Result<Install, StoreError> {
        let filling = Filling::create(place, (reserve, cache_bytes), bytes)?;
        Ok(Install {
            stamp,
            filling,
            next: 0,
            carry: BytesMut::new(),
            cache_bytes,
            token,
        })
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
            // Copied, because a slice would keep the whole chunk in memory.
            let row = self.carry.split_to(key + value);
            let (key, value) = row.split_at(key);
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            if !self.filling.add(key, value)? {
                return Err(self.refused("its rows are not in order".to_string()));
            }
        }
        Ok(())
    }

    /// Checks digest and number of rows against the stamp and commits durably. Blocks. Pass the
    /// result to [`super::Store::switch`].
    pub fn finish(self) -> Result<Installed, StoreError> {
        let totals = self.filling.totals;
        if !self.carry.is_empty() {
            return Err(self.refused("it ends in the middle of a row".to_string()));
        }
        if (totals.digest, totals.rows) != (self.stamp.digest, self.stamp.rows) {
            return Err(self.refused(format!(
                "{} rows with digest {:x}, expected {} rows with digest {:x}",
                totals.rows, totals.digest, self.stamp.rows, self.stamp.digest
            )));
        }
        let base = self.filling.finish(&self.stamp, self.cache_bytes)?;
        Ok(Installed {
            stamp: self.stamp,
            base: Some(base),
            _token: self.token,
        })
    }

    /// The peer sent it, so it is not noted as damage of this disk.
    fn refused(&self, reason: String) -> StoreError {
        let path = self.filling.place.path();
        StoreError::Damaged {
            path,
            reason: format!("snapshot at {}: {reason}", self.stamp.index),
        }
    }
}

/// A complete generation that is not current yet. Dropping it removes its file.
pub struct Installed {
    /// What it covers.
    pub stamp: Stamp,
    base: Option<Base>,
    _token: Arc<()>,
}

impl Installed {
    /// Reads the stamp back from the file and compares it.
    pub(super) fn check(&self) -> Result<(Stamp, Totals), StoreError> {
        let base = self.base.as_ref().expect("taken only by value");
        let (stamp, totals) = base.stamp()?;
        if stamp != self.stamp {
            return Err(base
                .generation
                .place
                .damaged("its stamp is not that of the snapshot"));
        }
        Ok((stamp, totals))
    }

    /// Takes the generation for use.
    pub(super) fn keep(mut self) -> Base {
        self.base.take().expect("taken once, by value")
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        if let Some(base) = self.base.take() {
            let place = base.generation.place.clone();
            drop(base);
            place.remove();
        }
    }
}
