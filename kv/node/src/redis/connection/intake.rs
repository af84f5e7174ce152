//! Decides whether a connection reads from its socket, and where the bytes go: to the parser, into
//! the backlog, or nowhere. Not reading is the connection's backpressure on its client.
//! [`ConnectionTask::poll`] calls [`ConnectionTask::read`] in each turn. The changes of the
//! [`Intake`] state are here too.

use super::ConnectionTask;
use super::departure::Departure;
use super::inbox::FillResult;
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
    /// The connection executes requests.
    Open,
    /// The connection answers each request with an error, and closes when the client is silent. It
    /// never executes one again: the rest of a transaction must not take effect without its
    /// beginning.
    Refusing,
    /// The connection takes no more requests, and ends when all replies are sent.
    Closed,
}

impl ConnectionTask<'_> {
    pub(super) fn is_open(&self) -> bool {
        matches!(self.intake, Intake::Open)
    }

    /// Whether requests may still arrive that are worth keeping in the backlog.
    pub(super) fn may_read_ahead(&self) -> bool {
        self.is_open() && !self.inbox.is_closed()
    }

    /// Takes the next request, or protocol error, from the inbox. `None` if no request is complete.
    pub(super) fn parse(&mut self) -> Option<Request> {
        if self.inbox.is_dry() {
            return None;
        }
        let error = match self.inbox.next(self.port.context.capacity()).transpose()? {
            Ok(words) => {
                self.arrived_requests = self.arrived_requests.saturating_add(1);
                return Some(Request::new(Ok(words)));
            }
            Err(error) => error,
        };
        if matches!(error, ManyArguments(..) | LongArgument(..) | LongInline) {
            self.port.instruments.measures().hit(Limit::RequestSize);
        }
        Some(match self.inbox.can_continue_after(error) {
            true => Request::too_large(Reply::error(error), self.inbox.has_dropped_watch()),
            false => Request::new(Err(Reply::error(error))),
        })
    }

    /// Raises the connection's memory limit for one large request or transaction. If the limit is
    /// raised already, or the client lacks a login, that request or transaction is refused.
    fn enlarge(&mut self, held: usize) {
        if self.client.is_known() && self.memory.enlarge() {
            return;
        }
        let most = self.memory.most();
        let why = format!(
            "a request, or a transaction, has more than {held} bytes: a connection may hold {most}"
        );
        if self.inbox.drop_request() {
            self.port.instruments.measures().hit(Limit::RequestSize);
            let request = Request::too_large(Reply::error(why), self.inbox.has_dropped_watch());
            self.retry_queue.push(request, &self.client);
        } else {
            self.refuse(why);
        }
    }

    /// Refuses the request that has waited for memory in vain. If none is arriving, the memory was
    /// for an open transaction, of which nothing more may be executed, so all further requests are
    /// refused.
    pub(super) fn refuse_for_lack_of_memory(&mut self) {
        let refusal = self.port.context.no_memory();
        if self.inbox.drop_request() {
            let request = Request::too_large(refusal, self.inbox.has_dropped_watch());
            self.retry_queue.push(request, &self.client);
        } else {
            self.refuse(NO_MEMORY);
        }
        self.inbox_starved = false;
    }

    /// Asks the socket whether a blocked client has hung up, if there is no memory to read up to
    /// the end of its stream.
    pub(super) fn check_for_hang_up(&mut self) {
        let is_unread = self.inbox_starved || self.backlog_starved || self.backlog_full;
        // `unread().1` says whether the end of the TCP stream follows the unread bytes.
        if is_unread && self.client.is_blocked() && self.socket.unread().1 {
            self.client.hang_up();
        }
    }

    /// Reads once, if the connection has a use for more bytes. Returns whether anything has
    /// changed.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        // Save the system call if the socket is known to be empty, or if the bytes could only wait
        // for a burst that has just begun.
        let may_wait = self.quick_until().is_some() && self.timers.leaving_since.is_none()
            || self.client.is_gathering() && self.has_emptied;
        if (may_wait || self.is_drained && self.inbox.is_dry())
            && (self.is_open() && self.outbox.blocked_since().is_none())
        {
            return Ok(false);
        }
        let (held, need) = match self.is_answered() && !self.client.is_gathering() {
            true => (self.held(), Need::Necessary),
            // Only the inbox counts, so that a blocked client's hang-up can be read within the
            // bytes that every connection may hold.
            false if self.client.is_blocked() => (self.inbox.held(), Need::Necessary),
            // The next requests can wait in the socket until those before them are answered.
            false => (self.held(), Need::Spare),
        };
        let open = self.is_open();
        // The end of the stream may come after the requests that follow a waiting command.
        let waits = self.client.is_blocked() || self.client.is_logging_in();
        let hides_end = waits && !self.inbox.is_dry();
        // Read into the backlog if the client takes no replies, or to find that end.
        self.reads_ahead = self.may_read_ahead() && (self.is_stalled() || hides_end);
        let silent = self.inbox.silent_since();
        // `None` means that no read was attempted.
        let filled = match self.intake {
            Intake::Closed if self.inbox.is_closed() => None,
            Intake::Closed => Some(self.inbox.discard(self.socket, cx)?),
            _ if self.reads_ahead => Some(self.inbox.read_ahead(self.socket, self.memory, cx)?),
            // The stream has ended, but closing the intake now would drop requests that still have
            // to be executed.
            _ if self.inbox.is_over()
                && (!self.retry_queue.is_empty() || self.client.burst_size().0 > 0) =>
            {
                None
            }
            // The client may have closed only its own direction: what it asked for is answered.
            _ if self.inbox.is_over() => {
                self.close_intake();
                return Ok(true);
            }
            // A long reply asks for memory first.
            Intake::Open if self.long_reply.is_some() => None,
            _ if self.transaction_starved => Some(FillResult::Starved),
            // Backpressure: the requests in the buffer have to be taken first.
            _ if !self.inbox.is_dry() => None,
            Intake::Open => Some(self.inbox.fill(self.socket, self.memory, held, need, cx)?),
            // A refusing connection reads however much memory its replies take, because the client
            // may read none of them until it has sent everything.
            Intake::Refusing => {
                let (held, need) = (self.inbox.held(), Need::Necessary);
                Some(self.inbox.fill(self.socket, self.memory, held, need, cx)?)
            }
        };
        if self.inbox.is_closed() {
            self.client.hang_up();
            if let Some(since) = silent {
                self.timers.departure.ended_after_silence(since, now());
            }
        }
        let (starved, full) = (
            matches!(filled, Some(FillResult::Starved)),
            matches!(filled, Some(FillResult::Full)),
        );
        self.inbox_starved = (starved || full) && !self.reads_ahead;
        (self.backlog_starved, self.backlog_full) =
            (starved && self.reads_ahead, full && self.reads_ahead);
        self.is_drained = matches!(filled, Some(FillResult::Nothing)) && !self.reads_ahead;
        let has_read = matches!(filled, Some(FillResult::Bytes(_) | FillResult::Nothing));
        if !has_read {
            self.inbox.forget_silence();
        }
        // While the server does not read for the parser, an incomplete request is not the client's
        // fault.
        if !has_read || self.reads_ahead {
            self.timers.last_read_pause = now();
        }
        match filled {
            Some(FillResult::Bytes(bytes)) => {
                self.has_emptied = self.inbox.has_emptied();
                if bytes > 0 {
                    self.timers.last_active = now();
                    self.timers.departure = Departure::new(self.timers.last_active);
                }
                if self.inbox.incomplete_since().is_none()
                    && self.is_idle()
                    && !self.client.is_gathering()
                {
                    self.arrived_requests = 0;
                }
                // For `INFO`. `note_buffers` takes the bytes of requests and those of replies.
                let stats = &self.port.instruments.stats;
                stats.tick(self.timers.last_active);
                stats.received.add(bytes as u64);
                stats.note_buffers([self.inbox.held() + self.inbox.backlog(), 0]);
                // Each KiB counts as one unit of the work that the task may do before it yields.
                self.turn = self.turn.saturating_sub(bytes >> 10);
                // A client that is still sending counts as making progress. The backlog has a
                // limit, so that does not excuse it forever.
                if self.inbox.backlog() > 0 {
                    self.outbox.moved(bytes);
                }
                Ok(true)
            }
            // The server keeps the client from finishing its pipeline, so the client is not slow.
            Some(FillResult::Starved | FillResult::Full) if self.reads_ahead => {
                self.outbox.restart_progress_timer();
                Ok(false)
            }
            // Nothing is under way that would give memory back.
            Some(FillResult::Full) if open && self.is_answered() && !self.client.is_gathering() => {
                self.enlarge(held);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Enters [`Intake::Refusing`]: each request that has not begun gets an error with this reason.
    pub(super) fn refuse(&mut self, why: impl Display) {
        self.refusal = Reply::error(format_args!("not executed: {why}"));
        self.intake = Intake::Refusing;
        self.refused = self.retry_queue.clear() as u64;
        self.inbox.skip_requests();
        self.outbox.restart_progress_timer();
    }

    /// Enters [`Intake::Closed`], and drops the requests that have not begun.
    pub(super) fn close_intake(&mut self) {
        self.intake = Intake::Closed;
        self.retry_queue.clear();
        self.inbox.clear();
    }
}
