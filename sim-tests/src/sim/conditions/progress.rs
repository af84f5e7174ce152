//! The time in which the holders of keys make progress. It does not count against those who wait
//! for them.
//!
//! A holder makes progress with each log entry in which it locks keys, keeps or applies a slice,
//! commits or frees keys. The crowd's keys are followed by their *prefix*, which ends before their
//! first colon: those of one round wait for each other. So do those of several rounds while they
//! share a batch.

use super::{CALM, us};
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_client::TransactionId;
use kv_wire::txn::Fact;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

/// The longest time that one step stands for (µs). A holder that takes longer has stood still.
const STEP: u64 = 250_000;

/// The transactions that a client may have to wait for: all large ones, and some others.
#[derive(Clone, Copy, Debug)]
pub struct Ahead {
    /// The hash of the prefix of their keys. `None`: they have any keys.
    prefix: Option<u64>,
    /// How many small ones may have come before it.
    small: usize,
}

#[derive(Default)]
struct Holder {
    prefixes: BTreeSet<u64>,
    /// It has slices.
    is_large: bool,
    last_step: Option<u64>,
}

#[derive(Default)]
struct Progress {
    holders: BTreeMap<TransactionId, Holder>,
    /// The time that each step has taken, in the order of their ends.
    steps: Vec<(TransactionId, Range<u64>)>,
    /// When a place in a lock queue was taken for the keys of several prefixes, and for which.
    batches: Vec<(u64, BTreeSet<u64>)>,
}

thread_local! {
    static PROGRESS: RefCell<Progress> = RefCell::default();
}

fn prefix_of(name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.split(|byte| *byte == b':').next().hash(&mut hasher);
    hasher.finish()
}

pub(super) fn forget() {
    PROGRESS.take();
}

/// Takes in the facts of an entry that its group applies now.
pub fn take(facts: &[Fact]) {
    for fact in facts {
        let (Fact::Locked(id, _) | Fact::Staged(id) | Fact::Decided(id) | Fact::Unlocked(id, _)) =
            fact
        else {
            continue;
        };
        PROGRESS.with_borrow_mut(|Progress { holders, steps, .. }| {
            let (holder, now) = (holders.entry((*id).into()).or_default(), now_us());
            if let Fact::Locked(_, keys) = fact {
                let names = keys.iter().map(|key| kv_redis::database::name(key));
                holder.prefixes.extend(names.map(prefix_of));
            }
            holder.is_large |= matches!(fact, Fact::Staged(_));
            if let Some(last) = holder.last_step.replace(now) {
                steps.push(((*id).into(), last.max(now.saturating_sub(STEP))..now));
            }
        });
    }
}

/// Takes in the keys of a place that is taken in a lock queue now.
pub fn queued(keys: &[Bytes]) {
    let names = keys.iter().map(|key| kv_redis::database::name(key));
    let prefixes = BTreeSet::from_iter(names.map(prefix_of));
    if prefixes.len() > 1 {
        PROGRESS.with_borrow_mut(|it| it.batches.push((now_us(), prefixes)));
    }
}

impl Progress {
    /// A prefix, and those that batches have joined to it since shortly before a time (µs).
    fn joined_to(&self, prefix: u64, since: u64) -> BTreeSet<u64> {
        let first = (self.batches).partition_point(|(at, _)| at + us(CALM) < since);
        let (mut all, mut others) = (
            BTreeSet::from([prefix]),
            Vec::from_iter(&self.batches[first..]),
        );
        while let Some(at) = others.iter().position(|(_, own)| !own.is_disjoint(&all)) {
            all.extend(&others.swap_remove(at).1);
        }
        all
    }
}

impl Ahead {
    /// The large transactions on any keys.
    pub const LARGE: Ahead = Ahead {
        prefix: None,
        small: 0,
    };

    /// The large transactions on the keys with a prefix, or on any, and the first so many `small`
    /// ones.
    pub fn new(prefix: Option<&str>, small: usize) -> Ahead {
        let prefix = prefix.map(|it| prefix_of(it.as_bytes()));
        Ahead { prefix, small }
    }

    /// For how long any of them has made progress since a time (µs).
    pub(super) fn progress(self, since: u64) -> u64 {
        PROGRESS.with_borrow(|progress @ Progress { holders, steps, .. }| {
            let joined = self.prefix.map(|own| progress.joined_to(own, since));
            let (mut small, mut times) = (BTreeSet::new(), Vec::new());
            for (id, time) in &steps[steps.partition_point(|(_, time)| time.end <= since)..] {
                let holder = &holders[id];
                let is_stranger = match holder.is_large {
                    true => (joined.as_ref()).is_some_and(|all| holder.prefixes.is_disjoint(all)),
                    false => (self.prefix).is_some_and(|own| !holder.prefixes.contains(&own)),
                };
                if is_stranger {
                    continue;
                }
                if !holder.is_large && small.len() < self.small {
                    small.insert(id);
                }
                times.extend((holder.is_large || small.contains(id)).then_some(time));
            }
            times.sort_by_key(|time| time.start);
            let (mut sum, mut counted_until) = (0, since);
            for time in times {
                sum += time.end.saturating_sub(time.start.max(counted_until));
                counted_until = counted_until.max(time.end);
            }
            sum
        })
    }
}
