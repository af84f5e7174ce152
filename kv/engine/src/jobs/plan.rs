//! The keys of a job: those that it names, and those that jobs like it have needed. The latter are
//! guesses, so that the next run locks them at once. No result depends on them.

use crate::job::Job;
use bytes::Bytes;
use kv_thresholds::Threshold;
use kv_wire::txn::Claim;
use lru::LruCache;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use world::sync::lock;

const HABITS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// Most keys of one habit, and their most bytes.
const MOST: (usize, usize) = (64, 2048);
/// A job that names more keys is given no learned ones: it may be at a limit.
const FEW_KEYS: usize = 1024;
/// Most keys of a round, each as often as its jobs have it.
const ROUND_KEYS: usize = 4096;

/// A job with its keys.
pub(super) struct Plan {
    pub(super) job: Arc<dyn Job>,
    /// The named ones, and then the learned ones.
    pub(super) keys: Vec<Bytes>,
    named: usize,
    /// It tends to need other keys in each run.
    pub(super) roams: bool,
    pub(super) bytes: usize,
    pub(super) last: Mutex<LastExecution>,
}

/// What the last run of a job under locks has shown.
#[derive(Default)]
pub(super) struct LastExecution {
    /// The keys that it has used, if it may use any.
    pub(super) used: Vec<Bytes>,
    pub(super) shows_time: bool,
    /// Its round has changed one of its keys.
    pub(super) has_changed: bool,
}

impl Plan {
    /// Without any keys.
    pub(super) fn bare(job: Arc<dyn Job>) -> Plan {
        Plan {
            job,
            keys: Vec::new(),
            named: 0,
            roams: false,
            bytes: 0,
            last: Mutex::default(),
        }
    }

    /// All keys that it is known to need, perhaps with repetitions.
    pub(super) fn known_keys(&self) -> Vec<Bytes> {
        [&self.keys[..], &lock(&self.last).used].concat()
    }

    /// Those of them that it may not name.
    pub(super) fn further_keys(&self) -> Vec<Bytes> {
        [&self.keys[self.named..], &lock(&self.last).used].concat()
    }
}

struct AccessPattern {
    /// The keys of the last run. There is at least one.
    last: Vec<Bytes>,
    /// Those of them that the run before needed too. Others may be made of an id or a time.
    steady: Vec<Bytes>,
}

/// By [`Job::habit`].
pub(super) struct LearnedPatterns(Mutex<LruCache<u64, AccessPattern>>);

impl Default for LearnedPatterns {
    fn default() -> LearnedPatterns {
        LearnedPatterns(LruCache::sparse(HABITS).into())
    }
}

impl LearnedPatterns {
    /// That of a job in a cluster with this number of shards.
    pub(super) fn plan(&self, job: Arc<dyn Job>, shards: u32) -> Arc<Plan> {
        let claims = job.claims(shards, &Claim::default()).into_values();
        let mut keys = Vec::from_iter(claims.flat_map(|claim| claim.keys.into_keys()));
        let (named, mut roams) = (keys.len(), false);
        if let Some(habit) = job.habit().filter(|_| named <= FEW_KEYS)
            && let Some(AccessPattern { last, steady }) = lock(&self.0).get(&habit)
        {
            let learned = Vec::from_iter(steady.iter().filter(|key| !keys.contains(key)).cloned());
            keys.extend(learned);
            roams = last.len() > steady.len();
        }
        Arc::new(Plan {
            keys,
            named,
            roams,
            bytes: job.bytes(),
            ..Plan::bare(job)
        })
    }

    /// Whether jobs like this one have needed keys that they do not name.
    pub(super) fn knows(&self, job: &dyn Job) -> bool {
        let all = lock(&self.0);
        !all.is_empty() && job.habit().is_some_and(|habit| all.contains(&habit))
    }

    /// Takes in the keys of a run. One at a leader has none: there an unnamed key costs nothing.
    pub(super) fn learn(&self, plan: &Plan) {
        let used = &lock(&plan.last).used;
        let Some(habit) = (!used.is_empty()).then(|| plan.job.habit()).flatten() else {
            return;
        };
        let (named, mut bytes) = (BTreeSet::from_iter(&plan.keys[..plan.named]), 0);
        let fits = |key: &&Bytes| {
            bytes += key.len();
            bytes <= MOST.1
        };
        // Copies: the buffer of a request is not kept.
        let last = used.iter().filter(|key| !named.contains(key));
        let last = last.take(MOST.0).take_while(fits);
        let last: Vec<Bytes> = last.map(|key| Bytes::copy_from_slice(key)).collect();
        let (mut steady, mut all) = (last.clone(), lock(&self.0));
        if let Some(before) = all.pop(&habit) {
            steady.retain(|key| before.last.binary_search(key).is_ok());
        }
        if !last.is_empty() {
            all.put(habit, AccessPattern { last, steady });
        }
    }

    /// The guess may be the reason for a failure: its group is down.
    pub(super) fn forget(&self, plan: &Plan) {
        plan.job
            .habit()
            .inspect(|habit| drop(lock(&self.0).pop(habit)));
    }
}

/// What the jobs of one round have together.
#[derive(Clone, Copy, Default)]
pub(super) struct BatchLoad {
    jobs: usize,
    keys: usize,
    bytes: usize,
}

impl BatchLoad {
    /// Adds jobs. Returns whether all fit into one round. The first always do.
    pub(super) fn add<'a>(&mut self, plans: impl IntoIterator<Item = &'a Arc<Plan>>) -> bool {
        let is_first = self.jobs == 0;
        for plan in plans {
            self.jobs += 1;
            self.keys += plan.keys.len();
            self.bytes += plan.bytes;
        }
        is_first
            || self.jobs <= Threshold::BatchScripts.get()
                && self.keys <= ROUND_KEYS
                && self.bytes <= Threshold::RunBytes.get()
    }
}
