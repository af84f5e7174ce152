//! Connects a caller that waits for a write with the stream that sends it.
//!
//! Either the write is sent first, and its outcome is then unknown until it is answered. Or the
//! caller gives up first, and the write is then never sent. One atomic state decides, so a caller
//! whose timeout has passed knows which it was.

use crate::failure::Failure;
use kv_wire::api::Outcome;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use tokio::sync::oneshot;

/// The stream's view of a caller.
pub trait WriteHandle<D = Vec<Outcome>> {
    /// Marks the write as sent. False when the caller has given up: the write must not be sent.
    fn start(&self) -> bool;
    /// Marks the write as not sent, because every attempt certainly had no effect.
    fn take_back(&self);
    /// True while the caller waits.
    fn wanted(&self) -> bool;
    /// Hands the result to the caller.
    fn finish(self, result: WriteResult<D>);
}

/// One outcome per operation, or why the write failed.
pub type WriteResult<D = Vec<Outcome>> = Result<D, Failure>;

/// Not sent, or sent certainly without effect.
const WAITING: u8 = 0;
/// An attempt may have had an effect.
const SENT: u8 = 1;
/// The caller has given up.
const GONE: u8 = 2;

/// The stream's half.
pub struct Pending<D = Vec<Outcome>> {
    state: Arc<AtomicU8>,
    reply: oneshot::Sender<WriteResult<D>>,
}

/// The caller's half. Dropping it gives up.
pub struct Waiter<D = Vec<Outcome>> {
    state: Arc<AtomicU8>,
    reply: oneshot::Receiver<WriteResult<D>>,
}

/// Creates both halves for one write.
pub fn pair<D>() -> (Pending<D>, Waiter<D>) {
    let state = Arc::new(AtomicU8::new(WAITING));
    let (sender, receiver) = oneshot::channel();
    (
        Pending {
            state: state.clone(),
            reply: sender,
        },
        Waiter {
            state,
            reply: receiver,
        },
    )
}

impl<D> WriteHandle<D> for Pending<D> {
    fn start(&self) -> bool {
        match self.state.compare_exchange(WAITING, SENT, SeqCst, SeqCst) {
            Ok(_) => true,
            Err(state) => state == SENT,
        }
    }

    fn take_back(&self) {
        // Fails when the caller has given up, which must stay so.
        let _ = self.state.compare_exchange(SENT, WAITING, SeqCst, SeqCst);
    }

    fn wanted(&self) -> bool {
        self.state.load(SeqCst) != GONE
    }

    fn finish(self, result: WriteResult<D>) {
        let _ = self.reply.send(result);
    }
}

impl<D> Waiter<D> {
    /// Waits for the result. `None` when the stream ended without one.
    pub async fn result(&mut self) -> Option<WriteResult<D>> {
        (&mut self.reply).await.ok()
    }

    /// Gives up. Returns the result if it has arrived by now. Otherwise the error is true when an
    /// attempt may have had an effect.
    pub fn give_up(mut self) -> Result<WriteResult<D>, bool> {
        let before = self.state.swap(GONE, SeqCst);
        match self.reply.try_recv() {
            Ok(result) => Ok(result),
            Err(_) => Err(before == SENT),
        }
    }
}

impl<D> Drop for Waiter<D> {
    fn drop(&mut self) {
        self.state.store(GONE, SeqCst);
    }
}
