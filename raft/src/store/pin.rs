//! Pins: the rows of exactly one moment, readable while the store goes on.
//!
//! A pin shares the runs and the frozen overlay with the store, and has a copy of the overlay. It
//! is not durable. It keeps the runs on the disk that merges replace: at most one more copy of the
//! state. The store closes a pin when it needs that space.

use super::Rows;
use super::base::Base;
use crate::space::policy::pin_yields;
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

    /// Bytes of the replaced runs that it keeps.
    fn kept_bytes(&self) -> u64 {
        let base = self.base.upgrade();
        let base = base.filter(|_| !self.closed.load(Ordering::Relaxed));
        base.map_or(0, |base| base.replaced_bytes())
    }
}

/// The pins of some rows. Dropping the value closes them: no pin outlives its store.
#[derive(Default)]
pub(super) struct Pins(Readers);

impl Pins {
    /// Pins rows that nothing else changes.
    pub(super) fn add(&mut self, rows: Rows) -> Pin {
        let pinned = Arc::new(Pinned {
            base: Arc::downgrade(&rows.base),
            rows: Mutex::new(Some(rows)),
            closed: AtomicBool::new(false),
        });
        let Readers(pins) = &mut self.0;
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pinned));
        Pin(pinned)
    }

    pub(super) fn readers(&self) -> Readers {
        self.0.clone()
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        self.0.close_if(|_| true);
    }
}

/// The pins that existed at some moment, for a job. All methods that close some block.
#[derive(Clone, Default)]
pub(super) struct Readers(Vec<Weak<Pinned>>);

impl Readers {
    /// Whether any keeps space of the disk.
    pub(super) fn keep_space(&self) -> bool {
        let mut pins = self.0.iter().filter_map(Weak::upgrade);
        pins.any(|pin| pin.kept_bytes() > 0)
    }

    /// Closes those for whose kept bytes `is_much` holds.
    pub(super) fn close_if(&self, is_much: impl Fn(u64) -> bool) {
        let pins = self.0.iter().filter_map(Weak::upgrade);
        pins.filter(|pin| is_much(pin.kept_bytes()))
            .for_each(|pin| pin.close());
    }

    /// Closes those that have to [yield](pin_yields).
    pub(super) fn make_way(&self, free: u64, reserve: u64) {
        self.close_if(|kept| {
            let is_much = pin_yields(kept, reserve, free);
            if is_much {
                world::mark!("store: a pin gives up its space");
            }
            is_much
        });
    }
}
