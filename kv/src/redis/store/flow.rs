//! Keeps the writes of a pipeline in their order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The commands of one connection that are under way. All run in the connection's own task.
#[derive(Default)]
pub(in crate::redis) struct Flow {
    under_way: AtomicUsize,
    waiting: AtomicBool,
    /// Fair: writes pass it in the order in which they were begun.
    pub(super) turn: tokio::sync::Mutex<()>,
}

impl Flow {
    pub(in crate::redis) fn begin(&self) {
        self.under_way.fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::redis) fn end(&self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }

    pub(in crate::redis) fn waits(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// A command that was refused may be sent again only when none behind it was sent: it would
    /// take effect after them. While it waits none is.
    pub(super) fn hold(self: &Arc<Self>) -> Option<Hold> {
        if self.under_way.load(Ordering::Relaxed) > 1 {
            return None;
        }
        self.waiting.store(true, Ordering::Relaxed);
        Some(Hold(self.clone()))
    }
}

/// While it exists, the connection begins no further command.
pub(super) struct Hold(Arc<Flow>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.waiting.store(false, Ordering::Relaxed);
    }
}
