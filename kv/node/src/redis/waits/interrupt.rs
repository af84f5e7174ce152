//! Ends the wait of a connection from outside.

use kv_redis::Reply;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::Notify;
use world::sync::lock;

#[derive(Default)]
pub(in crate::redis) struct Interrupt {
    is_blocked: AtomicBool,
    is_logging_in: AtomicBool,
    /// The client has closed the connection, or the server stops.
    is_gone: AtomicBool,
    /// It is the latter.
    is_stopped: AtomicBool,
    /// Either, or the server is cut off.
    waits_no_more: AtomicBool,
    reply: Mutex<Option<Reply>>,
    changed: Notify,
}

impl Interrupt {
    pub(in crate::redis) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Relaxed)
    }

    pub(in crate::redis) fn set_blocked(&self, is: bool) {
        *lock(&self.reply) = None;
        self.is_blocked.store(is, Relaxed);
    }

    pub(in crate::redis) fn is_logging_in(&self) -> bool {
        self.is_logging_in.load(Relaxed)
    }

    pub(in crate::redis) fn set_logging_in(&self, is: bool) {
        self.is_logging_in.store(is, Relaxed);
    }

    /// Returns whether the connection is blocked. A try that is under way may still succeed.
    pub(in crate::redis) fn unblock(&self, reply: Reply) -> bool {
        let mut next = lock(&self.reply);
        *next = Some(reply);
        self.changed.notify_one();
        self.is_blocked.swap(false, Relaxed)
    }

    /// No command of the connection waits for an element any more. A pop that is under way still
    /// waits for its outcome, or the element would be lost.
    pub(in crate::redis) fn end_waits(&self) {
        self.waits_no_more.store(true, Relaxed);
        self.changed.notify_one();
    }

    /// False after [`Interrupt::end_waits`].
    pub(in crate::redis) fn may_wait(&self) -> bool {
        !self.waits_no_more.load(Relaxed)
    }

    /// No command of the connection waits for anything any more.
    pub(in crate::redis) fn hang_up(&self) {
        if !self.is_gone.swap(true, Relaxed) {
            self.end_waits();
        }
    }

    /// Ends all waits of the connection because the server stops. Unlike after
    /// [`Interrupt::hang_up`], the client still listens.
    pub(in crate::redis) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        self.hang_up();
    }

    pub(in crate::redis) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// Whether the client has closed the connection.
    pub(in crate::redis) fn has_hung_up(&self) -> bool {
        self.is_gone.load(Relaxed) && !self.is_stopped()
    }

    /// Resolves when the client has closed the connection, or the server stops.
    pub(in crate::redis) async fn gone(&self) {
        while !self.is_gone.load(Relaxed) {
            self.changed.notified().await;
        }
    }

    /// The reply with which the wait ends.
    pub(in crate::redis) async fn reply(&self) -> Reply {
        while !self.waits_no_more.load(Relaxed) {
            if let Some(reply) = lock(&self.reply).take() {
                return reply;
            }
            self.changed.notified().await;
        }
        Reply::NullArray
    }
}
