//! The stage between parsing and executing: decides when the next request may begin, and offers it
//! to the burst or has [`ClientState`] dispatch it. Backpressure applies here: a request waits
//! while too many commands are under way, the outbox is full, or memory is short.

use super::intake::Intake;
use super::pending::Work;
use super::retry_queue::Request;
use super::{COMMAND_BYTES, ConnectionTask};
use crate::redis::client_state::{ClientState, Completion, Dispatched, Phase, SHORT_REPLY};
use crate::redis::command_context::PriorAttempt;
use crate::redis::pubsub::Announced;
use bytes::Bytes;
use kv_thresholds::Threshold;
use std::task::Context;
use world::clock::now;
use world::net::FLOOR;

impl ConnectionTask<'_> {
    /// Whether another command may begin. If all earlier commands are answered, it needs no memory
    /// from the budget, so every connection makes progress. Only a growing transaction has to wait
    /// for memory even then.
    fn may_begin(&mut self, cx: &mut Context<'_>) -> bool {
        // A burst is open for further requests, and asks for its own memory.
        if self.client.is_gathering() {
            return true;
        }
        let is_free =
            self.deferred.is_none() && self.phase != Phase::Alone && !self.client.has_sent_burst();
        (is_free
            && self.command_sizes.len() < Threshold::PendingCommands.get()
            && self.takes_reply())
            && match self.is_answered() {
                true => self.client.held() <= FLOOR || self.transaction_may_grow(cx),
                false => self.memory.try_hold(self.held() + COMMAND_BYTES),
            }
    }

    /// Asks for the memory of the next queued command, which can be many times that of its request.
    /// Returns false while it has to wait. The limit of the connection is enforced at the next
    /// read.
    fn transaction_may_grow(&mut self, cx: &mut Context<'_>) -> bool {
        let granted = self.memory.poll_hold(self.held(), COMMAND_BYTES, cx);
        self.transaction_starved = granted.is_pending();
        granted.is_ready()
    }

    /// Begins the requests that have arrived, as far as their order allows. Returns whether it has
    /// taken any.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>) -> bool {
        let mut began = false;
        self.transaction_starved = false;
        // The last phase is over, so the deferred command can start the next one.
        if !self.is_under_way() {
            self.phase = Phase::Any;
            if let Some((phase, command)) = self.deferred.take() {
                self.push(phase, command);
                began = true;
            }
        }
        while self.turn > 0
            && let Some(request) = self.next_request(cx)
        {
            (self.turn, began) = (self.turn - 1, true);
            self.client.is_lone = self.arrived_requests == 1 && !self.inbox.has_bytes();
            let Some(request) = self.offer_to_burst(request) else {
                continue;
            };
            if let Ok(words) = &request.words {
                self.refuse_if_stale(words);
            }
            match (request.words, &self.intake) {
                (Ok(words), Intake::Open) => {
                    self.begin_one(words, request.announced, request.prior_attempt)
                }
                (Ok(_), _) => self.refused += 1,
                // The parser skips a request that is too large, so the connection can go on.
                (Err(error), Intake::Open) if request.is_too_large => {
                    if request.is_watch {
                        self.client.refuse_watch();
                    }
                    if let Dispatched::Now(completion) = self.client.refuse(error) {
                        self.push_completion(completion);
                    }
                }
                (Err(_), _) if request.is_too_large => self.refused += 1,
                // After any other protocol error, nobody knows where the next request begins.
                (Err(error), Intake::Open) => {
                    self.close_intake();
                    self.push_completion(Completion::reply(error));
                }
                (Err(_), _) => self.close_intake(),
            }
        }
        self.parse_ahead();
        began
    }

    /// The next request, if it may be begun now.
    fn next_request(&mut self, cx: &mut Context<'_>) -> Option<Request> {
        let open = match self.intake {
            Intake::Closed => return None,
            Intake::Refusing => false,
            Intake::Open => true,
        };
        // If no bytes have arrived, the parser is called even without room: it marks the inbox as
        // dry (without a complete request), which makes the connection read.
        let arrived = !self.retry_queue.is_empty() || self.inbox.has_bytes();
        if open && arrived && !self.may_begin(cx) {
            return None;
        }
        if let Some(first) = self.retry_queue.first() {
            return match open && self.must_wait(first) {
                true => None,
                false => self.retry_queue.pop(),
            };
        }
        let request = self.parse()?;
        if open && self.must_wait(&request) {
            self.retry_queue.push(request, &self.client);
            return None;
        }
        Some(request)
    }

    /// Whether a request must wait before it begins: until the server knows the users, or, if it
    /// changes how replies are sent, until the earlier commands have ended.
    fn must_wait(&self, request: &Request) -> bool {
        request.words.as_ref().is_ok_and(|words| {
            self.users_wait.is_some() && ClientState::needs_users(words)
                || self.is_under_way() && ClientState::changes_replies(words)
        })
    }

    /// Dispatches a request that has not joined a burst, and queues its reply or its work.
    fn begin_one(
        &mut self,
        request: Vec<Bytes>,
        announced: Option<Announced>,
        prior_attempt: Option<PriorAttempt>,
    ) {
        let argument = |argument: &Bytes| argument.len() + size_of::<Bytes>();
        let size = COMMAND_BYTES + request.iter().map(argument).sum::<usize>();
        let held = self.client.held();
        // An `EXEC` gets more time while withheld replies keep its client from giving up.
        self.client.keep_waiting(self.kept_waiting_until());
        self.client.is_pipelined = self.arrived_requests > 1;
        let dispatched = self.client.begin(request, announced, prior_attempt);
        // `EXEC` takes the transaction out of the client state, so its memory counts here now.
        let size = size + held.saturating_sub(self.client.held());
        match dispatched {
            Dispatched::Now(completion) => self.push_completion(completion),
            Dispatched::Quit(completion) => {
                self.close_intake();
                self.push_completion(completion);
            }
            Dispatched::Later(phase, command) => self.queue(phase, Work::Future(command), size),
            Dispatched::Write(write) => {
                self.queue(self.client.phase_of(&write.ops), Work::Write(write), size)
            }
            Dispatched::Read(read, prior_attempt) => self.queue(
                self.client.read_phase(),
                Work::Read(read, prior_attempt),
                size,
            ),
            Dispatched::Script(script) => self.queue(Phase::Script, Work::Script(script), size),
        }
        // The timers end a connection whose transaction or `WATCH`ed keys hold contended memory for
        // too long.
        let hoards = self.client.held() > FLOOR;
        self.timers.hoarding_since = hoards.then(|| self.timers.hoarding_since.unwrap_or_else(now));
    }

    /// Lets a command that holds `size` bytes run now if its phase allows, or else defers it until
    /// the earlier commands have ended.
    fn queue(&mut self, phase: Phase, command: Work, size: usize) {
        let may_run = self.phase.goes_with(phase) || !self.is_under_way();
        // The replies to pipelined scripts arrive together, and cannot be dropped and made again
        // like those of reads. So memory is counted for them in advance.
        let is_piped_script = matches!(command, Work::Script(_)) && !self.command_sizes.is_empty();
        self.count(size + if is_piped_script { SHORT_REPLY } else { 0 });
        match may_run {
            true => self.push(phase, command),
            false => self.deferred = Some((phase, command)),
        }
    }

    /// Counts the memory of one more command, until its reply is collected.
    fn count(&mut self, size: usize) {
        self.pending_bytes += size;
        self.command_sizes.push_back(size);
    }

    /// Adds a command to those under way, and enters its phase.
    fn push(&mut self, phase: Phase, command: Work) {
        self.phase = phase;
        self.pending.push(command, &self.client);
    }

    /// Queues a reply that is known already, after the replies of all earlier commands.
    pub(super) fn push_completion(&mut self, mut completion: Completion) {
        if self.command_sizes.is_empty() && self.takes_reply() {
            return self.finish(completion, now());
        }
        completion.charge(self.client.account());
        self.count(COMMAND_BYTES);
        self.pending.push(Work::Ready(completion), &self.client);
    }
}
