//! Takes a request from its *words*, the command's name and arguments, to its handler.
//! [`ClientState::begin`] calls this for each request outside a burst. It finds the command in the
//! table of commands, checks the user's rights and the connection's mode, and returns the reply or
//! the work that remains as a [`Dispatched`].
//!
//! The [`Phase`] of a command says which others of its connection may be under way with it. With
//! `Alone`, none may. A *listing* is a reply that is collected piece by piece, as for `KEYS`.

use super::transaction::Transaction;
use super::{ClientState, Completion, Dispatched, Phase, PipelinedWrite};
use crate::access;
use crate::redis::acl::Denial;
use crate::redis::command_context::only_reply;
use crate::redis::errors::wrong_number;
use crate::redis::scripts::{KeylessCommand, Task};
use crate::redis::{remote, search};
use bytes::Bytes;
use kv_redis::blocking::Blocking;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action, AllKeys, Command, Control, InTransaction, Pubsub, Remote};
use kv_redis::{Reply, Words};
use world::account::Use;
use world::clock::{Instant, unix_ms};
use world::random::random_u64;
use world::sync::lock;

/// The inputs of parsing besides the request and its connection. A burst looks them up once for all
/// its requests.
#[derive(Clone, Copy)]
pub(super) struct ParseContext {
    clock: Clock,
    /// The feature level of the cluster.
    pub(super) level: u32,
}

impl ClientState {
    /// Checks a request, and then queues it in the open transaction or dispatches it. `named` is
    /// the command that the request names, if that exists. `at` is now, or when the request's burst
    /// began if that has given it back.
    pub(super) fn check_and_dispatch(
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
        // The second lookup is needed only for a wrong request, to find out its error.
        let fitting = named.filter(|row| row.takes(arguments.len()) && self.port.has(row));
        let command = match fitting.map_or_else(|| self.port.resolve(arguments), Ok) {
            Ok(command) => command,
            Err(reply) => return self.refuse(reply),
        };
        {
            let mut info = lock(&self.client.info);
            info.last_command = Some(command.name);
            info.active = Some(at);
        }
        // Checks the login and the user's rights, or logs in. This is not admission control.
        if let Some(instead) = self.admit(command, arguments) {
            return instead;
        }
        if let Some(reply) = self.while_subscribed(command, arguments) {
            return self.now(reply);
        }
        // `AtOnce` are the commands that `control` handles, such as `EXEC` and `DISCARD`.
        if self.transaction.is_some() && command.in_transaction != InTransaction::AtOnce {
            return Dispatched::Now(Completion::reply(self.enqueue(command, arguments)));
        }
        // `Some` if the command might exceed its database's `maxmemory`, which is not the disk
        // quota. Asked before the dispatch, in which `EXEC` takes the transaction away.
        let added_bytes = self.bytes_that_may_not_fit(command, arguments);
        let dispatched = self.dispatch(command, arguments);
        // A command that may publish must not overtake an earlier `SUBSCRIBE` at this server.
        let dispatched = self.after_subscription_changes(command, dispatched);
        match added_bytes {
            // A dispatched write has not been executed yet, so it can still be refused.
            Some(bytes) => self.unless_full(command, bytes, dispatched),
            None => dispatched,
        }
    }

    /// Answers a wrong request with an error. If a transaction is open, its `EXEC` will fail too.
    pub(in crate::redis) fn refuse(&mut self, reply: Reply) -> Dispatched {
        if let Some(transaction) = &mut self.transaction {
            transaction.refuse();
        }
        Dispatched::Now(Completion::reply(reply))
    }

    /// Calls the handler that the table of commands names for a request.
    fn dispatch(&mut self, command: &'static Command, arguments: &[Bytes]) -> Dispatched {
        let reply = match command.action {
            Action::Parse(parser) => {
                // `in_database` gives the keys the prefix of the selected database.
                match self.parse(parser, &command.in_database(self.database, arguments)) {
                    Ok(op) => return self.dispatch_op(op),
                    Err(reply) => reply,
                }
            }
            Action::Script(script, only_reads) => {
                match Task::script(script, only_reads, self.database, command.args(arguments)) {
                    Ok(task) => return self.script(task),
                    Err(reply) => reply,
                }
            }
            Action::Answer(answer) if self.waits_for_readiness(command) => {
                let (port, context) = (self.port.clone(), self.context());
                let reply = answer(command.args(arguments));
                return self.later(Phase::Alone, async move {
                    let waited = port.shared.readiness.wait(&context).await;
                    waited.err().unwrap_or(reply)
                });
            }
            // The reply follows from the arguments alone.
            Action::Answer(answer) => answer(command.args(arguments)),
            // The command is about this connection or server. `configure` takes those that still
            // need other servers, such as `ACL SETUSER`.
            Action::Local(local) => match self.configure(local, command.args(arguments)) {
                Some(dispatched) => return dispatched,
                None => self.answer(local, command, arguments),
            },
            Action::Remote(remote) => {
                return self.dispatch_remote(remote, command.args(arguments).to_vec());
            }
            Action::Search(action) => {
                let call = search::Call {
                    // Unlike `context()`, this may reach any group even on the cluster port.
                    context: self.relay_context(),
                    topology: self.port.topology.clone(),
                    command,
                    kind: action,
                    database: self.database,
                    protocol: self.protocol,
                    wants_arrays: search::wants_arrays(&lock(&self.client.info).library),
                };
                let args = command.args(arguments).to_vec();
                // An empty reservation of memory, which grows while the reply is collected.
                let mut memory = self.account().charge(Use::Listings);
                let command = async move {
                    let reply = call.answer(args, &mut memory).await;
                    Completion::of_listing(reply, memory)
                };
                return Dispatched::Later(Phase::Alone, Box::pin(command));
            }
            Action::Control(control) => return self.control(control, command.args(arguments)),
            // A command such as `CLIENT` has come without a subcommand.
            Action::Container => wrong_number(command.name),
        };
        self.now(reply)
    }

    /// Whether a command is a `PING` that has come before a write would succeed.
    fn waits_for_readiness(&self, command: &Command) -> bool {
        command.name == "ping" && !self.port.is_sentinel && !self.port.shared.readiness.holds()
    }

    /// Parses a request into an operation on keys, at the present time and feature level.
    pub(super) fn parse(
        &self,
        parser: table::Parser,
        request: &[Bytes],
    ) -> Result<kv_redis::Op, Reply> {
        self.parse_at(parser, request, self.parse_context())
    }

    /// The present wall-clock time and feature level.
    pub(super) fn parse_context(&self) -> ParseContext {
        ParseContext {
            clock: Clock { unix_ms: unix_ms() },
            level: self.port.context.level(),
        }
    }

    /// Parses a request into an operation on keys, at a given time and feature level.
    pub(super) fn parse_at(
        &self,
        parser: table::Parser,
        request: &[Bytes],
        context: ParseContext,
    ) -> Result<kv_redis::Op, Reply> {
        let op = parser.parse_corrected(request, context.clock, context.level)?;
        // `for_client` adds the protocol, and a seed if the command draws random elements.
        Ok(op.for_client(self.protocol, random_u64))
    }

    /// Dispatches a command that controls transactions, or resets or ends the connection.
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

    /// Dispatches a command that is not an operation on named keys, but may need other servers.
    fn dispatch_remote(&mut self, remote: Remote, args: Vec<Bytes>) -> Dispatched {
        let (port, context, database) = (self.port.clone(), self.context(), self.database);
        match remote {
            // `SCRIPT`, `FUNCTION` and `SWAPDB` are each executed as a transaction of their own.
            Remote::Library(subcommand) => self.compute_one(Task::Library(subcommand, args)),
            Remote::AllKeys(AllKeys::Swap) => self.compute_one(Task::Keyless(KeylessCommand {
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
                        remote::answer(&port, &context, database, remote, &args, &mut memory).await;
                    Completion::of_listing(reply, memory)
                };
                Dispatched::Later(Phase::Alone, Box::pin(command))
            }
        }
    }

    /// Answers a request at once.
    pub(super) fn now(&self, reply: Reply) -> Dispatched {
        Dispatched::Now(Completion::reply(reply))
    }

    /// Answers a request with the output of a future, which the connection polls in this phase. Its
    /// completion is *counted*: the statistics record the command when it ends.
    pub(super) fn later(
        &self,
        phase: Phase,
        command: impl Future<Output = Reply> + Send + 'static,
    ) -> Dispatched {
        Dispatched::Later(
            phase,
            Box::pin(async move { Completion::counted(command.await) }),
        )
    }

    /// Dispatches an operation on keys. Plain reads and writes are returned as data, so that the
    /// connection can execute consecutive ones together.
    fn dispatch_op(&mut self, mut op: kv_redis::Op) -> Dispatched {
        // `admit` has checked the command. This checks the user's grants on its keys.
        if let Err(why) = access::check_redis(&self.rights, &op) {
            return self.now(self.deny(&Denial::Grant(why)));
        }
        if let Some(blocking) = Blocking::of(&op) {
            return self.block(blocking);
        } else if let Some(poll) = self.lone_poll(&op) {
            return self.dispatch_poll(poll, op);
        } else if op.words().is_some_and(Words::roams) {
            // The operation reads keys that it does not name, as `SORT … BY` does, so it is
            // executed like a script.
            return self.compute_one(Task::Op(kv_wire::Op::Redis(op)));
        }
        // If this is a pop, its elements go back unless its reply is sent.
        let pop = self.port.follow_pop(&mut op);
        match op {
            kv_redis::Op::Read(read) => Dispatched::Read(read, self.prior_attempt),
            // `GETSET`, `GETDEL` and `GETEX` may return a long string, and cannot be repeated like
            // a read, so their route first secures memory for the reply. None of them is a pop.
            kv_redis::Op::Write(write) if write.returns_value() => {
                let op = kv_wire::Op::Redis(kv_redis::Op::Write(write));
                self.write_with_value(vec![op], only_reply)
            }
            kv_redis::Op::Write(write) if self.goes_alone(&write.key_list()) => {
                let context = self.context();
                let command =
                    async move { Completion::counted(context.write_one(write).await).of_pop(pop) };
                Dispatched::Later(Phase::Alone, Box::pin(command))
            }
            op => Dispatched::Write(PipelinedWrite {
                ops: vec![kv_wire::Op::Redis(op)],
                // This write is no `MULTI`.
                queued: None,
                prior_attempt: self.prior_attempt,
                pop,
            }),
        }
    }
}
