//! A run that is open for reading.

use super::block;
use super::directory::{Directory, name_of};
use super::index::Index;
use crate::store::StoreError;
use crate::store::cold::{Cold, Reach};
use crate::store::totals::HashedKey;
use bytes::Bytes;
use sbbf_rs_safe::Filter;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cell::RefCell;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use world::sync::lock;

/// The longest block that stays in memory, bytes.
const MAX_RECENT: usize = 8 << 10;
/// Most bytes of several blocks that are read at once.
const BULK: u64 = 32 << 10;

thread_local! {
    /// Where lookups read their block. Unlike new memory, it is in the processor's cache.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_RECENT]);
}

/// A run as the manifest lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store) struct RunEntry {
    pub(in crate::store) id: u64,
    /// Offset of the index.
    pub(in crate::store) index_at: u64,
    /// Length of the file.
    pub(in crate::store) bytes: u64,
}

/// A complete run. Dropping it removes its file, unless it is [listed](Run::set_listed).
pub(in crate::store) struct Run {
    pub(in crate::store) entry: RunEntry,
    pub(super) index: Index,
    /// `None`: there was no memory for it, and every lookup reads a block.
    filter: Option<Filter>,
    directory: Directory,
    listed: AtomicBool,
    recent: Mutex<Option<(usize, Bytes)>>,
}

impl Run {
    pub(super) fn new(directory: Directory, entry: RunEntry, index: Index, filter: Filter) -> Run {
        let filter = Some(filter).filter(|f| directory.has_memory_for(f.as_bytes().len()));
        if filter.is_none() {
            world::mark!("store: no memory for a filter");
        }
        let run = Run {
            entry,
            index,
            filter,
            directory,
            listed: AtomicBool::new(false),
            recent: Mutex::new(None),
        };
        (run.directory.memory).fetch_add(run.memory(), Ordering::Relaxed);
        run
    }

    /// Opens a run of the manifest, and reads its index.
    pub(in crate::store) fn open(
        directory: &Directory,
        entry: RunEntry,
    ) -> Result<Run, StoreError> {
        let contents = read_index(directory, entry)?;
        let Some((index, filter)) = Index::decode(&contents, entry.index_at) else {
            return Err(damaged(directory, entry.id, "its index does not decode"));
        };
        let run = Run::new(directory.clone(), entry, index, filter);
        run.set_listed(true);
        Ok(run)
    }

    /// Says whether the manifest that a start may find lists this run.
    pub(in crate::store) fn set_listed(&self, listed: bool) {
        self.listed.store(listed, Ordering::Relaxed);
    }

    pub(in crate::store) fn is_listed(&self) -> bool {
        self.listed.load(Ordering::Relaxed)
    }

    /// Rows, with deletion markers.
    pub(in crate::store) fn rows(&self) -> u64 {
        self.index.rows
    }

    /// The [`row_bytes`](super::row_bytes) of all of them.
    pub(in crate::store) fn row_bytes(&self) -> u64 {
        self.index.row_bytes
    }

    pub(in crate::store) fn blocks(&self) -> usize {
        self.index.blocks()
    }

    /// Bytes of memory.
    pub(in crate::store) fn memory(&self) -> usize {
        self.index.memory() + self.filter.as_ref().map_or(0, |f| f.as_bytes().len())
    }

    /// `None`: nothing about this key. `Some(None)`: a deletion marker.
    pub(in crate::store) fn get(
        &self,
        key: HashedKey<'_>,
        reach: Reach,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        if (self.filter.as_ref()).is_some_and(|filter| !filter.contains_hash(key.hash)) {
            return Ok(None);
        }
        let before = self.index.count(|separator| separator <= key.bytes);
        let Some(number) = before.checked_sub(1) else {
            return Ok(None);
        };
        let Range { start, end } = self.bytes_of(number);
        if end - start > MAX_RECENT as u64 {
            let contents = self.block(number, reach)?;
            // A short value must not keep the whole block in memory.
            return self.find(&contents, key.bytes, |value| {
                match value.len() < contents.len() / 2 {
                    true => Bytes::copy_from_slice(value),
                    false => contents.slice_ref(value),
                }
            });
        }
        let (unpacked, name) = (&self.directory.unpacked, (self.entry.id, number));
        let kept = lock(unpacked).get(name);
        if let Some(contents) = kept {
            return self.find(&contents, key.bytes, Bytes::copy_from_slice);
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let sealed = &mut scratch[..(end - start) as usize];
            self.fill(sealed, number, reach)?;
            let contents = verified(&self.directory, self.entry.id, start, sealed)?;
            let found = self.find(&contents, key.bytes, Bytes::copy_from_slice);
            if let Cow::Owned(contents) = contents
                && contents.len() <= MAX_RECENT
            {
                lock(unpacked).add(name, contents.into());
            }
            found
        })
    }

    /// Like [`Run::get`], in the contents of a block.
    fn find(
        &self,
        contents: &[u8],
        key: &[u8],
        keep: impl FnOnce(&[u8]) -> Bytes,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        let mut at = 0;
        while at < contents.len() {
            let (found, value, next) = block::row_at(contents, at).ok_or_else(|| self.torn())?;
            // Neighbours agree at their beginnings.
            let found = &contents[found];
            if found.last() == key.last() && found == key {
                return Ok(Some(value.map(|value| keep(&contents[value]))));
            }
            at = next;
        }
        Ok(None)
    }

    /// Reads and verifies a block, and returns its contents.
    pub(in crate::store) fn block(&self, block: usize, reach: Reach) -> Result<Bytes, StoreError> {
        Ok(self.first_blocks(block..block + 1, reach)?.remove(0))
    }

    /// Like [`Run::block`] for the first of these, as many as one read of [`BULK`] bytes brings.
    pub(super) fn first_blocks(
        &self,
        blocks: Range<usize>,
        reach: Reach,
    ) -> Result<Vec<Bytes>, StoreError> {
        let (first, start) = (blocks.start, self.bytes_of(blocks.start).start);
        let places = blocks.map(|block| self.bytes_of(block));
        let places = places.take_while(|place| place.start == start || place.end <= start + BULK);
        let end = places.clone().last().map_or(start, |place| place.end);
        let mut all = vec![0; (end - start) as usize];
        self.fill(&mut all, first, reach)?;
        let all = Bytes::from(all);
        let contents = |place: Range<u64>| {
            let sealed = &all[(place.start - start) as usize..(place.end - start) as usize];
            Ok(
                match verified(&self.directory, self.entry.id, place.start, sealed)? {
                    Cow::Borrowed(contents) => all.slice_ref(contents),
                    Cow::Owned(contents) => contents.into(),
                },
            )
        };
        places.map(contents).collect()
    }

    /// Reads the file from the beginning of a block on.
    fn fill(&self, into: &mut [u8], block: usize, reach: Reach) -> Result<(), StoreError> {
        let (run, offset) = (self.entry.id, self.bytes_of(block).start);
        read(&self.directory, run, offset, into, reach).map_err(|error| match error {
            StoreError::Io { path, source } if source.kind() == ErrorKind::WouldBlock => {
                Cold { run, block }.into_error(path)
            }
            error => error,
        })
    }

    /// Brings a block, and `ahead` bytes behind it, into the system's cache. An error shows again
    /// when the block is read. Blocks.
    pub(in crate::store) fn load(&self, block: usize, ahead: u64) {
        let Range { start, end } = self.bytes_of(block);
        let mut bytes = vec![0; ((end + ahead).min(self.entry.index_at) - start) as usize];
        let file = self.directory.file(self.entry.id);
        let _ = file.and_then(|file| file.read_exact_at(&mut bytes, start));
    }

    fn bytes_of(&self, block: usize) -> Range<u64> {
        let offset = |block| self.index.offset(block).unwrap_or(self.entry.index_at);
        offset(block)..offset(block + 1)
    }

    /// Like [`Run::block`], and keeps the block for the next call. Ranges that are read one after
    /// the other often lie in one block: those of thousands of small shards do.
    pub(super) fn recent_block(&self, number: usize, reach: Reach) -> Result<Bytes, StoreError> {
        if let Some((_, contents)) = lock(&self.recent).as_ref().filter(|(n, _)| *n == number) {
            return Ok(contents.clone());
        }
        let contents = self.block(number, reach)?;
        if contents.len() <= MAX_RECENT {
            *lock(&self.recent) = Some((number, contents.clone()));
        }
        Ok(contents)
    }

    /// Reads and verifies the index, which only a start needs from the disk.
    pub(in crate::store) fn verify_index(&self) -> Result<(), StoreError> {
        read_index(&self.directory, self.entry).map(drop)
    }

    /// The error for a block that passes its checksum and is no sequence of rows.
    pub(super) fn torn(&self) -> StoreError {
        damaged(&self.directory, self.entry.id, "a block ends inside a row")
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        (self.directory.memory).fetch_sub(self.memory(), Ordering::Relaxed);
        if !self.is_listed() {
            self.directory.remove(self.entry.id);
        }
    }
}

pub(super) fn path(directory: &Directory, id: u64) -> PathBuf {
    directory.disk.path(&name_of(id))
}

/// Reads and verifies the last block of a run, and returns its contents.
fn read_index(directory: &Directory, entry: RunEntry) -> Result<Vec<u8>, StoreError> {
    let length = directory.file(entry.id).and_then(|file| file.len());
    let length = length.map_err(|error| unreadable(directory, entry.id, error))?;
    if entry.bytes.max(entry.index_at) > length {
        return Err(damaged(directory, entry.id, "it is cut short"));
    }
    let mut sealed = vec![0; entry.bytes.saturating_sub(entry.index_at) as usize];
    read(
        directory,
        entry.id,
        entry.index_at,
        &mut sealed,
        Reach::Disk,
    )?;
    verified(directory, entry.id, entry.index_at, &sealed).map(Cow::into_owned)
}

fn read(
    directory: &Directory,
    id: u64,
    offset: u64,
    into: &mut [u8],
    reach: Reach,
) -> Result<(), StoreError> {
    let read = directory.file(id).and_then(|file| match reach {
        Reach::Disk => file.read_exact_at(into, offset),
        Reach::Cache => file.read_cached_at(into, offset),
    });
    read.map_err(|error| unreadable(directory, id, error))
}

fn unreadable(directory: &Directory, id: u64, error: std::io::Error) -> StoreError {
    match error.kind() {
        ErrorKind::NotFound => damaged(directory, id, "it is missing"),
        ErrorKind::UnexpectedEof => damaged(directory, id, "it is cut short"),
        _ => StoreError::from_io(&path(directory, id), error),
    }
}

/// The contents of the block that was read at `offset` of a run.
fn verified<'a>(
    directory: &Directory,
    id: u64,
    offset: u64,
    sealed: &'a [u8],
) -> Result<Cow<'a, [u8]>, StoreError> {
    block::unseal(sealed, block::seed(id, offset))
        .map_err(|why| damaged(directory, id, &format!("the block at {offset} {why}")))
}

/// Also notes the damage on the disk: a start reads only the indexes, and may not find it again.
fn damaged(directory: &Directory, id: u64, reason: &str) -> StoreError {
    let error = StoreError::Damaged {
        path: path(directory, id),
        reason: reason.to_owned(),
    };
    directory.condemn(id, &error.to_string());
    error
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::disk::SimDisk;

    #[test]
    fn no_memory_is_taken_for_more_than_the_file_has() {
        let disk = SimDisk::new("a", 1, Default::default()).disk();
        disk.write_atomic(&name_of(7), &[0; 100]).unwrap();
        let entry = RunEntry {
            id: 7,
            index_at: 20,
            bytes: u64::MAX,
        };
        let opened = Run::open(&Directory::new(&disk, &Default::default()), entry);
        assert!(matches!(opened, Err(StoreError::Damaged { .. })));
    }
}
