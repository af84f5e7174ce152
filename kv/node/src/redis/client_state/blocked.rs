//! Executes a blocking command such as `BLPOP` or `XREAD BLOCK`. The command never blocks in the
//! engine. It makes attempts that return at once, and between them it sleeps in this server's [wait
//! queues](crate::redis::waits) until one of its keys may have something.
//!
//! A *probe* is a read that tells whether an attempt could find something, and costs no log entry.
//! The wait queues wake a command by giving it a *turn*. A *stream* here is the Redis type.
//!
//! The connection runs the whole command as one future, with no other command beside it.

use super::user::{Login, rights_of};
use super::{ClientState, Completion, Dispatched, Phase};
use crate::access;
use crate::redis::acl;
use crate::redis::clients::Client;
use crate::redis::command_context::{CommandContext, Kind as PortKind, only_reply};
use crate::redis::errors::noperm;
use crate::redis::port::Port;
use crate::redis::waits::{PAUSE, Place};
use bytes::Bytes;
use futures_util::future::try_join_all;
use kv_engine::pops::{self, Pop};
use kv_engine::timeouts::Timeouts;
use kv_engine::{Failure, ReplyBudget};
use kv_redis::blocking::Blocking;
use kv_redis::{Kind, Op, Read, Reply, Words, Write, database, table};
use kv_wire::api::MAX_FOUND_BYTES;
use raft::measure::Measures;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now, sleep, timeout, unix_ms};
use world::sync::lock;

/// When an attempt has taken this long, the next waiter in the queue may make its own.
const TURN: Duration = Duration::from_millis(50);
/// The longest time for an attempt that only reads.
const LONGEST_READ: Duration = Duration::from_secs(60);
/// For this long a pop goes on after its client has hung up, because the client may only have
/// half-closed the connection.
const GRACE: Duration = Duration::from_secs(1);
/// The key prefix of the task queue RQ. Its workers give their connections a timeout of minutes,
/// and quit at the error of any command. So once a connection has sent a blocking command for such
/// keys, all its commands get more time.
const RQ_QUEUE: &[u8] = b"rq:queue:";
/// Stands for no timeout.
const FOREVER: Duration = Duration::from_secs(1 << 30);

/// A blocking command in progress, with copies of what it needs of its connection.
struct BlockingCall {
    command: Blocking,
    port: Arc<Port>,
    client: Arc<Client>,
    login: Option<Login>,
    from: std::net::IpAddr,
    context: CommandContext,
    /// The context for pops. Even on the cluster port it works like that of the proxy port, and
    /// sends them in a write session, because after a change of leader only a session can tell
    /// their outcome.
    relay: CommandContext,
    /// The timeouts of the command's connection.
    timeouts: Arc<Timeouts>,
    /// The command has arrived together with others.
    is_pipelined: bool,
    /// `READONLY` was sent, so on the cluster port a follower may serve the reads.
    read_only: bool,
    /// The time spent between attempts, which does not count as latency.
    waited: Duration,
    /// A single operation on all keys has found nothing, so they were all empty at one moment.
    was_empty: bool,
    /// The pop of the last attempt. Its elements go back unless the reply is sent.
    pop: Mutex<Option<Pop>>,
}

/// The error of an attempt.
enum AttemptError {
    /// The group was not reached in time. A command that is waiting keeps waiting.
    Outage(Reply),
    /// Any other error, which ends the command.
    Otherwise(Reply),
}

impl AttemptError {
    fn new(context: &CommandContext, failure: Failure) -> AttemptError {
        // `Overdue` means that an earlier command of the pipeline has used up the time. A client of
        // the cluster port gets the error, and looks for the group by itself.
        let is_late = matches!(failure, Failure::Unavailable(_) | Failure::Overdue);
        match is_late && context.kind() == PortKind::Proxy {
            true => AttemptError::Outage(context.refusal(failure)),
            false => AttemptError::Otherwise(context.refusal(failure)),
        }
    }
}

impl From<Reply> for AttemptError {
    fn from(error: Reply) -> AttemptError {
        AttemptError::Otherwise(error)
    }
}

impl From<AttemptError> for Reply {
    fn from(failed: AttemptError) -> Reply {
        let (AttemptError::Outage(error) | AttemptError::Otherwise(error)) = failed;
        error
    }
}

/// Counts a command as blocked in the metrics, until it is dropped.
struct BlockedCountGuard<'a>(&'a Measures);

impl BlockedCountGuard<'_> {
    fn new(measures: &Measures) -> BlockedCountGuard<'_> {
        measures.blocks.add(1);
        BlockedCountGuard(measures)
    }
}

impl Drop for BlockedCountGuard<'_> {
    fn drop(&mut self) {
        self.0.unblocks.add(1);
    }
}

impl ClientState {
    /// Dispatches a blocking command.
    pub(super) fn block(&self, command: Blocking) -> Dispatched {
        // `name` strips the database from a key.
        let is_rq = |key: &Bytes| database::name(key).starts_with(RQ_QUEUE);
        if self.port.kind == PortKind::Proxy && command.keys.iter().all(is_rq) {
            self.timeouts.extend();
        }
        let mut blocked = BlockingCall {
            command,
            port: self.port.clone(),
            client: self.client.clone(),
            login: self.login.clone(),
            from: self.from,
            context: self.context(),
            relay: self.relay_context(),
            timeouts: self.timeouts.clone(),
            is_pipelined: self.is_pipelined,
            read_only: self.read_only,
            waited: Duration::ZERO,
            was_empty: false,
            pop: Mutex::default(),
        };
        let command = async move {
            let (Ok(reply) | Err(reply)) = blocked.try_and_wait().await;
            blocked.client.interrupt.set_blocked(false);
            let pop = lock(&blocked.pop).take();
            // With `of_pop`, the popped elements go back unless this reply is sent.
            Completion {
                waited: blocked.waited,
                ..Completion::counted(reply).of_pop(pop)
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }

    pub(in crate::redis) fn is_blocked(&self) -> bool {
        self.client.interrupt.is_blocked()
    }

    /// Ends the present wait, if any, with this reply. Later commands may block again.
    pub(in crate::redis) fn end_wait_with(&self, reply: Reply) {
        self.client.interrupt.unblock(reply);
    }

    /// Records that the client has closed its side. That ends all waits, and a pop that is under
    /// way gets [`GRACE`] before the connection is closed.
    pub(in crate::redis) fn hang_up(&self) {
        self.client.interrupt.hang_up();
    }

    /// Ends all waits of the connection because the server stops. The client still listens, so a
    /// pop that is under way gets a whole timeout before the connection is closed.
    pub(in crate::redis) fn stop(&self) {
        self.client.interrupt.stop();
    }

    /// Ends the present wait and all later ones as if they had timed out. A pop that is under way
    /// still awaits its outcome, or its elements would be lost.
    pub(in crate::redis) fn end_waits(&self) {
        self.client.interrupt.end_waits();
    }
}

impl BlockingCall {
    /// Alternates between attempts and waits until the command has a reply. `Err` is a reply too:
    /// an error, or the one with which the wait was interrupted.
    async fn try_and_wait(&mut self) -> Result<Reply, Reply> {
        // The last argument of `op` and `op_of_first` says whether the command has waited already.
        let op = kv_wire::Op::Redis(self.command.op(false));
        self.context.check_slots(&[op])?;

        // The command's rank in this server's wait queues, unrelated to a transaction's ticket. It
        // is drawn before the first attempt, so that waiters are served in the order of their
        // arrival.
        let ticket = self.port.shared.waits.ticket();
        let end = now()
            + self
                .command
                .timeout
                .map_or(FOREVER, |time| time.min(FOREVER));
        if let Some(reply) = self.first_try().await? {
            return Ok(reply);
        }
        let shards = self.context.shards().await?;
        let (place, interrupt) = (
            self.port
                .shared
                .waits
                .enqueue(&self.command, ticket, shards),
            &self.client.interrupt,
        );
        let _counted = BlockedCountGuard::new(self.port.instruments.measures());
        world::mark!("blocked: a command begins to wait");
        interrupt.set_blocked(true);
        loop {
            let since = now();
            let until = self.command.polls.map_or(end, |time| end.min(since + time));
            // After `end`, turns are ignored, so that they cannot put off the timeout forever.
            let turn = tokio::select! {
                biased;
                reply = interrupt.reply() => Err(reply),
                turn = timeout(until.saturating_duration_since(since), place.next_turn()) => {
                    Ok(turn.ok().filter(|_| since < end))
                }
            };
            self.waited += since.elapsed();
            // The next attempt covers this many keys, counted from the command's first.
            let keys = match turn? {
                Some(keys) => keys,
                // `XREADGROUP` with `CLAIM` polls, because entries become idle without any write.
                None if until < end => self.command.keys.len(),
                None => match Box::pin(self.time_out(&place, end)).await {
                    // Nothing shows yet that all keys were empty, so the command stays blocked. It
                    // takes no more turns, so the next waiter may try.
                    Err(AttemptError::Outage(_)) => {
                        place.let_pass();
                        sleep(PAUSE).await;
                        continue;
                    }
                    reply => return Ok(reply?),
                },
            };

            world::mark!("blocked: a waiter is woken");
            match self.try_again(&place, keys, end).await {
                Ok(reply) if Blocking::is_nothing(&reply) => {
                    // Ends the turn, and records that the keys have nothing for such waiters.
                    place.found_nothing();
                    self.was_empty |= keys >= self.command.keys.len();
                }
                Err(AttemptError::Outage(_)) => {
                    // The next waiter may try at once. After the pause, `failed` ends the turn
                    // without recording that the keys are empty.
                    place.let_pass();
                    sleep(PAUSE).await;
                    place.failed();
                }
                reply => return Ok(reply?),
            }
        }
    }

    /// Repeats [`BlockingCall::try_at_once`] through an outage, because the workers of task queues
    /// stop at an error. A command in a pipeline gets the error instead, before its client gives up
    /// and sends the earlier commands again. `None` means that the command has to wait.
    async fn first_try(&mut self) -> Result<Option<Reply>, Reply> {
        let may_wait = !self.is_pipelined;
        loop {
            match self.try_at_once().await {
                Err(AttemptError::Outage(_)) if may_wait && self.client.interrupt.may_wait() => {
                    world::mark!("blocked: a command has arrived in an outage");
                    sleep(PAUSE).await;
                    // Forget that the time ran out, or later commands would fail fast. The next
                    // attempt gets the usual timeout: `ZERO` is only a lower bound.
                    self.timeouts.caught_up();
                    self.context = self.context.with_new_timeout(Duration::ZERO);
                }
                reply => return Ok(reply?),
            }
        }
    }

    /// Whether a key may exist. A locked key may count as existing.
    async fn probe(&self, key: &Bytes) -> Result<bool, AttemptError> {
        let probed = self.context.engine().probe(key, self.read_only).await;
        match probed.map_err(|failure| AttemptError::new(&self.context, failure))? {
            error @ Reply::Error(_) => Err(error.into()),
            probed => Ok(probed != Reply::Integer(0)),
        }
    }

    /// Returns the reply, or `None` if the command has to wait. It probes the keys first, so that a
    /// worker at an empty queue costs no log entry. A pop then leaves out the keys after the first
    /// that may have an element: they may belong to other groups, and would need locks.
    async fn try_at_once(&mut self) -> Result<Option<Reply>, AttemptError> {
        // Each entry of `tries` says how many keys an attempt covers, counted from the first.
        // `usize::MAX` stands for all.
        let (mut tries, keys) = (Vec::new(), Vec::from_iter(&self.command.keys));
        if self.command.kind != Kind::Stream
            && self.context.engine().has_leader_hint(keys.iter().copied())
        {
            // A leader hint marks a key as hot. A probe of a locked key may report an element, so
            // the keys are not probed.
            tries.push(keys.len());
        } else if self.command.kind != Kind::Stream {
            let probe = |key| self.probe(key);
            let may_exist = try_join_all(self.command.keys.iter().map(probe)).await?;
            tries.extend(
                (1..)
                    .zip(may_exist)
                    .filter_map(|(keys, exists)| exists.then_some(keys)),
            );
        } else if let Some(probe) = self.command.first_probe_at(unix_ms()) {
            // For `XREAD`, `probed` replaces `$` and `+` by the IDs in the reply, so that all
            // attempts start there. For `XREADGROUP`, it tells whether there is anything.
            let reply = self.perform(&self.context, Op::Read(probe)).await?;
            tries.extend(self.command.probed(reply)?.then_some(usize::MAX));
        } else {
            tries.push(usize::MAX);
        }
        // If the first candidate is empty by now, a second attempt covers all the others.
        let last = tries.last().filter(|_| tries.len() > 1);
        for keys in tries.first().into_iter().chain(last) {
            let op = self.command.op_of_first(*keys, false);
            let reply = self.perform(&self.context, op).await?;
            if !Blocking::is_nothing(&reply) {
                return Ok(Some(reply));
            }
            self.was_empty |= *keys >= self.command.keys.len();
        }
        Ok(None)
    }

    /// The reply of a command whose time is over. To be linearizable, it may report a timeout only
    /// if all its keys were empty at one moment.
    async fn time_out(&self, place: &Place<'_>, end: Instant) -> Result<Reply, AttemptError> {
        let keys = &self.command.keys;
        if self.was_empty || keys.len() == 1 || self.command.kind == Kind::Stream {
            return Ok(Reply::NullArray);
        }
        // One `EXISTS` reads all keys at one moment. It gets the usual timeout, starting now.
        let (context, exist) = (
            self.context.with_new_timeout(Duration::ZERO),
            Read::Exists(keys.clone()),
        );
        match self.perform(&context, Op::Read(exist)).await? {
            Reply::Integer(0) => Ok(Reply::NullArray),
            Reply::Integer(_) => self.try_again(place, keys.len(), end).await,
            error => Err(error.into()),
        }
    }

    /// Makes an attempt at the first `keys` keys. Only the end of the connection cancels an attempt
    /// that is under way.
    async fn try_again(
        &self,
        place: &Place<'_>,
        keys: usize,
        end: Instant,
    ) -> Result<Reply, AttemptError> {
        // The user's rights may have changed during the wait.
        let (op, rights) = (
            self.command.op(true),
            rights_of(self.context.guard(), self.login.as_ref(), self.from),
        );
        let rights = rights.map_err(|denied| Reply::Error(format!("NOAUTH {denied}")))?;
        access::check_redis(&rights, &op).map_err(noperm)?;
        if let Some(request) = op.words().map(Words::request)
            && let Some(row) = table::named(request)
        {
            acl::check(&rights, row, request).map_err(|denial| denial.reply(&rights))?;
        }
        let op = self.command.op_of_first(keys, true);
        let context = self
            .context
            .with_new_timeout(end.saturating_duration_since(now()).min(LONGEST_READ));
        // Most changes of a stream bring a consumer group nothing, and a probe costs no log entry.
        if self.command.kind == Kind::Stream
            && let Some(probe) = self.command.probe_at(unix_ms())
            && let Ok(Reply::Integer(0)) = self.perform(&context, Op::Read(probe)).await
        {
            return Ok(Reply::NullArray);
        }
        let mut attempt = pin!(self.perform(&context, op));
        if let Ok(reply) = timeout(TURN, &mut attempt).await {
            return reply;
        }
        place.let_pass();
        attempt.await
    }

    /// Executes a pop, and waits for its outcome as long as the connection lives. If the connection
    /// ends first, the popped elements go back.
    async fn pop(&self, write: Write) -> Result<Reply, AttemptError> {
        // If this process has just stood still, the client may have hung up long ago, and its
        // `GRACE` may be over.
        if self.client.interrupt.has_hung_up() && self.port.shared.stalls.is_recent() {
            let error = "not executed: the client has hung up while the server stood still";
            return Err(Reply::error(error).into());
        }
        world::mark!("blocked: a pop begins");
        // The outcome is awaited for as long as the group is sure to remember the session.
        let context = self.relay.with_new_timeout(pops::LONGEST);
        let gone = async {
            let interrupt = &self.client.interrupt;
            interrupt.gone().await;
            let grace = match interrupt.is_stopped() {
                true => self.context.timeout(),
                false => GRACE,
            };
            sleep(grace).await;
            // Closes the connection as `CLIENT KILL` does, which drops this future.
            self.client.killed().notify_one();
            std::future::pending().await
        };
        let mut op = Op::Write(write);
        // Tags the operation, so that its elements go back if the `Pop` is dropped unsent. It is
        // `None` for a write that is no such pop, and if the feature level is too low for that.
        *lock(&self.pop) = self.port.follow_pop(&mut op);
        let write = kv_engine::Write(vec![kv_wire::Op::Redis(op)]);
        let outcomes = tokio::select! {
            biased;
            outcomes = context.execute(write) => outcomes,
            never = gone => never,
        };
        outcomes
            .map(only_reply)
            .map_err(|failure| AttemptError::new(&context, failure))
    }

    /// Executes the operation of an attempt or a probe.
    async fn perform(&self, context: &CommandContext, op: Op) -> Result<Reply, AttemptError> {
        // Boxed, so that a connection that waits is small.
        match op {
            Op::Write(write) => Box::pin(self.pop(write)).await,
            Op::Read(read) => {
                // `None`: the reply has this fixed limit, and takes no more from the account.
                let (read_only, budget) =
                    (self.read_only, &ReplyBudget::new(MAX_FOUND_BYTES, None));
                match Box::pin(context.execute(kv_engine::Read {
                    read,
                    read_only,
                    budget,
                }))
                .await
                {
                    Err(Failure::ReplyTooLong(bytes)) => Ok(Reply::error(format_args!(
                        "the reply has {bytes} bytes, and the limit is {MAX_FOUND_BYTES}: give a COUNT"
                    ))),
                    reply => reply.map_err(|failure| AttemptError::new(context, failure)),
                }
            }
        }
    }
}
