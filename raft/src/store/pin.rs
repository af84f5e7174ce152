//! Pins: the rows of exactly one moment, readable while the store goes on.
//!
//! A pin freezes the overlay, and shares it and the runs with the store. It is not durable. It
//! keeps the runs on the disk that merges replace: at most one more copy of the state. The store
//! closes a pin when it needs that space.

use super::Rows;
use super::base::Base;
use super::pins::Keeper;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use world::sync::lock;

/// The rows as they were at [`Rows::pin`]. Dropping the value frees what it keeps.
pub struct Pin(Arc<Pinned>);

struct Pinned {
    /// `None` when it is closed.
    rows: Mutex<Option<Rows>>,
    closed: AtomicBool,
    base: Weak<Base>,
}

impl Rows {
    /// Keeps the rows as they are now, whatever is changed later. Copies nothing, but keeps the
    /// memory of the overlays after their flush; the caller limits the number of pins.
    pub fn pin(&mut self) -> Pin {
        let same = self.share();
        self.keep(same)
    }

    /// Pins `rows`, which nothing else changes, among the pins of these.
    pub(super) fn keep(&mut self, rows: Rows) -> Pin {
        let pinned = Arc::new(Pinned {
            base: Arc::downgrade(&rows.base),
            rows: Mutex::new(Some(rows)),
            closed: AtomicBool::new(false),
        });
        self.pins.add(Arc::<Pinned>::downgrade(&pinned));
        Pin(pinned)
    }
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

impl Keeper for Pinned {
    fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        drop(lock(&self.rows).take());
    }

    fn kept_bytes(&self) -> u64 {
        let base = self.base.upgrade();
        let base = base.filter(|_| !self.closed.load(Ordering::Relaxed));
        base.map_or(0, |base| base.replaced_bytes())
    }
}
