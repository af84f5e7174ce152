//! What a connection remembers, and what each request does with it.

mod acl;
mod blocked;
mod burst;
mod change;
mod echoes;
mod login;
mod maxmemory;
mod piped;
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

pub(super) use piped::Slot;
pub(super) use reads::Reads;
pub(super) use requests::Unexecuted;

pub(super) use stages::{
    Completion, Dispatched, LongRead, Output, Phase, PipelinedWrite, Script, TINY,
};

use super::acl::Denial;
use super::clients::Client;
use super::command_context::{CommandContext, Kind, PriorAttempt, is_slotless, only_reply};
use super::errors::wrong_number;
use super::instruments::{Calls, Feed};
use super::port::Port;
use super::pubsub::Announced;
use super::remote;
use super::scripts::{Inquiry, Task};
use super::search;
use crate::access;
use burst::Burst;
use bytes::Bytes;
use ctrler::access::{Denied, Rights};
use kv_engine::timeouts::Timeouts;
use kv_engine::{InDoubtWrites, are_spread};
use kv_redis::blocking::Blocking;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action, AllKeys, Command, Control, InTransaction, Pubsub, Remote};
use kv_redis::{Protocol, Reply, Words};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use subscriber::Subscriber;
use tokio::sync::Notify;
use transaction::{Transaction, Watch};
use user::Login;
use world::account::{Account, Charge, Use};
use world::clock::{Instant, now, unix_ms};
use world::random::random_u64;
use world::sync::lock;

/// Bytes of a reply that is read without memory being reserved for it.
pub(super) const SHORT: usize = kv_thresholds::Threshold::LongReply.usual();

/// So many replies of a transaction each keep its client waiting for a whole timeout.
pub(super) const SPACED: u32 = 2;

/// The state of a connection.
pub(super) struct ClientState {
    port: Arc<Port>,
    client: Arc<Client>,
    from: IpAddr,
    login: Option<Login>,
    /// Those of the latest request.
    rights: Rights,
    protocol: Protocol,
    /// The one that SELECT has chosen.
    database: u8,
    /// CLIENT REPLY OFF was sent: the client wants no replies.
    mute: bool,
    /// So many of the next replies are not sent (CLIENT REPLY SKIP).
    skip: u8,
    /// READONLY was sent: a follower may serve reads.
    read_only: bool,
    /// CLIENT KILL has named this connection itself: it ends after the reply.
    closing: bool,
    transaction: Option<Transaction>,
    watched: Watch,
    timeouts: Arc<Timeouts>,
    doubts: Arc<InDoubtWrites>,
    calls: Calls,
    burst: Burst,
    /// MONITOR was sent: the lines that wait for this connection.
    feed: Option<Feed>,
    /// While it has subscribed to something.
    subscriber: Option<Box<Subscriber>>,
    /// That of the request which is being begun.
    announced: Option<Announced>,
    /// Likewise.
    tried: Option<PriorAttempt>,
    /// Likewise.
    footprint: Option<Arc<super::tracking::Footprint>>,
    /// The moment from which the time of the `EXEC` that is being begun counts.
    kept_waiting: Option<Instant>,
    /// The request that is being begun has arrived together with others.
    pub(super) is_pipelined: bool,
    /// While it has `CLIENT TRACKING` on.
    tracked: Option<Box<echoes::Tracked>>,
    /// Number of the commands that were not answered at once, and of those that have their reply.
    begun: u64,
    finished: u64,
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
        let (timeouts, doubts) = (port.store.timeouts(), Arc::<InDoubtWrites>::default());
        ClientState {
            burst: Burst::new(port.store.within(&timeouts, doubts.clone(), Rights::none())),
            timeouts,
            doubts,
            tried: None,
            kept_waiting: None,
            is_pipelined: false,
            calls: Calls::new(port.instruments.clone(), client.clone()),
            feed: None,
            subscriber: None,
            announced: None,
            footprint: None,
            tracked: None,
            begun: 0,
            finished: 0,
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
            watched: Watch::default(),
        }
    }

    /// Resolves when CLIENT KILL names this connection.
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

    /// Bytes that the connection keeps between requests.
    pub(super) fn held(&self) -> usize {
        self.transaction.as_ref().map_or(0, Transaction::held) + self.watched.bytes()
    }

    /// Whether it may take the server's memory for long requests.
    pub(super) fn is_known(&self) -> bool {
        !matches!(self.present_rights(), Err(denied) if !matches!(denied, Denied::NotYet))
    }

    /// The number of commands that its open transaction has.
    pub(super) fn queued(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.commands())
    }

    /// Whether MULTI was sent, and neither EXEC nor DISCARD.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// All that has arrived is answered: the next command has the whole time, also when those
    /// before it have run out of theirs.
    pub(super) fn caught_up(&self) {
        self.timeouts.caught_up();
    }

    /// Takes in until when the client gets replies while the next request is under way. That counts
    /// for an `EXEC` on the proxy port, unless a push could send those replies on early.
    pub(super) fn keep_waiting(&mut self, until: Option<Instant>) {
        let is_plain = self.tracked.is_none() && self.subscriber.is_none() && self.feed.is_none();
        let counts = is_plain && self.is_in_transaction() && self.port.kind == Kind::Proxy;
        self.kept_waiting = until.filter(|_| counts);
    }

    /// The keys, for a command that is begun now.
    fn store(&self) -> CommandContext {
        self.for_command(&self.port.store)
    }

    /// The same as the proxy port sees them.
    fn relay(&self) -> CommandContext {
        self.for_command(&self.port.relay)
    }

    fn for_command(&self, keys: &CommandContext) -> CommandContext {
        let (doubts, rights) = (self.doubts.clone(), self.rights.clone());
        let mut store = (keys.within(&self.timeouts, doubts, rights)).after(self.tried);
        store.keep_waiting(self.kept_waiting);
        store.for_client(self.from)
    }

    /// The same for a write.
    fn store_for(&self, ops: &[kv_wire::Op]) -> CommandContext {
        match self.phase_of(ops) {
            Phase::Relay => self.relay(),
            _ => self.store(),
        }
    }

    /// With which others a write may be under way.
    pub(super) fn phase_of(&self, ops: &[kv_wire::Op]) -> Phase {
        match self.port.kind == Kind::Cluster && ops.iter().any(is_slotless) {
            true => Phase::Relay,
            false => Phase::Write,
        }
    }

    /// Takes in what a command did. Returns what is sent, unless the client wants no reply.
    pub(super) fn finish(
        &mut self,
        done: Completion,
        at: Instant,
    ) -> Option<(Output, Option<Box<Charge>>)> {
        if done.counted {
            self.timeouts.replied(at);
        }
        let shown = match done.reply {
            Output::Reply(reply) => Output::Reply(match self.change(done.change, reply) {
                reply @ (Reply::Moment { .. } | Reply::Until { .. } | Reply::Array(_)) => {
                    reply.at(unix_ms())
                }
                reply => reply,
            }),
            other => {
                self.change(done.change, Reply::Null);
                other
            }
        };
        if done.counted {
            self.finish_tracked(shown.reply());
            self.calls
                .end(shown.reply(), done.ready.unwrap_or(at) - done.waited);
        }
        if let Some(reply) = shown.reply() {
            self.calls.count_errors(reply);
            self.log_denial(reply);
        }
        let skipped = self.skip > 0;
        self.skip = self.skip.saturating_sub(1);
        (!skipped && !self.mute || matches!(shown, Output::Pushes(_)))
            .then_some((shown, done.memory))
    }

    /// The memory of its server.
    pub(super) fn account(&self) -> &Account {
        self.port.store.account()
    }

    /// Whether a request changes how replies are sent: those before it must have been.
    pub(super) fn changes_replies(arguments: &[Bytes]) -> bool {
        table::named(arguments).is_some_and(|command| command.action.changes_replies())
    }

    /// Begins a request: the command's name, and its arguments.
    pub(super) fn begin(
        &mut self,
        arguments: Vec<Bytes>,
        announced: Option<Announced>,
        tried: Option<PriorAttempt>,
    ) -> Dispatched {
        let is_special = |own: &ClientState| own.read_only || own.transaction.is_some();
        let (began, was_special) = (
            tried.map_or_else(now, |tried| tried.began),
            is_special(self),
        );
        (self.announced, self.tried) = (announced, tried);
        let named = table::named(&arguments);
        let concern = self.concern(named, &arguments);
        self.footprint = concern.as_ref().and_then(|of| of.footprint.clone());
        let mut begun = self.take(named, &arguments, began);
        if concern.is_some() {
            begun = self.alone(begun);
        }
        (self.announced, self.tried, self.footprint) = (None, None, None);
        self.begun += u64::from(!matches!(begun, Dispatched::Now(_) | Dispatched::Quit(_)));
        if let (Some(concern), Some(command)) = (concern, named) {
            begun = self.track(concern, command, &arguments, begun);
        } else if let Some(own) = &mut self.tracked {
            own.is_excepted &= self.transaction.is_some();
        }
        let reply = match &begun {
            Dispatched::Now(done) | Dispatched::Quit(done) => done.reply.reply(),
            Dispatched::Later(..)
            | Dispatched::Read(..)
            | Dispatched::Write(_)
            | Dispatched::Script(_) => None,
        };
        self.calls.begin(named, arguments, began, reply);
        if was_special || is_special(self) {
            let mut shown = lock(&self.client.shown);
            shown.read_only = self.read_only;
            shown.queued = self.transaction.as_ref().map(|t| (t.commands(), t.bytes));
        }
        match begun {
            Dispatched::Now(done) if self.closing => Dispatched::Quit(done),
            begun => begun,
        }
    }

    fn take(
        &mut self,
        named: Option<&'static Command>,
        arguments: &[Bytes],
        at: Instant,
    ) -> Dispatched {
        // A web page can make a browser send a form here. Its lines must not be taken for commands.
        if arguments[0].eq_ignore_ascii_case(b"post") || arguments[0].eq_ignore_ascii_case(b"host:")
        {
            return Dispatched::Quit(Completion::reply(Reply::error(
                "this port does not speak HTTP",
            )));
        }
        let fitting = named.filter(|command| command.takes(arguments.len()));
        let command = match fitting.map_or_else(|| table::resolve(arguments), Ok) {
            Ok(found) if !self.port.has(found) => {
                let name = found.name.split('|').next().unwrap_or_default();
                return self.refuse(Reply::error(format_args!(
                    "unknown command '{name}': this is a Sentinel port"
                )));
            }
            Ok(found) => found,
            Err(reply) => return self.refuse(reply),
        };
        {
            let mut shown = lock(&self.client.shown);
            shown.last_command = Some(command.name);
            shown.active = Some(at);
        }
        if let Some(instead) = self.admit(command, arguments) {
            return instead;
        }
        if let Some(reply) = self.while_subscribed(command, arguments) {
            return self.now(reply);
        }
        if self.transaction.is_some() && command.in_transaction != InTransaction::AtOnce {
            return Dispatched::Now(Completion::reply(self.enqueue(command, arguments)));
        }
        let doubtful = self.doubtful_bytes(command, arguments);
        let begun = self.dispatch(command, arguments);
        let begun = self.behind_subscribers(command, begun);
        match doubtful {
            Some(bytes) => self.unless_full(command, bytes, begun),
            None => begun,
        }
    }

    /// A request that is wrong. Within a transaction EXEC will refuse the others.
    pub(super) fn refuse(&mut self, reply: Reply) -> Dispatched {
        if let Some(transaction) = &mut self.transaction {
            transaction.refuse();
        }
        Dispatched::Now(Completion::reply(reply))
    }

    /// Does what the row of a request says.
    fn dispatch(&mut self, command: &'static Command, arguments: &[Bytes]) -> Dispatched {
        let reply = match command.action {
            Action::Parse(parser) => {
                match self.parse(parser, &command.in_database(self.database, arguments)) {
                    Ok(op) => return self.run(op),
                    Err(reply) => reply,
                }
            }
            Action::Script(script, only_reads) => {
                match Task::script(script, only_reads, self.database, command.args(arguments)) {
                    Ok(task) => return self.script(task),
                    Err(reply) => reply,
                }
            }
            Action::Answer(answer) => answer(command.args(arguments)),
            Action::Local(local) => match self.configure(local, command.args(arguments)) {
                Some(begun) => return begun,
                None => self.answer(local, command, arguments),
            },
            Action::Remote(remote) => {
                return self.ask_others(remote, command.args(arguments).to_vec());
            }
            Action::Search(asked) => {
                let call = search::Call {
                    store: self.relay(),
                    command,
                    asked,
                    database: self.database,
                    protocol: self.protocol,
                };
                let args = command.args(arguments).to_vec();
                let mut memory = self.account().charge(Use::Listings);
                let command = async move {
                    let reply = call.answer(args, &mut memory).await;
                    Completion::of_listing(reply, memory)
                };
                return Dispatched::Later(Phase::Alone, Box::pin(command));
            }
            Action::Control(control) => return self.control(control, command.args(arguments)),
            Action::Container => wrong_number(command.name),
        };
        self.now(reply)
    }

    fn parse(&self, parser: table::Parser, request: &[Bytes]) -> Result<kv_redis::Op, Reply> {
        self.parse_at(parser, request, self.moment())
    }

    /// What the operations of requests depend on at present.
    fn moment(&self) -> (Clock, u32) {
        (Clock { unix_ms: unix_ms() }, self.port.store.level())
    }

    fn parse_at(
        &self,
        parser: table::Parser,
        request: &[Bytes],
        (clock, level): (Clock, u32),
    ) -> Result<kv_redis::Op, Reply> {
        let op = parser.parse(request, clock)?.corrected(level);
        Ok(op.for_client(self.protocol, random_u64))
    }

    fn control(&mut self, control: Control, args: &[Bytes]) -> Dispatched {
        let reply = match control {
            Control::Exec => return self.exec(),
            Control::Watch => return self.watch(args),
            Control::Quit => return Dispatched::Quit(Completion::reply(Reply::ok())),
            Control::Reset => self.reset(),
            Control::Multi if self.transaction.is_some() => {
                Reply::error("MULTI calls can not be nested")
            }
            Control::Multi => {
                self.transaction = Some(Transaction::new(self.database));
                Reply::ok()
            }
            Control::Discard if self.transaction.is_none() => Reply::error("DISCARD without MULTI"),
            Control::Discard => {
                self.transaction = None;
                self.watched.clear();
                Reply::ok()
            }
        };
        self.now(reply)
    }

    fn ask_others(&mut self, remote: Remote, args: Vec<Bytes>) -> Dispatched {
        let (port, store, database) = (self.port.clone(), self.store(), self.database);
        match remote {
            Remote::Library(asked) => self.compute_one(Task::Library(asked, args)),
            Remote::AllKeys(AllKeys::Swap) => self.compute_one(Task::Keyless(Inquiry {
                remote,
                database,
                args,
            })),
            Remote::Pubsub(Pubsub::Subscribe(kind)) => self.subscribe(kind, &args),
            Remote::Pubsub(Pubsub::Unsubscribe(kind)) => self.unsubscribe(kind, args),
            _ => {
                let mut memory = self.account().charge(Use::Listings);
                let command = async move {
                    let reply =
                        remote::answer(&port, &store, database, remote, &args, &mut memory).await;
                    Completion::of_listing(reply, memory)
                };
                Dispatched::Later(Phase::Alone, Box::pin(command))
            }
        }
    }

    fn now(&self, reply: Reply) -> Dispatched {
        Dispatched::Now(Completion::reply(reply))
    }

    fn later(
        &self,
        phase: Phase,
        command: impl Future<Output = Reply> + Send + 'static,
    ) -> Dispatched {
        Dispatched::Later(
            phase,
            Box::pin(async move { Completion::counted(command.await) }),
        )
    }

    /// A command on keys.
    fn run(&mut self, mut op: kv_redis::Op) -> Dispatched {
        if let Err(why) = access::check_redis(&self.rights, &op) {
            return self.now(self.deny(&Denial::Grant(why)));
        }
        if let Some(blocking) = Blocking::of(&op) {
            return self.block(blocking);
        } else if op.words().is_some_and(Words::roams) {
            return self.compute_one(Task::Op(kv_wire::Op::Redis(op)));
        }
        let pop = self.port.follow_pop(&mut op);
        match op {
            kv_redis::Op::Read(read) => Dispatched::Read(read, self.tried),
            kv_redis::Op::Write(write) if write.returns_value() => {
                let op = kv_wire::Op::Redis(kv_redis::Op::Write(write));
                self.write_with_value(vec![op], only_reply)
            }
            // It may take several entries, and those behind it must not come in between.
            kv_redis::Op::Write(write) if are_spread(write.key_list()) => {
                let store = self.store();
                let command =
                    async move { Completion::counted(store.write_one(write).await).of_pop(pop) };
                Dispatched::Later(Phase::Alone, Box::pin(command))
            }
            op => Dispatched::Write(PipelinedWrite {
                ops: vec![kv_wire::Op::Redis(op)],
                queued: None,
                tried: self.tried,
                pop,
            }),
        }
    }
}
