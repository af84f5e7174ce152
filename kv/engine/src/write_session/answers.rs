//! How a [`WriteSession`] handles each answer of a server: it settles the write, sends it again,
//! replaces it by a filler, or ends the session. The session's task calls these methods.
//!
//! A *filler* is a write that does nothing but use up a number. A *gap* is the server's refusal of
//! a write because an earlier number has not arrived. Each resending of all unanswered writes is a
//! new *epoch*, and an attempt is `current` if it was sent in the latest.

use super::{Attempt, Payload, WINDOW, WriteSession};
use crate::answer::{Answer, RouteError};
use crate::failure::Failure;
use crate::write_handle::WriteHandle;
use raft_api::Refusal;

/// Number of gaps in a row after which the session pauses before it sends again.
const QUICK_REPAIRS: u32 = 3;
/// Most writes in flight right after a gap.
const AFTER_A_GAP: usize = 8;

impl<T: WriteHandle<P::Done>, P: Payload> WriteSession<T, P> {
    /// Takes the answer to a request for a session that was sent in `epoch`. An error halts the
    /// session and is returned.
    pub fn opened(&mut self, epoch: u64, answer: Answer) -> Option<RouteError> {
        if self.session.is_some() {
            return None;
        }
        match answer {
            // An answer of an earlier epoch will do: no session was used yet.
            Answer::Session(id) => {
                self.session = Some(id);
                self.opening = false;
                self.failures = 0;
                self.resend = true;
                None
            }
            _ if epoch != self.epoch => None,
            // `true`: the attempt is of the current epoch.
            Answer::RouteError(error) => self.failed(true, error),
            other => {
                let what = format!("unexpected answer to Open: {other:?}");
                self.failed(true, RouteError::Unreadable(what))
            }
        }
    }

    /// Takes the answer to an attempt. An error that concerns the current epoch halts the session
    /// and is returned.
    pub fn answer(&mut self, attempt: Attempt, answer: Answer) -> Option<RouteError> {
        // The attempt belongs to an earlier session, or its number is settled already.
        if self.session != Some(attempt.session) || attempt.seq <= self.acked {
            return None;
        }
        let current = attempt.epoch == self.epoch;
        let at = (attempt.seq - self.acked - 1) as usize;
        let write = self.writes.get_mut(at)?;
        write.in_flight = write.in_flight.saturating_sub(1);
        if write.answered {
            return None;
        }
        let answer = match P::done(answer) {
            Ok(outcomes) => {
                self.written(at, outcomes, current);
                return None;
            }
            Err(answer) => answer,
        };
        match answer {
            Answer::Refused(refusal) => self.refused(at, refusal, current),
            // This answers an earlier attempt, when the number had other operations.
            Answer::Invalid(_) if !current && write.ops.is_empty() => None,
            Answer::Invalid(failure) => self.invalid(at, failure),
            // A write that stores nothing is never refused for a full disk. This answers an earlier
            // attempt, when the number had other operations.
            Answer::Full(reason) if !write.stores() => {
                self.failed(current, RouteError::Full(reason))
            }
            Answer::Full(reason) => {
                self.give_up(at, &reason);
                None
            }
            Answer::RouteError(error) => {
                if error.harmless() {
                    write.had_no_effect();
                } else {
                    write.in_doubt = true;
                }
                self.failed(current, error)
            }
            other => {
                write.in_doubt = true;
                let what = format!("unexpected answer to a write: {other:?}");
                self.failed(current, RouteError::Unreadable(what))
            }
        }
    }

    /// The server has executed the number of `writes[at]`. `current`: the attempt is of this epoch.
    fn written(&mut self, at: usize, outcomes: P::Done, current: bool) {
        if !current {
            world::mark!("client: a late answer to an earlier attempt settles a number");
        }
        let write = &mut self.writes[at];
        let result = match write.given_up.take() {
            // The filler was executed, so no copy of the write was or will be.
            Some(refusal) if P::did_nothing(&outcomes) => {
                if matches!(refusal, Failure::Full(_)) {
                    world::mark!("client: a write is given up, the disk is nearly full");
                }
                Err(refusal)
            }
            _ => Ok(outcomes),
        };
        write.finish(result);
        self.settle(at);
        self.failures = 0;
        self.gaps = 0;
        self.window = (self.window + 1).min(WINDOW as usize);
    }

    /// The server's session table has refused `writes[at]`.
    fn refused(&mut self, at: usize, refusal: Refusal, current: bool) -> Option<RouteError> {
        let write = &mut self.writes[at];
        match refusal {
            Refusal::SessionExpired => {
                world::mark!("client: told that its session expired");
                write.in_doubt = true;
                self.expire("the session expired before the answer came");
                None
            }
            Refusal::Gap(_) => {
                write.had_no_effect();
                self.gap(current)
            }
            // The server forgets a reply only after this client has acknowledged it, yet the reply
            // never came. One of the two is wrong, so the outcome is unknown.
            Refusal::Stale => {
                world::mark!("client: told that its number is stale");
                write.finish(Err(Failure::unknown("the server has forgotten the reply")));
                self.settle(at);
                None
            }
            Refusal::Window => {
                write.had_no_effect();
                self.failed(current, RouteError::Busy("the session's window is full"))
            }
            Refusal::Busy => {
                write.had_no_effect();
                self.failed(current, RouteError::Busy("the shard is busy"))
            }
            Refusal::Malformed => {
                let reason = "the server finds the write's number malformed";
                self.invalid(at, Failure::Invalid(reason.into()))
            }
        }
    }

    /// An earlier number has not arrived at the server, so all writes are sent again in order.
    fn gap(&mut self, current: bool) -> Option<RouteError> {
        if !current {
            return None;
        }
        self.gaps += 1;
        self.window = AFTER_A_GAP;
        if self.gaps <= QUICK_REPAIRS {
            world::mark!("client: a gap is repaired at once");
            self.new_epoch();
            return None;
        }
        let reason = "earlier writes of the session have not arrived yet";
        self.failed(true, RouteError::Busy(reason))
    }

    /// Halts the session, unless the failed attempt belongs to an earlier epoch.
    fn failed(&mut self, current: bool, error: RouteError) -> Option<RouteError> {
        if !current {
            return None;
        }
        self.halt();
        Some(error)
    }

    /// The server refuses the request itself. That consumes nothing, so a filler uses the number.
    /// If even the filler is refused, the session cannot continue.
    fn invalid(&mut self, at: usize, failure: Failure) -> Option<RouteError> {
        let write = &mut self.writes[at];
        if write.ops.is_empty() {
            self.expire(&failure.to_string());
            return None;
        }
        // Another attempt may be executed: at a newer server, or after the level has risen. So may
        // a late copy of the one that was too new.
        if write.in_doubt || write.in_flight > 0 || matches!(failure, Failure::TooNew(_)) {
            write.give_up(failure);
        } else {
            write.finish(Err(failure));
            write.make_filler();
        }
        // Writes sent after it meet a gap. When no caller waits, the next write sends the filler
        // along.
        self.new_epoch();
        None
    }

    /// The disk is nearly full. Gives up this write and every later one that stores something.
    fn give_up(&mut self, at: usize, reason: &str) {
        for write in self.writes.range_mut(at..) {
            if !write.answered && write.stores() {
                write.give_up(Failure::Full(reason.to_owned()));
            }
        }
        // Writes sent after it meet a gap.
        self.new_epoch();
    }

    /// Marks a number answered, and advances `acked` over all that are.
    fn settle(&mut self, at: usize) {
        self.writes[at].answered = true;
        while self.writes.front().is_some_and(|write| write.answered) {
            if let Some(write) = self.writes.pop_front() {
                self.bytes -= write.bytes;
            }
            self.acked += 1;
        }
    }
}
