//! [`Route::SharedAttempt`](crate::route::Route::SharedAttempt): the writes across groups that
//! several connections send at the same time, such as a `MULTI`, `MSET` or `RENAME` each, share one
//! transaction. Each takes part like a spread pipeline of one command.
//!
//! Only writes that need the same groups share, so a group that is down concerns no others. A write
//! goes on as a job if it has no company, or if the transaction does not execute it. So does one
//! whose keys another such write of this server is using, because hot keys belong in a batch.

use super::{GroupSet, Pipeline, SpreadPipelines, answer_all};
use crate::batcher::{BatchSender, Batcher};
use crate::engine::Context;
use crate::failure::Failure;
use crate::overload;
use crate::route::RetryReason;
use crate::shared::TimeClass;
use crate::timeouts::WaitTarget;
use ctrler_client::config::GroupId;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome, check_write};
use kv_wire::capacity::{UNADMITTED_KEYS, are_many};
use kv_wire::slot;
use kv_wire::step::AtomicWrite;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::admission::Work;
use world::clock::now;
use world::sync::lock;

/// The hashes of the keys of the writes that are under way.
type KeysInUse = Arc<Mutex<BTreeSet<u64>>>;

/// The single writes across groups of one server. Each connection has at most one here.
pub(in crate::engine) struct SingleWrites {
    batcher: Arc<Batcher<Sender>>,
    in_use: KeysInUse,
}

/// Counts a write as under way, on any route, until it is dropped.
pub(in crate::engine) struct UnderWay {
    in_use: KeysInUse,
    keys: Vec<u64>,
    _end: oneshot::Sender<()>,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut in_use = lock(&self.in_use);
        self.keys.iter().for_each(|key| _ = in_use.remove(key));
    }
}

/// What the writes of one transaction have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    groups: GroupSet,
    time: TimeClass,
}

/// A write that waits for its transaction.
struct Item {
    pipeline: Pipeline,
    /// Resolves when the write's [`UnderWay`] is dropped.
    ended: oneshot::Receiver<()>,
}

struct Sender(Arc<SpreadPipelines>);

impl SingleWrites {
    pub(in crate::engine) fn new(spread: Arc<SpreadPipelines>) -> SingleWrites {
        SingleWrites {
            batcher: Batcher::new(Sender(spread)),
            in_use: KeysInUse::default(),
        }
    }

    /// Queues a write for the next transaction. `None`: another write is using one of its keys.
    fn add(&self, to: Destination, pipeline: Pipeline) -> Option<UnderWay> {
        let keys = pipeline.keys.clone();
        {
            let mut in_use = lock(&self.in_use);
            if keys.iter().any(|key| in_use.contains(key)) {
                return None;
            }
            in_use.extend(keys.iter().copied());
        }
        let (end, ended) = oneshot::channel();
        self.batcher.add(to, Item { pipeline, ended });
        Some(UnderWay {
            in_use: self.in_use.clone(),
            keys,
            _end: end,
        })
    }
}

impl BatchSender for Sender {
    type Destination = Destination;
    type Item = Item;

    /// The transaction stays small, so that it does not have to take turns with large ones.
    fn fit(&self, _: Destination, items: &VecDeque<Item>) -> usize {
        let (mut keys, mut bytes) = (0, 0);
        let fits = |item: &&Item| {
            keys += item.pipeline.keys.len();
            bytes += item.pipeline.bytes;
            keys <= UNADMITTED_KEYS && !are_many(keys) && bytes <= Threshold::SharedRunBytes.get()
        };
        items.iter().take_while(fits).count()
    }

    /// A transaction takes three commits, so a few clients lose more by waiting than they save.
    fn overlaps(&self) -> bool {
        true
    }

    async fn send(&self, to: Destination, mut items: Vec<Item>) {
        if items.len() == 1 {
            // The next writes gather while this one makes its own attempt.
            let Item { pipeline, ended } = items.remove(0);
            pipeline.give_back();
            let _ = ended.await;
            return;
        }
        let mut pipelines = Vec::from_iter(items.into_iter().map(|item| item.pipeline));
        // A heavy write would keep the others waiting, so all then go on as jobs.
        let cluster = self.0.cluster.with_light_limits();
        let deadline = pipelines.iter().map(|each| each.deadline).min();
        let request = overload::request(
            (Work::Transactions, to.groups.0),
            pipelines.len(),
            cluster.timeout(),
            deadline.unwrap_or_else(now),
        );
        let permit = match cluster.gate().enter(request).await {
            Ok(permit) => permit,
            Err(refusal) => {
                for pipeline in pipelines {
                    pipeline.fail(refusal.into());
                }
                return;
            }
        };
        world::mark!("write: several writes across groups share a transaction");
        let result = self.0.transact(&cluster, &mut pipelines).await;
        permit.finish(if result.is_ok() { pipelines.len() } else { 0 });
        answer_all(pipelines, result);
    }
}

impl Context<'_> {
    /// Executes a write across groups in a transaction with those of other connections. The caller
    /// keeps `under_way` until the write has ended, also if that takes further routes.
    pub(in crate::engine) async fn share_attempt(
        self,
        write: &AtomicWrite,
        shards: u32,
        under_way: &mut Option<UnderWay>,
    ) -> Result<Vec<Outcome>, Failure> {
        *under_way = None;
        self.settle().await?;
        let (cluster, spread) = (&self.engine.cluster, &self.engine.spread);
        spread.await_others().await;
        let step_deadline = self.step_deadline(WaitTarget::AllGroups)?;
        let time = TimeClass::of(step_deadline.until(), cluster.timeout());
        let groups = match self.groups_to_share(&write.0, shards) {
            Some(groups) if time != TimeClass::Patient => groups,
            _ => return Err(RetryReason::Unshared.into()),
        };
        let priority = cluster.priority_of(&self.caller.time);
        let (pipeline, ended) =
            spread.pipeline(vec![write.clone()], step_deadline.until(), priority);
        *under_way = (self.engine.singles).add(Destination { groups, time }, pipeline);
        if under_way.is_none() {
            return Err(RetryReason::Met.into());
        }
        let executed = self.await_executed(ended).await;
        let mut executed =
            executed.inspect_err(|failure| self.note_failed_entry(&step_deadline, failure))?;
        let reason = executed.retry_reason.unwrap_or(RetryReason::Unshared);
        executed.outcomes.pop().ok_or(Failure::Retry(reason))
    }

    /// The groups of a write. `None`: it may not share, because it has many keys or is a `DEL`
    /// beyond the limits, or because one of its groups is unknown or silent.
    fn groups_to_share(self, ops: &[Op], shards: u32) -> Option<GroupSet> {
        let keys = || ops.iter().flat_map(Op::key_list);
        if keys().count() > UNADMITTED_KEYS || check_write(ops).is_err() {
            return None;
        }
        let (cluster, silent) = (&self.engine.cluster, self.engine.spread.silent_groups());
        let groups = keys().map(|key| cluster.group_of(slot::shard(key, shards)));
        let groups = groups.collect::<Option<BTreeSet<GroupId>>>()?;
        groups.is_disjoint(&silent).then(|| GroupSet::of(&groups))
    }
}
