//! A job of the store that runs as a task of its own, and what it ends with.

use super::StoreError;
use super::base::Base;
use super::merge::Merging;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinHandle;
use world::disk::Disk;

/// The long merge that is under way, if there is one.
pub(super) type LongMerge = Option<Box<Merging>>;

/// Result of a job that changes the state on disk. A flush or a merge takes the [`LongMerge`] from
/// the store, and gives it back unless it has ended.
pub(super) enum Outcome {
    /// With the bytes of a usual part on this disk.
    Flushed(Base, u64, LongMerge),
    Merged(Base, LongMerge),
    /// A long merge has taken a step, and not its last.
    Stepped(Box<Merging>),
    Switched(Base),
    /// All merges were cancelled, or had no room.
    PutOff,
    /// What the job before has replaced is removed.
    Cleaned,
}

/// A job in progress.
pub(super) struct Running<T> {
    /// It is a merge, which may be cancelled at any time.
    pub(super) is_merge: bool,
    handle: JoinHandle<Result<T, StoreError>>,
    cancelled: Arc<AtomicBool>,
}

impl<T: Send + 'static> Running<T> {
    /// Starts `work` as a job of `disk`. It may look at the flag, which [`Running::cancel`] sets.
    pub(super) fn start(
        disk: &Disk,
        is_merge: bool,
        work: impl FnOnce(&AtomicBool) -> Result<T, StoreError> + Send + 'static,
    ) -> Running<T> {
        let cancelled = Arc::new(AtomicBool::new(false));
        let (disk, flag) = (disk.clone(), cancelled.clone());
        let handle = world::sync::spawn(async move { disk.job(move || work(&flag)).await });
        Running {
            is_merge,
            handle,
            cancelled,
        }
    }

    /// Asks the job to stop early.
    pub(super) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
}

/// Waits for a job's result. Pending forever when there is no job. Dropping the future loses
/// nothing.
pub(super) async fn wait<T>(running: &mut Option<Running<T>>) -> Result<T, StoreError> {
    match running {
        Some(running) => (&mut running.handle).await.unwrap_or_else(|e| {
            Err(StoreError::Io {
                path: "state".into(),
                source: std::io::Error::other(e),
            })
        }),
        None => pending().await,
    }
}
