//! A connection: bytes in, commands in their order, replies out in the same order.
//!
//! The commands of a pipeline take effect one after the other, mostly in a [`burst`]. Otherwise
//! too, consecutive writes go together, so that they share a log entry. So do consecutive scripts,
//! and consecutive reads are served at one moment. Between these kinds the connection waits. A read
//! with a long reply takes effect when it is repeated, so nothing behind it begins before that.
//!
//! Many clients send a whole pipeline before they read a reply. While such a client takes none, no
//! command is begun, and what it sends is kept as a backlog: requests are small where replies are
//! large. When the backlog is full, every command that is not begun gets an error.
//!
//! What follows a blocked command is read into the backlog too, since the end of the stream lies
//! behind it. That wait may never end, so it is [ended](watch) if its memory is needed.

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
mod retry_queue;
mod timers;

use super::client_state::{ClientState, Completion, LongRead, Output, Phase, SHORT};
use super::port::Port;
use super::stop::Running;
use inbox::Inbox;
use intake::Intake;
use kv_engine::pops::Pop;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use outbox::{Outbox, QUEUED};
use pending::{Pending, Work};
use retry_queue::RetryQueue;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use timers::{ConnectionTimers, Verdict};
use world::account::{Charge, Use};
use world::clock::{Instant, now};
use world::net::{BoxFuture, Connection, Incoming, Memory, Stream};
use world::sync::{apart_while, seldom, uninterrupted};

/// Bytes counted for a command under way besides its arguments and its reply.
const COMMAND_BYTES: usize = 1 << 10;
/// Commands for which an idle connection keeps room in its queues.
const IDLE_ROOM: usize = 4;
/// Bytes of a buffer that an idle connection keeps. Like its task, they are outside the budget.
const IDLE_BYTES: usize = 512;
/// Bytes of requests from which a connection is served on other threads. Parsing a million words,
/// or freeing them, takes longer than other connections may wait.
const LARGE_BYTES: usize = 4 << 20;

/// Serves one connection to its end.
pub(super) async fn serve(port: Arc<Port>, incoming: Incoming, running: Running) {
    let is_large = Arc::new(AtomicBool::new(false));
    let served = accept_and_serve(port, incoming, running, is_large.clone());
    apart_while(Box::pin(served), &is_large).await;
}

async fn accept_and_serve(
    port: Arc<Port>,
    incoming: Incoming,
    running: Running,
    is_large: Arc<AtomicBool>,
) {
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
        let session = ClientState::new(port.clone(), connection.peer, local);
        let killed = session.killed();
        let mut served = ConnectionTask::new(&port, session, &mut connection, stalls);
        tokio::select! {
            biased;
            () = seldom(killed.notified()) => {}
            // Whatever ended it, the client sees that it is closed.
            _ = uninterrupted(served.run(&running, &is_large)) => {}
        }
    }
    connection.close().await;
}

/// A long reply, and what it holds until it is in the outbox.
type LongReply = (Output, Option<Box<Charge>>);

struct ConnectionTask<'a> {
    port: &'a Port,
    session: ClientState,
    socket: &'a mut Stream,
    memory: &'a mut Memory,
    inbox: Inbox,
    outbox: Outbox,
    watch: ConnectionTimers,
    intake: Intake,
    /// The requests that were parsed since bytes last came while all was answered.
    arrived: u32,
    /// Bytes for the replies to the scripts of the burst that is under way.
    burst_replies: usize,
    /// So many of the next replies are [in the outbox already](keep_alive).
    anticipated: usize,
    /// Other commands that are begun, in order.
    pending: Pending,
    /// Commands before those that are done, and wait for room in the outbox.
    done: VecDeque<Completion>,
    /// Bytes counted for each command of `done`, `pending` and `next`, and for all.
    sizes: VecDeque<usize>,
    pending_bytes: usize,
    /// Of the commands under way.
    phase: Phase,
    /// A command that waits until none is under way.
    next: Option<(Phase, Work)>,
    /// Requests that must not be begun before that.
    ahead: RetryQueue,
    /// On a new server: until it has heard who the users are, commands about keys wait for this.
    hearing: Option<BoxFuture<()>>,
    /// A long reply. It goes to the outbox when that is empty: a connection that waits for memory
    /// with replies unsent would block others.
    long: Option<LongReply>,
    /// Requests behind all those that were refused, and the error that each is still to get.
    refused: u64,
    refusal: Reply,
    /// What is left of its turn ([`Threshold::ConnectionTurn`]).
    turn: usize,
    /// The socket has had nothing to read in this turn, and will wake the task.
    is_drained: bool,
    /// Its last read in this turn has left nothing in the socket.
    has_emptied: bool,
    /// The last attempt to read found no memory.
    starved: bool,
    /// It was one to read ahead; the backlog had no memory, or had reached its limit.
    reads_ahead: bool,
    backlog_starved: bool,
    /// Its open transaction waits for the memory to queue the next command.
    transaction_starved: bool,
    backlog_full: bool,
}

impl<'a> ConnectionTask<'a> {
    /// `stalls`: the number of the server's long stalls before the connection was made.
    fn new(
        port: &'a Port,
        session: ClientState,
        connection: &'a mut Connection,
        stalls: u64,
    ) -> ConnectionTask<'a> {
        ConnectionTask {
            port,
            hearing: session.hearing(),
            session,
            socket: &mut connection.stream,
            memory: &mut connection.memory,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            watch: ConnectionTimers::new(stalls),
            intake: Intake::Open,
            arrived: 0,
            burst_replies: 0,
            anticipated: 0,
            pending: Pending::default(),
            done: VecDeque::new(),
            sizes: VecDeque::new(),
            pending_bytes: 0,
            phase: Phase::Any,
            next: None,
            ahead: RetryQueue::default(),
            long: None,
            refused: 0,
            refusal: Reply::Null,
            turn: Threshold::ConnectionTurn.get(),
            is_drained: false,
            has_emptied: false,
            starved: false,
            reads_ahead: false,
            backlog_starved: false,
            transaction_starved: false,
            backlog_full: false,
        }
    }

    async fn run(&mut self, running: &Running, is_large: &AtomicBool) -> io::Result<()> {
        let mut stops = pin!(seldom(running.stops()));
        let mut dismissed = pin!(seldom(self.port.shared.dismissal.next()));
        let mut stalled = pin!(seldom(self.port.shared.stalls.next_long()));
        let user = self.session.logged_out();
        let mut logged_out = pin!(seldom(user.notified()));
        loop {
            let poll = |cx: &mut Context<'_>| {
                if self.is_open() && logged_out.as_mut().poll(cx).is_ready() {
                    self.close_intake();
                    self.session.end_waits();
                }
                if self.watch.stops.is_none() && stops.as_mut().poll(cx).is_ready() {
                    self.watch.leave("the server is stopping");
                    self.session.stop();
                }
                if self.watch.stops.is_none() && dismissed.as_mut().poll(cx).is_ready() {
                    self.watch.leave("the server is cut off from the cluster");
                    self.session.end_waits();
                }
                // It only wakes an idle connection: this task may run before the one that ticks.
                if !self.watch.is_stale {
                    let is_woken = stalled.as_mut().poll(cx).is_ready();
                    self.note_stalls(is_woken);
                }
                let polled = self.poll(cx);
                let bytes = self.inbox.held() + self.pending_bytes + self.session.held();
                let goes_on = is_large.load(Relaxed) && !self.is_answered();
                is_large.store(bytes >= LARGE_BYTES || goes_on, Relaxed);
                polled
            };
            match poll_fn(poll).await? {
                // In a box, so that an idle connection is small.
                Some(read) => Box::pin(self.repeat(read)).await,
                None => return Ok(()),
            }
        }
    }

    /// Does what can be done. Ready with a read whose long reply has its memory now, or with `None`
    /// when the connection ends.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Box<LongRead>>>> {
        (self.turn, self.is_drained, self.has_emptied) =
            (Threshold::ConnectionTurn.get(), false, false);
        (self.hearing).take_if(|hearing| hearing.as_mut().poll(cx).is_ready());
        // Before a blocked command may pop: its client may be gone.
        while self.session.is_blocked()
            && self.turn > Threshold::ConnectionTurn.get() / 2
            && self.read(cx)?
        {
            self.turn = self.turn.saturating_sub(1);
        }
        self.look_for_hang_up();
        loop {
            // All replies that are ready leave in one write.
            while self.turn > 0 && (self.collect(cx) | self.begin(cx) | self.read(cx)?) {
                self.turn = self.turn.saturating_sub(1);
            }
            if self.send_burst() {
                continue;
            }
            let is_silent = self.inbox.silent().is_some() && self.inbox.half().is_none();
            if is_silent && self.sizes.is_empty() && !self.session.has_sent_burst() {
                self.session.caught_up();
            }
            if !self.feed(cx) || !self.deliver(cx) {
                return Poll::Ready(Ok(None));
            }
            self.keep_alive(cx);
            let mut again = self.write(cx)? && !self.is_at_rest();
            let quick_until = self.quick_until();
            if !again && self.turn > 0 && self.is_calm(quick_until.is_some(), cx) {
                quick_until.inspect(|until| self.watch.wake_by(*until, cx));
                self.settle(0);
                return Poll::Pending;
            }
            match self.poll_long(cx) {
                Poll::Ready(Some(read)) => return Poll::Ready(Ok(Some(read))),
                Poll::Ready(None) => again = true,
                Poll::Pending => {}
            }
            if matches!(self.intake, Intake::Closed) && self.is_idle() {
                return Poll::Ready(Ok(None));
            }
            if self.is_reset() || self.has_left() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            match self.judge() {
                Verdict::Continue => {}
                Verdict::Changed => again = true,
                Verdict::Close(limited) => {
                    self.port.pressure.note(limited);
                    return Poll::Ready(Ok(None));
                }
            }
            if self.turn == 0 {
                cx.waker().wake_by_ref();
            }
            if self.turn == 0 || !again {
                self.rest(cx);
                return Poll::Pending;
            }
        }
    }

    /// Sends replies. Returns whether the socket has taken any.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.outbox.held() == 0 && self.outbox.is_empty() {
            return Ok(false);
        } else if self.outbox.has_pops() && self.has_given_up() {
            world::mark!("pop: its reply is kept from a client that has left");
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let (keep, stats) = (self.held_back(), &self.port.instruments.stats);
        stats.note_buffers([0, self.outbox.held()]);
        let written = self.outbox.write(self.socket, keep, cx)?;
        if written > 0 {
            self.watch.active = now();
            stats.tick(self.watch.active);
            stats.sent.add(written as u64);
        }
        Ok(written > 0)
    }

    /// Whether only the client's next request can give it something to do.
    fn is_at_rest(&self) -> bool {
        let listens = self.session.has_invalidations()
            || self.session.is_subscriber()
            || self.session.feed().is_some();
        self.is_drained && self.is_idle() && self.inbox.is_dry() && !listens
    }

    /// Gives back what is not needed while the task sleeps.
    fn rest(&mut self, cx: &mut Context<'_>) {
        if self.sizes.is_empty() && self.sizes.capacity() > IDLE_ROOM {
            self.pending = Pending::default();
            (self.done, self.sizes) = Default::default();
        }
        self.settle(0);
        self.set_alarm(cx);
    }

    /// Records what the connection holds, and `reply` bytes for one that is about to be made.
    fn settle(&mut self, reply: usize) {
        let (held, replies) = (self.held() + reply, self.outbox.held() + reply);
        self.memory.settle(held, replies, self.inbox.backlog());
        self.note_blocked_bytes(held - replies + self.inbox.backlog());
    }

    /// Bytes of memory that the connection takes, without its backlog.
    fn held(&self) -> usize {
        let requests = self.inbox.held() + self.ahead.held();
        requests
            + self.burst_bytes()
            + self.pending_bytes
            + self.outbox.held()
            + self.session.held()
    }

    /// Whether nothing is under way, and all replies are sent.
    fn is_idle(&self) -> bool {
        self.is_answered()
            && self.ahead.is_empty()
            && self.refused == 0
            && self.outbox.withheld().is_none()
    }

    /// Whether the replies to all commands that were begun are sent.
    fn is_answered(&self) -> bool {
        self.sizes.is_empty()
            && self.long.is_none()
            && self.outbox.is_empty()
            && !self.session.has_sent_burst()
    }

    fn is_under_way(&self) -> bool {
        !self.pending.is_empty()
            || !self.done.is_empty()
            || self.repeats()
            || self.session.has_sent_burst()
    }

    /// Whether the next reply can be taken in.
    fn takes_reply(&self) -> bool {
        self.long.is_none() && self.outbox.has_room()
    }

    /// Drives the commands under way, and takes their replies in as far as there is room. Returns
    /// whether there were any.
    fn collect(&mut self, cx: &mut Context<'_>) -> bool {
        if self.session.has_sent_burst() {
            return self.collect_burst(cx);
        } else if self.sizes.is_empty() && self.refused == 0 && self.pending.is_at_rest() {
            return false;
        }
        let repeats = self.repeats();
        (self.pending).drive(&self.session, &mut self.done, repeats, cx);
        let mut collected = None;
        while self.takes_reply() {
            if let Some(done) = self.done.pop_front() {
                self.pending_bytes -= self.sizes.pop_front().unwrap_or(0);
                self.finish(done, *collected.get_or_insert_with(now));
            } else if self.refused > 0 && self.sizes.is_empty() {
                self.refused -= 1;
                let done = Completion::reply(self.refusal.clone());
                self.finish(done, *collected.get_or_insert_with(now));
            } else {
                break;
            }
        }
        collected.is_some()
    }

    /// Takes a reply in, and puts it behind the others.
    fn finish(&mut self, mut done: Completion, at: Instant) {
        let pop = done.pop.take();
        match self.session.finish(done, at) {
            Some(shown) => {
                self.outbox.expect(pop);
                self.show(shown);
            }
            // The client has asked for no reply.
            None => pop.into_iter().for_each(Pop::sent),
        }
    }

    fn show(&mut self, shown: LongReply) {
        let is_short = shown.0.size() <= Threshold::LongReply.get();
        match shown {
            (Output::Reply(_), _) if self.anticipated > 0 => self.anticipated -= 1,
            (Output::Reply(Reply::Simple(text)), _)
                if text == QUEUED && self.session.is_in_transaction() =>
            {
                self.outbox.withhold(false);
            }
            (Output::Reply(reply), _) if is_short => self.put(&reply),
            (Output::Pushes(lists), _) if is_short => {
                self.outbox.push(&lists, self.session.protocol())
            }
            (Output::Reply(reply), None) => {
                let mut memory = Box::new(self.session.account().charge(Use::Replies));
                memory.set(reply.size());
                self.long = Some((Output::Reply(reply), Some(memory)));
            }
            long => self.long = Some(long),
        }
    }

    fn put(&mut self, reply: &Reply) {
        self.outbox.put(reply, self.session.protocol());
    }
}
