//! Writes a run.

use super::directory::{Directory, name_of};
use super::entry::RunEntry;
use super::index::Index;
use super::run::Run;
use super::summary::Summary;
use super::{block, row_bytes};
use crate::store::StoreError;
use crate::store::totals::HashedKey;
use world::codec::encode;
use world::disk::{File, Open};

/// A block ends before the row that would make it longer than this. A read verifies a whole block.
const BLOCK_BYTES: usize = 4 << 10;
/// But with that row it has this many times the bytes that the row would take in the index. So the
/// indexes stay small also when long keys differ only at their ends.
const INDEX_SHARE: usize = 64;
/// After each block that does not compress, one more is left untried, up to this number. An attempt
/// costs as much as the rest of a merge.
const MAX_UNTRIED: u32 = 15;
/// Bytes that are written at once.
const WRITE_BYTES: usize = 256 << 10;
/// Bytes between two syncs. With more, the log's next sync would wait for them.
const SYNC_BYTES: u64 = 2 << 20;

/// An index of more than so many pages gets a summary. A start reads a shorter one whole.
const SUMMARIZED_PAGES: usize = 2;

/// How much of the disk a writer may take.
#[derive(Clone, Copy)]
pub(in crate::store) enum Room {
    All,
    /// It fails, as on a full disk, before it leaves fewer bytes free.
    Leaving(u64),
}

/// A run that is being written. Dropping it removes its file.
pub(in crate::store) struct RunWriter {
    directory: Directory,
    id: u64,
    /// `None` when it is complete.
    file: Option<File>,
    room: Room,
    /// Blocks that are not written yet, and then the contents of the one that is being filled.
    buffer: Vec<u8>,
    /// Where that one begins.
    sealed: usize,
    written: u64,
    synced: u64,
    index: Index,
    hashes: Vec<u64>,
    /// Attempts at compression that have failed in a row, and blocks since the last attempt.
    failures: u32,
    untried: u32,
}

impl RunWriter {
    pub(in crate::store) fn create(
        directory: &Directory,
        room: Room,
    ) -> Result<RunWriter, StoreError> {
        let id = world::random::random_u64();
        let file = directory.disk.open(&name_of(id), Open::CreateNew);
        let file = file.map_err(|e| StoreError::from_io(&directory.disk.path(&name_of(id)), e))?;
        Ok(RunWriter {
            directory: directory.clone(),
            id,
            file: Some(file),
            room,
            buffer: Vec::new(),
            sealed: 0,
            written: 0,
            synced: 0,
            index: Index::default(),
            hashes: Vec::new(),
            failures: 0,
            untried: 0,
        })
    }

    /// The [`row_bytes`] so far.
    pub(in crate::store) fn row_bytes(&self) -> u64 {
        self.index.row_bytes
    }

    /// Bytes of the blocks so far.
    pub(in crate::store) fn file_bytes(&self) -> u64 {
        self.written + self.sealed as u64
    }

    /// Adds a row, or a deletion marker, whose key is above all before.
    pub(in crate::store) fn add(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let bytes = row_bytes(key.len(), value.map_or(0, <[u8]>::len));
        let filled = self.buffer.len() - self.sealed + bytes as usize;
        if filled > BLOCK_BYTES && filled > INDEX_SHARE * self.index.cost(key) {
            self.end_block();
            if self.sealed >= WRITE_BYTES {
                self.write(SYNC_BYTES)?;
            }
        }
        if self.buffer.len() == self.sealed {
            self.index.begin_block(key, self.file_bytes());
        }
        block::put_row(&mut self.buffer, key, value);
        key.clone_into(&mut self.index.last);
        self.index.rows += 1;
        self.index.row_bytes += bytes;
        self.hashes.push(HashedKey::new(key).hash);
        Ok(())
    }

    /// Writes the index and its summary, and syncs the file. Its name is not durable yet.
    pub(in crate::store) fn finish(mut self) -> Result<Run, StoreError> {
        self.end_block();
        let (id, index_at, page_bytes) = (self.id, self.file_bytes(), self.directory.page_bytes);
        let index = std::mem::take(&mut self.index).encode(&std::mem::take(&mut self.hashes));
        self.add_plain_block(&index);
        let entry = RunEntry {
            id,
            index_at,
            bytes: self.file_bytes(),
        };
        let summary = Summary::of(entry, &index, page_bytes).expect("it is that of this run");
        if index.len() > SUMMARIZED_PAGES * page_bytes {
            self.add_plain_block(&encode(&summary));
        }
        self.write(0)?;
        self.file = None;
        let run = Run::new(self.directory.clone(), entry, self.written, summary);
        run.cache_pages(&index).map(|()| run)
    }

    fn add_plain_block(&mut self, contents: &[u8]) {
        let seed = block::seed(self.id, self.file_bytes());
        self.buffer.extend_from_slice(contents);
        block::seal(&mut self.buffer, self.sealed, seed, false);
        self.sealed = self.buffer.len();
    }

    fn end_block(&mut self) {
        if self.buffer.len() > self.sealed {
            let seed = block::seed(self.id, self.file_bytes());
            let tries = self.directory.compress && self.untried >= self.failures.min(MAX_UNTRIED);
            let is_compressed = block::seal(&mut self.buffer, self.sealed, seed, tries);
            (self.failures, self.untried) = match (tries, is_compressed) {
                (true, true) => (0, 0),
                (true, false) => (self.failures + 1, 0),
                (false, _) => (self.failures, self.untried + 1),
            };
            self.sealed = self.buffer.len();
        }
    }

    /// Writes the blocks, which are all sealed, and syncs if that leaves `unsynced` bytes or more.
    fn write(&mut self, unsynced: u64) -> Result<(), StoreError> {
        let path = self.directory.disk.path(&name_of(self.id));
        let bytes = self.buffer.len() as u64;
        if let Room::Leaving(free) = self.room {
            self.directory.check_free(free.saturating_add(bytes))?;
        }
        let file = self.file.as_ref().expect("open until it is complete");
        let failed = |e| StoreError::from_io(&path, e);
        let written = file.write_all_at(&self.buffer, self.written);
        written.map_err(failed)?;
        self.written += bytes;
        self.buffer.clear();
        self.sealed = 0;
        if self.written - self.synced >= unsynced {
            file.sync_data().map_err(failed)?;
            self.synced = self.written;
        }
        Ok(())
    }
}

impl Drop for RunWriter {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            self.directory.remove(self.id);
        }
    }
}
