//! A redb backend that writes pages in the order of their offsets, and syncs them in small steps.
//!
//! Without the steps, a flush would leave thousands of blocks to the kernel, and the log's next
//! sync would wait for them, 100 ms or more.
//!
//! Without the order, no two pages of a step would be neighbours, because a commit of redb writes
//! them in the order of a hash table. Each would cost a system call and a request to the drive. So
//! single pages are held back, at the longest until the next sync, and neighbours are written
//! together. This risks nothing: writes between two syncs may reach the drive in any order anyway.

use super::checksums::{BLOCK, ChecksummedFile};
use redb::StorageBackend;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Mutex;
use world::sync::lock;

/// Bytes written between two syncs.
const STEP: usize = 1 << 20;
/// Most bytes of pages that are written together.
const RUN: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct ThrottledFile {
    inner: ChecksummedFile,
    /// Bytes written since the last sync. Locked during each change.
    unsynced: Mutex<usize>,
    /// Pages that are not written yet, by offset. Never locked during I/O, so that a read does not
    /// wait for a flush.
    held: Mutex<BTreeMap<u64, Box<[u8]>>>,
    /// Limit for their bytes.
    max_held: usize,
}

impl ThrottledFile {
    /// A file that holds back at most `max_held` bytes.
    pub(super) fn new(inner: ChecksummedFile, max_held: usize) -> ThrottledFile {
        ThrottledFile {
            inner,
            unsynced: Mutex::default(),
            held: Mutex::default(),
            max_held,
        }
    }

    /// Whether a held page has a byte in this range.
    fn holds(&self, bytes: Range<u64>) -> bool {
        let first = bytes.start - bytes.start % BLOCK as u64;
        lock(&self.held).range(first..bytes.end).next().is_some()
    }

    /// Copies the first held page and its neighbours to `run`, and returns its offset.
    fn first_run(&self, run: &mut Vec<u8>) -> Option<u64> {
        let held = lock(&self.held);
        let start = *held.keys().next()?;
        run.clear();
        for (offset, page) in held.iter().take(RUN / BLOCK) {
            if *offset != start + run.len() as u64 {
                break;
            }
            run.extend_from_slice(page);
        }
        Some(start)
    }

    /// Writes all held pages. Each stays held until the file has it.
    fn write_held(&self, unsynced: &mut usize) -> io::Result<()> {
        let mut run = Vec::new();
        while let Some(offset) = self.first_run(&mut run) {
            self.write_through(unsynced, offset, &run)?;
            let mut held = lock(&self.held);
            for _ in 0..run.len() / BLOCK {
                held.pop_first();
            }
        }
        Ok(())
    }

    fn write_through(&self, unsynced: &mut usize, offset: u64, data: &[u8]) -> io::Result<()> {
        self.inner.write(offset, data)?;
        *unsynced += data.len();
        if *unsynced >= STEP {
            *unsynced = 0;
            self.inner.write_back()?;
        }
        Ok(())
    }
}

impl StorageBackend for ThrottledFile {
    /// Held pages do not count: redb sets the length before it writes there.
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if let Some(page) = lock(&self.held).get(&offset)
            && out.len() == BLOCK
        {
            out.copy_from_slice(page);
            return Ok(());
        }
        if self.holds(offset..offset + out.len() as u64) {
            self.write_held(&mut lock(&self.unsynced))?;
        }
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _changing = lock(&self.unsynced);
        self.inner.set_len(len)?;
        lock(&self.held).split_off(&len);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut unsynced = lock(&self.unsynced);
        self.write_held(&mut unsynced)?;
        *unsynced = 0;
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut unsynced = lock(&self.unsynced);
        let is_page = data.len() == BLOCK && offset.is_multiple_of(BLOCK as u64);
        if is_page && self.max_held > 0 {
            lock(&self.held).insert(offset, data.into());
            let full = lock(&self.held).len() * BLOCK >= self.max_held;
            return match full {
                true => self.write_held(&mut unsynced),
                false => Ok(()),
            };
        }
        if self.holds(offset..offset + data.len() as u64) {
            self.write_held(&mut unsynced)?;
        }
        self.write_through(&mut unsynced, offset, data)
    }

    fn close(&self) -> io::Result<()> {
        self.write_held(&mut lock(&self.unsynced))?;
        self.inner.close()
    }
}

#[cfg(test)]
#[path = "throttled_file_tests.rs"]
mod tests;
