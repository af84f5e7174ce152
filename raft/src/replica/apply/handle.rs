//! The apply task as the rest of the replica sees it: its queue, and how far it has come.

use super::events::Apply;
use crate::store::Stamp;
use raft_protocol::Index;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// Sends events to the apply task, and tells what it has published.
pub(crate) struct ApplyHandle {
    events: mpsc::UnboundedSender<Apply>,
    applied: AtomicU64,
    durable: AtomicU64,
    digest: AtomicU64,
    time_ms: AtomicU64,
    state_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
    budget: AtomicUsize,
    level: AtomicU32,
    is_unused: AtomicBool,
}

impl ApplyHandle {
    /// The handle for a state that is on disk at `stamp`, and the receiving end of its queue.
    pub(crate) fn new(stamp: &Stamp) -> (ApplyHandle, mpsc::UnboundedReceiver<Apply>) {
        let (events, events_rx) = mpsc::unbounded_channel();
        let handle = ApplyHandle {
            events,
            applied: AtomicU64::new(stamp.index),
            durable: AtomicU64::new(stamp.index),
            digest: AtomicU64::new(stamp.digest),
            time_ms: AtomicU64::new(stamp.time_ms),
            state_bytes: AtomicU64::new(0),
            snapshot_bytes: AtomicU64::new(u64::MAX),
            budget: AtomicUsize::new(usize::MAX),
            level: AtomicU32::new(0),
            is_unused: AtomicBool::new(false),
        };
        (handle, events_rx)
    }

    /// Sends an event to the apply task. Drops it if that has ended, as when the replica stops.
    pub(crate) fn send(&self, event: Apply) {
        let _ = self.events.send(event);
    }

    /// Last applied index.
    pub(crate) fn applied(&self) -> Index {
        self.applied.load(Ordering::Relaxed)
    }

    /// Last index that the state on disk covers.
    pub(crate) fn durable(&self) -> Index {
        self.durable.load(Ordering::Relaxed)
    }

    /// Digest of all rows at the last applied index.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.load(Ordering::Relaxed)
    }

    /// Log time at the last applied index, milliseconds.
    pub(crate) fn time_ms(&self) -> u64 {
        self.time_ms.load(Ordering::Relaxed)
    }

    /// Bytes of the state on disk.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.state_bytes.load(Ordering::Relaxed)
    }

    /// About the length of a snapshot of what is applied.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    /// Publishes [`ApplyHandle::snapshot_bytes`].
    pub(crate) fn publish_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Bytes that may be applied before a flush must be complete.
    pub(crate) fn budget(&self) -> usize {
        self.budget.load(Ordering::Relaxed)
    }

    /// The feature level of the state at the last applied index.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Publishes [`ApplyHandle::level`].
    pub(super) fn publish_level(&self, level: u32) {
        self.level.store(level, Ordering::Relaxed);
    }

    /// Whether the apply task has ended with a state that [is unused](crate::Machine::is_unused).
    pub(crate) fn is_unused(&self) -> bool {
        self.is_unused.load(Ordering::Relaxed)
    }

    /// Publishes [`ApplyHandle::is_unused`].
    pub(super) fn publish_unused(&self, is_unused: bool) {
        self.is_unused.store(is_unused, Ordering::Relaxed);
    }

    /// Publishes what is applied.
    pub(super) fn publish_applied(&self, stamp: &Stamp) {
        self.digest.store(stamp.digest, Ordering::Relaxed);
        self.time_ms.store(stamp.time_ms, Ordering::Relaxed);
        self.applied.store(stamp.index, Ordering::Relaxed);
    }

    /// Publishes [`ApplyHandle::budget`].
    pub(crate) fn publish_budget(&self, bytes: usize) {
        self.budget.store(bytes, Ordering::Relaxed);
    }

    /// Publishes the index and the bytes of the state on disk.
    pub(crate) fn publish_durable(&self, index: Index, bytes: u64) {
        self.durable.store(index, Ordering::Relaxed);
        self.state_bytes.store(bytes, Ordering::Relaxed);
    }
}
