//! The state of the Redis protocol for one connection, and what each request does with it. The
//! state includes the user, the selected database, the open transaction, and subscriptions.
//!
//! The [connection task](super::connection) owns a [`ClientState`], and offers it each parsed
//! request. Most requests join a [`burst`]. Any other goes to [`ClientState::begin`], which checks
//! it, and returns either its reply or the work that remains. The connection runs that work in
//! order, and passes each result to [`ClientState::finish`]. The types that travel between the two
//! are in [`stages`]. Commands reach the engine through a [`CommandContext`].

mod acl;
mod blocked;
mod burst;
mod change;
mod contended;
mod dispatch;
mod echoes;
mod login;
mod maxmemory;
mod mixed;
mod piped;
mod polls;
mod publisher;
mod queued;
mod reads;
mod requests;
mod scripts;
mod settings;
mod stages;
mod subscriber;
mod tracking;
mod transaction;
mod user;
mod values;

pub(super) use mixed::MixedEnd;
pub(super) use piped::Slot;
pub(super) use reads::Reads;
pub(super) use requests::Unexecuted;

pub(super) use stages::{
    Completion, Dispatched, LongRead, Output, Phase, PipelinedWrite, Script, TINY_REPLY,
};

use super::clients::Client;
use super::command_context::{CommandContext, Kind, PriorAttempt, is_slotless};
use super::instruments::{Calls, Feed};
use super::port::Port;
use super::pubsub::Announced;
use burst::Burst;
use bytes::Bytes;
use ctrler::access::{Denied, Rights};
use kv_engine::timeouts::Timeouts;
use kv_engine::{InDoubtWrites, are_spread};
use kv_redis::{Protocol, Reply, table};
use kv_wire::capacity::UNADMITTED_KEYS;
use mixed::Mixing;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use subscriber::Subscriber;
use tokio::sync::Notify;
use transaction::{Transaction, WatchedKeys};
use user::Login;
use world::account::{Account, Charge};
use world::clock::{Instant, now, unix_ms};
use world::sync::lock;

/// The usual limit of a short reply, in bytes. A read makes one without reserving memory first.
pub(super) const SHORT_REPLY: usize = kv_thresholds::Threshold::LongReply.usual();

/// A connection withholds the first replies to a transaction, and releases them one by one so that
/// the client does not give up. Before each of the last this many, it waits for a whole timeout.
/// See `connection/keep_alive.rs`.
pub(super) const SPACED_REPLIES: u32 = 2;

/// What a connection remembers from one request to the next.
pub(super) struct ClientState {
    port: Arc<Port>,
    /// The connection's entry in the port's list of clients, through which others see and end it.
    client: Arc<Client>,
    from: IpAddr,
    login: Option<Login>,
    /// The rights that were looked up for the latest request.
    rights: Rights,
    protocol: Protocol,
    /// The database that SELECT has chosen.
    database: u8,
    /// CLIENT REPLY OFF was sent: the client wants no replies.
    mute: bool,
    /// How many of the next replies are not sent (CLIENT REPLY SKIP).
    skip: u8,
    /// READONLY was sent: on the cluster port, a follower may serve reads.
    read_only: bool,
    /// CLIENT KILL has named this connection itself: it ends after the reply.
    closing: bool,
    transaction: Option<Transaction>,
    watched: WatchedKeys,
    /// The time that the commands of this connection may wait for other servers.
    timeouts: Arc<Timeouts>,
    /// Earlier writes of this connection whose outcome is unknown. Later writes wait for them.
    in_doubt: Arc<InDoubtWrites>,
    /// Reports the commands to the statistics, the slow log and monitors.
    calls: Calls,
    burst: Burst,
    /// What has lately failed to go together, and is not tried for a while.
    mixing: Mixing,
    /// MONITOR was sent: the lines that wait for this connection. This is no feed of a shard.
    feed: Option<Feed>,
    /// Set while the connection has subscriptions.
    subscriber: Option<Box<Subscriber>>,
    /// Set during `begin` if the request is a `SUBSCRIBE` that publishers know of already.
    announced: Option<Announced>,
    /// Set during `begin` if a burst has already tried this request.
    prior_attempt: Option<PriorAttempt>,
    /// Set during `begin` if tracking needs to know which keys the request's scripts use.
    footprint: Option<Arc<super::tracking::Footprint>>,
    /// Until when withheld replies keep the client from giving up on the `EXEC` that is being
    /// begun. The timeout of that `EXEC` counts from then.
    kept_waiting: Option<Instant>,
    /// The request that is being begun has arrived together with others.
    pub(super) is_pipelined: bool,
    /// No other request has arrived before or after the one that is being begun.
    pub(super) is_lone: bool,
    /// Set while `CLIENT TRACKING` is on.
    tracking_state: Option<Box<echoes::TrackingState>>,
    /// The number of commands so far that were not answered at once. Tracking identifies a command
    /// by its value of this count.
    begun_count: u64,
    /// How many of the commands in `begun_count` have their reply.
    finished_count: u64,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.port.clients.remove(self.client.id);
        self.stop_monitoring();
        self.abandon_burst();
    }
}

impl ClientState {
    pub(super) fn new(port: Arc<Port>, peer: SocketAddr, local: Option<SocketAddr>) -> ClientState {
        let client = port.clients.add(peer, local);
        let (timeouts, in_doubt) = (port.context.timeouts(), Arc::<InDoubtWrites>::default());
        ClientState {
            burst: Burst::new(port.context.for_connection(
                &timeouts,
                in_doubt.clone(),
                Rights::none(),
            )),
            mixing: Mixing::default(),
            timeouts,
            in_doubt,
            prior_attempt: None,
            kept_waiting: None,
            is_pipelined: false,
            is_lone: false,
            calls: Calls::new(port.instruments.clone(), client.clone()),
            feed: None,
            subscriber: None,
            announced: None,
            footprint: None,
            tracking_state: None,
            begun_count: 0,
            finished_count: 0,
            port,
            client,
            from: peer.ip(),
            login: None,
            rights: Rights::none(),
            protocol: Protocol::V2,
            database: 0,
            mute: false,
            skip: 0,
            read_only: false,
            closing: false,
            transaction: None,
            watched: WatchedKeys::default(),
        }
    }

    /// A signal that is notified when CLIENT KILL names this connection.
    pub(super) fn killed(&self) -> Arc<Notify> {
        self.client.killed()
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The lines for this connection, if it is a monitor.
    pub(super) fn feed(&self) -> Option<&Feed> {
        self.feed.as_ref()
    }

    /// Bytes of memory of the open transaction and the keys of `WATCH`.
    pub(super) fn held(&self) -> usize {
        self.transaction.as_ref().map_or(0, Transaction::held) + self.watched.bytes()
    }

    /// Whether the client may take the server's memory for long requests: it is not denied access,
    /// unless only because the server does not know the users yet.
    pub(super) fn is_known(&self) -> bool {
        !matches!(self.present_rights(), Err(denied) if !matches!(denied, Denied::NotYet))
    }

    /// The number of commands in the open transaction, or 0 without one.
    pub(super) fn queued(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.commands())
    }

    /// Whether MULTI was sent, and neither EXEC nor DISCARD.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Records that all requests so far are answered. The next command gets the full timeout, even
    /// if earlier ones have run out of time.
    pub(super) fn caught_up(&self) {
        self.timeouts.caught_up();
    }

    /// Records until when withheld replies keep the client from giving up on the next request. That
    /// extends the time of an `EXEC` on the proxy port, unless a push could release them early.
    pub(super) fn keep_waiting(&mut self, until: Option<Instant>) {
        let is_plain =
            self.tracking_state.is_none() && self.subscriber.is_none() && self.feed.is_none();
        let counts = is_plain && self.is_in_transaction() && self.port.kind == Kind::Proxy;
        self.kept_waiting = until.filter(|_| counts);
    }

    /// The context for a command that begins now.
    fn context(&self) -> CommandContext {
        self.for_command(&self.port.context)
    }

    /// The context for a command that begins now, and may reach any group, as on the proxy port.
    fn relay_context(&self) -> CommandContext {
        self.for_command(&self.port.relay)
    }

    /// Derives a command's context from one of the port's, with this connection's time and rights.
    fn for_command(&self, base: &CommandContext) -> CommandContext {
        let (in_doubt, rights) = (self.in_doubt.clone(), self.rights.clone());
        let mut context = (base.for_connection(&self.timeouts, in_doubt, rights))
            .after_attempt(self.prior_attempt);
        context.keep_waiting(self.kept_waiting);
        context.for_client(self.from)
    }

    /// The context for a write that begins now. A `PUBLISH` may reach any group on either port.
    ///
    /// Only a coordinator checks a `WATCH` without a log entry, so a watched transaction that only
    /// reads is relayed too. On the cluster port, that needs the leader of its keys: any other
    /// server must redirect it, and must not wait for the controllers.
    fn context_for_write(&self, ops: &[kv_wire::Op]) -> CommandContext {
        let base = &self.port.context;
        let is_led = |key: &Bytes| self.port.kind == Kind::Cluster && base.leads_key(key);
        match self.phase_of(ops) {
            Phase::Relay => self.relay_context(),
            _ if transaction::key_of_watched_read(ops).is_some_and(is_led) => self.relay_context(),
            _ => self.context(),
        }
    }

    /// The phase of a write, which decides which other writes may be under way with it.
    pub(super) fn phase_of(&self, ops: &[kv_wire::Op]) -> Phase {
        match self.port.kind == Kind::Cluster && ops.iter().any(is_slotless) {
            true => Phase::Relay,
            false => Phase::Write,
        }
    }

    /// Whether a write of these keys is executed by itself, and not together with its neighbours in
    /// the pipeline: its keys are in several slots, and are many, or the port refuses that.
    fn goes_alone(&self, keys: &[&Bytes]) -> bool {
        (self.port.kind == Kind::Cluster || keys.len() > UNADMITTED_KEYS)
            && are_spread(keys.iter().copied())
    }

    /// The phase of a read. A connection that tracks keys begins no read beside its writes, whose
    /// invalidations would use up the tracking of that read.
    pub(super) fn read_phase(&self) -> Phase {
        match self.tracking_state {
            Some(_) => Phase::Read,
            None => Phase::Write,
        }
    }

    /// Applies a completed command to the state, and records it in the statistics. Must be called
    /// in request order. Returns the output with its memory charge, or `None` if the client has
    /// asked for no reply.
    pub(super) fn finish(
        &mut self,
        completion: Completion,
        at: Instant,
    ) -> Option<(Output, Option<Box<Charge>>)> {
        if completion.counted {
            self.timeouts.replied(at);
        }
        let output = match completion.reply {
            Output::Reply(reply) => Output::Reply(match self.change(completion.change, reply) {
                // These replies may depend on the wall-clock time, which is filled in only now.
                reply @ (Reply::Moment { .. } | Reply::Until { .. } | Reply::Array(_)) => {
                    reply.at(unix_ms())
                }
                reply => reply,
            }),
            other => {
                self.change(completion.change, Reply::Null);
                other
            }
        };
        if completion.counted {
            self.finish_tracked(output.reply());
            self.calls.end(
                output.reply(),
                completion.ready.unwrap_or(at) - completion.waited,
            );
        }
        if let Some(reply) = output.reply() {
            self.calls.count_errors(reply);
            self.log_denial(reply);
        }
        let skipped = self.skip > 0;
        self.skip = self.skip.saturating_sub(1);
        (!skipped && !self.mute || matches!(output, Output::Pushes(_)))
            .then_some((output, completion.memory))
    }

    /// The server's memory account.
    pub(super) fn account(&self) -> &Account {
        self.port.context.account()
    }

    /// Whether a request must wait for all earlier commands to end, for example because it changes
    /// how replies are sent.
    pub(super) fn changes_replies(arguments: &[Bytes]) -> bool {
        table::named(arguments).is_some_and(|command| command.action.changes_replies())
    }

    /// Checks and dispatches a request outside a burst. `arguments` begins with the command's name.
    pub(super) fn begin(
        &mut self,
        arguments: Vec<Bytes>,
        announced: Option<Announced>,
        prior_attempt: Option<PriorAttempt>,
    ) -> Dispatched {
        let is_special = |state: &ClientState| {
            state.read_only || state.transaction.is_some() || !state.watched.is_empty()
        };
        let (began, was_special) = (
            prior_attempt.map_or_else(now, |prior| prior.began),
            is_special(self),
        );
        // These fields carry the values to the handlers, and are cleared after the dispatch.
        (self.announced, self.prior_attempt) = (announced, prior_attempt);
        let named = table::named(&arguments);
        let keys = self.command_keys(named, &arguments);
        self.footprint = keys.as_ref().and_then(|keys| keys.footprint.clone());
        let mut dispatched = self.check_and_dispatch(named, &arguments, began);
        // `track` adds work before and after a script, so it needs the script as a future.
        if keys.is_some() {
            dispatched = self.alone(dispatched);
        }
        (self.announced, self.prior_attempt, self.footprint) = (None, None, None);
        self.begun_count += u64::from(!matches!(
            dispatched,
            Dispatched::Now(_) | Dispatched::Quit(_)
        ));
        if let (Some(keys), Some(command)) = (keys, named) {
            dispatched = self.track(keys, command, &arguments, dispatched);
        } else if let Some(state) = &mut self.tracking_state {
            state.has_caching_override &= self.transaction.is_some();
        }
        let reply = match &dispatched {
            Dispatched::Now(completion) | Dispatched::Quit(completion) => completion.reply.reply(),
            Dispatched::Later(..)
            | Dispatched::Read(..)
            | Dispatched::Write(_)
            | Dispatched::Script(_) => None,
        };
        self.calls.begin(named, arguments, began, reply);
        // Update what CLIENT LIST shows. Most requests cannot have changed it, and skip the lock.
        if was_special || is_special(self) {
            let mut info = lock(&self.client.info);
            info.read_only = self.read_only;
            info.watched = self.watched.count();
            info.queued = self.transaction.as_ref().map(|t| (t.commands(), t.bytes));
        }
        match dispatched {
            Dispatched::Now(completion) if self.closing => Dispatched::Quit(completion),
            dispatched => dispatched,
        }
    }
}
