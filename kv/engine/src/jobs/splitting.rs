//! Decides when a transaction batch goes on without the jobs whose keys are blocked, and keeps
//! those jobs' places in the lock queues. This limits head-of-line blocking in `txn_batch.rs`.
//!
//! Waiting costs the time of all jobs that could go on. Splitting costs log entries, and under
//! overload batches would multiply. So only a *stall* counts: a time in which no further key
//! becomes free. A batch endures a stall for at least a *brief wait*, which is a few times as long
//! as a batch takes by itself. The more of its jobs need the blocked keys, the longer it waits.

use super::bundle::Bundle;
use super::plan::Plan;
use crate::cluster::{BlockedKeys, Cluster, PlaceRequest, QueuePlaces};
use crate::priority::Priority;
use futures_util::future::join_all;
use kv_wire::lock_queue::HOLD;
use kv_wire::txn_batch::JobOutcome;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{Duration, sleep, timeout};
use world::sync::{lock, spawn};

/// A batch counts as taking at least this long: timers are too coarse for less.
const SHORTEST_BATCH: Duration = Duration::from_millis(5);
/// A batch may stall for as long as this many batches take, since batches of other servers are
/// ahead of it all the time.
const BATCHES_AHEAD: u32 = 3;

/// How long the last batches of a server have taken, without their time in lock queues.
#[derive(Default)]
pub(super) struct BatchTime(Mutex<Duration>);

impl BatchTime {
    pub(super) fn get(&self) -> Duration {
        SHORTEST_BATCH.max(*lock(&self.0))
    }

    /// Records the time of a batch. The estimate falls slowly, since small batches come between
    /// large ones.
    pub(super) fn note(&self, time: Duration) {
        let mut estimate = lock(&self.0);
        *estimate = time.max(*estimate * 7 / 8);
    }

    /// How long a batch waits for keys that few of its jobs need.
    pub(super) fn brief_wait(&self) -> Duration {
        BATCHES_AHEAD * self.get()
    }
}

/// Returns a function that gives a job the outcome `Blocked` if it needs one of the blocked keys,
/// and `None` otherwise.
pub(super) fn blocked_outcome(blocked: &BlockedKeys) -> impl Fn(&Plan) -> Option<JobOutcome> {
    let each = blocked.iter();
    let each = each.flat_map(|(shard, keys)| keys.iter().map(move |key| (key, *shard)));
    let shards = BTreeMap::from_iter(each);
    move |plan| {
        let keys = plan.known_keys();
        let shard = keys.iter().find_map(|key| shards.get(key));
        shard.copied().map(JobOutcome::Blocked)
    }
}

/// Counts the blocked and the free jobs of a batch, and of the bundles that wait for the next one.
#[derive(Clone, Copy, Default)]
pub(super) struct Division {
    /// The jobs that need a blocked key, or follow one that does.
    blocked: u32,
    free: u32,
}

impl Division {
    pub(super) fn add(
        &mut self,
        bundle: &Bundle,
        outcome_of: impl Fn(&Plan) -> Option<JobOutcome>,
    ) {
        let mut rest = bundle.clone();
        rest.leave_out(outcome_of);
        let (total, free) = (bundle.open().count(), rest.open().count());
        self.blocked += (total - free) as u32;
        self.free += free as u32;
    }

    pub(super) fn has_blocked(self) -> bool {
        self.blocked > 0
    }

    /// Whether the time that all free jobs have lost in the stall adds up to one brief wait for
    /// each blocked job.
    pub(super) fn should_split(self, stalled: Duration, brief_wait: Duration) -> bool {
        stalled * self.free >= brief_wait * self.blocked
    }
}

/// Keeps the places of a batch at the blocked keys, for the jobs that it has left out. The batch
/// drops the returned sender when it ends, which is when those jobs get their reports. They then
/// have `handover` to take places of their own.
pub(super) fn keep_places(
    cluster: Cluster,
    places: Arc<QueuePlaces>,
    blocked: BlockedKeys,
    priority: Priority,
    handover: Duration,
) -> oneshot::Sender<()> {
    let (batch, ended) = oneshot::channel();
    places.leave_except(&Vec::from_iter(blocked.keys().copied()));
    places.pass_on(priority);
    spawn(async move {
        // A poll with only the blocked keys gives up the others. With no `hold`, the leader answers
        // at once.
        let narrow = |(shard, keys)| {
            let request = PlaceRequest {
                hold: Duration::ZERO,
                ..PlaceRequest::new(keys)
            };
            places.poll(&cluster, shard, request)
        };
        let kept = async {
            join_all(Vec::from_iter(blocked.into_iter().map(narrow))).await;
            let _ = ended.await;
            sleep(handover).await;
        };
        // The keys may be free by now, and must not wait for a batch that takes long.
        let _ = timeout(HOLD, kept).await;
    });
    batch
}

#[test]
fn the_wait_grows_with_the_share_of_the_blocked_jobs() {
    let brief = Duration::from_millis(10);
    let splits_after = |blocked, free| {
        (1..100).find(|waits| Division { blocked, free }.should_split(brief * *waits, brief))
    };
    assert_eq!(splits_after(1, 500), Some(1));
    assert_eq!(splits_after(4, 4), Some(1));
    assert_eq!(splits_after(40, 4), Some(10));
    assert_eq!(splits_after(1, 0), None);
}
