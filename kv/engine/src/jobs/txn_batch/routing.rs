//! Computes the leader hints in the reports of a transaction batch. They tell each job's server
//! where to send the next jobs on the same keys. The batch calls this when it ends.
//!
//! A key is *hot* if a job that needs locks has changed it lately. Batches on such keys do not try
//! optimistic execution.

use super::TxnBatch;
use crate::jobs::bundle::{Bundle, Slot};
use crate::jobs::leader_hints::hash;
use crate::jobs::plan::Plan;
use crate::jobs::queue::BatchQueues;
use crate::route::Kind;
use kv_wire::txn_batch::{BatchLeader, JobOutcome, JobsReport};
use std::collections::BTreeSet;
use world::sync::lock;

/// Most keys that a report names besides those of its own jobs.
const HOT_KEYS: usize = 256;

impl TxnBatch<'_> {
    /// Learns the access patterns of the jobs that are done, and which of their keys are hot.
    pub(super) fn learn_from(&self, bundle: &Bundle, report: &JobsReport) {
        let BatchQueues {
            transactor, hot, ..
        } = &**self.queues;
        for (slot, outcome) in bundle.slots.iter().zip(&report.outcomes) {
            let JobOutcome::Done(_) = outcome else {
                continue;
            };
            transactor.learned.learn(&slot.plan);
            let (keys, last) = (slot.plan.known_keys(), lock(&slot.plan.last));
            // A job needs locks if it has read the clock or spans groups. Keys that it changes are
            // hot.
            if last.has_changed
                && (last.shows_time || transactor.cluster.first_of(keys.iter(), self.shards).1)
            {
                // `hot` serves as a plain set, so the shards given here mean nothing.
                hot.set(
                    &keys,
                    0,
                    Some(BatchLeader {
                        shard: 0,
                        locks: true,
                    }),
                );
            }
        }
    }

    /// Adds a leader hint for each job to a report, and adds the hashes of the keys that stay with
    /// this batch leader to `hot`. All forwarded requests of the batch get those: a server that
    /// learned only its own jobs' keys would keep making attempts on the others.
    pub(super) fn add_leader_hints(
        &self,
        bundle: &Bundle,
        report: &mut JobsReport,
        hot: &mut BTreeSet<u64>,
    ) {
        for (Slot { plan, .. }, outcome) in bundle.slots.iter().zip(&report.outcomes) {
            let hint = self.leader_hint_for(plan, outcome);
            if matches!(outcome, JobOutcome::Done(_))
                && hint == self.batch_leader().filter(|leader| leader.locks)
                && hint.is_some()
            {
                hot.extend(
                    plan.keys
                        .iter()
                        .take(HOT_KEYS.saturating_sub(hot.len()))
                        .map(hash),
                );
            }
            report.leader_hints.push(hint);
        }
    }

    /// The batch leader for the next jobs on this job's keys. `None`: they should make an
    /// optimistic attempt.
    ///
    /// A plain write that is done gets no hint unless others keep locking its keys. Otherwise it
    /// would keep the writes after it at the batch leader for ever.
    fn leader_hint_for(&self, plan: &Plan, outcome: &JobOutcome) -> Option<BatchLeader> {
        let (cluster, keys) = (&self.queues.transactor.cluster, plan.known_keys());
        let (first, is_across) = cluster.first_of(keys.iter(), self.shards);
        let (first, this_leader) = (
            first?,
            self.batch_leader()
                .or(first.map(|shard| BatchLeader { shard, locks: true }))?,
        );
        // Batches that wait for each other are merged, by sending their jobs to the lower leader.
        let lower_shard = self
            .lowest_conflict
            .filter(|lower_shard| *lower_shard < this_leader.shard)
            .map(|lower_shard| cluster.first_shard_of_group(lower_shard));
        let shard = lower_shard.unwrap_or(this_leader.shard).min(first);
        if shard < this_leader.shard || self.queues.hot.of(&keys).is_some() {
            return Some(BatchLeader { shard, locks: true });
        }
        match outcome {
            JobOutcome::Done(_) => {
                // A job other than a plain write has changed its keys, so they keep a batch leader.
                let is_busy = plan.job.kind() != Kind::Write && lock(&plan.last).has_changed;
                is_busy.then_some(BatchLeader {
                    shard: first,
                    locks: is_across,
                })
            }
            JobOutcome::Free => None,
            _ => Some(this_leader),
        }
    }
}
