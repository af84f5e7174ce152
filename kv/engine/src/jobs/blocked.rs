//! The queue of jobs that a transaction batch has left out, because one group does not answer, or
//! their keys there are *blocked*: locked, or promised to a waiter that is ahead. They wait here,
//! at their own server, so that the other jobs of the batch can go on.
//!
//! All of them share one *place*, an entry in the lock queue of that group's leader, with the
//! priority of the oldest. The place stands only for the keys that are blocked, so it holds up
//! nobody at their other keys. Jobs whose keys become free go on as a batch, which takes the place
//! over.

use super::plan::BatchLoad;
use super::queue::{BatchQueues, QueueKey, QueuedBundle};
use crate::cluster::{PlaceRequest, QueuePlaces};
use crate::failure::Failure;
use crate::priority::Priority;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::capacity::MAX_KEYS;
use kv_wire::lock_queue::{HOLD, WaitCondition};
use kv_wire::slot;
use std::collections::BTreeSet;
use std::sync::Arc;
use world::clock::Duration;
use world::random::random_u64;
use world::sync::{lock, spawn};

/// The keys for which the next poll of the lock queue waits.
struct AwaitedKeys {
    keys: BTreeSet<Bytes>,
    priority: Priority,
    /// Some of the keys are not known to be blocked.
    has_new: bool,
}

impl BatchQueues {
    /// The task of a queue of blocked jobs. It polls the lock queue of the shard's group, and
    /// starts a batch whenever some jobs' keys are free, until the queue is empty.
    pub(super) async fn drain_blocked(self: Arc<Self>, queue_key: QueueKey, shard: ShardId) {
        let cluster = &self.transactor.cluster;
        let shards = cluster.shards().await.unwrap_or(0);
        let is_here =
            |key: &Bytes| cluster.group_of(slot::shard(key, shards)) == cluster.group_of(shard);
        let mut places = None;
        loop {
            let newcomer = self.blocked_added.notified();
            let Some(awaited) =
                self.with_waiting(&queue_key, |bundles| awaited_by(bundles, is_here))
            else {
                return;
            };
            let new = || QueuePlaces::new(cluster, awaited.priority, random_u64());
            let place = places.get_or_insert_with(new);
            place.pass_on(awaited.priority);
            // With new keys the leader answers at once, to say which of them are blocked. Otherwise
            // it holds the poll until a key is free.
            let request = PlaceRequest {
                // Locks that have lasted long are expected here, and do not end the poll.
                is_patient: true,
                hold: if awaited.has_new {
                    Duration::ZERO
                } else {
                    HOLD
                },
                condition: WaitCondition::AnyKey,
                ..PlaceRequest::new(awaited.keys.into_iter().collect())
            };
            let status = tokio::select! {
                biased;
                status = place.poll(cluster, shard, request) => status,
                // A new bundle ends a long poll, so that its keys are included.
                () = newcomer, if !awaited.has_new => continue,
            };
            let blocked = match status {
                // Waiters that lock in order overtake this place, and only a batch can do as they
                // do. So the jobs go on as one, unless a lock on their keys has lasted for a
                // second.
                Ok(status) if status.queue_status.is_overtaken => status.queue_status.lasting_keys,
                Ok(status) => status.blocked,
                Err(Failure::Unavailable(_)) => continue,
                // A batch will find out what else is wrong.
                Err(_) => Vec::new(),
            };
            lock(&self.silent).remove(&cluster.group_of(shard));
            let free = self.peek(&queue_key, |bundles| {
                take_free(bundles, &BTreeSet::from_iter(blocked))
            });
            if !free.is_empty() {
                spawn((self.clone()).run(queue_key.clone(), free, places.take(), None));
            }
        }
    }
}

/// Collects the awaited keys of the oldest bundles, as many as one place may have. `is_here`
/// selects the keys of the blocking group. `bundles` must not be empty.
fn awaited_by(bundles: &mut [QueuedBundle], is_here: impl Fn(&Bytes) -> bool) -> AwaitedKeys {
    let mut awaited = AwaitedKeys {
        keys: BTreeSet::new(),
        priority: bundles[0].priority,
        has_new: false,
    };
    for queued in bundles {
        if awaited.keys.len() >= MAX_KEYS / 2 {
            queued.awaited = None;
            continue;
        }
        let keys = queued.awaited.get_or_insert_with(|| {
            awaited.has_new = true;
            let known_keys = queued.bundle.open().flat_map(|plan| plan.known_keys());
            known_keys.filter(&is_here).collect()
        });
        awaited.keys.extend(keys.iter().cloned());
    }
    awaited
}

/// Takes out the bundles of the last poll that await none of the blocked keys, as many as fit into
/// a batch. From now on the other bundles await only their blocked keys.
fn take_free(bundles: &mut Vec<QueuedBundle>, blocked: &BTreeSet<Bytes>) -> Vec<QueuedBundle> {
    let mut load = BatchLoad::default();
    let is_free = |queued: &mut QueuedBundle| {
        let Some(keys) = &mut queued.awaited else {
            return false;
        };
        keys.retain(|key| blocked.contains(key));
        let is_free = keys.is_empty() && load.add(queued.bundle.open());
        queued.awaited.take_if(|keys| keys.is_empty());
        is_free
    };
    bundles.extract_if(.., is_free).collect()
}
