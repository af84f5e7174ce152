//! Keeps the client of a slow transaction waiting.
//!
//! Many clients send everything again after some seconds without a reply. So a connection holds the
//! last `QUEUED` replies of a pipelined transaction back, and sends one a second until `EXEC` is
//! answered. A push would not do: a client that has not asked for one may take it for a reply.
//!
//! The last [`SPACED`] of them are sent a whole timeout apart, and the transaction has that much
//! more time. So it outlasts a short outage: a worker that cannot record the job which it has just
//! popped drops that job.

use super::ConnectionTask;
use crate::redis::client_state::SPACED;
use std::task::Context;
use world::clock::{Duration, Instant, now};

/// Silence after which the next reply is sent.
const BEAT: Duration = Duration::from_secs(1);
/// From this many commands on, a transaction may arrive in pieces, with pauses between them.
const MANY: usize = 1024;
/// After such a pause the client is taken to wait for its replies.
const PAUSE: Duration = Duration::from_millis(20);

impl ConnectionTask<'_> {
    /// Holds back the first replies of the burst that was just sent, if it begins with a
    /// transaction. They are known in advance.
    pub(super) fn anticipate_replies(&mut self) {
        for place in 0..self.session.known_replies() {
            self.outbox.withhold(place == 0);
            self.anticipated += 1;
        }
    }

    /// When the client would get the last reply that is held back, if the request that is begun now
    /// is the only one that waits.
    pub(super) fn last_sign_of_life(&self) -> Option<Instant> {
        let withheld = self.outbox.withheld()?;
        let is_alone = !self.is_under_way() && self.ahead.is_empty() && !self.inbox.has_bytes();
        let spaced = u32::from(withheld.count).min(SPACED);
        is_alone.then(|| withheld.since + spaced * self.port.store.timeout())
    }

    /// Puts the replies that are held back into the outbox, as far as they are due.
    pub(super) fn keep_alive(&mut self, cx: &mut Context<'_>) {
        let Some(withheld) = self.outbox.withheld() else {
            return;
        };
        let beat = match u32::from(withheld.count) > SPACED {
            true => BEAT,
            false => self.port.store.timeout(),
        };
        let has_work = self.is_under_way()
            || self.next.is_some()
            || self.long.is_some()
            || !self.ahead.is_empty()
            || self.inbox.silent().is_none();
        let is_arriving = self.session.queued() >= MANY && self.inbox.was_much();
        let (most, due) = match (has_work, is_arriving) {
            _ if !self.is_open() => (usize::MAX, now()),
            (true, _) => (1, withheld.since + beat),
            (_, true) => (usize::MAX, self.inbox.silent().unwrap_or_else(now) + PAUSE),
            _ => (usize::MAX, now()),
        };
        match now() >= due {
            true => self.outbox.release(most),
            false => self.watch.wake_by(due, cx),
        }
    }
}
