//! Counts the bytes of replies that are in memory and not sent yet.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts a reply from the moment it is made until its last reference is dropped. The last holder
/// is usually a connection, which drops the reply when it is written to the socket, or when the
/// connection ends.
#[derive(Clone, Default)]
pub(crate) struct ReplyBudget(Arc<AtomicUsize>);

struct Counted {
    reply: Bytes,
    reply_budget: ReplyBudget,
}

impl ReplyBudget {
    /// Bytes of all replies that still exist.
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts `reply` for as long as the result, or a slice of it, exists.
    pub(crate) fn count(&self, reply: Bytes) -> Bytes {
        self.0.fetch_add(reply.len(), Ordering::Relaxed);
        let reply_budget = self.clone();
        Bytes::from_owner(Counted {
            reply,
            reply_budget,
        })
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let bytes = self.reply.len();
        self.reply_budget.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}
