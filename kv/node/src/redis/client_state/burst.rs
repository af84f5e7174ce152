//! Builds a [burst](kv_engine::Burst) from the requests that have arrived together, and turns its
//! results into replies. This is the fast path beside [`ClientState::begin`], and the connection
//! tries it first. What all the requests depend on is looked up once: rights, clocks, and whether
//! anybody monitors, tracks or subscribes.
//!
//! A burst takes only commands that need nothing but execution and a reply. Any other request is
//! turned away without a reply, even a wrong one, and is left to [`ClientState::begin`].
//!
//! Scripts on contended keys, and the writes beside them, are [executed as jobs](super::contended).

use super::contended::{OpenJobs, SentJobs};
use super::dispatch::ParseContext;
use super::login::check_command;
use super::requests::{Requests, Unexecuted};
use super::{ClientState, SPACED_REPLIES, TINY_REPLY};
use crate::access;
use crate::redis::command_context::{CommandContext, Kind, PriorAttempt};
use crate::redis::scripts::Task;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::pops::Pop;
use kv_engine::route::RetryReason;
use kv_engine::{BurstResult, BurstResults, JoinResult, SentBurst};
use kv_redis::blocking::Blocking;
use kv_redis::table::{self, Action, Command, Control, InTransaction};
use kv_redis::{Reply, Words};
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::vec::IntoIter;
use world::clock::{Instant, now};
use world::random::random_u64;
use world::rng::Rng;
use world::sync::lock;

static OK: LazyLock<Reply> = LazyLock::new(Reply::ok);
static QUEUED: LazyLock<Reply> = LazyLock::new(|| Reply::Simple("QUEUED".into()));

/// The capacity for pops that an idle connection keeps.
const IDLE_POPS: usize = 4;

/// A connection's burst. There is at most one at a time, and its allocations are reused.
pub(super) struct Burst {
    /// The context that all commands of the burst share.
    context: CommandContext,
    /// The context for scripts on the cluster port, which may reach any group.
    relay: Option<Box<CommandContext>>,
    /// Draws the random seeds of scripts, so that one system call is enough for all.
    seeds: Option<Rng>,
    state: State,
    began: Instant,
    requests: Requests,
    /// How many of the requests the engine's burst has. Any others belong to a transaction whose
    /// `EXEC` has not joined.
    joined: usize,
    /// The pops among the requests, each with its index in `requests`.
    pops: VecDeque<(usize, Pop)>,
}

#[allow(
    clippy::large_enum_variant,
    reason = "a box would cost each burst an allocation"
)]
enum State {
    Idle,
    Open(OpenBurst),
    Sent(SentBurst),
    Contended(SentJobs),
}

/// The results of the first requests of a burst, in their order.
pub(in crate::redis) enum Results {
    Shared(BurstResults),
    Contended(IntoIter<BurstResult>),
}

impl Iterator for Results {
    type Item = BurstResult;

    fn next(&mut self) -> Option<BurstResult> {
        match self {
            Results::Shared(results) => results.next(),
            Results::Contended(results) => results.next(),
        }
    }
}

/// A burst that takes further requests.
struct OpenBurst {
    burst: kv_engine::Burst,
    /// The commands, if the keys of the first are contended. `burst` then stays empty.
    jobs: OpenJobs,
    parse_context: ParseContext,
    /// The operations since a `MULTI`. They join as one atomic write at `EXEC`.
    queued: Option<Vec<Op>>,
}

impl Burst {
    /// `context` must have the connection's timeouts and in-doubt writes.
    pub(super) fn new(context: CommandContext) -> Burst {
        Burst {
            context,
            relay: None,
            seeds: None,
            state: State::Idle,
            began: now(),
            requests: Requests::default(),
            joined: 0,
            pops: VecDeque::new(),
        }
    }

    /// Ends the burst, and returns the requests from index `first` on, which have no reply. Those
    /// up to `last` were tried, and get the retry reason. `long_reply_bytes` is the size of the
    /// reply, if that was the reason.
    fn end(
        &mut self,
        first: usize,
        last: usize,
        reason: Option<RetryReason>,
        long_reply_bytes: Option<usize>,
    ) -> Vec<Unexecuted> {
        let began = self.began;
        let unexecuted = self.requests.split_off(first, |index| {
            let reason = reason.filter(|_| index <= last);
            Some(PriorAttempt {
                began,
                retry_reason: reason,
                long_reply_bytes,
            })
        });
        self.requests.clear();
        self.pops.clear();
        self.pops.shrink_to(IDLE_POPS);
        (self.state, self.joined, self.relay) = (State::Idle, 0, None);
        unexecuted
    }
}

impl ClientState {
    /// Whether a burst is open, and takes further requests.
    pub(in crate::redis) fn is_gathering(&self) -> bool {
        matches!(self.burst.state, State::Open(_))
    }

    /// Whether a burst is under way.
    pub(in crate::redis) fn has_sent_burst(&self) -> bool {
        matches!(self.burst.state, State::Sent(_) | State::Contended(_))
    }

    /// When the burst that is under way was opened. `None` if none is under way.
    pub(in crate::redis) fn burst_began(&self) -> Option<Instant> {
        self.has_sent_burst().then_some(self.burst.began)
    }

    /// The number of requests in the burst, and the bytes of their words.
    pub(in crate::redis) fn burst_size(&self) -> (usize, usize) {
        (self.burst.requests.len(), self.burst.requests.bytes)
    }

    /// The number of scripts in the open burst, whose replies will need memory.
    pub(in crate::redis) fn gathered_scripts(&self) -> usize {
        match &self.burst.state {
            State::Open(open) => open.burst.scripts() + open.jobs.scripts(),
            _ => 0,
        }
    }

    /// The number of replies before that of `EXEC`, if a burst that begins with `MULTI` is under
    /// way on the proxy port. Otherwise 0.
    pub(in crate::redis) fn known_replies(&self) -> usize {
        match self.has_sent_burst() && self.port.kind == Kind::Proxy {
            true => self.burst.requests.last_from(0),
            false => 0,
        }
    }

    /// Offers a request to the burst, and opens one if necessary. If the request joins, its words
    /// are moved out of `request`. No command may be under way.
    pub(in crate::redis) fn join(&mut self, request: &mut Vec<Bytes>) -> JoinResult {
        let may_join = |command: &&Command| {
            matches!(
                command.action,
                Action::Parse(_)
                    | Action::Script(..)
                    | Action::Control(Control::Multi | Control::Exec)
            ) && command.takes(request.len())
        };
        let Some(command) = table::named(request).filter(may_join) else {
            return JoinResult::No;
        };
        let bytes: usize = request
            .iter()
            .map(|word| word.len() + size_of::<Bytes>())
            .sum();
        if bytes > Threshold::RunBytes.get() || !self.is_gathering() && !self.open_burst() {
            return JoinResult::No;
        } else if self.burst_size().0 >= Threshold::PendingCommands.get() {
            return JoinResult::Next;
        }
        let joined = self
            .add_to_burst(command, request)
            .unwrap_or(JoinResult::No);
        if joined == JoinResult::Yes {
            let Burst {
                requests,
                state,
                joined,
                ..
            } = &mut self.burst;
            requests.push(command, request, bytes);
            if matches!(state, State::Open(OpenBurst { queued: None, .. })) {
                *joined = requests.len();
            }
        }
        joined
    }

    /// Opens a burst. Returns false if the connection is denied access, or is in a mode that needs
    /// each command to be handled singly, or if somebody monitors the port.
    fn open_burst(&mut self) -> bool {
        let is_plain = self.transaction.is_none()
            && (self.tracking_state.is_none() && self.subscriber.is_none() && self.feed.is_none())
            && (!self.mute && self.skip == 0 && !self.closing)
            && (!self.port.is_sentinel && !self.port.instruments.monitors.any());
        let Some(rights) = is_plain.then(|| self.present_rights().ok()).flatten() else {
            return false;
        };
        (self.rights, self.burst.began) = (rights, now());
        self.burst.context.begin_at(self.burst.began);
        // The context is reused, so remove the extra time that an earlier transaction has got.
        self.burst.context.keep_waiting(None);
        self.burst.state = State::Open(OpenBurst {
            burst: kv_engine::Burst::new(self.mixing.has_reads(self.burst.began)),
            jobs: OpenJobs::default(),
            parse_context: self.parse_context(),
            queued: None,
        });
        true
    }

    /// Checks and parses a request, and offers it to the engine's burst. `None` means
    /// [`JoinResult::No`].
    fn add_to_burst(&mut self, command: &Command, request: &[Bytes]) -> Option<JoinResult> {
        let State::Open(OpenBurst {
            parse_context: moment,
            burst,
            ..
        }) = &self.burst.state
        else {
            return None;
        };
        check_command(&self.rights, command, request).ok()?;
        let op = match command.action {
            Action::Parse(parser) => {
                let words = command.in_database(self.database, request);
                let op = self.parse_at(parser, &words, *moment).ok()?;
                self.is_ordinary(&op, command, request)
                    .then_some(Some(op))?
            }
            _ => None,
        };
        // A write may have to wait for its invalidations, or for subscriptions that the shards do
        // not know yet. A burst does neither.
        if burst.has_only_reads() && !matches!(op, Some(kv_redis::Op::Read(_))) {
            let shared = &self.port.shared;
            (!shared.tracking.is_used() && shared.hub.registry().is_settled()).then_some(())?;
        }
        if let Action::Script(script, only_reads) = command.action {
            let task = Task::script(script, only_reads, self.database, command.args(request));
            return self.add_script(task.ok()?);
        }
        let is_multi = matches!(command.action, Action::Control(Control::Multi));
        // The connection will withhold this transaction's first replies, and release them one by
        // one so that the client does not give up. The transaction gets that much more time.
        if is_multi && self.burst.requests.len() == 0 && self.port.kind == Kind::Proxy {
            let until = self.burst.began + SPACED_REPLIES * self.port.context.timeout();
            self.burst.context.keep_waiting(Some(until));
        }
        let (context, State::Open(open)) = (self.burst.context.engine(), &mut self.burst.state)
        else {
            return None;
        };
        let OpenBurst {
            burst,
            jobs,
            queued,
            ..
        } = open;
        if !jobs.is_empty() && !matches!(op, Some(kv_redis::Op::Write(_))) {
            return Some(jobs.turn_away());
        }
        Some(match (op, command.action, &mut *queued) {
            (Some(kv_redis::Op::Read(read)), _, None) => {
                context.join_read(burst, read, self.read_only)
            }
            (Some(mut op), _, None) => {
                // If this is a pop, its elements go back unless its reply is sent.
                let pop = self.port.follow_pop(&mut op);
                let leader = burst.is_empty().then(|| context.leader_hint(op.key_list()));
                let (leader, ops) = (leader.flatten(), vec![Op::Redis(op)]);
                let joined = match jobs.is_meant(leader) {
                    true => jobs.add_write(context, leader, ops),
                    false => context.join_write(burst, ops),
                };
                let index = (joined == JoinResult::Yes).then_some(self.burst.requests.len());
                self.burst.pops.extend(index.zip(pop));
                joined
            }
            (Some(op @ kv_redis::Op::Write(_)), _, Some(ops))
                if command.in_transaction == InTransaction::Queued =>
            {
                ops.push(Op::Redis(op));
                JoinResult::Yes
            }
            (None, Action::Control(Control::Multi), None) if self.watched.is_empty() => {
                *queued = Some(Vec::with_capacity(2));
                JoinResult::Yes
            }
            (None, Action::Control(Control::Exec), Some(_)) => {
                context.join_write(burst, queued.take()?)
            }
            _ => JoinResult::No,
        })
    }

    /// Offers a script to the burst, if this server has its code at hand. `None` means
    /// [`JoinResult::No`].
    fn add_script(&mut self, task: Task) -> Option<JoinResult> {
        let (Task::Script(request), State::Open(open @ OpenBurst { queued: None, .. })) =
            (task, &mut self.burst.state)
        else {
            return None;
        };
        let seeds = self
            .burst
            .seeds
            .get_or_insert_with(|| Rng::new(random_u64()));
        let (port, began, seed) = (&self.port, self.burst.began, seeds.next_u64());
        // Under a `maxmemory` limit that refuses writes, each script needs a check of its own.
        (!port.context.has_binding_limits()).then_some(())?;
        let script = port.shared.scripts.at_once(
            request,
            port.kind,
            &self.rights,
            open.parse_context.level,
            began,
            seed,
        )?;
        // Any server takes a script, on either port.
        if port.kind == Kind::Cluster && open.burst.is_empty() {
            let relay =
                port.relay
                    .for_connection(&self.timeouts, self.in_doubt.clone(), Rights::none());
            self.burst.relay = Some(relay.into());
        }
        let context = self.burst.relay.as_deref().unwrap_or(&self.burst.context);
        let (engine, keys) = (context.engine(), script.keys());
        let leader = open.burst.is_empty().then(|| engine.leader_hint(&keys[..]));
        let leader = leader.flatten();
        Some(match open.jobs.is_meant(leader) {
            true => open.jobs.add_script(leader, script),
            false => engine.join_script(&mut open.burst, &*script.job(), &keys),
        })
    }

    /// Whether an operation may join a burst: the user may send it, and it neither blocks, reads
    /// keys that it does not name, publishes on the cluster port, might exceed `maxmemory`, nor is
    /// a lone poll of a stream.
    fn is_ordinary(&self, op: &kv_redis::Op, command: &Command, request: &[Bytes]) -> bool {
        access::check_redis(&self.rights, op).is_ok()
            && (Blocking::of(op).is_none() && !op.words().is_some_and(Words::roams))
            && (self.port.kind == Kind::Proxy || op.message().is_none())
            && self.bytes_that_may_not_fit(command, request).is_none()
            && self.lone_poll(op).is_none()
    }

    /// Gives up the open burst, and returns its requests so that they can begin one by one.
    pub(in crate::redis) fn dissolve_burst(&mut self) -> Vec<Unexecuted> {
        // All requests come back, and none was tried, so none has a retry reason.
        self.burst.end(0, 0, None, None)
    }

    /// Sends the open burst. Returns the requests that were not sent: many reads after the
    /// last write, those of a transaction without its `EXEC`, or all if there was nothing to send.
    pub(in crate::redis) fn send_burst(&mut self) -> Vec<Unexecuted> {
        let sent = match std::mem::replace(&mut self.burst.state, State::Idle) {
            State::Open(open) if !open.jobs.is_empty() => {
                let sent = self.send_jobs(open.jobs, self.burst.began);
                sent.map(State::Contended)
            }
            State::Open(mut open) if self.burst.joined > 0 => {
                self.burst.joined -= open.burst.shed_reads();
                let sent = self.burst.context.engine().send(open.burst);
                sent.map(State::Sent)
            }
            _ => None,
        };
        let Some(sent) = sent else {
            return self.dissolve_burst();
        };
        world::mark!("burst: it is sent");
        self.burst.state = sent;
        let Burst {
            requests,
            joined,
            began,
            ..
        } = &mut self.burst;
        let mut info = lock(&self.client.info);
        (info.last_command, info.active) =
            (Some(requests.get(*joined - 1).command.name), Some(*began));
        // Without a prior attempt, these requests may join the next burst.
        requests.split_off(*joined, |_| None)
    }

    /// Polls for the results of the sent burst, which must then go to
    /// [`ClientState::answer_burst`].
    pub(in crate::redis) fn poll_burst(&mut self, cx: &mut Context<'_>) -> Poll<Results> {
        if let State::Contended(sent) = &self.burst.state {
            let polled = self.poll_jobs(sent, cx);
            return polled.map(|results| Results::Contended(results.into_iter()));
        }
        match &mut self.burst.state {
            State::Sent(sent) => {
                let polled = self.burst.context.engine().poll_burst(sent, cx);
                polled.map(Results::Shared)
            }
            _ => Poll::Pending,
        }
    }

    /// Ends the sent burst at the moment `at`. `put` gets the replies to its first requests, in
    /// order, and their errors are not counted yet. Returns the other requests, for a retry.
    ///
    /// `has_room` says whether a further read's reply of so many bytes may be kept. If not, the
    /// read is repeated, like one with a long reply.
    pub(in crate::redis) fn answer_burst(
        &mut self,
        mut results: Results,
        at: Instant,
        mut has_room: impl FnMut(usize) -> bool,
        mut put: impl FnMut(Cow<'static, Reply>, Option<Pop>),
    ) -> Vec<Unexecuted> {
        let Burst {
            context,
            relay,
            requests,
            began,
            pops,
            ..
        } = &mut self.burst;
        // The tally records the commands in the statistics.
        let mut tally = self.calls.tally(*began, at);
        let (mut first, mut last, mut reason, mut long) = (0, 0, None, None);
        // Each result answers the requests `first..=last`: one command, or `MULTI` up to `EXEC`.
        while first < requests.len()
            && let Some(result) = results.next()
        {
            last = requests.last_from(first);
            let reply = match result {
                // The first reply is always kept, so that the connection makes progress.
                BurstResult::Reply(reply) => match if first > 0 { reply.size() } else { 0 } {
                    bytes if bytes > TINY_REPLY && !has_room(bytes) => {
                        (reason, long) = (Some(RetryReason::Long), Some(bytes));
                        break;
                    }
                    _ => Cow::Owned(reply),
                },
                BurstResult::Written(outcomes) => reply_to(outcomes, last > first),
                BurstResult::Failed(failure) => {
                    Cow::Owned(relay.as_deref().unwrap_or(context).refusal(failure))
                }
                BurstResult::Retry(why) => {
                    reason = Some(why);
                    break;
                }
                BurstResult::Long(bytes) => {
                    (reason, long) = (Some(RetryReason::Long), Some(bytes));
                    break;
                }
            };
            if last > first {
                world::mark!("burst: it has a transaction");
                tally.add_instant(requests.get(first), &OK);
                put(Cow::Borrowed(&OK), None);
                (first + 1..last).for_each(|_| put(Cow::Borrowed(&QUEUED), None));
            }
            tally.add(requests.get(last), requests.between(first, last), &reply);
            let is_pop = pops.front().is_some_and(|(index, _)| *index == last);
            let pop = is_pop.then(|| pops.pop_front()).flatten();
            // The pop is kept only if the reply has elements that might have to go back.
            let pop = pop.and_then(|(_, pop)| pop.replied(&reply));
            put(reply, pop);
            first = last + 1;
        }
        drop(tally);
        if first < requests.len() {
            world::mark!("burst: a command goes on alone");
            self.mixing.note_stop(first, reason);
            // The time of the next command counts from the last reply.
            if first > 0 {
                self.timeouts.replied(at);
            }
        }
        self.burst.end(first, last, reason, long)
    }

    /// Counts the commands of a burst that is under way when its connection ends.
    pub(super) fn abandon_burst(&self) {
        let (requests, mut first) = (&self.burst.requests, 0);
        while self.has_sent_burst() && first < requests.len() {
            let (tally, last) = (
                self.calls.tally(self.burst.began, now()),
                requests.last_from(first),
            );
            tally.abandon(requests.get(last), requests.between(first, last));
            first = last + 1;
        }
    }
}

/// The reply to a write. A plain `SET` has no outcome, also if it is alone in its transaction.
fn reply_to(mut outcomes: Vec<Outcome>, is_transaction: bool) -> Cow<'static, Reply> {
    match (outcomes.is_empty(), is_transaction) {
        (true, false) => Cow::Borrowed(&OK),
        (true, true) => Cow::Owned(Reply::Array(vec![Reply::ok()])),
        (false, false) => Cow::Owned(CommandContext::reply(outcomes.swap_remove(0))),
        (false, true) => Cow::Owned(Reply::Array(
            outcomes.into_iter().map(CommandContext::reply).collect(),
        )),
    }
}
