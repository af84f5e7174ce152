//! Where the next jobs on the keys of a round should go, as its reports tell their servers.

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
    /// Learns the keys of the jobs that are done, and which of those are hot.
    pub(super) fn take_in(&self, bundle: &Bundle, report: &JobsReport) {
        let BatchQueues {
            transactor, hot, ..
        } = &**self.rounds;
        for (slot, fate) in bundle.slots.iter().zip(&report.fates) {
            let JobOutcome::Done(_) = fate else {
                continue;
            };
            transactor.learned.learn(&slot.plan);
            let (keys, last) = (slot.plan.known_keys(), lock(&slot.plan.last));
            if last.has_changed
                && (last.shows_time || transactor.cluster.first_of(keys.iter(), self.shards).1)
            {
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

    /// Adds the keys that stay at this home to `hot`. A server that learned only those of its own
    /// jobs would keep trying the others by itself.
    pub(super) fn name_homes(
        &self,
        bundle: &Bundle,
        report: &mut JobsReport,
        hot: &mut BTreeSet<u64>,
    ) {
        for (Slot { plan, .. }, fate) in bundle.slots.iter().zip(&report.fates) {
            let home = self.home_of(plan, fate);
            if matches!(fate, JobOutcome::Done(_))
                && home == self.home().filter(|own| own.locks)
                && home.is_some()
            {
                hot.extend(
                    plan.keys
                        .iter()
                        .take(HOT_KEYS.saturating_sub(hot.len()))
                        .map(hash),
                );
            }
            report.homes.push(home);
        }
    }

    /// Where the next jobs on the keys of one should go. A write of one group goes nowhere unless
    /// others keep locking its keys, or it would keep those behind it at the locks for ever.
    fn home_of(&self, plan: &Plan, fate: &JobOutcome) -> Option<BatchLeader> {
        let (cluster, keys) = (&self.rounds.transactor.cluster, plan.known_keys());
        let (first, is_across) = cluster.first_of(keys.iter(), self.shards);
        let (first, own) = (
            first?,
            self.home()
                .or(first.map(|shard| BatchLeader { shard, locks: true }))?,
        );
        let met = self
            .met
            .filter(|met| *met < own.shard)
            .map(|met| cluster.first_beside(met));
        let shard = met.unwrap_or(own.shard).min(first);
        if shard < own.shard || self.rounds.hot.of(&keys).is_some() {
            return Some(BatchLeader { shard, locks: true });
        }
        match fate {
            JobOutcome::Done(_) => {
                let is_busy = plan.job.kind() != Kind::Write && lock(&plan.last).has_changed;
                is_busy.then_some(BatchLeader {
                    shard: first,
                    locks: is_across,
                })
            }
            JobOutcome::Free => None,
            _ => Some(own),
        }
    }
}
