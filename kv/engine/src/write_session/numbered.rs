//! A write that has its sequence number in a [`WriteSession`](super::WriteSession). It tracks
//! whether any of its attempts may have had an effect, which decides what its caller is told.

use super::Payload;
use crate::failure::Failure;
use crate::write_handle::{WriteHandle, WriteResult};
use kv_wire::api::Op;
use std::sync::Arc;

/// Identifies one attempt to send a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The id of the session.
    pub session: u64,
    /// The write's number in the session.
    pub seq: u64,
    /// The session's *epoch* when the attempt was sent. That rises whenever all unanswered writes
    /// have to be sent again.
    pub epoch: u64,
}

/// A write that the session's task has to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingWrite<P = Vec<Op>> {
    pub attempt: Attempt,
    /// Every number up to this one is answered, so the server may forget the replies.
    pub acked: u64,
    /// The operations. Empty for a filler: a number whose caller gave up before it was sent.
    pub ops: Arc<P>,
}

/// A write with a number, until it and all before it are answered.
pub struct NumberedWrite<T, P> {
    /// The operations. Empty: a filler, which does nothing.
    pub ops: Arc<P>,
    /// Bytes of the keys and values with which the write was submitted.
    pub bytes: usize,
    /// `None` when the caller has its result, or for a filler.
    pub handle: Option<T>,
    /// The epoch of the newest attempt; 0 when the write must be sent again.
    pub epoch: u64,
    /// Number of unanswered attempts.
    pub in_flight: u32,
    /// An attempt may have had an effect.
    pub in_doubt: bool,
    /// The refusal for which the write was given up while another attempt could have an effect.
    pub given_up: Option<Failure>,
    /// The write has its final answer, and waits for the writes before it.
    pub answered: bool,
}

impl<T: WriteHandle<P::Done>, P: Payload> NumberedWrite<T, P> {
    /// A write with its first attempt in flight.
    pub fn sent(ops: Arc<P>, bytes: usize, handle: T, epoch: u64) -> Self {
        NumberedWrite {
            ops,
            bytes,
            handle: Some(handle),
            epoch,
            in_flight: 1,
            in_doubt: false,
            given_up: None,
            answered: false,
        }
    }

    /// Hands the result to the caller, if it still waits for one.
    pub fn finish(&mut self, result: WriteResult<P::Done>) {
        if let Some(handle) = self.handle.take() {
            handle.finish(result);
        }
    }

    /// Starts another attempt. If the caller has given up or has no time left, that is a filler:
    /// a newer write to the same key may have been acknowledged since. An earlier attempt may still
    /// take the number first.
    pub fn start(&mut self) {
        if self.handle.as_ref().is_none_or(WriteHandle::start) {
            return;
        }
        world::mark!("client: a number whose caller gave up becomes a filler");
        self.ops = Arc::default();
        match self.wanted() {
            true => _ = (self.given_up).get_or_insert(Failure::unavailable("its time has run out")),
            false => _ = self.handle.take_if(|handle| !handle.is_withdrawn()),
        }
    }

    /// Records that an attempt certainly had no effect. If that holds for all attempts, the write
    /// counts as not sent.
    pub fn had_no_effect(&mut self) {
        if self.in_flight == 0
            && !self.in_doubt
            && let Some(handle) = &self.handle
        {
            handle.take_back();
        }
    }

    /// True while the caller waits.
    pub fn wanted(&self) -> bool {
        self.handle.as_ref().is_some_and(WriteHandle::wanted)
    }

    /// Whether the caller has given up after the write was sent, and somebody else awaits its
    /// result.
    pub fn is_withdrawn(&self) -> bool {
        self.handle.as_ref().is_some_and(WriteHandle::is_withdrawn)
    }

    /// True when the write may make the stored data grow.
    pub fn stores(&self) -> bool {
        self.ops.stores()
    }

    /// Gives the write up after a refusal. Another copy of it may still be executed, so a filler
    /// uses the number, and the answer to that says which of the two was.
    pub fn give_up(&mut self, refusal: Failure) {
        self.given_up = Some(refusal);
        self.in_doubt = true;
        self.make_filler();
    }

    /// Leaves the number to a write that does nothing, which must be sent yet.
    pub fn make_filler(&mut self) {
        self.ops = Arc::default();
        self.epoch = 0;
    }

    /// The message for the newest attempt.
    pub fn outgoing(&self, session: u64, seq: u64, acked: u64) -> OutgoingWrite<P> {
        OutgoingWrite {
            attempt: Attempt {
                session,
                seq,
                epoch: self.epoch,
            },
            acked,
            ops: self.ops.clone(),
        }
    }
}
