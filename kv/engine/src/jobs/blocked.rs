//! The jobs that a round has left out, because one group has blocked their keys or is silent.
//!
//! All of them share one place in that group's lock queue, with the priority of the oldest. The
//! place stands only for the keys that are blocked, so it holds up nobody at their other keys. Jobs
//! whose keys become free go on as a round, which takes the place over.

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

/// What the next poll stands for.
struct Awaited {
    keys: BTreeSet<Bytes>,
    priority: Priority,
    /// Some of the keys are not known to be blocked.
    has_new: bool,
}

impl BatchQueues {
    /// Works off the track of the jobs that wait for the group of a shard.
    pub(super) async fn wait_aside(self: Arc<Self>, track: QueueKey, shard: ShardId) {
        let cluster = &self.transactor.cluster;
        let shards = cluster.shards().await.unwrap_or(0);
        let is_here =
            |key: &Bytes| cluster.group_of(slot::shard(key, shards)) == cluster.group_of(shard);
        let mut places = None;
        loop {
            let newcomer = self.set_aside.notified();
            let Some(awaited) = self.with_waiting(&track, |all| awaited_by(all, is_here)) else {
                return;
            };
            let new = || QueuePlaces::new(cluster, awaited.priority, random_u64());
            let place = places.get_or_insert_with(new);
            place.pass_on(awaited.priority);
            let request = PlaceRequest {
                is_patient: true,
                hold: if awaited.has_new {
                    Duration::ZERO
                } else {
                    HOLD
                },
                wants: WaitCondition::AnyKey,
                ..PlaceRequest::new(awaited.keys.into_iter().collect())
            };
            let status = tokio::select! {
                biased;
                status = place.poll(cluster, shard, request) => status,
                () = newcomer, if !awaited.has_new => continue,
            };
            let blocked = match status {
                // Only a round can lock in order, and so get ahead of those who overtake.
                Ok(status) if status.standing.is_overtaken => status.standing.lasting,
                Ok(status) => status.blocked,
                Err(Failure::Unavailable(_)) => continue,
                // A round finds out what else is wrong.
                Err(_) => Vec::new(),
            };
            lock(&self.silent).remove(&cluster.group_of(shard));
            let free = self.peek(&track, |all| take_free(all, &BTreeSet::from_iter(blocked)));
            if !free.is_empty() {
                spawn(self.clone().run(track.clone(), free, places.take()));
            }
        }
    }
}

/// The keys of the oldest bundles, as many as one place may have. At least one bundle waits.
fn awaited_by(all: &mut [QueuedBundle], is_here: impl Fn(&Bytes) -> bool) -> Awaited {
    let mut awaited = Awaited {
        keys: BTreeSet::new(),
        priority: all[0].priority,
        has_new: false,
    };
    for one in all {
        if awaited.keys.len() >= MAX_KEYS / 2 {
            one.awaited = None;
            continue;
        }
        let keys = one.awaited.get_or_insert_with(|| {
            awaited.has_new = true;
            let all = one.bundle.open().flat_map(|plan| plan.known_keys());
            all.filter(&is_here).collect()
        });
        awaited.keys.extend(keys.iter().cloned());
    }
    awaited
}

/// Takes out the bundles of the last poll that await none of the blocked keys, as many as fit into
/// a round. The others await only those from now on.
fn take_free(all: &mut Vec<QueuedBundle>, blocked: &BTreeSet<Bytes>) -> Vec<QueuedBundle> {
    let mut load = BatchLoad::default();
    let is_free = |one: &mut QueuedBundle| {
        let Some(keys) = &mut one.awaited else {
            return false;
        };
        keys.retain(|key| blocked.contains(key));
        let is_free = keys.is_empty() && load.add(one.bundle.open());
        one.awaited.take_if(|keys| keys.is_empty());
        is_free
    };
    all.extract_if(.., is_free).collect()
}
