//! The task that serves one Redis connection: it reads requests, executes them in their order, and
//! writes the replies in the same order. A port calls [`serve`] for each client that it accepts.
//! This module does the I/O, the ordering and the backpressure. What a command means is up to
//! [`ClientState`], which has the engine execute it.
//!
//! The commands of a pipeline take effect one after the other, mostly in a [`burst`]. Outside a
//! burst, consecutive writes and the reads among them still share a log entry or a transaction,
//! consecutive scripts are executed together, and consecutive reads are served at one moment. Any
//! other command waits for the earlier ones. A read with a long reply takes effect only when it is
//! repeated, so no later command is executed before that.
//!
//! Many clients send a whole pipeline before they read a reply. While such a client takes no
//! replies, no command is begun, and what it sends is kept as a *backlog*, because requests are
//! small where replies are large. When the backlog is full, every command that has not begun gets
//! an error.
//!
//! The requests after a blocked command, such as a waiting `BLPOP`, are read into the backlog too,
//! because a hang-up shows only after them, as the end of the TCP stream. The command may block
//! forever, so the [`timers`] end its wait if others need that memory.
//!
//! All connections share the server's memory budget, the *account*, in which a *charge* is one
//! reservation. A connection may hold [`FLOOR`](world::net::FLOOR) bytes without a charge.
//! `try_hold` asks for a new total, and never waits. `poll_hold` waits for further bytes besides
//! those that are held.

mod begin;
mod burst;
mod departure;
mod in_order;
mod inbox;
mod intake;
mod keep_alive;
mod long;
mod outbox;
mod pending;
mod pushes;
mod replies;
mod retry_queue;
mod timers;

use super::client_state::{ClientState, Completion, LongRead, Output, Phase, SHORT_REPLY};
use super::port::Port;
use super::stop::Running;
use inbox::Inbox;
use intake::Intake;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use outbox::Outbox;
use pending::{PendingCommands, Work};
use retry_queue::RetryQueue;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use timers::{ConnectionTimers, Verdict};
use world::account::Charge;
use world::net::{BoxFuture, Connection, Incoming, Memory, Stream};
use world::sync::{apart_while, seldom, uninterrupted};

/// Bytes of memory that are counted for a command under way, besides its arguments and its reply.
const COMMAND_BYTES: usize = 1 << 10;
/// The capacity, in commands, that an idle connection keeps in its queues.
const IDLE_CAPACITY: usize = 4;
/// The largest buffer that an idle connection keeps. Like the task, it is outside the memory
/// budget.
const IDLE_BYTES: usize = 512;
/// A connection whose requests have this many bytes is polled on the blocking pool. Parsing a
/// million words, or freeing them, takes longer than other connections may wait.
const LARGE_BYTES: usize = 4 << 20;

/// Serves one connection until it ends. `running` tells when the server stops.
pub(super) async fn serve(port: Arc<Port>, incoming: Incoming, running: Running) {
    let is_large = Arc::new(AtomicBool::new(false));
    let serving = accept_and_serve(port, incoming, running, is_large.clone());
    apart_while(Box::pin(serving), &is_large).await;
}

/// Accepts the connection, runs its [`ConnectionTask`], and closes it. The task sets `is_large`
/// while it has to be polled on the blocking pool.
async fn accept_and_serve(
    port: Arc<Port>,
    incoming: Incoming,
    running: Running,
    is_large: Arc<AtomicBool>,
) {
    // A connection that has waited in the kernel's queue during a stall counts as older than it.
    let stalls = port.shared.stalls.long_before_accept();
    let accepted = tokio::select! {
        biased;
        accepted = Box::pin(incoming.accept()) => accepted,
        () = running.stops() => None,
    };
    let Some(mut connection) = accepted else {
        return;
    };
    {
        let local = connection.stream.local_addr().ok();
        let client = ClientState::new(port.clone(), connection.peer, local);
        let killed = client.killed();
        let mut task = ConnectionTask::new(&port, client, &mut connection, stalls);
        // `seldom` polls a future only when that has woken the task. `uninterrupted` turns off
        // Tokio's forced yields, because the task yields by itself after each turn.
        tokio::select! {
            biased;
            () = seldom(killed.notified()) => {}
            // An I/O error needs no handling: either way, the client sees the connection close.
            _ = uninterrupted(task.run(&running, &is_large)) => {}
        }
    }
    connection.close().await;
}

/// The output of a command, with the memory charge that it holds until it is in the outbox.
type LongReply = (Output, Option<Box<Charge>>);

/// All that a connection has in flight. [`ConnectionTask::poll`] drives it, and the submodules each
/// add the methods of one stage.
///
/// # The stages of a request
///
/// The labels of the arrows are methods, and the names between them are mostly fields.
///
/// ```text
///  socket
///    │ read
///    ▼
///  inbox          has the backlog too
///    │ parse
///    ▼
///  request ◀────▶ retry_queue ◀─── requests that the burst has not executed ───┐
///    │ begin                                                                   │
///    ├─ if it can join ─▶ open burst ─ send_burst ─▶ sent burst ───────────────┤
///    ▼                    (both are in `client`)                               │
///  deferred       only if it cannot run in the present `phase`                 │
///    │                                                                         │
///    ▼                                                                         │
///  pending        is being executed                                            │
///    │ collect                                                   collect_burst │
///    ▼                                                                         │
///  completed      waits for room in the outbox                                 │
///    │ finish                                                                  │
///    ├─ if the reply is long ─▶ long_reply   waits for an empty outbox         │
///    ▼                              │        and for memory                    │
///  outbox ◀─────── poll_long ───────┘                                          │
///    │  ▲                                                                      │
///    │  └─────────────────────────── short replies ────────────────────────────┘
///    │ write
///    ▼
///  socket
/// ```
///
/// A command that is answered at once goes straight to `finish`, unless earlier replies are
/// outstanding. The other replies of a burst take that way too.
///
/// # The states of a connection
///
/// `intake` has the state. A *leaving* connection is an open one with `timers.leaving_since` set:
/// it still executes requests, and looks for a gap between two pipelines in which to close.
///
/// ```text
///         (1)              (2)                (3)              all replies are sent
///  Open ───────▶ leaving ───────▶ Refusing ─────────▶ Closed ───────────────────────▶ end
///   │ │             │                ▲                 ▲  ▲
///   │ │             └────── (3) ─────│─────────────────┘  │
///   │ └──────────────────── (4) ─────┘                    │
///   └────────────────────── (5) ──────────────────────────┘
///
///  (1) The server stops, is cut off from the cluster, or has had a long stall.
///  (2) The client goes on sending for too long, or sends a write after a long stall.
///  (3) The client pauses, or the time for closing is over.
///  (4) The backlog overflows, or an open transaction gets no more memory.
///  (5) QUIT, a protocol error, the end of the stream, or the user is logged out.
/// ```
///
/// In a *long stall*, the server's whole process has [stood still](crate::redis::stalls) for so
/// long that clients may have given up.
///
/// (4) and (5) also apply to a leaving connection. In any state, the connection ends at once on an
/// I/O error, on `CLIENT KILL`, or if its client has given up, is too slow or is idle too long.
struct ConnectionTask<'a> {
    port: &'a Port,
    /// The state of the Redis protocol: the user, the open transaction, subscriptions, the burst.
    client: ClientState,
    socket: &'a mut Stream,
    /// The connection's share of the server's memory budget.
    memory: &'a mut Memory,
    inbox: Inbox,
    outbox: Outbox,
    timers: ConnectionTimers,
    intake: Intake,
    /// The number of requests parsed since bytes last arrived at an idle connection. More than one
    /// shows that the client pipelines.
    arrived_requests: u32,
    /// Bytes that are reserved for the replies to the scripts of the burst that is under way.
    burst_reply_bytes: usize,
    /// How many of the next replies are dropped, because [`keep_alive`] has put them into the
    /// outbox in advance.
    anticipated_replies: usize,
    /// The commands that are being executed outside a burst, in request order.
    pending: PendingCommands,
    /// Commands that have ended, and wait for room in the outbox. They precede those of `pending`.
    completed: VecDeque<Completion>,
    /// The bytes counted for each command in `completed`, `pending` and `deferred`, in that order.
    command_sizes: VecDeque<usize>,
    /// The sum of `command_sizes`.
    pending_bytes: usize,
    /// The kind of the commands under way, which decides what may run beside them.
    phase: Phase,
    /// A dispatched command that does not fit `phase`, and waits until nothing is under way.
    deferred: Option<(Phase, Work)>,
    /// Parsed requests that have not begun yet. They are taken before those of the inbox.
    retry_queue: RetryQueue,
    /// Set on a server that has not learned who the users are yet. Requests whose replies depend on
    /// the users wait until it resolves.
    users_wait: Option<BoxFuture<()>>,
    /// The next reply, if it is long. It goes to the outbox only when that is empty, because a
    /// connection that waits for memory with replies unsent would block others.
    long_reply: Option<LongReply>,
    /// The number of refused requests that have yet to get their error, after all other replies.
    refused: u64,
    /// The error for each refused request.
    refusal: Reply,
    /// The work that the task may still do in this *turn*, which is one call of `poll`, before it
    /// yields to other tasks. See [`Threshold::ConnectionTurn`].
    turn: usize,
    /// A read in this turn has found the socket empty, so the socket will wake the task.
    is_drained: bool,
    /// The last read in this turn has taken all bytes that the socket had.
    has_emptied: bool,
    /// The last attempt to read the next request found no memory.
    inbox_starved: bool,
    /// The last attempt to read was one into the backlog.
    reads_ahead: bool,
    /// The last attempt to read into the backlog had to wait for memory.
    backlog_starved: bool,
    /// The open transaction waits for the memory to queue its next command.
    transaction_starved: bool,
    /// The last attempt to read into the backlog found that at its limit.
    backlog_full: bool,
}

impl<'a> ConnectionTask<'a> {
    /// `stalls` is the number of long stalls that the server had before the connection was made.
    fn new(
        port: &'a Port,
        client: ClientState,
        connection: &'a mut Connection,
        stalls: u64,
    ) -> ConnectionTask<'a> {
        ConnectionTask {
            port,
            users_wait: client.wait_for_users(),
            client,
            socket: &mut connection.stream,
            memory: &mut connection.memory,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            timers: ConnectionTimers::new(stalls),
            intake: Intake::Open,
            arrived_requests: 0,
            burst_reply_bytes: 0,
            anticipated_replies: 0,
            pending: PendingCommands::default(),
            completed: VecDeque::new(),
            command_sizes: VecDeque::new(),
            pending_bytes: 0,
            phase: Phase::Any,
            deferred: None,
            retry_queue: RetryQueue::default(),
            long_reply: None,
            refused: 0,
            refusal: Reply::Null,
            turn: Threshold::ConnectionTurn.get(),
            is_drained: false,
            has_emptied: false,
            inbox_starved: false,
            reads_ahead: false,
            backlog_starved: false,
            transaction_starved: false,
            backlog_full: false,
        }
    }

    /// Polls the connection until it ends, and passes on the events that concern it from outside:
    /// the logout of its user, and the server's stop, loss of the cluster, or long stall.
    async fn run(&mut self, running: &Running, is_large: &AtomicBool) -> io::Result<()> {
        let mut stops = pin!(seldom(running.stops()));
        let mut dismissed = pin!(seldom(self.port.shared.dismissal.next()));
        let mut stalled = pin!(seldom(self.port.shared.stalls.next_long()));
        let user = self.client.logged_out();
        let mut logged_out = pin!(seldom(user.notified()));
        loop {
            let poll = |cx: &mut Context<'_>| {
                if self.is_open() && logged_out.as_mut().poll(cx).is_ready() {
                    self.close_intake();
                    self.client.end_waits();
                }
                if self.timers.leaving_since.is_none() && stops.as_mut().poll(cx).is_ready() {
                    self.timers.leave("the server is stopping");
                    self.client.stop();
                }
                if self.timers.leaving_since.is_none() && dismissed.as_mut().poll(cx).is_ready() {
                    self.timers.leave("the server is cut off from the cluster");
                    self.client.end_waits();
                }
                // `stalled` only serves to wake an idle connection. `note_stalls` also asks for
                // itself, since after a stall this task may run before the one that notices stalls.
                if !self.timers.is_stale {
                    let is_woken = stalled.as_mut().poll(cx).is_ready();
                    self.note_stalls(is_woken);
                }
                let polled = self.poll(cx);
                // A connection that has become large stays on the blocking pool until its commands
                // are answered.
                let bytes = self.inbox.held() + self.pending_bytes + self.client.held();
                let goes_on = is_large.load(Relaxed) && !self.is_answered();
                is_large.store(bytes >= LARGE_BYTES || goes_on, Relaxed);
                polled
            };
            match poll_fn(poll).await? {
                // Boxed, so that the future of an idle connection is small.
                Some(read) => Box::pin(self.repeat(read)).await,
                None => return Ok(()),
            }
        }
    }

    /// Takes one turn: advances all stages until none makes progress, or the turn is used up.
    ///
    /// It is ready with `Some` read whose long reply has got its memory, which the caller must
    /// repeat. It is ready with `None`, or with an error, when the connection ends.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Box<LongRead>>>> {
        // What the last turn has learned about the socket is out of date.
        (self.turn, self.is_drained, self.has_emptied) =
            (Threshold::ConnectionTurn.get(), false, false);
        (self.users_wait).take_if(|hearing| hearing.as_mut().poll(cx).is_ready());
        // Read before `collect` lets a blocked command pop an element, because its client may have
        // hung up. Half of the turn is left for the other stages.
        while self.client.is_blocked()
            && self.turn > Threshold::ConnectionTurn.get() / 2
            && self.read(cx)?
        {
            self.turn = self.turn.saturating_sub(1);
        }
        self.check_for_hang_up();
        loop {
            // Nothing is written until these stages stand still, so that all replies that are ready
            // leave in one write. With `|`, each stage runs even if an earlier one made progress.
            while self.turn > 0 && (self.collect(cx) | self.begin(cx) | self.read(cx)?) {
                self.turn = self.turn.saturating_sub(1);
            }
            // No further request joins the open burst in this turn, so send it. The next iteration
            // polls it, or begins the requests that it has given back.
            if self.send_burst() {
                continue;
            }
            // After a timeout, the rest of a pipeline gets less time. If all is answered and
            // nothing more has arrived, that pipeline is over, and the next one gets the full time.
            let is_silent =
                self.inbox.silent_since().is_some() && self.inbox.incomplete_since().is_none();
            if is_silent && self.command_sizes.is_empty() && !self.client.has_sent_burst() {
                self.client.caught_up();
            }
            // Pushes come after the replies that are ready, and leave in the same write.
            if !self.deliver_monitor_lines(cx) || !self.deliver_pushes(cx) {
                return Poll::Ready(Ok(None));
            }
            self.keep_alive(cx);
            // A write makes room in the outbox, for which replies and requests may be waiting.
            let mut again = self.write(cx)? && !self.is_at_rest();
            let quick_until = self.quick_until();
            // The fast path for most turns: the task only waits for a burst that has just begun, or
            // for the next request, so none of the checks below is needed.
            if !again && self.turn > 0 && self.has_nothing_to_check(quick_until.is_some(), cx) {
                quick_until.inspect(|until| self.timers.wake_by(*until, cx));
                // No reply is about to be made, so no further bytes are reserved.
                self.settle_memory(0);
                return Poll::Pending;
            }
            // This follows the write, because a long reply needs an empty outbox.
            match self.poll_long(cx) {
                Poll::Ready(Some(read)) => return Poll::Ready(Ok(Some(read))),
                Poll::Ready(None) => again = true,
                Poll::Pending => {}
            }
            if matches!(self.intake, Intake::Closed) && self.is_idle() {
                return Poll::Ready(Ok(None));
            }
            // Ending the task drops its commands. That aborts those which have not committed, so
            // they do not take effect beside the copies that the client sends again.
            if self.is_reset() || self.has_left() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            match self.check_timers() {
                Verdict::Continue => {}
                Verdict::Changed => again = true,
                Verdict::Close(limited) => {
                    // Counts in the metrics which limit was met.
                    self.port.pressure.note(limited);
                    return Poll::Ready(Ok(None));
                }
            }
            // Work may be left that nothing else would wake the task for. Yield, and come back.
            if self.turn == 0 {
                cx.waker().wake_by_ref();
            }
            if self.turn == 0 || !again {
                self.prepare_to_sleep(cx);
                return Poll::Pending;
            }
        }
    }

    /// Whether only the client's next request can give the connection something to do.
    fn is_at_rest(&self) -> bool {
        let listens = self.client.has_invalidations()
            || self.client.is_subscriber()
            || self.client.feed().is_some();
        self.is_drained && self.is_idle() && self.inbox.is_dry() && !listens
    }

    /// Frees the memory that the task does not need while it sleeps, and sets its alarm.
    fn prepare_to_sleep(&mut self, cx: &mut Context<'_>) {
        if self.command_sizes.is_empty() && self.command_sizes.capacity() > IDLE_CAPACITY {
            self.pending = PendingCommands::default();
            (self.completed, self.command_sizes) = Default::default();
        }
        self.settle_memory(0);
        self.set_alarm(cx);
    }

    /// Reports to the memory budget what the connection holds, plus `reply` bytes for a reply that
    /// is about to be made.
    fn settle_memory(&mut self, reply: usize) {
        let (held, replies) = (self.held() + reply, self.outbox.held() + reply);
        self.memory.settle(held, replies, self.inbox.backlog());
        self.note_blocked_bytes(held - replies + self.inbox.backlog());
    }

    /// Bytes of memory that the connection takes, without its backlog.
    fn held(&self) -> usize {
        let requests = self.inbox.held() + self.retry_queue.held();
        requests + self.burst_bytes() + self.pending_bytes + self.outbox.held() + self.client.held()
    }

    /// Whether nothing is under way, and all replies are sent.
    fn is_idle(&self) -> bool {
        self.is_answered()
            && self.retry_queue.is_empty()
            && self.refused == 0
            && self.outbox.withheld().is_none()
    }

    /// Whether the replies to all commands that were begun are sent.
    fn is_answered(&self) -> bool {
        self.command_sizes.is_empty()
            && self.long_reply.is_none()
            && self.outbox.is_empty()
            && !self.client.has_sent_burst()
    }

    /// Whether a command or a burst is being executed, or waits for its reply to be collected or
    /// its read to be repeated. Replies in the outbox do not count.
    fn is_under_way(&self) -> bool {
        !self.pending.is_empty()
            || !self.completed.is_empty()
            || self.awaits_repeat()
            || self.client.has_sent_burst()
    }
}
