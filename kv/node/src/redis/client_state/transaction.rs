//! `MULTI`, `EXEC` and `WATCH`: commands that take effect together, or not at all if a watched key
//! has changed. Dispatch queues each command after `MULTI` here, unless the whole transaction has
//! joined a burst.
//!
//! Nothing reaches the engine before `EXEC`, which sends the commands as one atomic write, or has
//! them computed like a script. `WATCH` is optimistic concurrency control: it reads the versions of
//! its keys, and the transaction expects them to be unchanged. It is unrelated to the watches of
//! the native port.

mod watch;

pub(super) use watch::WatchedKeys;

use super::change::{Change, Local};
use super::login::check_command;
use super::queued::QueuedReplies;
use super::{ClientState, Completion, Dispatched, Phase, PipelinedWrite};
use crate::access;
use crate::redis::acl::Denial;
use crate::redis::instruments::Request;
use crate::redis::scripts::{KeylessCommand, Task};
use bytes::Bytes;

use kv_redis::table::{self, Action, Command, InTransaction, Remote};
use kv_redis::{Reply, Words, database};
use kv_wire::api::{MAX_BATCH, MAX_BATCH_BYTES, Op};
use raft::measure::Limit;
use world::sync::lock;

/// The commands that a transaction may have however little memory the server has. A transaction
/// with more commands than one write takes runs under locks.
const MAX_QUEUED: usize = 64 << 10;
/// Bytes that a queued command takes besides its words, with the spare room of the lists.
const STEP_BYTES: usize = (size_of::<Step>() + size_of::<Request>()) * 3 / 2;

/// Commands between MULTI and EXEC.
#[derive(Default)]
pub(super) struct Transaction {
    steps: Vec<Step>,
    /// The request of each queued command, for statistics, monitors and the check of rights.
    requests: Vec<Request>,
    /// A command was refused, so `EXEC` will execute none.
    broken: bool,
    commands: usize,
    pub(super) bytes: usize,
    /// The database of the next queued command. A queued `SELECT` changes it.
    database: u8,
}

impl Transaction {
    pub(super) fn new(database: u8) -> Transaction {
        Transaction {
            database,
            ..Transaction::default()
        }
    }

    /// Bytes of memory to count for the transaction. Within [`MAX_QUEUED`] and [`MAX_BATCH_BYTES`],
    /// it counts as no more than any connection may hold.
    pub(super) fn held(&self) -> usize {
        match (self.broken, self.is_within(MAX_QUEUED)) {
            (true, _) => 0,
            (_, true) => self.memory().min(MAX_BATCH_BYTES),
            (_, false) => self.memory(),
        }
    }

    fn memory(&self) -> usize {
        self.bytes + STEP_BYTES * self.commands
    }

    fn is_within(&self, commands: usize) -> bool {
        self.commands <= commands && self.bytes <= MAX_BATCH_BYTES
    }

    /// Makes `EXEC` fail, and frees the queued commands. Further ones are only counted.
    pub(super) fn refuse(&mut self) {
        (self.broken, self.steps, self.requests) = (true, Vec::new(), Vec::new());
    }

    pub(super) fn requests(&self) -> &[Request] {
        &self.requests
    }

    /// Number of commands that are queued.
    pub(super) fn commands(&self) -> usize {
        self.commands
    }
}

/// A queued command. It is unrelated to the engine's steps, which become log entries.
enum Step {
    /// An operation on keys.
    Op(kv_redis::Op),
    /// A script, or another command that the script runner has to execute.
    Task(Task),
    /// A command about the connection or this server. It is executed after the commit.
    Local(Local),
    /// A command whose reply follows from its arguments alone, which may be wrong.
    Reply(Reply),
}

fn is_read(op: &Op) -> bool {
    matches!(op, Op::Expect { .. } | Op::Redis(kv_redis::Op::Read(_)))
}

/// The first watched key, if operations are those of a transaction that has any, and only reads.
pub(super) fn key_of_watched_read(ops: &[Op]) -> Option<&Bytes> {
    match ops.first() {
        Some(Op::Expect { key, .. }) if ops.iter().all(is_read) => Some(key),
        _ => None,
    }
}

impl ClientState {
    /// Queues a command between `MULTI` and `EXEC`. Returns `QUEUED`, or the error that fails the
    /// transaction.
    pub(super) fn enqueue(&mut self, command: &'static Command, arguments: &[Bytes]) -> Reply {
        let selected = self
            .transaction
            .as_ref()
            .map_or(0, |queued| queued.database);
        // A copy: the request's buffer is not kept.
        let copies: Vec<Bytes> = arguments
            .iter()
            .map(|a| Bytes::copy_from_slice(a))
            .collect();
        let step = match (command.in_transaction, command.action) {
            (_, Action::Remote(Remote::Library(subcommand))) => Ok(Step::Task(Task::Library(
                subcommand,
                command.args(&copies).to_vec(),
            ))),
            (_, Action::Script(script, only_reads)) => {
                Ok(
                    Task::script(script, only_reads, selected, command.args(&copies))
                        .map_or_else(Step::Reply, Step::Task),
                )
            }
            (InTransaction::Queued, Action::Remote(remote)) => {
                Ok(Step::Task(Task::Keyless(KeylessCommand {
                    remote,
                    database: selected,
                    args: command.args(&copies).to_vec(),
                })))
            }
            (InTransaction::Refused | InTransaction::AtOnce, _)
            | (_, Action::Control(_) | Action::Container | Action::Search(_)) => {
                Err(Reply::error("Command not allowed inside a transaction"))
            }
            // Redis queues a command with wrong arguments, and fails it in EXEC.
            (InTransaction::Queued, Action::Parse(parser)) => Ok(self
                .parse(parser, &command.in_database(selected, &copies))
                .map_or_else(Step::Reply, Step::Op)),
            (InTransaction::Queued, Action::Answer(answer)) => {
                Ok(Step::Reply(answer(command.args(&copies))))
            }
            (InTransaction::Queued, Action::Local(local)) => {
                Ok(Step::Local((local, command, copies.clone())))
            }
        };
        let step = step.and_then(|step| self.check_step(command, arguments, &step).map(|()| step));
        let Some(transaction) = &mut self.transaction else {
            return Reply::error("EXEC without MULTI");
        };
        transaction.bytes += copies
            .iter()
            .map(|a| a.len() + size_of::<Bytes>())
            .sum::<usize>();
        transaction.commands += 1;
        let (most, bytes) = (MAX_QUEUED, self.port.limits.large_memory);
        let step = step.and_then(|step| {
            if transaction.is_within(most) || transaction.memory() <= bytes {
                return Ok(step);
            }
            self.port.instruments.measures().hit(Limit::Transaction);
            let (number, word_bytes, memory) = (transaction.commands, transaction.bytes, transaction.memory());
            Err(Reply::error(match bytes > MAX_BATCH_BYTES {
                true => format!(
                    "a transaction may have {bytes} bytes, with {STEP_BYTES} on top of each command: \
                     this is command {number}, with {memory} bytes so far"
                ),
                false => format!(
                    "a transaction may have {most} commands and {MAX_BATCH_BYTES} bytes: this is \
                     command {number}, with {word_bytes} bytes so far"
                ),
            }))
        });
        match step {
            Ok(step) => {
                if let Step::Local((table::Local::Select, ..)) = step {
                    transaction.database = database::parse(&copies[1]).unwrap_or(selected);
                }
                if !transaction.broken {
                    transaction.steps.push(step);
                    transaction.requests.push(Request {
                        command,
                        words: copies,
                    });
                }
                Reply::Simple("QUEUED".into())
            }
            Err(error) => {
                transaction.refuse();
                error
            }
        }
    }

    /// Checks the rights for a command of a transaction.
    fn check_step(&self, command: &Command, request: &[Bytes], step: &Step) -> Result<(), Reply> {
        let checked = check_command(&self.rights, command, request).and_then(|()| match step {
            Step::Op(op) => access::check_redis(&self.rights, op).map_err(Denial::Grant),
            _ => Ok(()),
        });
        checked.map_err(|denial| {
            self.denials("multi")(&denial);
            denial.reply(&self.rights)
        })
    }

    /// Dispatches `EXEC`. The watched keys are forgotten whether or not the transaction commits.
    pub(super) fn exec(&mut self) -> Dispatched {
        let Some(transaction) = self.transaction.take() else {
            return self.now(Reply::error("EXEC without MULTI"));
        };
        let watched = std::mem::take(&mut self.watched);
        if watched.refused {
            return self.now(Reply::Error(
                "EXECABORT Transaction discarded because a WATCH before it was refused.".into(),
            ));
        }
        if transaction.broken {
            return self.now(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".into(),
            ));
        }
        // Rights may have been revoked since the commands were queued.
        let mut steps = transaction.steps.iter().zip(&transaction.requests);
        if let Err(refusal) = steps
            .try_for_each(|(step, request)| self.check_step(request.command, &request.words, step))
        {
            return self.now(refusal);
        }
        // If a queued command changes what is tracked, this has the keys that are read after it.
        let footprint = self.footprint_of(&transaction.requests);
        // The queued commands count in the statistics only now, together with `EXEC`.
        self.calls.executes(transaction.requests);
        let mut ops = watched.expectations();
        let expectations = ops.len();
        let mut replies = Vec::with_capacity(transaction.steps.len());
        let (mut local, mut tasks) = (Vec::new(), Vec::new());
        for (index, step) in transaction.steps.into_iter().enumerate() {
            replies.push(match step {
                Step::Op(op) => {
                    ops.push(Op::Redis(op));
                    None
                }
                Step::Task(task) => {
                    // The operations so far become tasks too, to keep their order.
                    tasks.extend(ops.drain(..).map(Task::Op).chain([task]));
                    None
                }
                Step::Local(command) => {
                    local.push((index, command));
                    // A placeholder, which `change` replaces after the commit.
                    Some(Reply::Null)
                }
                Step::Reply(reply) => Some(reply),
            });
        }
        let queued = QueuedReplies {
            replies,
            expectations,
        };
        let only_reads = tasks.is_empty() && ops.iter().all(is_read);
        let is_long = ops.len() > MAX_BATCH;
        // One write is enough unless there are tasks, too many operations for one log entry, or
        // reads of keys that are not named.
        let dispatched = if tasks.is_empty()
            && (!is_long || only_reads)
            && !ops.iter().filter_map(Op::words).any(Words::roams)
        {
            // A transaction that has local commands or extra time, or that only reads, needs a
            // future of its own.
            let may_share = local.is_empty() && self.kept_waiting.is_none() && !only_reads;
            self.write_queued(ops, queued, may_share)
        } else {
            tasks.extend(ops.into_iter().map(Task::Op));
            let outcomes = self.compute(tasks);
            self.later(Phase::Alone, async {
                outcomes
                    .await
                    .map_or_else(|error| error, |outcomes| queued.reply(outcomes))
            })
        };
        // The engine executes a transaction that only reads as a read, which checks its `WATCH`.
        let dispatched = match expectations > 0 && !only_reads {
            true => self.unless_changed(watched, dispatched),
            false => dispatched,
        };
        match dispatched {
            Dispatched::Later(_, execution) if !local.is_empty() => {
                let change = Some(Box::new(Change::Commands(local, footprint)));
                Dispatched::Later(
                    Phase::Alone,
                    Box::pin(async {
                        Completion {
                            change,
                            ..execution.await
                        }
                    }),
                )
            }
            dispatched => dispatched,
        }
    }

    /// Dispatches a transaction that is one atomic write. `may_share` says whether it may share a
    /// log entry with its neighbours in the pipeline.
    fn write_queued(&self, ops: Vec<Op>, queued: QueuedReplies, may_share: bool) -> Dispatched {
        let returns_value = ops.iter().any(|op| match op {
            Op::Redis(kv_redis::Op::Write(write)) => write.returns_value(),
            Op::Redis(kv_redis::Op::Read(read)) => !read.is_short(),
            _ => false,
        });
        let reads = (ops.iter()).any(|op| matches!(op, Op::Redis(kv_redis::Op::Read(_))));
        let is_alone = self.goes_alone(&Vec::from_iter(ops.iter().flat_map(Op::key_list)));
        if !returns_value && !reads && !is_alone && may_share && !ops.is_empty() {
            let queued = Some(Box::new(queued));
            return Dispatched::Write(PipelinedWrite {
                pop: None,
                ops,
                queued,
                prior_attempt: self.prior_attempt,
            });
        }
        if let Err(refusal) = self.port.context.check_slots(&ops) {
            return self.now(refusal);
        }
        if returns_value {
            return self.write_with_value(ops, |outcomes| queued.reply(outcomes));
        }
        let context = self.context_for_write(&ops);
        self.later(Phase::Alone, async move {
            if ops.is_empty() {
                return queued.reply(Vec::new());
            }
            match context.write(ops).await {
                Ok(outcomes) => queued.reply(outcomes),
                Err(error) => error,
            }
        })
    }

    /// Applies what a completed command does to the connection, and returns its final reply.
    pub(super) fn change(&mut self, change: Option<Box<Change>>, reply: Reply) -> Reply {
        match (change.map(|change| *change), reply) {
            (Some(Change::Watch(versions)), reply) => {
                self.watched.add(versions);
                lock(&self.client.info).watched = self.watched.count();
                reply
            }
            (Some(Change::Commands(commands, footprint)), Reply::Array(mut replies)) => {
                for (index, (local, command, request)) in commands {
                    replies[index] = self.answer(local, command, &request);
                }
                if let Some(footprint) = footprint {
                    self.track_after(&footprint);
                }
                Reply::Array(replies)
            }
            (Some(Change::Login(login, hello)), reply) => {
                self.set_login(Some(login));
                hello.map_or(reply, |args| self.hello(&args))
            }
            (Some(Change::Tracking), _) => self.confirm_tracking(),
            (Some(Change::Channels(dropped)), reply) => {
                self.confirm(dropped);
                reply
            }
            (_, reply) => reply,
        }
    }
}
