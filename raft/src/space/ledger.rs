//! The one place that measures a disk, and what is reserved of it.

use super::Claim;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use world::disk::Disk;

/// A disk with its latest measurement, whoever has taken that. Cheap to clone; clones share all.
#[derive(Clone)]
pub struct Ledger(Arc<Figures>);

struct Figures {
    disk: Disk,
    free: AtomicU64,
    /// 0: not known.
    size: AtomicU64,
    reserved: [AtomicU64; Claim::Write as usize],
}

/// A ledger of its own, which assumes an empty disk until the first measurement.
impl From<&Disk> for Ledger {
    fn from(disk: &Disk) -> Ledger {
        Ledger(Arc::new(Figures {
            disk: disk.clone(),
            free: AtomicU64::new(u64::MAX),
            size: AtomicU64::new(0),
            reserved: Default::default(),
        }))
    }
}

impl Ledger {
    pub(crate) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Measures the disk, and returns its free bytes. Blocks.
    pub(crate) fn measure(&self) -> io::Result<u64> {
        let usage = self.0.disk.usage()?;
        self.0.size.store(usage.size.unwrap_or(0), Relaxed);
        self.0.free.store(usage.free, Relaxed);
        Ok(usage.free)
    }

    /// The free bytes, for a job in the middle of its files. They are not recorded: what a merge
    /// has written would count twice, beside its reservation. Blocks.
    pub(crate) fn peek(&self) -> io::Result<u64> {
        self.0.disk.free()
    }

    /// [`Ledger::measure`] in a job.
    pub(crate) async fn refresh(&self) -> io::Result<u64> {
        let ledger = self.clone();
        self.disk().job(move || ledger.measure()).await
    }

    #[cfg(test)]
    pub(crate) fn pretend(&self, free: u64) {
        self.0.free.store(free, Relaxed);
    }

    /// Free bytes at the latest measurement.
    pub(crate) fn free(&self) -> u64 {
        self.0.free.load(Relaxed)
    }

    /// Bytes of the file system, if it has a limit.
    pub(crate) fn size(&self) -> Option<u64> {
        Some(self.0.size.load(Relaxed)).filter(|size| *size > 0)
    }

    /// Sets the bytes that a claim will need and has not written yet.
    pub(crate) fn reserve(&self, claim: Claim, bytes: u64) {
        self.0.reserved[claim as usize].store(bytes, Relaxed);
    }

    pub(crate) fn reserved(&self, claim: Claim) -> u64 {
        self.0.reserved[claim as usize].load(Relaxed)
    }

    /// The free bytes that no claim before this one has reserved.
    pub(crate) fn available(&self, claim: Claim) -> u64 {
        let before = self.0.reserved[..claim as usize].iter();
        let reserved = before.map(|bytes| bytes.load(Relaxed)).sum();
        self.free().saturating_sub(reserved)
    }
}
