//! A program as the engine sees it.

use super::light;
use super::program::{Program, Step};
use bytes::Bytes;
use ctrler_client::users::Right;
use kv_engine::route::Kind;
use kv_engine::{Allowance, Job, JobResult};
use kv_redis::database;
use kv_redis::table::{AllKeys, Remote};
use kv_script::Limits;
use kv_wire::api::{MAX_BATCH_BYTES, Op, Outcome};
use kv_wire::capacity::are_many;
use kv_wire::execute::failed;
use kv_wire::slot;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Claim, Claims};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use world::sync::lock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl Program {
    /// The keys that it names, and the listed keys that it is expected to use.
    fn claimed_keys(&self) -> impl Iterator<Item = Bytes> {
        let may_read = move |key: &Bytes| {
            self.rights
                .may_by_any_rule(Right::Read, database::name(key))
        };
        let expected = self.listings.expected().into_iter().filter(may_read);
        self.keys().chain(expected)
    }

    /// About the memory that its scripts need for their arguments and keys.
    fn input_bytes(&self, keys: &Workspace<'_>) -> usize {
        let arguments = |step: &Step| match step {
            Step::Script { invocation, .. } => {
                let all = invocation.keys.iter().chain(&invocation.args);
                Some(all.map(|word| 256 + 4 * word.len()).sum::<usize>())
            }
            _ => None,
        };
        let sum = self.steps.iter().filter_map(arguments).reduce(|a, b| a + b);
        sum.map_or(0, |sum| {
            sum + keys.input_bytes().max(512 * self.listings.count())
        })
    }
}

impl Job for Program {
    fn kind(&self) -> Kind {
        let is_followed = self.history.trace.is_some() || self.history.footprint.is_some();
        // Only grants go to another server.
        let has_rules =
            self.rights.rules().is_some() && self.rights.grants().is_some_and(|all| all.is_empty());
        match !is_followed
            && !has_rules
            && !self.history.is_full
            && self.steps.iter().all(Step::is_light)
        {
            true => Kind::Script,
            false => Kind::Program,
        }
    }

    fn claims(&self, shards: u32, unknown: &Claim) -> Claims {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for key in self.claimed_keys() {
            let of_shard = all.entry(slot::shard(&key, shards)).or_default();
            of_shard.push((key, true));
        }
        let claim = |(shard, keys)| {
            let keys = kv_wire::txn::ClaimedKeys::from_iter(keys);
            (shard, Claim { keys, ..*unknown })
        };
        all.into_iter().map(claim).collect()
    }

    fn named_keys(&self) -> Vec<Bytes> {
        self.claimed_keys().collect()
    }

    fn may_store(&self) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Op(op) => op.stores(),
            Step::Script { writes, .. } => *writes,
            Step::Library(..) | Step::Keyless(_) | Step::Share(_) | Step::Reply(_) => false,
        })
    }

    fn bytes(&self) -> usize {
        let sum = |words: &[Bytes]| words.iter().map(Bytes::len).sum::<usize>();
        let bytes = |step: &Step| match step {
            Step::Op(op) => op.bytes(),
            Step::Script { invocation, .. } => sum(&invocation.keys) + sum(&invocation.args),
            Step::Library(_, args) => sum(args),
            Step::Keyless(asked) => sum(&asked.args),
            Step::Share(code) => code.source.len(),
            Step::Reply(_) => 0,
        };
        self.steps.iter().map(bytes).sum()
    }

    fn is_large(&self) -> bool {
        let keys = || self.keys().count();
        are_many(self.steps.len().max(self.listings.count()))
            || are_many(keys())
            || self.bytes() > MAX_BATCH_BYTES
    }

    /// With as much memory as it turns out to need.
    fn run_on(&self, keys: &mut Workspace<'_>, allowance: &Allowance) -> JobResult {
        let (unix_us, deadline) = (allowance.unix_us, allowance.deadline);
        if allowance.is_light {
            return self.run_within(keys, &self.light_limits(), unix_us, Some(allowance));
        }
        let (failures, spent) = (&self.history.failures, keys.limit_usage());
        let input = self.input_bytes(keys);
        let size = || self.executions.size(failures.load(Relaxed), input);
        loop {
            let Some((memory, _taken)) =
                size().and_then(|bytes| Some((bytes, self.executions.take(bytes, deadline)?)))
            else {
                let why =
                    "other scripts have held the memory that it needs; it has changed nothing";
                return (
                    failed(self.steps.len(), 0, Outcome::TooLarge(why.into())),
                    Vec::new(),
                );
            };
            let limits = Limits::new(memory, self.history.killed.clone());
            let done = self.run_within(keys, &limits, unix_us, Some(allowance));
            if !limits.lacks_memory()
                || self.executions.size(failures.load(Relaxed) + 1, input) <= Some(memory)
            {
                return done;
            }
            world::mark!("script: runs again with more memory");
            failures.fetch_add(1, Relaxed);
            keys.refund(spent);
        }
    }

    /// Its first script, with the first key of that, or else of the program.
    fn pattern_id(&self) -> Option<u64> {
        self.steps.iter().find_map(|step| match step {
            Step::Script {
                invocation,
                database,
                ..
            } => {
                let code = xxh3_64_with_seed(invocation.code.digest.as_bytes(), (*database).into());
                let function = xxh3_64_with_seed(
                    invocation.function.as_deref().unwrap_or("").as_bytes(),
                    code,
                );
                let declared = invocation.keys.first().cloned();
                let first = declared.or_else(|| self.keys().next()).unwrap_or_default();
                Some(xxh3_64_with_seed(&first, function))
            }
            _ => None,
        })
    }

    fn may_only_read(&self) -> bool {
        self.steps.iter().all(|step| match step {
            Step::Op(op) => matches!(op, Op::Redis(kv_redis::Op::Read(_)) | Op::Expect { .. }),
            Step::Keyless(asked) => !matches!(
                asked.remote,
                Remote::AllKeys(AllKeys::Flush | AllKeys::FlushDatabase | AllKeys::Swap)
            ),
            Step::Script { .. } | Step::Reply(_) => true,
            Step::Library(..) | Step::Share(_) => false,
        })
    }

    fn script_id(&self) -> Option<u64> {
        self.steps.iter().fold(None, |id, step| match step {
            Step::Script { invocation, .. } => {
                let code = xxh3_64_with_seed(invocation.code.digest.as_bytes(), id.unwrap_or(0));
                let function = invocation.function.as_deref().unwrap_or("");
                Some(xxh3_64_with_seed(function.as_bytes(), code))
            }
            _ => id,
        })
    }

    fn can_forward(&self) -> bool {
        self.kind() == Kind::Script
    }

    fn encode(&self, with_source: bool) -> Bytes {
        // Another server executes it next, so an execution here has been discarded.
        *lock(&self.history.denied) = None;
        match &self.received {
            Some(encoded) if !with_source => encoded.clone(),
            _ => light::encode_program(self, with_source),
        }
    }
}
