//! An accepted connection after its hellos: a single task reads frames, starts requests and writes
//! replies. The other end is [`Calling`](super::calling::Calling).
//!
//! The task stops reading when a limit is reached or no memory is available. TCP then slows the
//! peer down. It closes connections whose peer is silent, sends a frame too slowly, or does not
//! read.

use super::budget::{CALL_BYTES, FLOOR, REPLY_BYTES, SEAT, Share};
use super::completions::{Completions, Finished, Reply, serve_one};
use super::drain::Drain;
use super::frame::{Frame, FrameError, Head, Kind};
use super::heartbeat::{TICKS, Ticker};
use super::inject::{self, FrameInfo, Verdict};
use super::slots::PeerKind;
use super::wire::{Wire, WireError};
use super::{Hello, Limits, Service, WayBack};
use crate::clock::{Duration, Instant, now};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::task::AbortHandle;
use tracing::error;

/// Frames that a connection may take in before other tasks get a turn. Each 16 KiB of a body count
/// as another frame.
const TURN: usize = 256;

/// Ticks without a sign of life after which a server closes a connection.
const SILENT_TICKS: u32 = 20 * TICKS;

/// A request in service.
struct Running {
    task: AbortHandle,
    /// The caller's deadline.
    expires: Instant,
    /// Length of the request's body.
    bytes: usize,
}

/// See the module.
pub(super) struct Serving {
    wire: Wire,
    service: Arc<dyn Service>,
    limits: Limits,
    peer: Hello,
    own: Hello,
    /// The memory that this connection may take.
    share: Share,
    /// It waits for memory to read or to serve more.
    starved: bool,
    /// It has stopped reading at a limit. Other threads may have lifted that limit since.
    stopped: bool,
    /// Frames left of its turn ([`TURN`]).
    turn: usize,
    completions: Arc<Completions>,
    /// An empty vector that is swapped with the one in `completions`, to reuse both.
    scratch: Vec<Finished>,
    /// Requests in service, by serial number.
    running: BTreeMap<u64, Running>,
    /// The serial number of the last request.
    serial: u64,
    /// Replies to be sent, oldest first.
    replies: VecDeque<Reply>,
    reply_bytes: usize,
    ticker: Ticker,
    silent_ticks: u32,
    drain: Drain,
    /// Something arrived since the last unasked pong.
    received: bool,
}

impl Drop for Serving {
    fn drop(&mut self) {
        for running in self.running.values() {
            running.task.abort();
        }
    }
}

impl Serving {
    pub(super) fn new(
        wire: Wire,
        service: Arc<dyn Service>,
        limits: Limits,
        mut peer: Hello,
        own: Hello,
        share: Share,
    ) -> Self {
        let ticker = Ticker::new(limits.idle_limit);
        let mut wire = wire;
        // Reads fit into a seat, whoever holds the pool.
        wire.limit_reads(SEAT - FLOOR);
        let completions = Arc::default();
        peer.origin.way_back = WayBack::of_connection(&completions);
        Serving {
            wire,
            service,
            limits,
            peer,
            own,
            share,
            starved: false,
            stopped: false,
            turn: TURN,
            completions,
            scratch: Vec::new(),
            running: BTreeMap::new(),
            serial: 0,
            replies: VecDeque::new(),
            reply_bytes: 0,
            ticker,
            silent_ticks: 0,
            drain: Drain::default(),
            received: false,
        }
    }

    /// Serves until the connection ends and returns the reason.
    pub(super) async fn run(mut self) -> WireError {
        let Err(end) = poll_fn(|cx| self.poll(cx)).await;
        self.service.closed(&self.peer);
        end
    }

    /// Whether a limit forbids accepting another request.
    fn is_full(&self) -> bool {
        self.running.len() >= self.limits.max_calls
            || self.share.in_service() >= self.limits.max_call_bytes
            || self.share.has_had_its_turn()
            || self.reply_bytes >= self.limits.send_queue
    }

    /// Bytes of memory that this connection takes.
    fn held(&self) -> usize {
        self.wire.held()
            + self.share.in_service()
            + self.running.len() * CALL_BYTES
            + self.reply_bytes
            + self.replies.len() * REPLY_BYTES
    }

    /// Whether the next frame may be taken from the buffer. It may be a request, whose service
    /// takes memory too.
    fn may_accept(&mut self, cx: &mut Context<'_>) -> bool {
        let is_full = self.is_full();
        if is_full && !self.stopped {
            self.share.pressure().note(super::Limited::Requests);
        }
        self.stopped = is_full;
        if self.stopped || self.turn == 0 {
            return false;
        }
        // Memory for the frame itself is granted. An otherwise idle connection can always serve it.
        if self.running.is_empty() && self.replies.is_empty() {
            return true;
        }
        let held = self.held();
        // `has` first: asking for little would give up a long frame's place in the pool's queue.
        let granted =
            self.share.has(held + CALL_BYTES) || self.share.poll_grant(held, CALL_BYTES, cx);
        self.starved = !granted;
        granted
    }

    /// Reads once, if the memory for that is granted.
    fn fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        let (held, wanted) = (self.held(), self.wire.wanted());
        self.starved = !self.share.poll_grant(held, wanted, cx);
        match self.starved {
            true => Poll::Pending,
            false => self.wire.poll_fill(cx),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Infallible, WireError>> {
        self.turn = TURN;
        loop {
            let mut again = self.read(cx)?;
            let held = self.held();
            self.collect(cx);
            self.write(cx)?;
            // What was released may allow reading more.
            again |= self.stopped && !self.is_full();
            again |= self.starved && self.held() < held;
            let held = self.held();
            self.share.trim(held);
            while self.ticker.poll_tick(cx).is_ready() {
                self.tick()?;
                again = true;
            }
            if self.turn == 0 {
                // There may be more to do at once, but other tasks come first.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if !again {
                return Poll::Pending;
            }
        }
    }

    /// Reads and dispatches frames. True when there may be more to read at once.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, WireError> {
        let at = now();
        while self.may_accept(cx) {
            match self.wire.next_frame()? {
                Some(frame) => self.dispatch(frame, at)?,
                None => match self.fill(cx) {
                    Poll::Ready(filled) => {
                        filled?;
                        self.received = true;
                        // What was read is served and answered before more is read.
                        while self.may_accept(cx)
                            && let Some(frame) = self.wire.next_frame()?
                        {
                            self.dispatch(frame, at)?;
                        }
                        return Ok(true);
                    }
                    Poll::Pending => return Ok(false),
                },
            }
        }
        Ok(false)
    }

    fn dispatch(&mut self, frame: Frame, at: Instant) -> Result<(), WireError> {
        let Frame { head, body } = frame;
        self.turn = self.turn.saturating_sub(1 + body.len() / (16 << 10));
        match head.kind {
            Kind::Mail => self.service.mail(&self.peer, head.channel, body),
            Kind::Request => self.request(head, body, at),
            Kind::Ping => self.wire.put_signal(Kind::Pong),
            found => {
                let expected = "a request, mail or a ping";
                return Err(FrameError::Unexpected { expected, found }.into());
            }
        }
        Ok(())
    }

    /// Starts to serve a request.
    fn request(&mut self, head: Head, body: Bytes, at: Instant) {
        let deadline = Duration::from_millis(head.deadline_ms.into());
        let bytes = body.len();
        let mut future = self.service.call(&self.peer, head.channel, deadline, body);
        // The first poll happens here, so that requests reach the service in the order of arrival,
        // and one that is answered at once needs no task. The task polls again and registers a real
        // waker.
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(body) = future.as_mut().poll(&mut context) {
            self.enqueue(Reply::to(&head, body));
            return;
        }
        self.serial += 1;
        let task = tokio::spawn(serve_one(
            future,
            self.serial,
            head,
            self.completions.clone(),
        ));
        let running = Running {
            task: task.abort_handle(),
            expires: at + deadline,
            bytes,
        };
        self.share.request_begins(bytes);
        self.running.insert(self.serial, running);
    }

    /// Queues the replies of finished requests.
    fn collect(&mut self, cx: &mut Context<'_>) {
        let mut finished = std::mem::take(&mut self.scratch);
        self.completions.collect(&mut finished, cx);
        for Finished { serial, reply } in finished.drain(..) {
            if let Some(running) = self.running.remove(&serial) {
                self.share.request_ends(running.bytes);
            }
            if let Some(reply) = reply {
                self.enqueue(reply);
            }
        }
        self.scratch = finished;
    }

    fn enqueue(&mut self, reply: Reply) {
        if reply.body.len() > self.limits.max_frame {
            let (size, limit) = (reply.body.len(), self.limits.max_frame);
            error!("dropped a reply of {size} bytes: the limit of a frame is {limit}");
            return;
        }
        if reply.head.kind == Kind::Mail && self.reply_bytes >= self.limits.send_queue {
            return;
        }
        self.reply_bytes += reply.body.len();
        self.replies.push_back(reply);
    }

    /// Sends replies, as far as the socket accepts them.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), WireError> {
        loop {
            while self.wire.can_put()
                && let Some(reply) = self.replies.pop_front()
            {
                self.reply_bytes -= reply.body.len();
                self.put(reply)?;
            }
            match self.wire.poll_write(cx)? {
                Poll::Pending => return Ok(()),
                Poll::Ready(()) if self.replies.is_empty() => {
                    return match self.wire.poll_flush(cx) {
                        Poll::Ready(result) => Ok(result?),
                        Poll::Pending => Ok(()),
                    };
                }
                Poll::Ready(()) => {}
            }
        }
    }

    /// Puts one reply on the wire, or does to it what the simulation's judge decides.
    fn put(&mut self, reply: Reply) -> Result<(), WireError> {
        let head = reply.head;
        let verdict = match reply.judged {
            true => Verdict::Pass,
            false => inject::judge(&FrameInfo {
                from: &self.own,
                to: &self.peer,
                channel: head.channel,
                kind: head.kind,
                size: reply.body.len(),
            }),
        };
        match verdict {
            Verdict::Pass | Verdict::Hold(_) => self.wire.put(head, reply.body),
            Verdict::Drop => {}
            Verdict::Duplicate => {
                self.wire.put(head, reply.body.clone());
                self.reply_bytes += reply.body.len();
                self.replies.push_front(Reply {
                    judged: true,
                    ..reply
                });
            }
            Verdict::Delay(time) => {
                let completions = self.completions.clone();
                let reply = Some(Reply {
                    judged: true,
                    ..reply
                });
                tokio::spawn(async move {
                    tokio::time::sleep(time).await;
                    completions.add(Finished { serial: 0, reply });
                });
            }
            Verdict::Reset => return Err(WireError::Reset),
            Verdict::Flip(bit) => self.wire.put_flipped(head, &reply.body, bit),
        }
        Ok(())
    }

    /// Drops expired requests, closes a connection whose peer is silent or slow, and shows a
    /// waiting peer that this end is alive.
    fn tick(&mut self) -> Result<(), WireError> {
        let at = now();
        self.drop_expired(at);
        let is_unproved = self.peer.is_server() && !self.peer.origin.is_proof_enough();
        if is_unproved || !self.service.is_logged_in(&self.peer) {
            return Err(WireError::LoggedOut);
        }
        let full = self.is_full() || self.starved;
        let (heard, took) = self.wire.take_signs_of_life();
        // A long entry may need any time on a slow link, and its group cannot go on without it.
        if heard && PeerKind::of(&self.peer, &self.own) == PeerKind::Member {
            self.wire.restart_partial(at);
        }
        self.check_pace(at, full)?;
        if !heard && !took {
            self.wire.release_buffers();
        }
        // A peer is not silent when this end has stopped reading it. But while replies wait for the
        // peer, only reading them counts: a peer that just sends would otherwise keep its
        // connection, and the memory of the replies, forever.
        let alive = match self.wire.is_blocked() {
            true => took,
            false => heard || took || full,
        };
        if alive {
            self.silent_ticks = 0;
        } else {
            self.silent_ticks += 1;
            if self.silent_ticks >= SILENT_TICKS {
                return Err(WireError::Silent(
                    self.limits.idle_limit * (SILENT_TICKS / TICKS),
                ));
            }
        }
        let spoke = std::mem::take(&mut self.wire.spoke);
        if !spoke && !self.wire.is_blocked() && (full || std::mem::take(&mut self.received)) {
            self.wire.put_signal(Kind::Pong);
            self.wire.spoke = false;
        }
        Ok(())
    }

    /// Aborts requests past their deadline: nobody waits for them, and they take memory.
    fn drop_expired(&mut self, at: Instant) {
        self.running.retain(|_, running| {
            let keep = at <= running.expires;
            if !keep {
                self.share.request_ends(running.bytes);
                running.task.abort();
            }
            keep
        });
    }

    /// Closes a connection that takes memory without using it: its frame does not arrive, or its
    /// peer does not read the replies. The timeout is shorter while others wait for memory.
    fn check_pace(&mut self, at: Instant, full: bool) -> Result<(), WireError> {
        let wanted = self.share.is_contended();
        let hurry = if wanted { 10 } else { 1 };
        if full {
            // This end has stopped reading, so the peer cannot finish its frame.
            self.wire.restart_partial(at);
        }
        let limit = self.limits.frame_timeout / hurry;
        if let Some(since) = self.wire.partial_since()
            && at.saturating_duration_since(since) > limit
        {
            return Err(WireError::Slow("a frame did not arrive completely", limit));
        }
        let ticks = match wanted || self.held() > self.share.granted() {
            true => SILENT_TICKS / 4,
            false => SILENT_TICKS,
        };
        let (taken, emptied) = self.wire.take_progress();
        if !self.drain.tick(taken, emptied, ticks) {
            let time = self.limits.idle_limit * ticks / TICKS;
            return Err(WireError::Slow(
                "the peer read almost none of its replies",
                time,
            ));
        }
        Ok(())
    }
}
