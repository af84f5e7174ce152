//! One script, or one transaction with scripts, as a function of its keys.

use super::host::Host;
use super::library;
use super::listings::Listings;
use bytes::Bytes;
use ctrler::access::Rights;
use kv_client::api::{MAX_BATCH, Op, Outcome};
use kv_client::execute::{self, failed};
use kv_client::txn::scratch::Scratch;
use kv_redis::table::Library;
use kv_redis::{Reply, Words, database};
use kv_script::Invocation;
use world::clock::{Instant, now};
use world::rng::Rng;

pub(super) struct Program {
    pub(super) steps: Vec<Step>,
    pub(super) rights: Rights,
    pub(super) listings: Listings,
}

pub(super) enum Step {
    Op(Op),
    Script {
        invocation: Invocation,
        database: u8,
        writes: bool,
    },
    Library(Library, Vec<Bytes>),
    Reply(Reply),
}

impl Program {
    /// Its operations, if a group can carry out all that it does.
    pub(super) fn as_write(&self) -> Option<Vec<Op>> {
        let plain = |step: &Step| match step {
            Step::Reply(_) => None,
            Step::Op(op) if !op.words().is_some_and(Words::roams) => Some(Some(op.clone())),
            _ => Some(None),
        };
        let ops: Option<Vec<Op>> = self.steps.iter().filter_map(plain).collect();
        ops.filter(|ops| ops.len() <= MAX_BATCH)
    }

    /// Its outcomes, from those of [`Program::as_write`].
    pub(super) fn with_replies(self, outcomes: Vec<Outcome>) -> Vec<Outcome> {
        let mut outcomes = outcomes.into_iter();
        let outcome = |step| match step {
            Step::Reply(reply) => Some(Outcome::Reply(reply)),
            _ => outcomes.next(),
        };
        self.steps.into_iter().filter_map(outcome).collect()
    }

    /// The keys that it names.
    pub(super) fn keys(&self) -> impl Iterator<Item = Bytes> {
        self.steps.iter().flat_map(|step| match step {
            Step::Op(op) => op.key_list().into_iter().cloned().collect(),
            Step::Script {
                invocation,
                database,
                ..
            } => invocation
                .keys
                .iter()
                .map(|name| database::key(*database, name))
                .collect(),
            Step::Library(asked, _) => vec![library::key_of(*asked)],
            Step::Reply(_) => Vec::new(),
        })
    }

    /// Whether it may make the stored data grow.
    pub(super) fn stores(&self) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Op(op) => op.stores(),
            Step::Script { writes, .. } => *writes,
            Step::Library(..) | Step::Reply(_) => false,
        })
    }

    /// Runs it at a time of day, in microseconds. If an outcome fails, it has changed nothing.
    pub(super) fn run_on(
        &self,
        keys: &mut Scratch,
        unix_us: i64,
        deadline: Instant,
    ) -> Vec<Outcome> {
        let (before, mut outcomes) = (keys.clone(), Vec::with_capacity(self.steps.len()));
        for step in &self.steps {
            // Nobody waits for its result any more, and its thread is needed.
            let is_late = now() > deadline;
            let outcome = match is_late {
                true => Outcome::TooLarge("the time of the transaction is over".into()),
                false => self
                    .step(step, keys, unix_us)
                    .unwrap_or_else(Outcome::TooLarge),
            };
            // A run that lacks pages counts for nothing. It goes on to find more of them.
            if is_late || outcome.fails() && !keys.lacks_pages() {
                keys.roll_back(before);
                return failed(self.steps.len(), outcomes.len(), outcome);
            }
            outcomes.push(outcome);
        }
        match keys.end_write(before.found().map(|(name, _)| name)) {
            Ok(()) => outcomes,
            Err(limit) => {
                keys.roll_back(before);
                failed(self.steps.len(), 0, Outcome::TooLarge(limit))
            }
        }
    }

    fn step(&self, step: &Step, keys: &mut Scratch, unix_us: i64) -> Result<Outcome, String> {
        let reply = match *step {
            Step::Op(ref op) => {
                let Ok(mut one) = execute::all(keys, std::slice::from_ref(op));
                return Ok(one.remove(0));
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
                    database,
                    writes,
                    unix_us,
                    rng,
                };
                kv_script::run(invocation, host)
                    .map_err(|why| format!("{why}; it has changed nothing"))?
            }
            Step::Library(asked, ref args) => library::answer(keys, asked, args),
            Step::Reply(ref reply) => reply.clone(),
        };
        keys.count(reply.size()).map(|()| Outcome::Reply(reply))
    }
}
