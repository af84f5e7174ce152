//! The names of runs, and the descriptors that are open for them.

use super::index_cache::IndexCache;
use super::unpacked::Unpacked;
use crate::measure::StoreMeasures;
use crate::space::Ledger;
use crate::store::condemned::{acquit, condemn, verdict};
use crate::store::{StoreError, StoreOptions};
use lru::LruCache;
use std::io;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use world::disk::{Disk, File, Open};
use world::sync::lock;

/// The name of the file of a run.
pub(in crate::store) fn name_of(id: u64) -> String {
    format!("state-{id:016x}.run")
}

/// The run that has this name.
pub(in crate::store) fn id_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("state-")?.strip_suffix(".run")?;
    u64::from_str_radix(digits, 16).ok()
}

/// Where the runs of a store are. Cheap to clone.
#[derive(Clone)]
pub(in crate::store) struct Directory {
    pub(in crate::store) disk: Disk,
    pub(in crate::store) ledger: Ledger,
    /// Whether new blocks are compressed.
    pub(super) compress: bool,
    open: Arc<Mutex<LruCache<u64, File>>>,
    pub(super) unpacked: Arc<Mutex<Unpacked>>,
    pub(super) index_cache: Arc<IndexCache>,
    /// See [`StoreOptions::index_page_bytes`].
    pub(super) page_bytes: usize,
    pub(in crate::store) measures: Arc<StoreMeasures>,
    has_condemned: Arc<AtomicBool>,
}

impl Directory {
    pub(in crate::store) fn new(disk: &Disk, options: &StoreOptions) -> Directory {
        let most = NonZeroUsize::new(options.open_files).unwrap_or(NonZeroUsize::MIN);
        let measures = Arc::<StoreMeasures>::default();
        Directory {
            disk: disk.clone(),
            ledger: disk.into(),
            compress: options.compress,
            open: Arc::new(Mutex::new(LruCache::new(most))),
            unpacked: Arc::new(Mutex::new(Unpacked::new(options.cache_bytes))),
            index_cache: IndexCache::new(options.index_bytes, measures.clone()),
            page_bytes: options.index_page_bytes,
            measures,
            has_condemned: Arc::default(),
        }
    }

    /// Measures the free bytes of the disk. Blocks.
    pub(in crate::store) fn free(&self) -> Result<u64, StoreError> {
        let free = self.ledger.measure();
        free.map_err(|e| StoreError::from_io(&self.disk.path(""), e))
    }

    /// Fails as a full disk does, if fewer than `needed` bytes are free. Blocks.
    pub(in crate::store) fn check_free(&self, needed: u64) -> Result<(), StoreError> {
        let failed = |e| StoreError::from_io(&self.disk.path(""), e);
        let free = self.ledger.peek().map_err(failed)?;
        if free >= needed {
            return Ok(());
        }
        let why = format!("{free} bytes are free, and {needed} are needed or kept for the log");
        Err(failed(io::Error::new(io::ErrorKind::StorageFull, why)))
    }

    pub(super) fn file(&self, id: u64) -> io::Result<File> {
        if let Some(file) = lock(&self.open).get(&id) {
            return Ok(file.clone());
        }
        let file = self.disk.open(&name_of(id), Open::Read)?;
        let _evicted = lock(&self.open).push(id, file.clone());
        Ok(file)
    }

    /// Notes on the disk that a run is damaged, for as long as it exists.
    pub(super) fn condemn(&self, id: u64, reason: &str) {
        self.has_condemned.store(true, Ordering::Relaxed);
        condemn(&self.disk, id, reason);
    }

    /// Removes a run. That is not synced: the next start removes what comes back.
    pub(super) fn remove(&self, id: u64) {
        // The last descriptor frees the space, which takes too long for the lock.
        let file = lock(&self.open).pop(&id);
        drop(file);
        let _ = self.disk.remove(&name_of(id));
        if self.has_condemned.load(Ordering::Relaxed)
            && verdict(&self.disk).is_some_and(|(named, _)| named == id)
        {
            acquit(&self.disk);
        }
    }
}
