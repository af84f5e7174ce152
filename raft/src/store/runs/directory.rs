//! The names of runs, and the descriptors that are open for them.

use lru::LruCache;
use std::io;
use std::num::NonZeroUsize;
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
    /// Whether new blocks are compressed.
    pub(super) compress: bool,
    open: Arc<Mutex<LruCache<u64, File>>>,
}

impl Directory {
    /// Keeps at most `open_files` runs open, besides those that are being read or written.
    pub(in crate::store) fn new(disk: &Disk, open_files: usize, compress: bool) -> Directory {
        let most = NonZeroUsize::new(open_files).unwrap_or(NonZeroUsize::MIN);
        Directory {
            disk: disk.clone(),
            compress,
            open: Arc::new(Mutex::new(LruCache::new(most))),
        }
    }

    pub(super) fn file(&self, id: u64) -> io::Result<File> {
        if let Some(file) = lock(&self.open).get(&id) {
            return Ok(file.clone());
        }
        let file = self.disk.open(&name_of(id), Open::Read)?;
        let _evicted = lock(&self.open).push(id, file.clone());
        Ok(file)
    }

    /// Removes a run. That is not synced: the next start removes what comes back.
    pub(super) fn remove(&self, id: u64) {
        // The last descriptor frees the space, which takes too long for the lock.
        let file = lock(&self.open).pop(&id);
        drop(file);
        let _ = self.disk.remove(&name_of(id));
    }
}
