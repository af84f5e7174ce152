//! Requests in service: each runs as a task, and the connection's task collects their replies.

use super::BoxFuture;
use super::frame::{Head, Kind};
use crate::sync::lock;
use bytes::Bytes;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

/// Where the tasks of requests leave their replies for the connection's task.
#[derive(Default)]
pub(super) struct Completions(Mutex<CompletionsState>);

#[derive(Default)]
struct CompletionsState {
    finished: Vec<Finished>,
    /// Wakes the connection's task.
    waker: Option<Waker>,
}

/// A request that is no longer in service.
pub(super) struct Finished {
    /// The request's number within its connection, in order of arrival. 0 for mail, and for a reply
    /// that the simulation delayed.
    pub(super) serial: u64,
    /// `None`: the request's task panicked.
    pub(super) reply: Option<Reply>,
}

/// A reply, or mail, to be sent.
pub(super) struct Reply {
    pub(super) head: Head,
    pub(super) body: Bytes,
    /// The simulation's judge has already decided about this frame.
    pub(super) judged: bool,
}

impl Reply {
    pub(super) fn new(head: Head, body: Bytes) -> Reply {
        let judged = false;
        Reply { head, body, judged }
    }

    /// The reply to the request with this head.
    pub(super) fn to(request: &Head, body: Bytes) -> Reply {
        let head = Head {
            kind: Kind::Reply,
            deadline_ms: 0,
            ..*request
        };
        Reply::new(head, body)
    }
}

impl Completions {
    fn lock(&self) -> MutexGuard<'_, CompletionsState> {
        lock(&self.0)
    }

    /// Adds a finished request and wakes the connection's task.
    pub(super) fn add(&self, finished: Finished) {
        let mut state = self.lock();
        state.finished.push(finished);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Swaps all finished requests into the empty `finished`, and has the task woken for the next.
    pub(super) fn collect(&self, finished: &mut Vec<Finished>, cx: &Context<'_>) {
        let mut state = self.lock();
        std::mem::swap(&mut state.finished, finished);
        if !state
            .waker
            .as_ref()
            .is_some_and(|waker| waker.will_wake(cx.waker()))
        {
            state.waker = Some(cx.waker().clone());
        }
    }
}

/// Reports a request as finished when dropped, so that a panic of its task is reported too.
struct Report {
    completions: Arc<Completions>,
    finished: Option<Finished>,
}

impl Drop for Report {
    fn drop(&mut self) {
        if let Some(finished) = self.finished.take() {
            self.completions.add(finished);
        }
    }
}

/// The task of one request.
pub(super) async fn serve_one(
    future: BoxFuture<Bytes>,
    serial: u64,
    head: Head,
    completions: Arc<Completions>,
) {
    let mut report = Report {
        completions,
        finished: Some(Finished {
            serial,
            reply: None,
        }),
    };
    let reply = Some(Reply::to(&head, future.await));
    report.finished = Some(Finished { serial, reply });
}
