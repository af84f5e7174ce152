//! The client's side of a session: exactly-once, ordered writes to one shard, by sequence numbers
//! and idempotent retries.
//!
//! This is a state machine without I/O or a clock, which `session_task.rs` runs:
//! [`WriteSession::step`] says what to send, and [`WriteSession::answer`] takes the results.
//!
//! A write gets its number when it is first sent. Numbers have no holes, because the server
//! executes number n only after n - 1. So a number whose write is given up is used by a *filler*, a
//! write that does nothing. Several writes are in flight at once. Each failed attempt starts a new
//! *epoch*: everything unanswered is sent again in order, under the same numbers, with the newest
//! `acked`. An answer to an attempt of an earlier epoch counts if it settles a number, and is
//! ignored otherwise.
//!
//! The server refuses all that follows a gap in the numbers, and that costs log entries. So after a
//! gap, few writes are in flight, and one more with each success, as in TCP's slow start.

mod answers;
mod numbered;
mod payload;

use crate::failure::Failure;
use crate::write_handle::WriteHandle;
use kv_wire::api::Op;
use numbered::NumberedWrite;
pub use numbered::{Attempt, OutgoingWrite};
pub use payload::{JobsPayload, Payload, RevocableStep};
use raft_api::WINDOW_REPLIES;
use std::collections::VecDeque;
use std::sync::Arc;

/// Most unanswered writes of one session. The server stores as many replies.
pub const WINDOW: u64 = WINDOW_REPLIES;
/// Most bytes of unanswered writes of one session. A larger write is sent alone.
pub const WINDOW_BYTES: usize = 16 << 20;

/// What the session's task has to do next. It is unrelated to the steps that become log entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<P = Vec<Op>> {
    /// Nothing until an answer, a new write or [`WriteSession::resume`].
    Idle,
    /// Open a session.
    Open,
    /// Send these writes, in this order.
    Send(Vec<OutgoingWrite<P>>),
}

/// The state of one session. `T` is the handle of a write's caller, and `P` the payload of a write.
pub struct WriteSession<T, P = Vec<Op>> {
    /// The id that the server has given the session. `None` until one is opened.
    session: Option<u64>,
    /// A session is being opened.
    opening: bool,
    /// Every number up to this one is answered. `writes[0]` has the next.
    acked: u64,
    writes: VecDeque<NumberedWrite<T, P>>,
    /// Bytes of `writes`.
    bytes: usize,
    /// Writes without a number yet.
    waiting: VecDeque<(Arc<P>, T)>,
    epoch: u64,
    /// Some numbered write may have to be sent again.
    resend: bool,
    halted: bool,
    failures: u32,
    /// How often in a row the server has refused a write because an earlier number had not arrived.
    gaps: u32,
    /// How many numbers after `acked` may be sent now. At most [`WINDOW`].
    window: usize,
}

impl<T, P> Default for WriteSession<T, P> {
    fn default() -> Self {
        WriteSession {
            session: None,
            opening: false,
            acked: 0,
            writes: VecDeque::new(),
            bytes: 0,
            waiting: VecDeque::new(),
            epoch: 1,
            resend: false,
            halted: false,
            failures: 0,
            gaps: 0,
            window: WINDOW as usize,
        }
    }
}

impl<T: WriteHandle<P::Done>, P: Payload> WriteSession<T, P> {
    /// Queues a write. It gets its number when [`WriteSession::step`] first sends it.
    pub fn submit(&mut self, ops: impl Into<Arc<P>>, handle: T) {
        self.waiting.push_back((ops.into(), handle));
    }

    /// True while the session takes more writes. Otherwise they wait with their callers.
    pub fn accepts(&self) -> bool {
        (self.waiting.len() as u64) < WINDOW
    }

    /// The number of failures in a row.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// The id of the open session, if there is one.
    pub fn session(&self) -> Option<u64> {
        self.session
    }

    /// The current epoch. A request to open a session belongs to the epoch in which it is sent.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// True when no caller waits for a numbered write.
    pub fn is_idle(&self) -> bool {
        !self.writes.iter().any(NumberedWrite::wanted)
    }

    /// Stops sending until [`WriteSession::resume`]. Then everything unanswered is sent again.
    pub fn halt(&mut self) {
        self.halted = true;
        self.failures = self.failures.saturating_add(1);
        self.new_epoch();
    }

    /// The next failure counts as the first.
    pub fn forget_failures(&mut self) {
        self.failures = 0;
    }

    /// Continues after a halt.
    pub fn resume(&mut self) {
        self.halted = false;
    }

    fn new_epoch(&mut self) {
        self.epoch += 1;
        self.opening = false;
        self.resend = true;
    }

    /// Decides what to do next. The writes that it returns count as sent.
    pub fn step(&mut self) -> Step<P> {
        if self.halted || (self.waiting.is_empty() && !self.resend) {
            return Step::Idle;
        }
        // Unless a result is awaited nothing is sent. Numbers left over go with the next write.
        self.waiting.retain(|(_, handle)| handle.wanted());
        let is_awaited = |write: &NumberedWrite<T, P>| write.wanted() || write.is_withdrawn();
        if self.waiting.is_empty() && !self.writes.iter().any(is_awaited) {
            return Step::Idle;
        }
        let Some(session) = self.session else {
            return match std::mem::replace(&mut self.opening, true) {
                true => Step::Idle,
                false => Step::Open,
            };
        };
        let mut out = Vec::new();
        if self.resend {
            self.send_again(session, &mut out);
            // Writes beyond the window are sent again by a later call.
            self.resend = self.writes.len() > self.window;
        }
        self.send_new(session, &mut out);
        world::check!(
            self.writes.len() <= WINDOW as usize
                && self.bytes == self.writes.iter().map(|write| write.bytes).sum::<usize>(),
            "a session has no more unanswered writes than its server keeps replies"
        );
        match out.is_empty() {
            true => Step::Idle,
            false => Step::Send(out),
        }
    }

    /// Adds to `out` every unanswered write that was not sent in this epoch, as far as the window
    /// allows.
    fn send_again(&mut self, session: u64, out: &mut Vec<OutgoingWrite<P>>) {
        for (seq, write) in (self.acked + 1..).zip(&mut self.writes).take(self.window) {
            if write.answered || write.epoch == self.epoch {
                continue;
            }
            write.start();
            write.in_flight += 1;
            write.epoch = self.epoch;
            out.push(write.outgoing(session, seq, self.acked));
        }
    }

    /// Whether the window allows another write. Attempts whose callers have all given up may be
    /// lost, and take long to fail. They do not keep the next write out: it meets a gap, and that
    /// has them sent again.
    fn has_room(&self) -> bool {
        let unanswered = self.writes.len();
        unanswered < self.window || (unanswered < WINDOW as usize && self.is_idle())
    }

    /// Numbers the waiting writes and adds them to `out`, as far as the window allows.
    fn send_new(&mut self, session: u64, out: &mut Vec<OutgoingWrite<P>>) {
        while !self.waiting.is_empty()
            && self.has_room()
            && let Some((ops, handle)) = self.waiting.pop_front()
        {
            let bytes = ops.bytes();
            if !self.writes.is_empty() && self.bytes + bytes > WINDOW_BYTES {
                self.waiting.push_front((ops, handle));
                break;
            }
            if !handle.start() {
                continue;
            }
            let write = NumberedWrite::sent(ops, bytes, handle, self.epoch);
            let seq = self.acked + self.writes.len() as u64 + 1;
            out.push(write.outgoing(session, seq, self.acked));
            self.writes.push_back(write);
            self.bytes += bytes;
        }
    }

    /// Ends the session. A write that may have had an effect is reported as unknown and never sent
    /// again: under another session it could be executed twice. A write that certainly had none
    /// waits for the next session.
    pub fn expire(&mut self, why: &str) {
        let writes = std::mem::take(&mut self.writes);
        for mut write in writes.into_iter().rev() {
            if write.answered {
                continue;
            }
            if write.in_doubt || write.in_flight > 0 {
                world::mark!("client: a session ends under a write, its outcome is unknown");
                write.finish(Err(Failure::unknown(why)));
            } else if let Some(handle) = write.handle.take() {
                world::mark!("client: a write waits for the next session");
                self.waiting.push_front((write.ops, handle));
            }
        }
        self.session = None;
        self.acked = 0;
        self.bytes = 0;
        self.gaps = 0;
        self.new_epoch();
    }
}
