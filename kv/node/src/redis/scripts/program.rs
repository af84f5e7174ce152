//! One script, or one transaction with scripts, as a function of its keys.

use super::executions::{Executions, LEAST_MEMORY};
use super::host::Host;
use super::keyless::Keyless;
use super::keyless_replies::{KeylessCommand, KeylessReplies};
use super::library;
use super::listings::Listings;
use super::trace::Trace;
use crate::redis::acl::Denial;
use crate::redis::tracking::Footprint;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_engine::{Allowance, JobResult};
use kv_redis::table::{Killed, Library};
use kv_redis::{Reply, Words, database};
use kv_script::{Code, Invocation, Limits};
use kv_thresholds::Threshold;
use kv_wire::api::MAX_KEY;
use kv_wire::api::{MAX_BATCH, Op, Outcome};
use kv_wire::execute::{self, failed};
use kv_wire::txn::workspace::{MissingData, Workspace};
use smallvec::SmallVec;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use world::clock::{now, unix_ms};
use world::rng::Rng;
use world::sync::lock;

/// A longer source never goes to a leader.
pub(super) const MAX_SOURCE: usize = 256 << 10;

pub(super) struct Program {
    pub(super) steps: Vec<Step>,
    pub(super) rights: Rights,
    pub(super) listings: Listings,
    pub(super) keyless_replies: KeylessReplies,
    /// The feature level of the cluster.
    pub(super) level: u32,
    pub(super) executions: Arc<Executions>,
    pub(super) history: ExecutionHistory,
    /// The encoding in which another server has sent it.
    pub(super) received: Option<Bytes>,
}

/// What has happened in the executions of a program so far.
#[derive(Default)]
pub(super) struct ExecutionHistory {
    /// How often it has run out of memory.
    pub(super) failures: AtomicUsize,
    pub(super) killed: Arc<AtomicBool>,
    /// The first reason for which the last execution had a command denied. A script may catch that.
    pub(super) denied: Mutex<Option<Denial>>,
    /// See [`Program::find_first_key`].
    first_key: OnceLock<Bytes>,
    /// With any of these, it runs on its own server.
    pub(super) trace: Option<Trace>,
    pub(super) footprint: Option<Arc<Footprint>>,
    pub(super) is_full: bool,
}

impl ExecutionHistory {
    pub(super) fn followed(
        is_traced: bool,
        footprint: Option<Arc<Footprint>>,
        is_full: bool,
    ) -> ExecutionHistory {
        ExecutionHistory {
            trace: is_traced.then(Trace::default),
            footprint,
            is_full,
            ..ExecutionHistory::default()
        }
    }
}

pub(super) enum Step {
    Op(Op),
    Script {
        invocation: Invocation,
        database: u8,
        writes: bool,
    },
    Library(Library, Vec<Bytes>),
    Keyless(KeylessCommand),
    /// Lets other servers find a script that `EVAL` has brought.
    Share(Arc<Code>),
    Reply(Reply),
}

impl Step {
    /// The keys that the step names. Some programs pass data among a script's keys. What is too
    /// long for a key cannot exist, so it needs no lock.
    fn keys(&self) -> SmallVec<Bytes, 2> {
        match self {
            Step::Op(op) => op.key_list().into_iter().cloned().collect(),
            Step::Script {
                invocation,
                database,
                ..
            } => invocation
                .keys
                .iter()
                .map(|name| database::key(*database, name))
                .filter(|key| kv_wire::api::check_key(key).is_ok())
                .collect(),
            Step::Library(asked, _) => SmallVec::from_iter([library::key_of(*asked)]),
            Step::Share(_) => SmallVec::from_iter([library::key_of(Library::ScriptLoad)]),
            Step::Keyless(_) | Step::Reply(_) => SmallVec::new(),
        }
    }

    /// Whether a leader may run it.
    pub(super) fn is_light(&self) -> bool {
        match self {
            Step::Script { invocation, .. } => {
                let data = invocation.keys.iter().filter(|key| key.len() > MAX_KEY);
                let args = data.chain(&invocation.args).map(Bytes::len).sum::<usize>();
                invocation.code.source.len() <= MAX_SOURCE && args <= Threshold::HeavyBytes.get()
            }
            Step::Op(op) => op.bytes() <= Threshold::HeavyBytes.get(),
            Step::Reply(_) => true,
            Step::Library(..) | Step::Keyless(_) | Step::Share(_) => false,
        }
    }
}

impl Program {
    /// The program's operations, if a group can execute them all as one ordinary write. `None` if
    /// it has other steps than operations and ready replies, too many, or one that may read any
    /// key.
    pub(super) fn as_write(&self) -> Option<Vec<Op>> {
        if self
            .steps
            .iter()
            .filter(|step| !matches!(step, Step::Reply(_)))
            .count()
            > MAX_BATCH
        {
            return None;
        }
        let plain = |step: &Step| match step {
            Step::Reply(_) => None,
            Step::Op(op) if !op.words().is_some_and(Words::roams) => Some(Some(op.clone())),
            _ => Some(None),
        };
        self.steps.iter().filter_map(plain).collect()
    }

    /// Its outcomes, from those of [`Program::as_write`].
    pub(super) fn with_replies(&self, outcomes: Vec<Outcome>) -> Vec<Outcome> {
        let mut outcomes = outcomes.into_iter();
        let outcome = |step: &Step| match step {
            Step::Reply(reply) => Some(Outcome::Reply(reply.clone())),
            _ => outcomes.next(),
        };
        self.steps.iter().filter_map(outcome).collect()
    }

    /// If it names no key, finds the first that it uses, which depends on no stored data. That then
    /// counts as named: it tells the program's group, and which earlier executions were like it.
    pub(super) fn find_first_key(&self) {
        if self.keys().next().is_none() && self.steps.iter().all(Step::is_light) {
            let mut nothing = Workspace::new(self.level);
            self.run_lightly(&mut nothing, 1000 * unix_ms());
            if let Some(key) = nothing.first_missing_key {
                world::mark!("script: it names no key, and its first is found");
                self.history.first_key.get_or_init(|| key);
            }
        }
    }

    /// See [`Listings::try_out`].
    pub(super) fn try_listed_keys(&self) {
        self.listings.try_out(|| {
            let mut nothing = Workspace::new(self.level);
            let outcomes = self.run_lightly(&mut nothing, 1000 * unix_ms());
            let is_error = |outcome: &Outcome| matches!(outcome, Outcome::Reply(Reply::Error(_)));
            let has_failed = outcomes.iter().flatten().any(is_error);
            match nothing.missing_data() {
                Some(MissingData::Keys(keys)) => (keys, has_failed),
                _ => Default::default(),
            }
        });
    }

    /// Answers one of the program's commands without keys. The error ends the execution.
    pub(super) fn keyless(
        &self,
        keys: &mut Workspace,
        command: &KeylessCommand,
    ) -> Result<Reply, String> {
        let mut keyless = Keyless {
            keys,
            rights: &self.rights,
            listings: &self.listings,
            keyless_replies: &self.keyless_replies,
        };
        keyless.answer(command)
    }

    /// The keys that it names.
    pub(super) fn keys(&self) -> impl Iterator<Item = Bytes> {
        let named = self.steps.iter().flat_map(Step::keys);
        named.chain(self.history.first_key.get().cloned())
    }

    /// The limits of a light execution, which has little memory and time.
    pub(super) fn light_limits(&self) -> Limits {
        let mut limits = Limits::new(LEAST_MEMORY, self.history.killed.clone());
        limits.is_light = true;
        limits
    }

    /// Executes the program once within [`Program::light_limits`]. `None` if it exceeds a limit.
    pub(super) fn run_lightly(
        &self,
        keys: &mut Workspace<'_>,
        unix_us: i64,
    ) -> Option<Vec<Outcome>> {
        let (outcomes, _) = self.run_within(keys, &self.light_limits(), unix_us, None);
        let is_too_large = |outcome: &Outcome| matches!(outcome, Outcome::TooLarge(_));
        (!outcomes.iter().any(is_too_large)).then_some(outcomes)
    }

    pub(super) fn run_within(
        &self,
        keys: &mut Workspace,
        limits: &Limits,
        unix_us: i64,
        allowance: Option<&Allowance>,
    ) -> JobResult {
        let mut outcomes = Vec::with_capacity(self.steps.len());
        keys.begin_write();
        *lock(&self.history.denied) = None;
        self.history.trace.iter().for_each(Trace::restart);
        self.history
            .footprint
            .iter()
            .for_each(|footprint| footprint.restart());
        for step in &self.steps {
            // Nobody waits for its result any more, and its thread is needed.
            let is_late = allowance.is_some_and(|allowance| now() > allowance.deadline);
            let outcome = match is_late {
                true => Outcome::TooLarge("the time of the transaction is over".into()),
                false => self
                    .step(step, keys, limits, unix_us)
                    .unwrap_or_else(Outcome::TooLarge),
            };
            let outcome = match outcome {
                // Loading code tells of its limits in a reply.
                Outcome::Reply(Reply::Error(why)) if limits.lacks_memory() => {
                    Outcome::TooLarge(why.trim_start_matches("ERR ").into())
                }
                _ if keys.is_stuck() => Outcome::TooLarge("it needs more than a leader has".into()),
                outcome => outcome,
            };
            // An execution that is missing pages counts for nothing. It goes on to find more of
            // them.
            let goes_on = keys.has_missing_pages() && !keys.is_stuck();
            if is_late || limits.lacks_memory() || outcome.fails() && !goes_on {
                keys.undo_write();
                return (
                    failed(self.steps.len(), outcomes.len(), outcome),
                    Vec::new(),
                );
            }
            outcomes.push(outcome);
        }
        if allowance
            .is_some_and(|allowance| execute::reply_bytes(&outcomes) > allowance.max_reply_bytes)
        {
            keys.undo_write();
            return JobResult::default();
        }
        match keys.keep_write() {
            Ok(used) => (outcomes, used),
            Err(limit) => (
                failed(self.steps.len(), 0, Outcome::TooLarge(limit)),
                Vec::new(),
            ),
        }
    }

    fn step(
        &self,
        step: &Step,
        keys: &mut Workspace,
        limits: &Limits,
        unix_us: i64,
    ) -> Result<Outcome, String> {
        let reply = match *step {
            Step::Op(ref op) => {
                keys.adds |= op.adds();
                match keys.run_one(op) {
                    // The replies of string commands are counted when their values are read.
                    Outcome::Reply(reply) if op.words().is_some() => reply,
                    outcome => return Ok(outcome),
                }
            }
            Step::Script {
                ref invocation,
                database,
                writes,
            } => {
                let (rights, rng) = (&self.rights, Rng::new(invocation.seed));
                let host = &mut Host {
                    keys,
                    rights,
                    listings: &self.listings,
                    keyless_replies: &self.keyless_replies,
                    limits,
                    denied: &self.history.denied,
                    trace: self.history.trace.as_ref(),
                    footprint: self.history.footprint.as_deref(),
                    level: self.level,
                    database,
                    writes,
                    is_full: self.history.is_full,
                    unix_us,
                    rng,
                };
                let kind = match invocation.function {
                    Some(_) => Killed::Functions,
                    None => Killed::Scripts,
                };
                let run = || kv_script::run(invocation, host, limits);
                self.executions
                    .run(kind, rights, limits, run)
                    .map_err(|why| format!("{why}; it has changed nothing"))?
            }
            Step::Library(asked, ref args) => library::answer(keys, limits, asked, args),
            Step::Keyless(ref asked) => self.keyless(keys, asked)?,
            Step::Share(ref code) => library::share(keys, limits, code),
            Step::Reply(ref reply) => reply.clone(),
        };
        keys.count(reply.size()).map(|()| Outcome::Reply(reply))
    }
}
