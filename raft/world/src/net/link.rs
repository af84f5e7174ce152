//! An outgoing connection as its users see it. Calls and mail enter a queue of bounded size; a
//! background task ([`dial`]) connects and sends them.

use super::dial;
use super::names::Names;
use super::{CallError, Hello, Limits};
use crate::clock::{Duration, Instant, now, timeout};
use crate::fair_gate::FairGate;
use crate::sync::lock;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use tokio::sync::{Semaphore, oneshot};

/// Provides this end's hello for each new connection.
pub type HelloSource = Arc<dyn Fn() -> Hello + Send + Sync>;

/// Judges the peer's hello. The error is the reason for ending the connection.
pub type HelloCheck = Arc<dyn Fn(&Hello) -> Result<(), String> + Send + Sync>;

/// The outcome of a call.
pub(super) type Answer = Result<Bytes, CallError>;

/// An outgoing connection to one address. Cheap to clone; concurrent calls share the connection.
///
/// The link connects on demand, or at all times after [`Link::keep`]. When the connection breaks,
/// it resolves the host name again and reconnects. Pauses between failed attempts start at 50 ms
/// and double to 1 s. They are at most 100 ms while a call waits, and at most 250 ms on a kept
/// link.
///
/// Must be used inside a runtime. The background task starts at the first use and ends when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Link {
    handle: Arc<Handle>,
}

/// Ends the background task when the last clone of the link is dropped.
struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.unused = true;
        state.wake();
    }
}

/// Shared by the clones of a link and its background task.
pub(super) struct Shared {
    pub(super) target: String,
    pub(super) limits: Limits,
    pub(super) hello: HelloSource,
    pub(super) check: HelloCheck,
    pub(super) names: Arc<Names>,
    /// Bytes that may still be queued.
    space: Semaphore,
    /// Where calls wait for that space.
    turn: FairGate,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Frames to be sent, oldest first.
    pub(super) queue: VecDeque<Outgoing>,
    /// Calls that wait for an answer, by request id.
    pub(super) calls: BTreeMap<u64, Pending>,
    /// The last request id. A link never reuses one, so a late reply cannot answer another call.
    last_id: u64,
    /// The peer's hello on the present connection.
    pub(super) peer: Option<Arc<Hello>>,
    /// Counts connections, so that a delayed frame is not sent on a later one.
    pub(super) connection: u64,
    /// Mail was offered while there was no connection, so one is wanted.
    pub(super) wanted: bool,
    /// A connection is wanted at all times.
    pub(super) kept: bool,
    /// The background task was started.
    started: bool,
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
    pub(super) judged: bool,
}

impl Outgoing {
    /// This frame for sending later: it takes no space of the queue and is not judged again.
    pub(super) fn into_judged(self) -> Outgoing {
        Outgoing {
            weight: 0,
            judged: true,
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

/// Removes a call from the table when its caller stops waiting.
struct Waiting<'a> {
    shared: &'a Shared,
    id: Option<u64>,
}

impl Waiting<'_> {
    /// Removes the call. True when its frame had been handed to the socket.
    fn forget(&mut self) -> bool {
        match self.id.take() {
            Some(id) => self
                .shared
                .lock()
                .calls
                .remove(&id)
                .is_some_and(|call| call.sent),
            None => false,
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.forget();
    }
}

impl Link {
    /// A link to `target` ("host:port"). Nothing is sent before the first use. `hello` and `check`
    /// are called for each new connection.
    pub fn new(
        target: impl Into<String>,
        limits: Limits,
        hello: HelloSource,
        check: HelloCheck,
    ) -> Link {
        Link::with_names(target.into(), limits, hello, check, Names::system())
    }

    /// Like [`Link::new`], with another name service.
    pub(super) fn with_names(
        target: String,
        limits: Limits,
        hello: HelloSource,
        check: HelloCheck,
        names: Arc<Names>,
    ) -> Link {
        let shared = Shared {
            target,
            names,
            space: Semaphore::new(limits.send_queue.min(u32::MAX as usize)),
            turn: FairGate::default(),
            limits,
            hello,
            check,
            state: Mutex::default(),
        };
        Link {
            handle: Arc::new(Handle(Arc::new(shared))),
        }
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.handle.0
    }

    /// The address given to [`Link::new`].
    pub fn target(&self) -> &str {
        &self.shared().target
    }

    /// The peer's hello; `None` while not connected.
    pub fn peer(&self) -> Option<Hello> {
        self.shared().lock().peer.as_deref().cloned()
    }

    /// The lowest and highest protocol version that the peer speaks; `None` while not connected.
    pub fn peer_protocol(&self) -> Option<(u16, u16)> {
        self.shared().lock().peer.as_ref().map(|peer| peer.protocol)
    }

    /// Bytes of the queue that a frame takes. One larger than the queue takes all of it.
    fn weight(&self, body: &Bytes) -> u32 {
        let weight = body.len() + super::HEADER;
        weight
            .min(self.shared().limits.send_queue)
            .min(u32::MAX as usize) as u32
    }

    fn check_size(&self, body: &Bytes) -> Result<(), CallError> {
        let (size, limit) = (body.len(), self.shared().limits.max_frame);
        if size > limit {
            Err(CallError::TooLarge { size, limit })
        } else {
            Ok(())
        }
    }

    /// Wakes the background task, or starts it at the first use.
    fn wake_task(&self, state: &mut State) {
        if state.started {
            state.wake();
        } else {
            state.started = true;
            tokio::spawn(dial::run(self.shared().clone()));
        }
    }

    /// Waits until the target's name has an address, for at most `limit`. For those who make one
    /// call with a short deadline, which the first lookup of the name should not use up.
    pub async fn look_up(&self, limit: Duration) {
        let shared = self.shared();
        // The call reports what has failed.
        let _ = timeout(limit, shared.names.find(&shared.target)).await;
    }

    /// Sends a request and waits for the reply, for at most `deadline`.
    ///
    /// Without a connection, the call waits for one attempt to connect. If that fails, the call
    /// fails with [`CallError::NotSent`] or [`CallError::Refused`] at once, so that the caller can
    /// try another server. When the queue is full, the call waits for space. Calls are sent in the
    /// order of their first poll. Dropping the future is safe at any time and leaves the connection
    /// usable.
    pub async fn call(
        &self,
        channel: u8,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.check_size(&body)?;
        let shared = self.shared();
        let mut waiting = Waiting { shared, id: None };
        let until = now() + deadline;
        let answered = timeout(deadline, async {
            let enqueue = self.enqueue(channel, body, until, &mut waiting);
            let answer = shared.turn.pass(enqueue).await?;
            match answer.await {
                Ok(answer) => answer,
                // The runtime is shutting down and dropped the background task.
                Err(_) => Err(shared.no_answer("the link is shut down")),
            }
        })
        .await;
        match answered {
            Ok(answer) => {
                // An answered call is no longer in the table.
                waiting.id = None;
                answer
            }
            Err(_) if waiting.forget() => {
                Err(shared.no_answer(format!("none within {deadline:.1?}")))
            }
            Err(_) => {
                Err(shared.not_sent(format!("not connected or not writable for {deadline:.1?}")))
            }
        }
    }

    /// Waits for space in the queue and puts a request there. Notes its id in `waiting` and returns
    /// where the answer will arrive.
    async fn enqueue(
        &self,
        channel: u8,
        body: Bytes,
        deadline: Instant,
        waiting: &mut Waiting<'_>,
    ) -> Result<oneshot::Receiver<Answer>, CallError> {
        let shared = self.shared();
        let weight = self.weight(&body);
        match shared.space.acquire_many(weight).await {
            Ok(permit) => permit.forget(),
            Err(e) => return Err(shared.not_sent(e)),
        }
        let (answer, answered) = oneshot::channel();
        let mut state = shared.lock();
        state.last_id += 1;
        let id = state.last_id;
        waiting.id = Some(id);
        let sent = false;
        state.calls.insert(id, Pending { answer, sent });
        state.queue.push_back(Outgoing {
            what: What::Call { id, deadline },
            channel,
            body,
            weight,
            judged: false,
        });
        self.wake_task(&mut state);
        Ok(answered)
    }

    /// Keeps the link connected from now on, whether or not there is something to send, and pings
    /// an idle connection more often. Mail is then rarely lost for lack of a connection. Must be
    /// called inside a runtime.
    pub fn keep(&self) {
        let mut state = self.shared().lock();
        if !std::mem::replace(&mut state.kept, true) {
            self.wake_task(&mut state);
        }
    }

    /// Queues one-way mail; true when that succeeded. The mail is dropped when it is too large,
    /// when the queue is full, or when there is no connection; in the last case the link starts to
    /// connect. Mail of one connection arrives in order.
    pub fn mail(&self, channel: u8, body: Bytes) -> bool {
        if self.check_size(&body).is_err() {
            return false;
        }
        let shared = self.shared();
        let weight = self.weight(&body);
        let mut state = shared.lock();
        if state.peer.is_none() {
            if !state.wanted {
                state.wanted = true;
                self.wake_task(&mut state);
            }
            return false;
        }
        let Ok(permit) = shared.space.try_acquire_many(weight) else {
            return false;
        };
        permit.forget();
        state.queue.push_back(Outgoing {
            what: What::Mail,
            channel,
            body,
            weight,
            judged: false,
        });
        state.wake();
        true
    }
}
