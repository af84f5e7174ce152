//! Predicts the keys of a job, so that a transaction can lock them all at once.
//!
//! A script may use keys that it does not name, and each one that is found late costs another log
//! entry to lock it. So the server learns the *access pattern* of similar jobs, and adds its keys
//! to the [`Plan`] of the next one. Learned keys are guesses, and no result depends on them.
//!
//! The server also learns which scripts need locks, so that those are not tried without.

use crate::job::Job;
use bytes::Bytes;
use kv_thresholds::Threshold;
use kv_wire::slot::{self, crc16};
use lru::LruCache;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use world::sync::lock;

const MAX_PATTERNS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// Most keys of one access pattern.
const MAX_PATTERN_KEYS: usize = 64;
/// Most bytes of the keys of one access pattern.
const MAX_PATTERN_BYTES: usize = 2048;
/// A job that names more keys than this is given no learned ones: it may be at a limit.
const FEW_KEYS: usize = 1024;
/// A script takes locks at once, until so many executions in a row have not needed them.
const CALLS_UNTIL_UNLOCKED: u8 = 8;
/// Most keys of a transaction batch. A key counts once for each job that has it.
const MAX_BATCH_KEYS: usize = 4096;

/// A job with the keys that it is expected to need.
pub(super) struct Plan {
    pub(super) job: Arc<dyn Job>,
    /// The keys that the job names, in the order of its claims, followed by the learned ones.
    pub(super) keys: Vec<Bytes>,
    /// How many of `keys` the job names.
    named: usize,
    /// How many keys the last job like this one has needed that cannot be predicted.
    pub(super) varying_keys: usize,
    pub(super) bytes: usize,
    pub(super) last: Mutex<LastExecution>,
}

/// What the last execution of a job has shown.
#[derive(Default)]
pub(super) struct LastExecution {
    /// The keys that the job has used, if it may use keys that it does not name.
    pub(super) used: Vec<Bytes>,
    /// An execution without locks has just found those keys, so no further one has to.
    pub(super) is_scouted: bool,
    /// The job has read the wall clock.
    pub(super) shows_time: bool,
    /// The job's batch has changed one of its keys. A batch without locks sets this if it has
    /// changed any key.
    pub(super) has_changed: bool,
}

impl Plan {
    /// A plan that lists no keys.
    pub(super) fn bare(job: Arc<dyn Job>) -> Plan {
        Plan {
            job,
            keys: Vec::new(),
            named: 0,
            varying_keys: 0,
            bytes: 0,
            last: Mutex::default(),
        }
    }

    /// All keys that the job is known to need, perhaps with repetitions.
    pub(super) fn known_keys(&self) -> SmallVec<Bytes, 2> {
        let last = lock(&self.last);
        self.keys.iter().chain(&last.used).cloned().collect()
    }

    /// The learned keys and the keys of the last execution, which the job may not have named.
    pub(super) fn further_keys(&self) -> Vec<Bytes> {
        [&self.keys[self.named..], &lock(&self.last).used].concat()
    }
}

/// The keys that similar jobs have used without naming them.
struct AccessPattern {
    /// The unnamed keys of the last execution. There is at least one.
    last: Vec<Bytes>,
    /// The keys of `last` that the execution before it needed too. These are predicted: the
    /// others may be made of an id or a time.
    steady: Vec<Bytes>,
    /// The checksums of the first keys that the last execution named.
    named: Vec<u16>,
    /// What the last execution appended to its [new key](AccessPattern::new_key) to make keys of
    /// `last`, as `job:7:lock` is made of `job:7`. Those keys are not in `steady`.
    suffixes: Vec<Bytes>,
}

impl AccessPattern {
    /// The only one of a job's named keys that the last execution has not named.
    fn new_key<'a>(&self, named: &'a [Bytes]) -> Option<&'a Bytes> {
        let mut new = named.iter().filter(|key| !self.named.contains(&crc16(key)));
        new.next().filter(|_| new.next().is_none())
    }

    /// The keys that a job with these named keys is expected to make of its new key.
    fn derived_keys(&self, named: &[Bytes]) -> Vec<Bytes> {
        let Some(key) = self.new_key(named) else {
            return Vec::new();
        };
        let (mut derived, mut bytes) = (Vec::new(), 0);
        for suffix in &self.suffixes {
            bytes += key.len() + suffix.len();
            if bytes <= MAX_PATTERN_BYTES {
                derived.push(Bytes::from([&key[..], &suffix[..]].concat()));
            }
        }
        derived
    }
}

/// What a server has learned about scripts.
pub(super) struct LearnedPatterns {
    /// By [`Job::pattern_id`].
    patterns: Mutex<LruCache<u64, AccessPattern>>,
    /// By [`Job::script_id`], the scripts that have lately written or read the clock. Each has the
    /// number of executions without either, after which it is tried without locks again.
    lockers: Mutex<LruCache<u64, u8>>,
}

impl Default for LearnedPatterns {
    fn default() -> LearnedPatterns {
        LearnedPatterns {
            patterns: LruCache::sparse(MAX_PATTERNS).into(),
            lockers: LruCache::sparse(MAX_PATTERNS).into(),
        }
    }
}

impl LearnedPatterns {
    /// Makes the plan of a job, in a cluster with this number of shards.
    pub(super) fn plan(&self, job: Arc<dyn Job>, shards: u32) -> Arc<Plan> {
        let (mut keys, shard) = (job.named_keys(), |key: &Bytes| slot::shard(key, shards));
        keys.sort_unstable_by(|a, b| (shard(a), a).cmp(&(shard(b), b)));
        keys.dedup();
        let (named, mut varying_keys) = (keys.len(), 0);
        if let Some(pattern_id) = job.pattern_id().filter(|_| named <= FEW_KEYS)
            && let Some(pattern) = lock(&self.patterns).get(&pattern_id)
        {
            let (steady, derived) = (&pattern.steady, pattern.derived_keys(&keys));
            let predicted = steady.iter().chain(&derived);
            let learned = Vec::from_iter(predicted.filter(|key| !keys.contains(key)).cloned());
            keys.extend(learned);
            varying_keys = (pattern.last.len()).saturating_sub(steady.len() + derived.len());
        }
        Arc::new(Plan {
            keys,
            named,
            varying_keys,
            bytes: job.bytes(),
            ..Plan::bare(job)
        })
    }

    /// Whether jobs like this one have needed keys that they do not name.
    pub(super) fn knows(&self, job: &dyn Job) -> bool {
        let patterns = lock(&self.patterns);
        !patterns.is_empty()
            && job
                .pattern_id()
                .is_some_and(|pattern_id| patterns.contains(&pattern_id))
    }

    /// Learns from the keys of a job's last execution. An execution at a leader reports none: there
    /// an unnamed key costs nothing.
    pub(super) fn learn(&self, plan: &Plan) {
        let used = &lock(&plan.last).used;
        let Some(pattern_id) = (!used.is_empty()).then(|| plan.job.pattern_id()).flatten() else {
            return;
        };
        let (named, mut bytes) = (BTreeSet::from_iter(&plan.keys[..plan.named]), 0);
        let fits = |key: &&Bytes| {
            bytes += key.len();
            bytes <= MAX_PATTERN_BYTES
        };
        // The keys are copied, so that they do not keep the buffer of a request alive.
        let last = used.iter().filter(|key| !named.contains(key));
        let last = last.take(MAX_PATTERN_KEYS).take_while(fits);
        let last: Vec<Bytes> = last.map(|key| Bytes::copy_from_slice(key)).collect();
        let (mut steady, mut patterns) = (last.clone(), lock(&self.patterns));
        let (named, mut suffixes) = (&plan.keys[..plan.named], Vec::new());
        if let Some(before) = patterns.pop(&pattern_id) {
            steady.retain(|key| before.last.binary_search(key).is_ok());
            if let Some(new) = before.new_key(named) {
                steady.retain(|key| !key.starts_with(&new[..]));
                let derived = last.iter().filter(|key| key.starts_with(&new[..]));
                suffixes.extend(derived.map(|key| key.slice(new.len()..)));
            }
        }
        if !last.is_empty() {
            let named = named.iter().take(MAX_PATTERN_KEYS);
            let pattern = AccessPattern {
                last,
                steady,
                named: named.map(|key| crc16(key)).collect(),
                suffixes,
            };
            patterns.put(pattern_id, pattern);
        }
    }

    /// Whether a job is worth an execution without locks.
    pub(super) fn expects_only_reads(&self, job: &dyn Job) -> bool {
        job.may_only_read() && (job.script_id()).is_none_or(|id| !lock(&self.lockers).contains(&id))
    }

    /// Learns whether an execution of a job has needed locks.
    pub(super) fn note_execution(&self, job: &dyn Job, needs_locks: bool) {
        let Some(id) = job.script_id() else {
            return;
        };
        let mut lockers = lock(&self.lockers);
        let left = match needs_locks {
            true => CALLS_UNTIL_UNLOCKED,
            false => lockers.pop(&id).map_or(0, |left| left - 1),
        };
        if left > 0 {
            lockers.put(id, left);
        }
    }

    /// Forgets a job's access pattern after a failure. A guessed key may have been the reason, if
    /// its group is down.
    pub(super) fn forget(&self, plan: &Plan) {
        plan.job
            .pattern_id()
            .inspect(|pattern_id| drop(lock(&self.patterns).pop(pattern_id)));
    }
}

/// The total size of the jobs in one transaction batch.
#[derive(Clone, Copy, Default)]
pub(super) struct BatchLoad {
    jobs: usize,
    keys: usize,
    bytes: usize,
}

impl BatchLoad {
    /// Adds jobs. Returns whether all jobs so far fit into one batch. The first call always
    /// succeeds.
    pub(super) fn add<'a>(&mut self, plans: impl IntoIterator<Item = &'a Arc<Plan>>) -> bool {
        let is_first = self.jobs == 0;
        for plan in plans {
            self.jobs += 1;
            self.keys += plan.keys.len();
            self.bytes += plan.bytes;
        }
        is_first
            || self.jobs <= Threshold::BatchScripts.get()
                && self.keys <= MAX_BATCH_KEYS
                && self.bytes <= Threshold::RunBytes.get()
    }
}
