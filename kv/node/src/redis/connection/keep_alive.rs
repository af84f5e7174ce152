//! Keeps the client of a slow transaction from timing out. [`ConnectionTask::poll`] calls it before
//! each write to the socket.
//!
//! Many clients send everything again after some seconds without a reply. So a connection
//! *withholds* the `OK` and `QUEUED` replies of a pipelined transaction, and releases one a second
//! until `EXEC` is answered. Each restarts the client's read timeout. A push would not do: a client
//! that has not asked for one may take it for a reply.
//!
//! When only [`SPACED_REPLIES`] replies are left, each is withheld for the whole timeout of a
//! command. The transaction gets that much more time, so it outlasts a short outage. That matters
//! to the worker of a task queue, which drops a task that it has just popped if the transaction
//! that records the task fails.

use super::ConnectionTask;
use crate::redis::client_state::SPACED_REPLIES;
use std::task::Context;
use world::clock::{Duration, Instant, now};

/// The time after which the next withheld reply is sent.
const BEAT: Duration = Duration::from_secs(1);
/// From this many commands on, a transaction may arrive in pieces, with pauses between them.
const MANY: usize = 1024;
/// After a pause this long within a large transaction, the client is taken to wait for its replies.
const PAUSE: Duration = Duration::from_millis(20);

impl ConnectionTask<'_> {
    /// If the burst that was just sent to its group begins with `MULTI`, withholds the replies
    /// before that of `EXEC` in the outbox. They are known in advance, because the burst has
    /// checked the commands. A transaction later in the burst is left out, because unknown replies
    /// precede it.
    pub(super) fn anticipate_replies(&mut self) {
        for index in 0..self.client.known_replies() {
            // The first reply is the `OK` of `MULTI`, and all others are `QUEUED`. As many of the
            // real replies will be dropped.
            self.outbox.withhold(index == 0);
            self.anticipated_replies += 1;
        }
    }

    /// The moment at which the timeout of an `EXEC` that begins now may start: until then, the
    /// withheld replies keep its client from giving up. `None` if no reply is withheld, or if the
    /// connection has other requests under way or waiting.
    pub(super) fn kept_waiting_until(&self) -> Option<Instant> {
        let withheld = self.outbox.withheld()?;
        let is_alone =
            !self.is_under_way() && self.retry_queue.is_empty() && !self.inbox.has_bytes();
        // `since` is the time of the last release, or else of the first withholding.
        let spaced = u32::from(withheld.count).min(SPACED_REPLIES);
        is_alone.then(|| withheld.since + spaced * self.port.context.timeout())
    }

    /// Releases the withheld replies that are due, or sets the alarm for the next.
    pub(super) fn keep_alive(&mut self, cx: &mut Context<'_>) {
        let Some(withheld) = self.outbox.withheld() else {
            return;
        };
        let beat = match u32::from(withheld.count) > SPACED_REPLIES {
            true => BEAT,
            false => self.port.context.timeout(),
        };
        // A command is being executed, or waits for its phase, for memory or for a retry, or
        // further requests may have arrived.
        let has_work = self.is_under_way()
            || self.deferred.is_some()
            || self.long_reply.is_some()
            || !self.retry_queue.is_empty()
            || self.inbox.silent_since().is_none();
        let is_arriving = self.client.queued() >= MANY && self.inbox.was_large_read();
        // While the server has work, the replies trickle out. Otherwise the client may be waiting
        // for them before it sends more, so all (`usize::MAX`) are released. They also are once the
        // connection executes no more requests.
        let (most, due) = match (has_work, is_arriving) {
            _ if !self.is_open() => (usize::MAX, now()),
            (true, _) => (1, withheld.since + beat),
            (_, true) => (
                usize::MAX,
                self.inbox.silent_since().unwrap_or_else(now) + PAUSE,
            ),
            _ => (usize::MAX, now()),
        };
        match now() >= due {
            true => self.outbox.release(most),
            false => self.timers.wake_by(due, cx),
        }
    }
}
