//! The memory that the searches of a server have together.

use kv_redis::Reply;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A search with so few bytes is never refused. The limits of the ports bound their number.
const SMALL: usize = 64 << 10;

pub(crate) struct Memory {
    limit: usize,
    used: AtomicUsize,
}

/// What one search has of it.
pub(crate) struct Share(Arc<Memory>, usize);

impl Memory {
    pub(super) fn new(limit: usize) -> Arc<Memory> {
        let used = AtomicUsize::new(0);
        Arc::new(Memory { limit, used })
    }

    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share(self.clone(), 0)
    }
}

impl Share {
    /// Takes in that its search has so many bytes now. The error is its reply if that is too much.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Reply> {
        let (Memory { limit, used }, before) = (&*self.0, std::mem::replace(&mut self.1, bytes));
        let others = used.fetch_add(bytes.wrapping_sub(before), Relaxed) - before;
        if others + bytes <= *limit || bytes <= before.max(SMALL) {
            return Ok(());
        }
        Err(Reply::error(format_args!(
            "this search needs more than {} MiB, and those of a server have {} MiB together: \
             narrow it, ask for less, or raise --memory",
            bytes >> 20,
            limit >> 20
        )))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.used.fetch_sub(self.1, Relaxed);
    }
}
