//! What the users of a link share with its background task: the queue, and the calls that wait.

use super::frame::Head;
use super::names::Names;
use super::{CallError, Hello, Limits};
use crate::clock::Instant;
use crate::fair_gate::FairGate;
use crate::sync::lock;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Waker};
use tokio::sync::{Semaphore, oneshot};

/// Provides this end's hello for each new connection.
pub type HelloSource = Arc<dyn Fn() -> Hello + Send + Sync>;

/// Judges the peer's hello. The error is the reason for ending the connection.
pub type HelloCheck = Arc<dyn Fn(&Hello) -> Result<(), String> + Send + Sync>;

/// Takes the mail that comes back on a link: the server's hello, the channel and the body. Must not
/// block.
pub type MailSink = Arc<dyn Fn(&Hello, u8, Bytes) + Send + Sync>;

/// The outcome of a call.
pub(super) type Answer = Result<Bytes, CallError>;

/// Shared by the clones of a link and its background task.
pub(super) struct Shared {
    pub(super) target: String,
    pub(super) limits: Limits,
    pub(super) hello: HelloSource,
    pub(super) check: HelloCheck,
    pub(super) mail_sink: OnceLock<MailSink>,
    pub(super) names: Arc<Names>,
    /// Bytes that may still be queued.
    pub(super) space: Semaphore,
    /// Where calls wait for that space.
    pub(super) turn: FairGate,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Frames to be sent, oldest first.
    pub(super) queue: VecDeque<Outgoing>,
    /// Calls that wait for an answer, by request id.
    pub(super) calls: BTreeMap<u64, Pending>,
    /// The last request id. A link never reuses one, so a late reply cannot answer another call.
    pub(super) last_id: u64,
    /// The peer's hello on the present connection.
    pub(super) peer: Option<Arc<Hello>>,
    /// Counts connections, so that a delayed frame is not sent on a later one.
    pub(super) connection: u64,
    /// There is no connection, and one is wanted: for mail that was offered, or in advance.
    pub(super) wanted: bool,
    /// A connection is wanted at all times.
    pub(super) kept: bool,
    /// The background task was started.
    pub(super) started: bool,
    /// The last clone of the link was dropped.
    pub(super) unused: bool,
    /// Wakes the background task.
    pub(super) waker: Option<Waker>,
}

/// A call that waits for an answer.
pub(super) struct Pending {
    pub(super) answer: oneshot::Sender<Answer>,
    /// Its frame was handed to the socket, so the peer may have served it.
    pub(super) sent: bool,
}

/// A frame in the queue.
pub(super) struct Outgoing {
    pub(super) what: What,
    pub(super) channel: u8,
    pub(super) body: Bytes,
    /// Bytes of `Shared::space` that it takes.
    pub(super) weight: u32,
    /// The simulation's judge has already decided about this frame.
    pub(super) judged: Option<Head>,
}

impl Outgoing {
    /// This frame for sending later: it takes no space of the queue and is not judged again. Like
    /// one that is slow on the wire, it arrives even if its caller has given up.
    pub(super) fn into_judged(self, head: Head) -> Outgoing {
        Outgoing {
            weight: 0,
            judged: Some(head),
            ..self
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum What {
    Call { id: u64, deadline: Instant },
    Mail,
}

impl State {
    /// Has the background task woken at the next change.
    pub(super) fn register(&mut self, cx: &Context<'_>) {
        if !self
            .waker
            .as_ref()
            .is_some_and(|waker| waker.will_wake(cx.waker()))
        {
            self.waker = Some(cx.waker().clone());
        }
    }

    /// Wakes the background task.
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Shared {
    pub(super) fn new(
        target: String,
        limits: Limits,
        hello: HelloSource,
        check: HelloCheck,
        names: Arc<Names>,
    ) -> Shared {
        Shared {
            target,
            names,
            space: Semaphore::new(limits.send_queue.min(u32::MAX as usize)),
            turn: FairGate::default(),
            limits,
            hello,
            check,
            mail_sink: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Returns bytes to the queue's free space.
    pub(super) fn release(&self, weight: usize) {
        if weight > 0 {
            self.space.add_permits(weight);
        }
    }

    /// Empties the queue and fails all calls: with `sent` when the frame was handed to the socket,
    /// otherwise with `unsent`.
    pub(super) fn fail_all(&self, unsent: &CallError, sent: &CallError) {
        let (queue, calls) = {
            let mut state = self.lock();
            state.peer = None;
            state.wanted = false;
            (
                std::mem::take(&mut state.queue),
                std::mem::take(&mut state.calls),
            )
        };
        self.release(queue.iter().map(|o| o.weight as usize).sum());
        for call in calls.into_values() {
            let error = if call.sent { sent } else { unsent };
            // Nobody receives the answer of a cancelled call.
            let _ = call.answer.send(Err(error.clone()));
        }
    }

    pub(super) fn not_sent(&self, reason: impl ToString) -> CallError {
        CallError::NotSent {
            target: self.target.clone(),
            reason: reason.to_string(),
        }
    }

    pub(super) fn no_answer(&self, reason: impl ToString) -> CallError {
        CallError::NoAnswer {
            target: self.target.clone(),
            reason: reason.to_string(),
        }
    }
}
