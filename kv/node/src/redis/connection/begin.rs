//! When a connection begins a request, and what that waits for.

use super::intake::Intake;
use super::pending::Work;
use super::retry_queue::Request;
use super::{COMMAND_BYTES, ConnectionTask};
use crate::redis::client_state::{ClientState, Completion, Dispatched, Phase, SHORT};
use crate::redis::command_context::PriorAttempt;
use crate::redis::pubsub::Announced;
use bytes::Bytes;
use kv_thresholds::Threshold;
use std::task::Context;
use world::clock::now;
use world::net::FLOOR;

impl ConnectionTask<'_> {
    /// Whether another command may be begun. One at a time always may, whatever others hold, unless
    /// it adds to a transaction.
    fn has_room(&mut self, cx: &mut Context<'_>) -> bool {
        // A burst asks for its own memory.
        if self.session.is_gathering() {
            return true;
        }
        let may =
            self.next.is_none() && self.phase != Phase::Alone && !self.session.has_sent_burst();
        (may && self.sizes.len() < Threshold::PendingCommands.get() && self.takes_reply())
            && match self.is_answered() {
                true => self.session.held() <= FLOOR || self.transaction_may_grow(cx),
                false => self.memory.try_hold(self.held() + COMMAND_BYTES),
            }
    }

    /// Asks for the memory of the next queued command, which can be many times that of its request.
    /// The limit of a connection is judged at the next read.
    fn transaction_may_grow(&mut self, cx: &mut Context<'_>) -> bool {
        let granted = self.memory.poll_hold(self.held(), COMMAND_BYTES, cx);
        self.transaction_starved = granted.is_pending();
        granted.is_ready()
    }

    /// Begins the commands that have arrived, as far as their order allows. Returns whether there
    /// were any.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>) -> bool {
        let mut began = false;
        self.transaction_starved = false;
        if !self.is_under_way() {
            self.phase = Phase::Any;
            if let Some((phase, command)) = self.next.take() {
                self.push(phase, command);
                began = true;
            }
        }
        while self.turn > 0
            && let Some(request) = self.next_request(cx)
        {
            (self.turn, began) = (self.turn - 1, true);
            let Some(request) = self.gather(request) else {
                continue;
            };
            if let Ok(words) = &request.words {
                self.refuse_if_stale(words);
            }
            match (request.words, &self.intake) {
                (Ok(words), Intake::Open) => {
                    self.begin_one(words, request.announced, request.tried)
                }
                (Ok(_), _) => self.refused += 1,
                (Err(error), Intake::Open) if request.is_too_large => {
                    if let Dispatched::Now(done) = self.session.refuse(error) {
                        self.push_done(done);
                    }
                }
                (Err(_), _) if request.is_too_large => self.refused += 1,
                (Err(error), Intake::Open) => {
                    self.close_intake();
                    self.push_done(Completion::reply(error));
                }
                (Err(_), _) => self.close_intake(),
            }
        }
        self.look_ahead();
        began
    }

    /// The next request, if it may be begun now.
    fn next_request(&mut self, cx: &mut Context<'_>) -> Option<Request> {
        let open = match self.intake {
            Intake::Closed => return None,
            Intake::Refusing => false,
            Intake::Open => true,
        };
        // Without bytes the parser is asked anyway: it finds that the connection must read.
        let arrived = !self.ahead.is_empty() || self.inbox.has_bytes();
        if open && arrived && !self.has_room(cx) {
            return None;
        }
        if let Some(first) = self.ahead.first() {
            return match open && self.is_early(first) {
                true => None,
                false => self.ahead.pop(),
            };
        }
        let request = self.parse()?;
        if open && self.is_early(&request) {
            self.ahead.push(request, &self.session);
            return None;
        }
        Some(request)
    }

    /// Whether a request must wait before it is begun.
    fn is_early(&self, request: &Request) -> bool {
        request.words.as_ref().is_ok_and(|words| {
            self.hearing.is_some() && ClientState::needs_users(words)
                || self.is_under_way() && ClientState::changes_replies(words)
        })
    }

    fn begin_one(
        &mut self,
        request: Vec<Bytes>,
        announced: Option<Announced>,
        tried: Option<PriorAttempt>,
    ) {
        let argument = |argument: &Bytes| argument.len() + size_of::<Bytes>();
        let size = COMMAND_BYTES + request.iter().map(argument).sum::<usize>();
        let held = self.session.held();
        self.session.keep_waiting(self.last_sign_of_life());
        self.session.is_pipelined = self.arrived > 1;
        let begun = self.session.begin(request, announced, tried);
        // A transaction takes its memory along.
        let size = size + held.saturating_sub(self.session.held());
        match begun {
            Dispatched::Now(done) => self.push_done(done),
            Dispatched::Quit(done) => {
                self.close_intake();
                self.push_done(done);
            }
            Dispatched::Later(phase, command) => self.queue(phase, Work::Future(command), size),
            Dispatched::Write(write) => {
                self.queue(self.session.phase_of(&write.ops), Work::Write(write), size)
            }
            Dispatched::Read(read, tried) => self.queue(Phase::Read, Work::Read(read, tried), size),
            Dispatched::Script(script) => self.queue(Phase::Script, Work::Script(script), size),
        }
        let hoards = self.session.held() > FLOOR;
        self.watch.hoards = hoards.then(|| self.watch.hoards.unwrap_or_else(now));
    }

    /// Lets a command of `size` bytes run, now or when those before it have ended.
    fn queue(&mut self, phase: Phase, command: Work, size: usize) {
        let goes = self.phase.goes_with(phase) || !self.is_under_way();
        // The replies to the scripts of a pipeline come together, and have to be kept.
        let is_piped_script = matches!(command, Work::Script(_)) && !self.sizes.is_empty();
        self.count(size + if is_piped_script { SHORT } else { 0 });
        match goes {
            true => self.push(phase, command),
            false => self.next = Some((phase, command)),
        }
    }

    fn count(&mut self, size: usize) {
        self.pending_bytes += size;
        self.sizes.push_back(size);
    }

    fn push(&mut self, phase: Phase, command: Work) {
        self.phase = phase;
        self.pending.push(command, &self.session);
    }

    pub(super) fn push_done(&mut self, mut done: Completion) {
        if self.sizes.is_empty() && self.takes_reply() {
            return self.finish(done, now());
        }
        done.charge(self.session.account());
        self.count(COMMAND_BYTES);
        self.pending.push(Work::Ready(done), &self.session);
    }
}
