//! A run that is open for reading.

use super::block;
use super::directory::Directory;
use super::entry::RunEntry;
use super::file::RunFile;
use super::index_cache::Slots;
use super::pages::{FilterPage, IndexPage};
use super::summary::{Summary, checksum};
use crate::store::StoreError;
use crate::store::cold::{Missed, Reach};
use crate::store::totals::HashedKey;
use bytes::Bytes;
use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use world::sync::lock;

/// The longest block that stays in memory, bytes.
const MAX_RECENT: usize = 8 << 10;
/// Most bytes of several blocks that are read at once.
const BULK: u64 = 32 << 10;

thread_local! {
    /// Where lookups read their block. Unlike new memory, it is in the processor's cache.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_RECENT]);
}

/// A complete run. Dropping it removes its file, unless it is [listed](Run::set_listed).
pub(in crate::store) struct Run {
    pub(in crate::store) entry: RunEntry,
    /// Length of the file.
    pub(in crate::store) file_bytes: u64,
    pub(super) summary: Summary,
    index: Arc<Slots<IndexPage>>,
    filter: Arc<Slots<FilterPage>>,
    directory: Directory,
    listed: AtomicBool,
    /// The offset and the contents of the block that a range has read last.
    recent: Mutex<Option<(u64, Bytes)>>,
}

impl Run {
    pub(super) fn new(
        directory: Directory,
        entry: RunEntry,
        file_bytes: u64,
        summary: Summary,
    ) -> Run {
        let cache = &directory.index_cache;
        Run {
            entry,
            file_bytes,
            index: cache.slots(summary.index_pages(), summary.memory()),
            filter: cache.slots(summary.filter_pages(), 0),
            summary,
            directory,
            listed: AtomicBool::new(false),
            recent: Mutex::new(None),
        }
    }

    /// Opens a run of the manifest. Reads its summary, or else its index.
    pub(in crate::store) fn open(
        directory: &Directory,
        entry: RunEntry,
    ) -> Result<Run, StoreError> {
        let (id, page_bytes) = (entry.id, directory.page_bytes);
        let file = RunFile { directory, id };
        let length = file.len()?;
        if !(entry.index_at <= entry.bytes && entry.bytes <= length) {
            return Err(file.damaged("it is cut short"));
        }
        let has_summary = length > entry.bytes;
        let offset = match has_summary {
            true => entry.bytes,
            false => entry.index_at,
        };
        let sealed = file.read(offset..length)?;
        let summary = match (file.verified(offset, &sealed)?, has_summary) {
            (contents, true) => Summary::decode(entry, &contents),
            (Cow::Borrowed(contents), false) => Summary::of(entry, contents, page_bytes),
            (Cow::Owned(_), false) => None,
        };
        let summary = summary.ok_or_else(|| file.damaged("its index does not decode"))?;
        let run = Run::new(directory.clone(), entry, length, summary);
        run.set_listed(true);
        if !has_summary {
            run.cache_pages(&sealed)?;
        }
        Ok(run)
    }

    /// Puts all pages into the cache. `index` is the index block.
    pub(super) fn cache_pages(&self, index: &[u8]) -> Result<(), StoreError> {
        let from_start = |offset: u64| (offset - self.entry.index_at) as usize;
        let read = |at: Range<u64>| Ok(index[from_start(at.start)..from_start(at.end)].to_vec());
        for page in 0..self.summary.index_pages() {
            self.add_index_page(page, &read)?;
        }
        (0..self.summary.filter_pages())
            .try_for_each(|page| self.add_filter_page(page, &read).map(drop))
    }

    fn file(&self) -> RunFile<'_> {
        RunFile {
            directory: &self.directory,
            id: self.entry.id,
        }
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
        self.summary.rows
    }

    /// The [`row_bytes`](super::row_bytes) of all of them.
    pub(in crate::store) fn row_bytes(&self) -> u64 {
        self.summary.row_bytes
    }

    /// Its lowest key. Empty if it has none.
    pub(in crate::store) fn first_key(&self) -> &[u8] {
        self.summary.first().unwrap_or_default()
    }

    pub(in crate::store) fn index_pages(&self) -> usize {
        self.summary.index_pages()
    }

    /// `None`: nothing about this key. `Some(None)`: a deletion marker.
    pub(in crate::store) fn get(
        &self,
        key: HashedKey<'_>,
        reach: Reach,
    ) -> Result<Option<Option<Bytes>>, StoreError> {
        let Some(Range { start, end }) = self.block_of(key, reach)? else {
            return Ok(None);
        };
        if end - start > MAX_RECENT as u64 {
            let contents = self.block(start..end, reach)?;
            // A short value must not keep the whole block in memory.
            return self.find(&contents, key.bytes, |value| {
                match value.len() < contents.len() / 2 {
                    true => Bytes::copy_from_slice(value),
                    false => contents.slice_ref(value),
                }
            });
        }
        let (unpacked, name) = (&self.directory.unpacked, (self.entry.id, start));
        let kept = lock(unpacked).get(name);
        if let Some(contents) = kept {
            return self.find(&contents, key.bytes, Bytes::copy_from_slice);
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let sealed = &mut scratch[..(end - start) as usize];
            self.fill_blocks(sealed, start..end, reach)?;
            let contents = self.file().verified(start, sealed)?;
            let found = self.find(&contents, key.bytes, Bytes::copy_from_slice);
            if let Cow::Owned(contents) = contents
                && contents.len() <= MAX_RECENT
            {
                lock(unpacked).add(name, contents.into());
            }
            found
        })
    }

    /// The only block that may have a key.
    fn block_of(&self, key: HashedKey<'_>, reach: Reach) -> Result<Option<Range<u64>>, StoreError> {
        if !(self.first_key()..=&self.summary.last[..]).contains(&key.bytes) {
            return Ok(None);
        }
        let (page, bucket) = self.summary.bucket_of(key.hash);
        let ask = |filter: &Arc<FilterPage>| filter.may_contain(bucket, key.hash);
        let may_have = match self.filter.with(page, ask) {
            Some(may_have) => may_have,
            None => ask(&self.read_filter_page(page, reach)?),
        };
        let pages = may_have.then(|| self.summary.count(|separator| separator <= key.bytes));
        let Some(page) = pages.and_then(|pages| pages.checked_sub(1)) else {
            return Ok(None);
        };
        let page = self.index_page(page, reach)?;
        let block = page.count_through(key.bytes).checked_sub(1);
        Ok(block.map(|block| page.block(block)))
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

    /// A page of the index, from the cache or else from the file.
    pub(super) fn index_page(
        &self,
        page: usize,
        reach: Reach,
    ) -> Result<Arc<IndexPage>, StoreError> {
        match self.index.with(page, Arc::clone) {
            Some(found) => Ok(found),
            None => self.read_index_page(page, reach),
        }
    }

    fn read_index_page(&self, page: usize, reach: Reach) -> Result<Arc<IndexPage>, StoreError> {
        let read = self.add_index_page(page, &|at| self.bytes(at, reach, Missed::Index(page)));
        read.inspect(|_| self.directory.measures.index_misses.add(1))
    }

    fn read_filter_page(&self, page: usize, reach: Reach) -> Result<Arc<FilterPage>, StoreError> {
        let read = self.add_filter_page(page, &|at| self.bytes(at, reach, Missed::Filter(page)));
        read.inspect(|_| self.directory.measures.index_misses.add(1))
    }

    fn bytes(&self, at: Range<u64>, reach: Reach, missed: Missed) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; (at.end - at.start) as usize];
        self.file().fill(&mut bytes, at.start, reach, missed)?;
        Ok(bytes)
    }

    fn add_index_page(&self, page: usize, read: Reader<'_>) -> Result<Arc<IndexPage>, StoreError> {
        Ok(self.index.insert(page, self.decode_index_page(page, read)?))
    }

    fn decode_index_page(&self, page: usize, read: Reader<'_>) -> Result<IndexPage, StoreError> {
        let at = self.summary.index_page(page);
        let (separators, places) = (read(at.separators.clone())?, read(at.places.clone())?);
        if checksum(self.entry.id, at.places.start, &[&separators, &places]) != at.sum {
            return Err(self.file().mismatch("index page", at.places.start));
        }
        let decoded = IndexPage::decode(&at, &separators, &places);
        decoded.ok_or_else(|| self.file().damaged("its index does not decode"))
    }

    fn add_filter_page(
        &self,
        page: usize,
        read: Reader<'_>,
    ) -> Result<Arc<FilterPage>, StoreError> {
        let (at, sum) = self.summary.filter_page(page);
        let bytes = read(at.clone())?;
        let is_intact = checksum(self.entry.id, at.start, &[&bytes]) == sum;
        match FilterPage::decode(&bytes).filter(|_| is_intact) {
            Some(decoded) => Ok(self.filter.insert(page, decoded)),
            None => Err(self.file().mismatch("filter page", at.start)),
        }
    }

    /// Reads and verifies a block, and returns its contents.
    fn block(&self, block: Range<u64>, reach: Reach) -> Result<Bytes, StoreError> {
        Ok(self.first_blocks([block].into_iter(), reach)?.remove(0))
    }

    /// Like [`Run::block`] for the first of some consecutive blocks, as many as one read of
    /// [`BULK`] bytes brings.
    pub(super) fn first_blocks(
        &self,
        places: impl Iterator<Item = Range<u64>> + Clone,
        reach: Reach,
    ) -> Result<Vec<Bytes>, StoreError> {
        let start = places.clone().next().map_or(0, |first| first.start);
        let places = places.take_while(|place| place.start == start || place.end <= start + BULK);
        let end = places.clone().last().map_or(start, |place| place.end);
        let mut all = vec![0; (end - start) as usize];
        self.fill_blocks(&mut all, start..end, reach)?;
        let all = Bytes::from(all);
        let contents = |place: Range<u64>| {
            let sealed = &all[(place.start - start) as usize..(place.end - start) as usize];
            Ok(match self.file().verified(place.start, sealed)? {
                Cow::Borrowed(contents) => all.slice_ref(contents),
                Cow::Owned(contents) => contents.into(),
            })
        };
        places.map(contents).collect()
    }

    fn fill_blocks(&self, into: &mut [u8], at: Range<u64>, reach: Reach) -> Result<(), StoreError> {
        let Range { start, end } = at;
        (self.file()).fill(into, start, reach, Missed::Blocks { start, end })
    }

    /// Like [`Run::block`], and keeps the block for the next call. Ranges that are read one after
    /// the other often lie in one block: those of thousands of small shards do.
    pub(super) fn recent_block(&self, at: Range<u64>, reach: Reach) -> Result<Bytes, StoreError> {
        let start = at.start;
        if let Some((_, contents)) = lock(&self.recent).as_ref().filter(|(n, _)| *n == start) {
            return Ok(contents.clone());
        }
        let contents = self.block(at, reach)?;
        if contents.len() <= MAX_RECENT {
            *lock(&self.recent) = Some((start, contents.clone()));
        }
        Ok(contents)
    }

    /// Brings what a read has missed into the caches, and `ahead` bytes behind missed blocks. An
    /// error shows again when the read is repeated. Blocks.
    pub(in crate::store) fn load(&self, missed: Missed, ahead: u64) {
        let measures = &self.directory.measures;
        measures.loads.add(1);
        (measures.index_loads).add(u64::from(!matches!(missed, Missed::Blocks { .. })));
        let _ = match missed {
            Missed::Index(page) => self.read_index_page(page, Reach::Disk).map(drop),
            Missed::Filter(page) => self.read_filter_page(page, Reach::Disk).map(drop),
            Missed::Blocks { start, end } => {
                let end = (end + ahead).min(self.entry.index_at);
                self.file().read(start..end).map(drop)
            }
        };
    }

    /// Reads and verifies the blocks of an index page, and returns their bytes in the file.
    pub(in crate::store) fn verify_blocks(&self, page: usize) -> Result<u64, StoreError> {
        let index = self.decode_index_page(page, &|at| self.file().read(at))?;
        let mut done = 0;
        while done < index.len() {
            let places = (done..index.len()).map(|block| index.block(block));
            done += self.first_blocks(places, Reach::Disk)?.len();
        }
        let Range { start, end } = self.summary.index_page(page).blocks;
        Ok(end - start)
    }

    /// Reads and verifies the index and the summary, which the cache and the run may never need
    /// again before a start.
    pub(in crate::store) fn verify_index(&self) -> Result<(), StoreError> {
        let RunEntry {
            index_at, bytes, ..
        } = self.entry;
        let mut blocks = [index_at..bytes, bytes..self.file_bytes].into_iter();
        blocks.try_for_each(|block| match block.is_empty() {
            true => Ok(()),
            false => self.file().verify(block),
        })
    }

    /// The error for a block that passes its checksum and is no sequence of rows.
    pub(super) fn torn(&self) -> StoreError {
        self.file().damaged("a block ends inside a row")
    }
}

/// Returns some bytes of the file of a run.
type Reader<'a> = &'a dyn Fn(Range<u64>) -> Result<Vec<u8>, StoreError>;

impl Drop for Run {
    fn drop(&mut self) {
        if !self.is_listed() {
            self.directory.remove(self.entry.id);
        }
    }
}

/// Reads the filters of the runs that still exist, and then their indexes, until the cache is full
/// or this is cancelled. In sequence that takes a fraction of what lookups would wait. Blocks.
pub(in crate::store) fn preload(runs: &[Weak<Run>], cancel: &AtomicBool) -> Result<(), StoreError> {
    let goes_on = |Run { directory, .. }: &Run| {
        directory.index_cache.has_room_for(directory.page_bytes) && !cancel.load(Ordering::Relaxed)
    };
    for run in runs.iter().filter_map(Weak::upgrade) {
        let lacking = (0..run.summary.filter_pages()).filter(|page| !run.filter.has(*page));
        for page in lacking.take_while(|_| goes_on(&run)) {
            run.add_filter_page(page, &|at| run.file().read(at))?;
        }
    }
    for run in runs.iter().filter_map(Weak::upgrade) {
        let lacking = (0..run.summary.index_pages()).filter(|page| !run.index.has(*page));
        for page in lacking.take_while(|_| goes_on(&run)) {
            run.add_index_page(page, &|at| run.file().read(at))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::runs::name_of;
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
