//! An outgoing connection as its users see it. Calls and mail enter a queue of bounded size; a
//! background task ([`dial`]) connects and sends them.

use super::dial;
use super::link_state::{Answer, HelloCheck, HelloSource, Outgoing, Pending, Shared, State, What};
use super::names::Names;
use super::{CallError, Hello, Limits, MailSink};
use crate::clock::{Duration, Instant, now, timeout};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::oneshot;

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
        let shared = Shared::new(target, limits, hello, check, names);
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

    /// Whether the peer has answered this link's hello, and the connection lasts.
    pub fn is_connected(&self) -> bool {
        self.shared().lock().peer.is_some()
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
            crate::sync::spawn(dial::run(self.shared().clone()));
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
            judged: None,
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

    /// Starts to connect, unless there is a connection. Unlike after [`Link::keep`], the link does
    /// not connect again by itself, and seldom pings. Must be called inside a runtime.
    pub fn connect(&self) {
        self.want(&mut self.shared().lock());
    }

    fn want(&self, state: &mut State) {
        if state.peer.is_none() && !std::mem::replace(&mut state.wanted, true) {
            self.wake_task(state);
        }
    }

    /// Hands the server's mail to `sink` from now on. Without one, it is dropped. Only the first
    /// call counts.
    pub fn take_mail(&self, sink: MailSink) {
        let _ = self.shared().mail_sink.set(sink);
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
            self.want(&mut state);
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
            judged: None,
        });
        state.wake();
        true
    }
}
