//! Reads the file of a run, and tells damage from other errors.

use super::block;
use super::directory::{Directory, name_of};
use crate::store::StoreError;
use crate::store::cold::{Cold, Missed, Reach};
use std::borrow::Cow;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use xxhash_rust::xxh3::Xxh3;

/// Bytes that are read at once to verify a long block.
const PIECE: u64 = 256 << 10;

#[derive(Clone, Copy)]
pub(super) struct RunFile<'a> {
    pub(super) directory: &'a Directory,
    pub(super) id: u64,
}

impl RunFile<'_> {
    pub(super) fn path(self) -> PathBuf {
        self.directory.disk.path(&name_of(self.id))
    }

    pub(super) fn len(self) -> Result<u64, StoreError> {
        let length = self.directory.file(self.id).and_then(|file| file.len());
        length.map_err(|error| self.unreadable(error))
    }

    /// Reads these bytes, and waits for the disk if necessary.
    pub(super) fn read(self, bytes: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let mut all = vec![0; (bytes.end - bytes.start) as usize];
        let file = self.directory.file(self.id);
        let read = file.and_then(|file| file.read_exact_at(&mut all, bytes.start));
        read.map(|()| all).map_err(|error| self.unreadable(error))
    }

    /// Fills `into` from `offset` on. If that is [cold](Cold), the error names what is `missed`.
    pub(super) fn fill(
        self,
        into: &mut [u8],
        offset: u64,
        reach: Reach,
        missed: Missed,
    ) -> Result<(), StoreError> {
        let read = self.directory.file(self.id).and_then(|file| match reach {
            Reach::Disk => file.read_exact_at(into, offset),
            Reach::Cache => file.read_cached_at(into, offset),
        });
        let run = self.id;
        read.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => Cold { run, missed }.into_error(self.path()),
            _ => self.unreadable(error),
        })
    }

    /// The contents of the block that was read at `offset`.
    pub(super) fn verified(self, offset: u64, sealed: &[u8]) -> Result<Cow<'_, [u8]>, StoreError> {
        block::unseal(sealed, block::seed(self.id, offset))
            .map_err(|why| self.damaged(&format!("the block at {offset} {why}")))
    }

    /// Verifies a block of any length, with little memory.
    pub(super) fn verify(self, bytes: Range<u64>) -> Result<(), StoreError> {
        let sum_at = bytes.end.saturating_sub(8).max(bytes.start);
        let mut hasher = Xxh3::with_seed(block::seed(self.id, bytes.start));
        for at in (bytes.start..sum_at).step_by(PIECE as usize) {
            hasher.update(&self.read(at..sum_at.min(at + PIECE))?);
        }
        match self.read(sum_at..bytes.end)? == hasher.digest().to_le_bytes() {
            true => Ok(()),
            false => Err(self.mismatch("block", bytes.start)),
        }
    }

    /// The error for a `thing` at `offset` that fails its checksum.
    pub(super) fn mismatch(self, thing: &str, offset: u64) -> StoreError {
        self.damaged(&format!(
            "the {thing} at {offset} does not match its checksum"
        ))
    }

    /// Also notes the damage on the disk: a start reads little of a run, and may not find it again.
    pub(super) fn damaged(self, reason: &str) -> StoreError {
        let error = StoreError::Damaged {
            path: self.path(),
            reason: reason.to_owned(),
        };
        self.directory.condemn(self.id, &error.to_string());
        error
    }

    fn unreadable(self, error: std::io::Error) -> StoreError {
        match error.kind() {
            ErrorKind::NotFound => self.damaged("it is missing"),
            ErrorKind::UnexpectedEof => self.damaged("it is cut short"),
            _ => StoreError::from_io(&self.path(), error),
        }
    }
}
