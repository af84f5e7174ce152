//! Counts the bytes of replies that are in memory and not sent yet.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts a reply from the moment it is made until its last reference is dropped. The last holder
/// is usually a connection, which drops the reply when it is written to the socket, or when the
/// connection ends.
#[derive(Clone, Default)]
pub(crate) struct ReplyBudget(Arc<AtomicUsize>);

/// The share of an answer in the limit of unsent replies. It counts until this is dropped.
#[derive(Debug)]
pub struct Charge {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

struct Counted {
    reply: Bytes,
    _charge: Charge,
}

impl ReplyBudget {
    /// Bytes of all replies that still exist.
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts `reply` for as long as the result, or a slice of it, exists.
    pub(crate) fn count(&self, reply: Bytes) -> Bytes {
        self.charge(reply.len()).attach(reply)
    }

    /// Counts `bytes` for as long as the result exists.
    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        let total = self.0.clone();
        Charge { bytes, total }
    }
}

impl Charge {
    /// Passes the charge on to the encoded answer: it counts for as long as the result, or a slice
    /// of it, exists.
    pub fn attach(self, reply: Bytes) -> Bytes {
        Bytes::from_owner(Counted {
            reply,
            _charge: self,
        })
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
