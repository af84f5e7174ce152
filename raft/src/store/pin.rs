//! Pins: the rows of exactly one moment, readable while the store goes on.
//!
//! A pin shares the state file and the frozen overlay with the store, and has a copy of the
//! overlay. It is not durable. Flushes cannot use the pages again that it sees, and a rewrite does
//! not free the file that it reads. So the store closes a pin when it has cost half of the space
//! that was free, and whenever it needs space for something else.

use super::Rows;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use world::sync::lock;

/// The rows as they were at [`Rows::pin`]. Dropping the value frees what it keeps.
pub struct Pin(Arc<Pinned>);

struct Pinned {
    /// `None` when it is closed.
    rows: Mutex<Option<Rows>>,
    closed: AtomicBool,
    /// The number of the state file that it reads.
    generation: Option<u64>,
    /// Bytes of the disk that were free before the first flush after it.
    free: OnceLock<u64>,
}

impl Pin {
    /// Lends the rows to `read`. `None`: the pin is closed. Blocks; a flush may wait for it, so
    /// `read` should be short.
    pub fn read<T>(&self, read: impl FnOnce(&Rows) -> T) -> Option<T> {
        lock(&self.0.rows).as_ref().map(read)
    }

    /// Whether the rows are gone.
    pub fn is_closed(&self) -> bool {
        self.0.closed.load(Ordering::Relaxed)
    }

    /// Frees what it keeps. Blocks.
    pub fn close(&self) {
        self.0.close();
    }
}

impl Pinned {
    fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        drop(lock(&self.rows).take());
    }
}

/// The pins of some rows. Dropping the value closes them: no pin outlives its store's files.
#[derive(Default)]
pub(super) struct Pins(Vec<Weak<Pinned>>);

impl Pins {
    /// Pins rows that nothing else changes.
    pub(super) fn add(&mut self, rows: Rows) -> Pin {
        let pinned = Arc::new(Pinned {
            generation: rows.base.as_ref().map(|base| base.generation.place.number),
            rows: Mutex::new(Some(rows)),
            closed: AtomicBool::new(false),
            free: OnceLock::new(),
        });
        self.0.retain(|pin| pin.strong_count() > 0);
        self.0.push(Arc::downgrade(&pinned));
        Pin(pinned)
    }

    /// Those that keep space of the disk.
    pub(super) fn on_disk(&self) -> OnDisk {
        let pins = self.0.iter().filter_map(Weak::upgrade).map(Pin);
        let keeps = |pin: &Pin| !pin.is_closed() && pin.0.generation.is_some();
        OnDisk(pins.filter(keeps).collect())
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        let pins = self.0.iter().filter_map(Weak::upgrade);
        pins.for_each(|pin| pin.close());
    }
}

/// Open pins that read a state file. All methods that close some block.
pub(super) struct OnDisk(Vec<Pin>);

impl OnDisk {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Closes those with which a flush of `cost` bytes would leave less than `reserve` of the
    /// `free` bytes, or less than half of what was free at first.
    pub(super) fn yield_to_flush(&self, free: u64, cost: u64, reserve: u64) {
        for pin in &self.0 {
            let at_first = *pin.0.free.get_or_init(|| free);
            if free.saturating_sub(cost) < reserve.max(at_first / 2) {
                pin.close();
            }
        }
    }

    /// Closes all but those that read the state file of this number.
    pub(super) fn close_except(&self, generation: Option<u64>) {
        let others = self.0.iter().filter(|pin| pin.0.generation != generation);
        others.for_each(Pin::close);
    }
}
