//! The task that does the I/O of one write session.
//!
//! [`WriteSession`] is a state machine that decides what to send. This task takes writes from
//! `writers.rs`, sends the session's requests where the [`Router`] says, feeds the answers back,
//! and pauses after a failure. The session is *halted* during that pause, and then sends all
//! unanswered writes again, in a new *epoch*.

use crate::answer::{Answer, RouteError};
use crate::router::{self, Destination, Router};
use crate::write_handle::{PendingWrite, WriteHandle};
use crate::write_session::{Attempt, OutgoingWrite, Payload, Step, WriteSession};
use ctrler_client::config::ShardId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_wire::api::Request;
use kv_wire::step::StepReply;
use raft_api::Seq;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use world::admission::Refusal;
use world::clock::{Instant, now};
use world::net::BoxFuture;
use world::sync::lock;

/// Capacity of the task's inbox. When it is full, callers wait.
pub const INBOX: usize = 256;
/// A session that was idle for longer is replaced before the next write. The outcome of a write
/// whose session the server has dropped is unknown, and a server may drop an idle session after an
/// hour, or after a minute when it has too many.
const SESSION_IDLE: Duration = Duration::from_secs(50);

/// A request to the task.
pub enum Message<P: Payload> {
    /// Execute a write.
    Write(Arc<P>, PendingWrite<P::Done>),
    /// Close the session, unless a caller waits for a write. Sends or drops the sender when done.
    Close(oneshot::Sender<()>),
}

/// The recent errors of a session, which callers read when their timeout has passed.
pub type SharedErrors = Arc<Mutex<RecentErrors>>;

/// Failed attempts since the last success.
#[derive(Clone, Default)]
pub struct RecentErrors {
    /// The newest error.
    last: Option<String>,
    /// The newest error of an attempt that may have had an effect.
    in_doubt: Option<String>,
}

impl RecentErrors {
    /// Why a write was not executed.
    pub fn unavailable(self) -> Option<String> {
        self.last
    }

    /// Why the outcome of a write is unknown. `unanswered` describes it when no attempt has failed
    /// yet.
    pub fn unknown(self, unanswered: String) -> String {
        match (self.in_doubt, self.last) {
            (Some(doubt), Some(last)) if doubt != last => format!("{doubt}; afterwards {last}"),
            (Some(doubt), _) => doubt,
            (None, Some(last)) => format!("{unanswered}; the last attempt: {last}"),
            (None, None) => unanswered,
        }
    }
}

/// A call in flight.
enum Call {
    /// The epoch in which a session was requested.
    Open(u64),
    /// An attempt, and when it was sent.
    Write(Attempt, Instant),
    Close(oneshot::Sender<()>),
}

/// A call that has ended: where it went, and its answer.
struct FinishedCall {
    call: Call,
    destination: Destination,
    answer: Answer,
}

struct SessionTask<P: Payload> {
    shard: ShardId,
    router: Arc<Router>,
    session: WriteSession<PendingWrite<P::Done>, P>,
    calls: FuturesUnordered<BoxFuture<FinishedCall>>,
    /// While the session is halted: completes when it may continue.
    pause: Option<BoxFuture<()>>,
    errors: SharedErrors,
    /// When the last write was submitted.
    used: Instant,
}

/// Runs a write session of a shard until every sender of `inbox` is dropped.
pub async fn run<P: Payload>(
    shard: ShardId,
    router: Arc<Router>,
    mut inbox: mpsc::Receiver<Message<P>>,
    errors: SharedErrors,
) {
    let mut task = SessionTask {
        shard,
        router,
        session: WriteSession::default(),
        calls: FuturesUnordered::new(),
        pause: None,
        errors,
        used: now(),
    };
    loop {
        task.send();
        let paused = task.pause.is_some();
        tokio::select! {
            biased;
            finished = task.calls.next(), if !task.calls.is_empty() => {
                if let Some(finished) = finished {
                    task.handle_answer(finished);
                }
                // Takes all answers that are ready before it sends again, so that the next writes
                // leave together.
                while let Some(Some(finished)) = ready(task.calls.next()).await {
                    task.handle_answer(finished);
                }
            }
            _ = async { if let Some(pause) = &mut task.pause { pause.await } }, if paused => {
                task.pause = None;
                task.session.resume();
            }
            // Backpressure: while the session is full, writes stay in the inbox.
            message = inbox.recv(), if task.session.accepts() => {
                let Some(message) = message else { return };
                task.message(message);
                while task.session.accepts() && let Ok(message) = inbox.try_recv() {
                    task.message(message);
                }
            }
        }
    }
}

/// Polls a future once. `None` when it is not ready.
async fn ready<F: Future + Unpin>(mut future: F) -> Option<F::Output> {
    std::future::poll_fn(|cx| {
        std::task::Poll::Ready(match std::pin::Pin::new(&mut future).poll(cx) {
            std::task::Poll::Ready(output) => Some(output),
            std::task::Poll::Pending => None,
        })
    })
    .await
}

impl<P: Payload> SessionTask<P> {
    fn message(&mut self, message: Message<P>) {
        match message {
            Message::Write(_, handle) if handle.is_late(self.router.latency.needed()) => {
                world::mark!("client: a write has waited too long for those before it");
                handle.finish(Err(Refusal::Overloaded.into()));
            }
            Message::Write(ops, handle) => {
                if self.session.is_idle()
                    && self.session.session().is_some()
                    && self.used.elapsed() > SESSION_IDLE
                {
                    self.session.expire("the session was idle for too long");
                }
                // Each failure in a row lengthens the timeout of an attempt. If old failures
                // counted, one silent member could take all the time of the first write after an
                // outage.
                if self.session.is_idle() && self.used.elapsed() > router::MEMORY {
                    self.session.forget_failures();
                }
                self.used = now();
                self.session.submit(ops, handle);
            }
            Message::Close(done) => self.close(done),
        }
    }

    /// Sends what the session asks for, until it has nothing more to send.
    fn send(&mut self) {
        loop {
            match self.session.step() {
                Step::Idle => return,
                Step::Open => {
                    let request = Request::Open { shard: self.shard };
                    let epoch = self.session.epoch();
                    if let Some(destination) = self.route() {
                        self.call(Call::Open(epoch), destination, request);
                    }
                }
                Step::Send(writes) => self.send_writes(writes),
            }
        }
    }

    fn send_writes(&mut self, writes: Vec<OutgoingWrite<P>>) {
        let Some(destination) = self.route() else {
            // Nothing was sent, so every attempt certainly had no effect.
            for OutgoingWrite { attempt, .. } in writes {
                let answer = Answer::RouteError(RouteError::NoConfig);
                self.session.answer(attempt, answer);
            }
            return;
        };
        for OutgoingWrite {
            attempt,
            acked,
            ops,
        } in writes
        {
            let seq = Seq {
                session: attempt.session,
                seq: attempt.seq,
                acked,
            };
            let request = ops.request(self.shard, seq);
            self.call(Call::Write(attempt, now()), destination.clone(), request);
        }
    }

    /// Where to send the next request. `None`: that is not known, and the session is halted.
    fn route(&mut self) -> Option<Destination> {
        match self.router.route(self.shard) {
            Ok(destination) => Some(destination),
            Err(error) => {
                self.session.halt();
                self.pause(None, error);
                None
            }
        }
    }

    /// Queues a call. New calls are polled in the order in which they were queued, so they enter
    /// the connection, or the local server, in that order.
    fn call(&mut self, call: Call, destination: Destination, request: Request) {
        let router = self.router.clone();
        // Failures lengthen an attempt's timeout. If no caller waits, the attempt only finds out
        // the outcome of a write that was given up. It then gets the shortest timeout, so that it
        // is over when the next caller comes.
        let failures = match call {
            Call::Write(..) if self.session.is_idle() => 0,
            _ => self.session.failures(),
        };
        self.calls.push(Box::pin(async move {
            let answer = router.ask(&destination, request, failures).await;
            FinishedCall {
                call,
                destination,
                answer,
            }
        }));
    }

    fn handle_answer(&mut self, finished: FinishedCall) {
        let FinishedCall {
            call,
            destination,
            answer,
        } = finished;
        let error = match call {
            Call::Write(attempt, sent) => {
                if P::TAKES_ONE_ENTRY && !matches!(answer, Answer::RouteError(_)) {
                    self.router.latency.note(sent.elapsed());
                }
                // A leader may give other answers without an entry.
                if let Answer::StepReply(StepReply::Shared(_) | StepReply::GrantedAll(..)) = answer
                {
                    self.router.least_latency.note(sent.elapsed());
                }
                self.session.answer(attempt, answer)
            }
            Call::Open(epoch) => self.session.opened(epoch, answer),
            Call::Close(done) => {
                let _ = done.send(());
                return;
            }
        };
        match error {
            Some(error) => self.pause(Some(destination), error),
            None if self.session.failures() == 0 => {
                *lock(&self.errors) = RecentErrors::default();
            }
            None => {}
        }
    }

    /// Records why the session is halted, and pauses it until the next attempt should start.
    fn pause(&mut self, at: Option<Destination>, error: RouteError) {
        let report = router::report(at.as_ref(), &error);
        let mut errors = lock(&self.errors);
        if !error.harmless() {
            errors.in_doubt = Some(report.clone());
        }
        errors.last = Some(report);
        drop(errors);
        let (shard, router, failures) = (self.shard, self.router.clone(), self.session.failures());
        self.pause = Some(Box::pin(async move {
            router.recover(shard, at.as_ref(), &error, failures).await;
        }));
    }

    fn close(&mut self, done: oneshot::Sender<()>) {
        // Each early return drops `done`, which also ends the caller's wait.
        if !self.session.is_idle() {
            return;
        }
        let Some(session) = self.session.session() else {
            return;
        };
        self.session.expire("the client is closing");
        if let Ok(destination) = self.router.route(self.shard) {
            let request = Request::Close {
                shard: self.shard,
                session,
            };
            self.call(Call::Close(done), destination, request);
        }
    }
}
