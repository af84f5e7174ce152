//! When a connection reads, and what it does with the requests.

use super::ConnectionTask;
use super::departure::Departure;
use super::inbox::Filled;
use super::retry_queue::Request;
use crate::redis::command_context::NO_MEMORY;
use kv_redis::Reply;
use kv_redis::request::ProtocolError::{LongArgument, LongInline, ManyArguments};
use raft::measure::Limit;
use std::fmt::Display;
use std::io;
use std::task::Context;
use world::account::Need;
use world::clock::now;

/// What a connection does with requests.
pub(super) enum Intake {
    /// It executes them.
    Open,
    /// It answers each with an error, and ends when the client is silent. It executes none again:
    /// the rest of a transaction must not take effect without its beginning.
    Refusing,
    /// It takes no more, and ends when all replies are sent.
    Closed,
}

impl ConnectionTask<'_> {
    pub(super) fn is_open(&self) -> bool {
        matches!(self.intake, Intake::Open)
    }

    pub(super) fn may_read_ahead(&self) -> bool {
        self.is_open() && !self.inbox.is_closed()
    }

    /// The next request of the inbox, if it is complete.
    pub(super) fn parse(&mut self) -> Option<Request> {
        if self.inbox.is_dry() {
            return None;
        }
        let error = match self.inbox.next(self.port.store.capacity()).transpose()? {
            Ok(words) => {
                self.arrived = self.arrived.saturating_add(1);
                return Some(Request::new(Ok(words)));
            }
            Err(error) => error,
        };
        if matches!(error, ManyArguments(..) | LongArgument(..) | LongInline) {
            self.port.instruments.measures().hit(Limit::RequestSize);
        }
        Some(match self.inbox.goes_on(error) {
            true => Request::too_large(Reply::error(error)),
            false => Request::new(Err(Reply::error(error))),
        })
    }

    /// Asks for more memory than a connection usually gets, for one request or transaction. If it
    /// has all there is, that is refused.
    fn enlarge(&mut self, held: usize) {
        if self.session.is_known() && self.memory.enlarge() {
            return;
        }
        let most = self.memory.most();
        let why = format!(
            "a request, or a transaction, has more than {held} bytes: a connection may hold {most}"
        );
        if self.inbox.drop_request() {
            self.port.instruments.measures().hit(Limit::RequestSize);
            self.ahead
                .push(Request::too_large(Reply::error(why)), &self.session);
        } else {
            self.refuse(why);
        }
    }

    /// Refuses the request that has waited for memory in vain. Between requests that can only be an
    /// open transaction, of which nothing more may be executed.
    pub(super) fn refuse_for_lack_of_memory(&mut self) {
        let refusal = self.port.store.no_memory();
        if self.inbox.drop_request() {
            self.ahead.push(Request::too_large(refusal), &self.session);
        } else {
            self.refuse(NO_MEMORY);
        }
        self.starved = false;
    }

    /// Asks the socket whether a blocked client has hung up, if there is no memory to read that.
    pub(super) fn look_for_hang_up(&mut self) {
        let is_unread = self.starved || self.backlog_starved || self.backlog_full;
        if is_unread && self.session.is_blocked() && self.socket.unread().1 {
            self.session.hang_up();
        }
    }

    /// Reads once, if there is a use for it. Returns whether something has changed.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        // What arrives behind a quick burst may as well wait in the socket.
        let may_wait = self.quick_until().is_some() && self.watch.stops.is_none()
            || self.session.is_gathering() && self.has_emptied;
        if (may_wait || self.is_drained && self.inbox.is_dry())
            && (self.is_open() && self.outbox.blocked().is_none())
        {
            return Ok(false);
        }
        let (held, need) = match self.is_answered() && !self.session.is_gathering() {
            true => (self.held(), Need::Necessary),
            // The end of a blocked client's stream is read within the connection's own bytes.
            false if self.session.is_blocked() => (self.inbox.held(), Need::Necessary),
            // The next requests can wait in the socket until those before them are answered.
            false => (self.held(), Need::Spare),
        };
        let open = self.is_open();
        // The end of the stream may lie behind the requests that follow one that waits.
        let waits = self.session.is_blocked() || self.session.is_logging_in();
        let hides_end = waits && !self.inbox.is_dry();
        self.reads_ahead = self.may_read_ahead() && (self.is_stalled() || hides_end);
        let silent = self.inbox.silent();
        let filled = match self.intake {
            Intake::Closed if self.inbox.is_closed() => None,
            Intake::Closed => Some(self.inbox.discard(self.socket, cx)?),
            _ if self.reads_ahead => Some(self.inbox.read_ahead(self.socket, self.memory, cx)?),
            _ if self.inbox.is_over()
                && (!self.ahead.is_empty() || self.session.burst_size().0 > 0) =>
            {
                None
            }
            // The client may have closed only its own direction: what it asked for is answered.
            _ if self.inbox.is_over() => {
                self.close_intake();
                return Ok(true);
            }
            // A long reply asks for memory first.
            Intake::Open if self.long.is_some() => None,
            _ if self.transaction_starved => Some(Filled::Starved),
            _ if !self.inbox.is_dry() => None,
            Intake::Open => Some(
                self.inbox
                    .fill(self.socket, self.memory, (held, need), cx)?,
            ),
            // It must read whatever its replies take, or the client never takes them.
            Intake::Refusing => {
                let held = (self.inbox.held(), Need::Necessary);
                Some(self.inbox.fill(self.socket, self.memory, held, cx)?)
            }
        };
        if self.inbox.is_closed() {
            self.session.hang_up();
            if let Some(since) = silent {
                self.watch.departure.ended_after_silence(since, now());
            }
        }
        let (starved, full) = (
            matches!(filled, Some(Filled::Starved)),
            matches!(filled, Some(Filled::Full)),
        );
        self.starved = (starved || full) && !self.reads_ahead;
        (self.backlog_starved, self.backlog_full) =
            (starved && self.reads_ahead, full && self.reads_ahead);
        self.is_drained = matches!(filled, Some(Filled::Nothing)) && !self.reads_ahead;
        let tried = matches!(filled, Some(Filled::Bytes(_) | Filled::Nothing));
        if !tried {
            self.inbox.forget_silence();
        }
        if !tried || self.reads_ahead {
            self.watch.held_back = now();
        }
        match filled {
            Some(Filled::Bytes(bytes)) => {
                self.has_emptied = self.inbox.has_emptied();
                if bytes > 0 {
                    self.watch.active = now();
                    self.watch.departure = Departure::new(self.watch.active);
                }
                if self.inbox.half().is_none() && self.is_idle() && !self.session.is_gathering() {
                    self.arrived = 0;
                }
                let stats = &self.port.instruments.stats;
                stats.tick(self.watch.active);
                stats.received.add(bytes as u64);
                stats.note_buffers([self.inbox.held() + self.inbox.backlog(), 0]);
                self.turn = self.turn.saturating_sub(bytes >> 10);
                // A backlog has a limit, so this does not excuse a client forever.
                if self.inbox.backlog() > 0 {
                    self.outbox.moved(bytes);
                }
                Ok(true)
            }
            // It is the server that keeps the client from finishing its pipeline.
            Some(Filled::Starved | Filled::Full) if self.reads_ahead => {
                self.outbox.excuse();
                Ok(false)
            }
            // Nothing is under way that would give memory back.
            Some(Filled::Full) if open && self.is_answered() && !self.session.is_gathering() => {
                self.enlarge(held);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Executes nothing that is not begun.
    pub(super) fn refuse(&mut self, why: impl Display) {
        self.refusal = Reply::error(format_args!("not executed: {why}"));
        self.intake = Intake::Refusing;
        self.refused = self.ahead.clear() as u64;
        self.inbox.skip_requests();
        self.outbox.excuse();
    }

    /// Takes no further request.
    pub(super) fn close_intake(&mut self) {
        self.intake = Intake::Closed;
        self.ahead.clear();
        self.inbox.clear();
    }
}
