//! Sends what a client gets without a request: the lines of `MONITOR`, pub/sub messages, and the
//! invalidations of client-side caching. [`ConnectionTask::poll`] calls it after it has collected
//! the replies, and before it writes.

use super::{ConnectionTask, Intake, SHORT_REPLY};
use kv_redis::Reply;
use raft::measure::Limit;
use std::task::{Context, Poll};

/// Bytes of `MONITOR` lines that go into the outbox at once.
const BATCH: usize = 64 << 10;

impl ConnectionTask<'_> {
    /// Puts the next lines of `MONITOR` into the outbox, once all earlier output is sent. Returns
    /// false if the connection must end, because it has fallen behind or lost its right.
    pub(super) fn deliver_monitor_lines(&mut self, cx: &mut Context<'_>) -> bool {
        // This feed is the queue of a monitor's lines, and no feed of a shard.
        let Some(feed) = self.client.feed() else {
            return true;
        };
        let has_room = self.is_answered() && self.timers.leaving_since.is_none();
        // Asking for 0 bytes takes no line, but still shows whether the monitor has fallen behind.
        match feed.poll(if has_room { BATCH } else { 0 }, cx) {
            Poll::Ready(Some(_)) if !self.client.may_monitor() => return false,
            Poll::Ready(Some(lines)) => {
                self.turn = self.turn.saturating_sub(BATCH >> 10);
                for line in lines {
                    self.put(&Reply::Simple(line.to_string()));
                }
            }
            Poll::Ready(None) => {
                self.port.instruments.measures().hit(Limit::Monitor);
                tracing::warn!("a connection was closed: it does not keep up with MONITOR");
                return false;
            }
            Poll::Pending => {}
        }
        true
    }

    /// Queues the invalidations that are due. They come right after the replies that they have
    /// waited for, even if the turn is used up, because a client checks for them before it uses its
    /// cache.
    fn deliver_invalidations(&mut self, cx: &Context<'_>) {
        while self.client.gets_invalidations(cx)
            && self.takes_reply()
            && let Some(message) = self.client.next_invalidation()
        {
            // `None`: the message comes without a memory charge.
            self.queue_output((message, None));
        }
    }

    /// Queues invalidations and pub/sub messages, which may come between replies. Returns false if
    /// the connection must end, because it would miss messages or has lost its right to them.
    pub(super) fn deliver_pushes(&mut self, cx: &Context<'_>) -> bool {
        self.deliver_invalidations(cx);
        if !self.client.keeps_up(cx) {
            self.port.pressure.note(world::net::Limited::Slow);
            tracing::warn!("a subscriber was disconnected: it would have missed messages");
            return false;
        }
        // A connection that ends gets only what its last UNSUBSCRIBE waits for.
        let goes_on = matches!(self.intake, Intake::Open) && self.timers.leaving_since.is_none();
        while self.client.is_subscriber()
            && (goes_on || self.is_under_way())
            && (self.turn > 0 && self.takes_reply())
            && (self.outbox.is_empty() || self.memory.try_hold(self.held() + SHORT_REPLY))
            && let Some(message) = self.client.next_message()
        {
            let Ok(message) = message else { return false };
            self.turn -= 1;
            self.queue_output((message, None));
        }
        true
    }

    /// The time after which this connection is closed if it is idle. `None` if no timeout is set,
    /// and for monitors and subscribers.
    pub(super) fn idle_timeout(&self) -> Option<std::time::Duration> {
        let timeout = self.port.instruments.idle_timeout();
        timeout.filter(|_| self.client.feed().is_none() && !self.client.is_subscriber())
    }
}
