//! The decisions about a connection that depend on time: whether its client is too slow, idle or
//! gone, and when to close it because the server stops, is cut off from the cluster or has stalled.
//! Before the task sleeps, [`ConnectionTask::poll`] checks the timers and sets the alarm.
//!
//! A *stall of the server* is a time in which its whole process [stood
//! still](crate::redis::stalls). A connection that has lasted through a long one is *stale*.
//! [`STALL`], [`STALL_FULL`] and `is_stalled` are about something else: a client that takes no
//! replies. A *leaving* connection is one that is to end, and a *stream* is the client's TCP
//! stream.
//!
//! # Closing a connection that is in use
//!
//! A client that loses its connection sends its last pipeline again, whole. The protocol does not
//! say where a pipeline ends, but a client that waits for a reply sends nothing. So a connection
//! that is to end holds its last replies back until the client has been silent for [`QUIET`]. Then
//! it takes no further request, and sends them and the end of the stream. What the client sends
//! next is not executed, so it can be sent again.
//!
//! A client that sends without waiting is never silent. It sends again only what has no reply, so
//! after [`STREAMING`] its connection ends between two requests. A pipeline that takes longer than
//! [`REFUSE`] gets an error for each remaining command, on which clients do not send it again.

use super::departure::{self, Departure};
use super::{ConnectionTask, Intake};
use bytes::Bytes;
use kv_redis::table::{self, Action, Control};
use std::task::Context;
use std::time::Duration;
use world::clock::{Alarm, Instant, now};
use world::net::socket::READ_BYTES;
use world::net::{FLOOR, Limited};

/// How often a connection that is not idle is checked.
const CHECK: Duration = Duration::from_secs(1);
/// How often a connection that is to end is checked.
const CHECK_LEAVING: Duration = Duration::from_millis(50);

/// A client that has taken no reply for this time may be sending its whole pipeline first.
const STALL: Duration = Duration::from_millis(20);
/// If a client has taken no reply for this time and its backlog is full, its remaining requests are
/// refused. This is less than the 5 s after which common clients give up.
const STALL_FULL: Duration = Duration::from_secs(3);

/// A client is disconnected if its replies make no progress, or its long request stays incomplete,
/// for this time.
const SLOW: Duration = Duration::from_secs(20);
/// Replaces [`SLOW`] while others wait for the connection's memory.
const SLOW_CONTENDED: Duration = Duration::from_secs(5);
/// The least time that a client gets to complete a request after the server resumes reading.
const GRACE: Duration = Duration::from_secs(2);

/// Bytes of requests that a blocked client may keep even if others need memory.
const BLOCKED_BYTES: usize = READ_BYTES;

/// Silence after which a connection that does not read asks whether it was reset.
const UNREAD: Duration = Duration::from_millis(50);

/// A client that has heard nothing for this time may have given up on a pop. This is less than the
/// shortest default timeout of a common client, which is 250 ms.
const SLOW_POP: Duration = Duration::from_millis(200);

/// Silence after which a client is taken to have sent all of its pipeline.
const QUIET: Duration = Duration::from_millis(250);
/// Bytes of the last replies that a leaving connection holds back until its client is silent.
const HELD_BACK: usize = 64 << 10;
/// Time after a stop from which a connection ends as soon as it has caught up with its client.
const STREAMING: Duration = Duration::from_secs(1);
/// Time after a stop from which requests are refused.
const REFUSE: Duration = Duration::from_secs(3);
/// Time after a stop from which requests are not answered.
const CUT: Duration = Duration::from_secs(6);

const STOOD_STILL: &str = "the server has stood still, and the request may be old";

/// The result of [`ConnectionTask::check_timers`].
pub(super) enum Verdict {
    Continue,
    /// The intake has changed, or a request was refused, so the connection must be polled again.
    Changed,
    /// The connection ends at once, because it has met this limit.
    Close(Limited),
}

/// The moments from which a connection's time limits count, and the alarm that wakes its task.
pub(super) struct ConnectionTimers {
    /// Since when the connection is to end. `None` in normal operation.
    pub(super) leaving_since: Option<Instant>,
    /// Why the connection is to end, for the error of the requests that it refuses.
    reason: &'static str,
    /// When bytes were last read or written.
    pub(super) last_active: Instant,
    /// When the server last chose not to read for the parser. See [`GRACE`].
    pub(super) last_read_pause: Instant,
    /// Since when an open transaction, or watched keys, have taken memory of the budget.
    pub(super) hoarding_since: Option<Instant>,
    /// Since when the connection has held more than [`BLOCKED_BYTES`], counted from a moment at
    /// which it was blocked. Further blocking commands of a pipeline do not restart this time.
    blocked_with_memory: Option<Instant>,
    pub(super) departure: Departure,
    /// The number of the server's long stalls before the connection was made.
    stalls: u64,
    /// The server has had a long stall since the connection was made.
    pub(super) is_stale: bool,
    alarm: Alarm,
}

impl ConnectionTimers {
    pub(super) fn new(stalls: u64) -> ConnectionTimers {
        ConnectionTimers {
            leaving_since: None,
            reason: "",
            last_active: now(),
            last_read_pause: now(),
            hoarding_since: None,
            blocked_with_memory: None,
            departure: Departure::new(now()),
            stalls,
            is_stale: false,
            alarm: Alarm::default(),
        }
    }

    /// Records that the connection is to end, and why.
    pub(super) fn leave(&mut self, reason: &'static str) {
        (self.leaving_since, self.reason) = (Some(now()), reason);
    }

    /// Has the task woken at `due`, or before.
    pub(super) fn wake_by(&mut self, due: Instant, cx: &mut Context<'_>) {
        if self.alarm.poll_by(due, cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }
}

/// Whether a condition that began at `since` has lasted for `time`. False if it does not hold.
fn has_lasted(since: Option<Instant>, time: Duration) -> bool {
    since.is_some_and(|since| since.elapsed() >= time)
}

impl ConnectionTask<'_> {
    /// Whether the client takes no replies, perhaps because it is still sending.
    pub(super) fn is_stalled(&self) -> bool {
        has_lasted(self.outbox.blocked_since(), STALL)
    }

    /// Whether the client has reset the connection without a read having shown it. That happens if
    /// the reset follows requests that wait for a long command, or follows the end of the stream.
    pub(super) fn is_reset(&self) -> bool {
        // A socket that was reset has no peer address any more.
        !self.is_drained
            && self.is_under_way()
            && self.timers.last_active.elapsed() >= UNREAD
            && (self.socket.socket()).is_some_and(|socket| socket.peer_addr().is_err())
    }

    /// Whether the client has given up on a command that is under way. The command is then aborted
    /// unless it has committed, so that it does not take effect beside the client's retry.
    pub(super) fn has_left(&mut self) -> bool {
        let is_closed = self.inbox.is_closed();
        let is_waiting = self.is_under_way() && !self.client.is_blocked();
        if !is_waiting || !is_closed && !self.timers.departure.is_due(now()) {
            return false;
        }
        let (unread, has_ended) = self.socket.unread();
        let (has_ended, closing) = (has_ended || is_closed, self.socket.closing_bytes());
        let has_left = self
            .timers
            .departure
            .has_left(unread, has_ended, closing, now());
        if has_left {
            world::mark!("connection: its client has given up on a command");
        }
        has_left
    }

    /// Whether the client has ended its stream after a wait, or during a stall of the server. It
    /// then gets no reply to a pop, whose elements go back. So no element is lost even if the
    /// client has only half-closed its connection, and a short wait is evidence enough.
    pub(super) fn has_given_up(&mut self) -> bool {
        let has_waited = self.timers.departure.has_waited()
            || self.timers.is_stale
            || self.timers.last_active.elapsed() >= SLOW_POP
            || self.port.shared.stalls.is_recent()
            || (self.inbox.silent_since())
                .is_some_and(|since| since.elapsed() >= departure::WAITING_AFTER);
        // `unread().1` says whether the end of the stream follows the unread bytes.
        has_waited && (self.inbox.is_closed() || self.socket.unread().1)
    }

    /// Makes a connection leave if it has lasted through a long stall of the server. A subscriber
    /// would miss messages, so it stays until it sends a write. `is_woken` says that the caller has
    /// been notified of such a stall.
    pub(super) fn note_stalls(&mut self, is_woken: bool) {
        self.timers.is_stale = is_woken || self.port.shared.stalls.long() != self.timers.stalls;
        if self.timers.is_stale && !self.client.is_subscriber() {
            self.leave_stale();
        }
    }

    fn leave_stale(&mut self) {
        if self.timers.leaving_since.is_none() {
            self.timers.leave(STOOD_STILL);
            // Requests may have arrived of which the runtime has not heard yet.
            self.inbox.forget_silence();
            self.client.end_waits();
        }
    }

    /// Refuses a request that may write, and all later ones, if it may have waited through a long
    /// stall. Its client may have given it up, although the end of the stream has not arrived.
    pub(super) fn refuse_if_stale(&mut self, request: &[Bytes]) {
        let may_write = |row: &table::Command| {
            row.has("write")
                || row.has("may_replicate")
                || matches!(
                    row.action,
                    Action::Script(..) | Action::Remote(_) | Action::Control(Control::Exec)
                )
        };
        let subscribes = |row: &table::Command| row.name.ends_with("subscribe");
        if self.timers.is_stale
            && self.is_open()
            && table::named(request).is_some_and(|row| may_write(row) && !subscribes(row))
        {
            world::mark!("connection: a write is refused after a stall");
            self.leave_stale();
            self.refuse(STOOD_STILL);
        }
    }

    /// How many bytes at the end of the outbox must not be sent yet, because the connection is
    /// leaving and they may complete the replies to a pipeline.
    pub(super) fn bytes_to_hold_back(&self) -> usize {
        let last = self.inbox.is_dry() && self.long_reply.is_none() && !self.inbox_starved;
        match self.is_leaving() && last && self.is_between_requests() {
            true => HELD_BACK,
            false => 0,
        }
    }

    /// Whether the connection is to end, and still takes requests.
    fn is_leaving(&self) -> bool {
        match self.intake {
            Intake::Open => self.timers.leaving_since.is_some(),
            Intake::Refusing => true,
            Intake::Closed => false,
        }
    }

    /// Whether the client could be at the end of a pipeline.
    fn is_between_requests(&self) -> bool {
        let open = matches!(self.intake, Intake::Open) && self.client.is_in_transaction();
        !open && self.inbox.incomplete_since().is_none() && self.retry_queue.is_empty()
    }

    /// Checks all time limits, and acts on the first one that is exceeded.
    pub(super) fn check_timers(&mut self) -> Verdict {
        if self.is_leaving() && self.may_end() {
            self.close_intake();
            return Verdict::Changed;
        }
        if matches!(self.intake, Intake::Open) && has_lasted(self.timers.leaving_since, REFUSE) {
            self.refuse(self.timers.reason);
            return Verdict::Changed;
        }
        if matches!(self.intake, Intake::Open) && self.has_overflowed() {
            self.port.pressure.note(Limited::LongPipeline);
            let most = self.port.limits.large_memory >> 20;
            self.refuse(format_args!(
                "the pipeline is too long: a connection may send {most} MiB before it reads \
                 replies, and less while other clients take the memory"
            ));
            if self.client.is_blocked() {
                self.client.end_waits();
            }
            return Verdict::Changed;
        }
        // Without a backlog, the blocked command itself holds the memory, so only it has to fail.
        if self.is_open() && self.inbox.backlog() == 0 && self.keeps_others_waiting() {
            self.client.end_wait_with(self.port.context.no_memory());
            return Verdict::Changed;
        }
        let is_request_starved = self.is_open() && self.inbox_starved && self.is_answered();
        if is_request_starved && self.has_waited_for_memory() {
            self.refuse_for_lack_of_memory();
            return Verdict::Changed;
        }
        if self.is_stuck() {
            return Verdict::Close(Limited::Slow);
        }
        let timeout = self.idle_timeout().filter(|_| self.is_idle());
        match timeout.is_some_and(|timeout| self.timers.last_active.elapsed() >= timeout) {
            true => Verdict::Close(Limited::Idle),
            false => Verdict::Continue,
        }
    }

    /// Whether a connection that is to end takes no further request from now on.
    fn may_end(&self) -> bool {
        let quiet = has_lasted(self.inbox.silent_since(), QUIET);
        let streams = has_lasted(self.timers.leaving_since, STREAMING) && self.inbox.is_caught_up();
        has_lasted(self.timers.leaving_since, CUT)
            || match self.intake {
                // The burst may give requests back, and closing now would leave them unanswered.
                _ if self.client.has_sent_burst() => false,
                Intake::Open => (quiet || streams) && self.is_between_requests(),
                _ => quiet && self.refused == 0 && self.retry_queue.is_empty(),
            }
    }

    fn is_contended(&self) -> bool {
        self.memory.is_contended()
    }

    /// Whether the connection has waited for memory for so long that its client should get an
    /// error. A quarter of the timeout is left for the delay until the next check.
    pub(super) fn has_waited_for_memory(&self) -> bool {
        has_lasted(
            self.memory.waits_since(),
            self.port.context.timeout() * 3 / 4,
        )
    }

    /// Starts or stops the clock for a blocked client that holds memory. `bytes` is what its
    /// requests take, with the backlog.
    pub(super) fn note_blocked_bytes(&mut self, bytes: usize) {
        let since = &mut self.timers.blocked_with_memory;
        if bytes <= BLOCKED_BYTES {
            *since = None;
        } else if self.client.is_blocked() {
            since.get_or_insert_with(now);
        }
    }

    /// The time for which a blocked client may hold memory that others need. It also bounds the
    /// time between two checks of that client. So the memory is freed within half a timeout, before
    /// those who wait for it give up.
    fn blocked_memory_grace(&self) -> Duration {
        self.port.context.timeout() / 4
    }

    /// Whether a blocked client holds memory for which others wait.
    fn keeps_others_waiting(&self) -> bool {
        has_lasted(self.timers.blocked_with_memory, self.blocked_memory_grace())
            && self.client.is_blocked()
            && self.is_contended()
    }

    /// Whether the backlog has to be refused. Either the client reads nothing until it has sent
    /// more than the server can hold, or a backlog waits after a blocked command while memory is
    /// needed.
    fn has_overflowed(&self) -> bool {
        if self.client.is_blocked() && self.outbox.blocked_since().is_none() {
            // The client may be gone: the end of the stream can follow bytes that are not read,
            // even in the client's own socket.
            let is_in_the_way = has_lasted(self.timers.blocked_with_memory, STALL_FULL)
                && (self.backlog_full || self.memory.is_scarce());
            return self.backlog_starved && self.has_waited_for_memory()
                || self.inbox.backlog() > 0 && (is_in_the_way || self.keeps_others_waiting());
        }
        // A client that cannot send gives up as one that gets no reply does, and sends everything
        // again. A quarter of the timeout is left for the next check.
        let starved = has_lasted(
            Some(self.timers.last_active),
            self.port.context.timeout() * 3 / 4,
        );
        (self.backlog_full && has_lasted(self.outbox.blocked_since(), STALL_FULL))
            || (self.backlog_starved && starved)
    }

    /// Whether the client ties up memory for too long, because it does not read its replies, or
    /// does not finish a request or a transaction.
    fn is_stuck(&self) -> bool {
        let contended = self.is_contended();
        let limit = if contended { SLOW_CONTENDED } else { SLOW };
        let allowed = if contended { FLOOR } else { READ_BYTES };
        // A request has arrived only in part, and holds memory.
        let half = self.inbox.held() > allowed && has_lasted(self.inbox.incomplete_since(), limit);
        let hoards = contended && has_lasted(self.timers.hoarding_since, SLOW);
        let unfinished = (half || hoards) && self.timers.last_read_pause.elapsed() >= GRACE;
        // Messages and invalidations cannot be answered with an error, so the connection ends.
        let misses_pushes =
            self.long_reply.is_some() && has_lasted(self.memory.waits_since(), SLOW);
        unfinished || misses_pushes || has_lasted(self.outbox.unmoved_since(), limit)
    }

    /// Sets the alarm for the next check of the timers. A blocked connection that holds little
    /// memory gets no alarm, and an idle one only if it has an idle timeout.
    pub(super) fn set_alarm(&mut self, cx: &mut Context<'_>) {
        let stalls = self.outbox.blocked_since().map(|since| since + STALL);
        let due = if let Some(stalls) =
            stalls.filter(|_| self.may_read_ahead() && !self.reads_ahead)
        {
            stalls
        } else if self.is_leaving() {
            now() + CHECK_LEAVING
        } else if self.is_under_way() && !self.client.is_blocked() {
            // A connection that reads is woken by the end of the stream, so it need not poll
            // for that. Thousands of connections may be waiting like this.
            match self.is_drained && self.inbox.silent_since().is_some() && self.outbox.is_empty() {
                true => now() + SLOW_CONTENDED,
                false => now() + departure::CHECK_INTERVAL,
            }
        } else if self.timers.blocked_with_memory.is_some() {
            now() + CHECK.min(self.blocked_memory_grace())
        } else if self.client.is_blocked() && self.is_drained && self.outbox.is_empty() {
            return;
        } else if !self.is_idle() || self.inbox_starved || self.held() > FLOOR {
            now() + CHECK
        } else {
            let timeout = self.idle_timeout();
            let Some(due) = timeout.and_then(|time| self.timers.last_active.checked_add(time))
            else {
                return;
            };
            due
        };
        self.timers.wake_by(due, cx);
    }
}
