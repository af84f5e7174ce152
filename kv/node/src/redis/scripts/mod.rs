//! Scripts and functions. They are executed on a workspace, which has a copy of their keys, and
//! only their changes go into the log: no member runs Lua when it applies it.
//!
//! A [`Task`] finds its code in the cache or the library, and becomes a [`Program`]. The engine has
//! that executed by the leader of its keys' group ([`light`]), by a batch leader, or by this
//! server.

mod burst;
mod cache;
mod executions;
mod function;
mod host;
mod job;
mod keyless;
mod keyless_replies;
mod lease;
mod library;
mod light;
mod listings;
mod pipeline;
mod program;
mod request;
mod sharing;
mod trace;

pub(super) use burst::ReadyScript;
pub(super) use keyless_replies::KeylessCommand;
pub(crate) use light::LightRunner;
pub(super) use pipeline::Pipeline;
pub(super) use request::Request;

use super::acl::Denial;
use super::command_context::{CommandContext, Kind, Outcomes, is_slotless};
use super::errors::noperm;
use bytes::Bytes;
use cache::Cache;
use ctrler::access::{Rights, audit};
use executions::Executions;
use function::{Attempt, Checked};
use futures_util::future::join;
use keyless_replies::KeylessExecutor;
use kv_engine::PlainJob;
use kv_engine::are_spread;
use kv_redis::level::JSON;
use kv_redis::table::{Killed, Library, Script};
use kv_redis::{Reply, Words, number};
use kv_script::Code;
use kv_wire::api::{Op, Outcome};
use kv_wire::capacity::{MAX_KEYS, are_many};
use kv_wire::txn::workspace::Workspace;
use listings::Listings;
use program::{Program, Step};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// What the scripts of a server share.
pub(super) struct Scripts {
    cache: Cache,
    executions: Arc<Executions>,
    pace: sharing::Pace,
}

/// The connection that has sent tasks.
pub(super) struct Caller {
    /// All keys, as the proxy port sees them.
    pub(super) context: CommandContext,
    pub(super) rights: Rights,
    pub(super) from: IpAddr,
    pub(super) port: Kind,
    pub(super) execute_keyless: KeylessExecutor,
    /// Records a denial for `ACL LOG`.
    pub(super) denied: Box<dyn Fn(&Denial) + Send + Sync>,
    /// The instruments of its port, while that has monitors.
    pub(super) monitored: Option<Arc<super::instruments::Instruments>>,
    /// Gets what its scripts read and change, if it caches keys.
    pub(super) footprint: Option<Arc<super::tracking::Footprint>>,
    /// Its database has reached a `maxmemory` that refuses writes.
    pub(super) is_full: bool,
}

/// A command of a transaction that this server coordinates.
pub(super) enum Task {
    Op(Op),
    Script(Request),
    Library(Library, Vec<Bytes>),
    Keyless(KeylessCommand),
}

impl Task {
    /// `args`: the script or its name, the number of keys, the keys, and the rest.
    pub(super) fn script(
        script: Script,
        only_reads: bool,
        database: u8,
        args: &[Bytes],
    ) -> Result<Task, Reply> {
        let count = match number::integer(&args[1]) {
            None if script == Script::Function => {
                return Err(Reply::error("Bad number of keys provided"));
            }
            None => return Err(super::errors::not_an_integer()),
            Some(..0) => return Err(Reply::error("Number of keys can't be negative")),
            Some(count) => count as usize,
        };
        let too_many = || Reply::error("Number of keys can't be greater than number of args");
        let (keys, rest) = args[2..].split_at_checked(count).ok_or_else(too_many)?;
        let (name, keys, args) = (args[0].clone(), keys.to_vec(), rest.to_vec());
        Ok(Task::Script(Request {
            script,
            name,
            only_reads,
            database,
            keys,
            args,
        }))
    }

    /// The keys that the cluster port wants in one slot.
    fn named_keys(&self) -> Vec<&Bytes> {
        match self {
            Task::Op(op) if !is_slotless(op) => op.keys(),
            Task::Script(request) => request.keys.iter().collect(),
            _ => Vec::new(),
        }
    }
}

impl Caller {
    fn log_denial_in(&self, program: &Program) {
        let denial = world::sync::lock(&program.history.denied).clone();
        denial.inspect(|why| self.log_denial(why));
    }

    pub(super) fn log_denial(&self, denial: &Denial) {
        (self.denied)(denial);
        let by = audit::who_at(self.rights.user().map(|(name, _)| name), self.from);
        self.context
            .guard()
            .log_denial(&by, &denial.brief(&self.rights));
    }
}

impl Scripts {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(memory: u64, account: &world::account::Account) -> Scripts {
        Scripts {
            cache: Cache::new(memory),
            executions: Arc::new(Executions::new(memory, account)),
            pace: Default::default(),
        }
    }

    /// `SCRIPT KILL`, `FUNCTION KILL`.
    pub(super) fn kill(&self, killed: Killed, by: &Rights) -> Reply {
        self.executions.kill(killed, by)
    }

    /// Number of the scripts and libraries in its cache.
    pub(super) fn cached(&self) -> usize {
        self.cache.len()
    }

    /// Keeps the lease of the cache, until the future is dropped. `context` must reach all keys.
    pub(super) async fn renew_lease(&self, context: CommandContext) -> Infallible {
        self.cache.renew(&context).await
    }

    /// Executes tasks as one transaction.
    pub(super) async fn perform(&self, mut caller: Caller, tasks: Vec<Task>) -> Outcomes {
        if caller.port == Kind::Cluster && are_spread(tasks.iter().flat_map(Task::named_keys)) {
            return Err(super::command_context::cross_slot());
        }
        // Without scripts it needs neither a second copy of its keys nor one to undo them.
        let is_plain =
            |task: &Task| matches!(task, Task::Op(op) if !op.words().is_some_and(Words::roams));
        if are_many(tasks.len()) && tasks.iter().all(is_plain) {
            let ops = tasks.into_iter().filter_map(|task| match task {
                Task::Op(op) => Some(op),
                _ => None,
            });
            return caller.context.compute(PlainJob::new(ops.collect())).await;
        }
        // A script finds out only while it runs whether it needs the commands of JSON.
        caller.context.has_level(JSON).await?;
        let mut checked = Checked::new();
        if let [Task::Script(request)] = &tasks[..]
            && request.script == Script::Function
        {
            let attempt = Box::pin(self.call_beside_check(&caller, request, &mut checked)).await;
            match attempt {
                Attempt::Done(outcomes) => return outcomes,
                Attempt::Retry(reason) => caller.context.retry_after(reason),
            }
        }
        let flushes = |task: &Task| matches!(task, Task::Library(Library::ScriptFlush, _));
        let flushes = tasks.iter().any(flushes);
        let (mut steps, mut unshared) = (Vec::with_capacity(tasks.len()), Vec::new());
        for task in tasks {
            steps.push(match task {
                Task::Op(op) => Step::Op(op),
                Task::Keyless(asked) => Step::Keyless(asked),
                Task::Script(request) => {
                    self.with_code(&caller, request, &mut unshared, &mut checked)
                        .await?
                }
                Task::Library(asked, args) => self.about_code(&caller.context, asked, args).await?,
            });
        }
        let program = self.program(&caller, steps);
        let outcomes = if unshared.is_empty() || flushes {
            self.run(&caller, &program).await
        } else {
            let share = Box::pin(self.share(&caller, unshared));
            join(self.run(&caller, &program), share).await.0
        };
        if let Some((instruments, trace)) = caller
            .monitored
            .as_ref()
            .zip(program.history.trace.as_ref())
        {
            trace.show(instruments);
        }
        caller.log_denial_in(&program);
        // A flush that has failed promises nothing, and may have used up its timeout.
        if flushes && outcomes.is_ok() {
            world::clock::sleep(lease::flush_time()).await;
        }
        outcomes
    }

    fn program(&self, caller: &Caller, steps: Vec<Step>) -> Arc<Program> {
        let has_scripts = steps.iter().any(|step| matches!(step, Step::Script { .. }));
        let footprint = caller.footprint.clone().filter(|_| has_scripts);
        Arc::new(Program {
            steps,
            rights: caller.rights.clone(),
            level: caller.context.level(),
            listings: Listings::default(),
            keyless_replies: Default::default(),
            executions: self.executions.clone(),
            history: program::ExecutionHistory::followed(
                caller.monitored.is_some(),
                footprint,
                caller.is_full,
            ),
            received: None,
        })
    }

    async fn run(&self, caller: &Caller, program: &Arc<Program>) -> Outcomes {
        let context = &caller.context;
        if let Some(ops) = program.as_write() {
            let outcomes = if ops.is_empty() {
                Vec::new()
            } else {
                context.write(ops).await?
            };
            return Ok(program.with_replies(outcomes));
        }
        program.find_first_key();
        // What a transaction will ask is known, so it need not take its locks to find that out.
        for step in &program.steps {
            while let Step::Keyless(asked) = step
                && (program.keyless(&mut Workspace::new(program.level), asked)).is_err()
                && supply(caller, program).await?
            {}
        }
        loop {
            // Listing many keys may have taken all its time.
            let later = are_many(program.listings.count())
                .then(|| context.with_new_timeout(Duration::ZERO));
            let outcomes = later
                .as_ref()
                .unwrap_or(context)
                .compute(program.clone())
                .await?;
            if !outcomes.iter().any(Outcome::fails) || !supply(caller, program).await? {
                return Ok(outcomes);
            }
        }
    }

    /// Adds a script that other servers may lack to `unshared`. An `Err` means that the library
    /// could not be read, and ends the whole transaction.
    async fn with_code(
        &self,
        caller: &Caller,
        request: Request,
        unshared: &mut Vec<Arc<Code>>,
        checked: &mut Checked,
    ) -> Result<Step, Reply> {
        let request = match request.authorize(&caller.rights) {
            Ok(request) => request,
            Err(why) => {
                caller.log_denial(&Denial::Grant(why.clone()));
                return Ok(Step::Reply(noperm(why)));
            }
        };
        let lower = || request.lower_name();
        let with_flags = |code: Arc<Code>| (code.writes, code);
        let found = match request.script {
            Script::Source => {
                self.cache.refresh(&caller.context).await;
                self.cache.code_of(&request.name).map(|code| {
                    let (code, is_stored) = self.cache.add(code, None);
                    unshared.extend((!is_stored).then(|| code.clone()));
                    with_flags(code)
                })
            }
            Script::Digest => (self
                .cache
                .script(&caller.context, &lower())
                .await?
                .map(with_flags))
            .ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into())),
            Script::Function => (self.check_function(caller, &request, checked).await?)
                .map(|function| (Some(function.writes), function.library))
                .ok_or_else(|| Reply::error("Function not found")),
        };
        let step = found.and_then(|(writes, code)| {
            request.into_step(writes, code, world::random::random_u64())
        });
        Ok(step.unwrap_or_else(Step::Reply))
    }

    /// Answers what needs no lock, and keeps this server's cache.
    async fn about_code(
        &self,
        context: &CommandContext,
        asked: Library,
        args: Vec<Bytes>,
    ) -> Result<Step, Reply> {
        match asked {
            Library::ScriptExists => {
                let mut known = Vec::with_capacity(args.len());
                for digest in args
                    .iter()
                    .map(|digest| String::from_utf8_lossy(digest).to_ascii_lowercase())
                {
                    known.push(Reply::Integer(
                        self.cache.script(context, &digest).await?.is_some().into(),
                    ));
                }
                return Ok(Step::Reply(Reply::Array(known)));
            }
            Library::ScriptFlush => self.cache.clear(),
            // For an EVALSHA in the same transaction.
            Library::ScriptLoad => {
                self.cache.refresh(context).await;
                let _ = Code::script(&args[0]).map(|code| self.cache.add(code.into(), None));
            }
            _ => {}
        }
        Ok(Step::Library(asked, args))
    }
}

/// Fetches the listing or keyless reply that the last execution was missing, and returns false if
/// there is none. Missing keys and pages are the engine's business.
async fn supply(caller: &Caller, program: &Program) -> Result<bool, Reply> {
    let later =
        are_many(program.listings.count()).then(|| caller.context.with_new_timeout(Duration::ZERO));
    let context = later.as_ref().unwrap_or(&caller.context);
    if !program.listings.supply(context).await? {
        return program
            .keyless_replies
            .supply(&caller.execute_keyless)
            .await;
    }
    // The transaction's limit must also allow for the program's other keys.
    let count = program.listings.count();
    if are_many(count) && count + MAX_KEYS <= context.capacity().keys {
        program.try_listed_keys();
    }
    Ok(true)
}
