//! An established connection of a link: a single task sends requests and mail, hands out replies
//! and pings. The other end is [`Serving`](super::serving::Serving).

use super::CallError;
use super::frame::{Frame, FrameError, Head, Kind};
use super::heartbeat::{TICKS, Ticker};
use super::hello::Hello;
use super::inject::{self, FrameInfo, Verdict};
use super::link_state::{Outgoing, Shared, State, What};
use super::wire::{Wire, WireError};
use crate::clock::{Duration, Instant, now};
use bytes::Bytes;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Ticks without a sign of life, while one is expected, after which the link pings, and after which
/// it drops the connection.
const PING_TICKS: u32 = TICKS / 2;
const DEAD_TICKS: u32 = TICKS;

/// Ticks of idleness after which the link pings.
const IDLE_TICKS: u32 = 5 * TICKS;
/// Ticks of idleness after which a link pings that is kept connected: it must find a dead
/// connection before that is needed.
const KEPT_IDLE_TICKS: u32 = TICKS;

/// See the module.
pub(super) struct Calling {
    shared: Arc<Shared>,
    wire: Wire,
    own: Hello,
    peer: Arc<Hello>,
    /// The number of this connection within its link.
    connection: u64,
    /// Replies that were read and not handed out yet, by request id.
    replies: Vec<(u64, Bytes)>,
    ticker: Ticker,
    /// Ticks since the last sign of life during which none was expected.
    idle_ticks: u32,
    /// Ticks since the last sign of life during which one was expected.
    silent_ticks: u32,
}

impl Calling {
    pub(super) fn new(shared: Arc<Shared>, wire: Wire, own: Hello, peer: Hello) -> Calling {
        let peer = Arc::new(peer);
        let connection = {
            let mut state = shared.lock();
            state.peer = Some(peer.clone());
            state.wanted = false;
            state.connection += 1;
            state.connection
        };
        let ticker = Ticker::new(shared.limits.idle_limit);
        Calling {
            shared,
            wire,
            own,
            peer,
            connection,
            replies: Vec::new(),
            ticker,
            idle_ticks: 0,
            silent_ticks: 0,
        }
    }

    /// Runs until the connection ends and returns the reason.
    pub(super) async fn run(mut self) -> WireError {
        match poll_fn(|cx| self.poll(cx)).await {
            Ok(never) => match never {},
            Err(e) => e,
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Infallible, WireError>> {
        loop {
            let mut again = self.read(cx)?;
            self.write(cx)?;
            // Ticks come after reading, so that signs of life that have already arrived count.
            while self.ticker.poll_tick(cx).is_ready() {
                self.tick()?;
                again = true;
            }
            if !again {
                return Poll::Pending;
            }
        }
    }

    /// Reads once and hands out replies. True when there may be more to read at once.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, WireError> {
        let filled = self.wire.poll_fill(cx);
        while let Some(Frame { head, body }) = self.wire.next_frame()? {
            match head.kind {
                Kind::Reply => self.replies.push((head.id, body)),
                Kind::Mail => {
                    if let Some(sink) = self.shared.mail_sink.get() {
                        sink(&self.peer, head.channel, body);
                    }
                }
                Kind::Pong => {}
                found => {
                    let expected = "a reply, mail or a pong";
                    return Err(FrameError::Unexpected { expected, found }.into());
                }
            }
        }
        if !self.replies.is_empty() {
            self.hand_out_replies();
        }
        match filled {
            Poll::Ready(filled) => {
                // The peer is alive. Only frames sent from here on can still lack an answer.
                self.wire.spoke = false;
                filled.map(|()| true)
            }
            Poll::Pending => Ok(false),
        }
    }

    fn hand_out_replies(&mut self) {
        let mut state = self.shared.lock();
        // Replies to cancelled calls are dropped.
        let answers: Vec<_> = self
            .replies
            .drain(..)
            .filter_map(|(id, body)| Some((state.calls.remove(&id)?.answer, body)))
            .collect();
        drop(state);
        for (answer, body) in answers {
            let _ = answer.send(Ok(body));
        }
    }

    /// Sends what is queued, as far as the socket accepts it.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), WireError> {
        loop {
            let emptied = self.gather(cx)?;
            match self.wire.poll_write(cx)? {
                Poll::Pending => return Ok(()),
                Poll::Ready(()) if emptied => {
                    return match self.wire.poll_flush(cx) {
                        Poll::Ready(result) => Ok(result?),
                        Poll::Pending => Ok(()),
                    };
                }
                Poll::Ready(()) => {}
            }
        }
    }

    /// Moves frames from the queue to the wire while it accepts them. True when the queue is empty.
    fn gather(&mut self, cx: &Context<'_>) -> Result<bool, WireError> {
        let shared = self.shared.clone();
        let mut state = shared.lock();
        if state.unused {
            return Err(WireError::Unused);
        }
        state.register(cx);
        let at = now();
        let mut released = 0;
        let mut result = Ok(());
        while result.is_ok()
            && self.wire.can_put()
            && let Some(out) = state.queue.pop_front()
        {
            released += out.weight as usize;
            result = self.put(&mut state, out, at);
        }
        let emptied = state.queue.is_empty();
        drop(state);
        shared.release(released);
        result.map(|()| emptied)
    }

    /// Puts one frame on the wire, or does to it what the simulation's judge decides.
    fn put(&mut self, state: &mut State, out: Outgoing, at: Instant) -> Result<(), WireError> {
        let head = match (out.judged, out.what) {
            (Some(head), _) => head,
            (None, What::Mail) => Head::plain(Kind::Mail, out.channel),
            (None, What::Call { id, deadline }) => {
                let left = deadline.saturating_duration_since(at).as_millis();
                let Some(call) = state.calls.get_mut(&id) else {
                    return Ok(());
                };
                call.sent = true;
                let deadline_ms = left.clamp(1, u32::MAX.into()) as u32;
                Head {
                    kind: Kind::Request,
                    channel: out.channel,
                    id,
                    deadline_ms,
                }
            }
        };
        let verdict = match out.judged {
            Some(_) => Verdict::Pass,
            None => inject::judge(&FrameInfo {
                from: &self.own,
                to: &self.peer,
                channel: out.channel,
                kind: head.kind,
                size: out.body.len(),
            }),
        };
        match verdict {
            Verdict::Pass => self.wire.put(head, out.body),
            Verdict::Drop => {}
            Verdict::Duplicate if head.kind == Kind::Mail => {
                self.wire.put(head, out.body.clone());
                state.queue.push_front(out.into_judged(head));
            }
            Verdict::Duplicate => self.wire.put(head, out.body),
            Verdict::Hold(time) => {
                if let Some(call) = state.calls.remove(&head.id) {
                    let (target, reason) = (self.shared.target.clone(), "it is held".into());
                    let _ = call
                        .answer
                        .send(Err(CallError::NoAnswer { target, reason }));
                }
                self.delay(out.into_judged(head), time);
            }
            Verdict::Delay(time) => self.delay(out.into_judged(head), time),
            Verdict::Reset => return Err(WireError::Reset),
            Verdict::Flip(bit) => self.wire.put_flipped(head, &out.body, bit),
        }
        Ok(())
    }

    /// Queues a frame again after `time`, unless the connection has ended by then.
    fn delay(&self, out: Outgoing, time: Duration) {
        let (shared, connection) = (self.shared.clone(), self.connection);
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            let mut state = shared.lock();
            if state.connection == connection && state.peer.is_some() {
                state.queue.push_back(out);
                state.wake();
            }
        });
    }

    /// Pings a silent peer, and gives up one that stays silent.
    fn tick(&mut self) -> Result<(), WireError> {
        let (heard, took) = self.wire.take_signs_of_life();
        if !heard && !took {
            self.wire.release_buffers();
        }
        if heard || took {
            (self.idle_ticks, self.silent_ticks) = (0, 0);
            return Ok(());
        }
        let (has_calls, kept) = {
            let state = self.shared.lock();
            (!state.calls.is_empty(), state.kept)
        };
        if self.wire.spoke || has_calls {
            self.silent_ticks += 1;
            if self.silent_ticks > DEAD_TICKS {
                return Err(WireError::Silent(self.shared.limits.idle_limit));
            }
            if self.silent_ticks == PING_TICKS {
                self.wire.put_signal(Kind::Ping);
            }
        } else {
            self.idle_ticks += 1;
            let due = if kept { KEPT_IDLE_TICKS } else { IDLE_TICKS };
            if self.idle_ticks >= due {
                self.wire.put_signal(Kind::Ping);
            }
        }
        Ok(())
    }
}
