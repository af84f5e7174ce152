//! Limits the calls that a client has under way. Further ones wait in their order, and cost nothing
//! but their own futures.
//!
//! A call whose turn comes too late is not sent. It fails only at its timeout: callers that try
//! again at once would otherwise keep the client busy with refusals, so that answers get slower,
//! and still more calls are too late.

use super::Client;
use ctrler_client::config::{GroupId, ShardId};
use kv_engine::{Cluster, Failure};
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

/// Most reads under way for one group. An attempt is repeated if it has no answer within a second,
/// so a client with many more would do nothing but repeat them.
const MAX_READS: usize = 2048;
/// Most writes under way for one shard: those in flight in its session, and as many after them.
const MAX_WRITES: usize = 2 * kv_engine::write_session::WINDOW as usize;
/// A read that has waited needs its timeout divided by this.
const READ_PART: u32 = 10;

/// The calls that share a limit. So a group that is down keeps no calls for others waiting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queue {
    /// `None`: the group is not known yet.
    Reads(Option<GroupId>),
    Writes(ShardId),
}

/// The places of each queue.
#[derive(Default)]
pub(super) struct Places(Mutex<BTreeMap<Queue, Arc<Semaphore>>>);

/// The place of a call, and the cluster with the time that is left.
type Admitted = (OwnedSemaphorePermit, Cluster);

impl Client {
    /// Waits until a read of a key may begin.
    pub(super) async fn admit_read(&self, key: &[u8]) -> Result<Admitted, Failure> {
        let queue = Queue::Reads(self.cluster.group_of_key(key));
        self.admit(queue, now() + self.timeout()).await
    }

    /// Waits until a call that ends at `deadline` may begin.
    pub(super) async fn admit(&self, queue: Queue, deadline: Instant) -> Result<Admitted, Failure> {
        let (most, name) = match queue {
            Queue::Reads(_) => (MAX_READS, "reads"),
            Queue::Writes(_) => (MAX_WRITES, "writes"),
        };
        let places = (lock(&self.inner.places.0).entry(queue))
            .or_insert_with(|| Semaphore::new(most).into())
            .clone();
        if let Ok(place) = places.clone().try_acquire_owned() {
            return Ok((place, self.cluster.until(deadline)));
        }
        let (began, left) = (now(), || deadline.saturating_duration_since(now()));
        let turn = async {
            let is_in_time = |_: &_| left() >= self.needed(queue).min(began.elapsed());
            if let Some(place) = places.acquire_owned().await.ok().filter(is_in_time) {
                return place;
            }
            pending().await
        };
        match timeout(left(), turn).await {
            Ok(place) => Ok((place, self.cluster.until(deadline))),
            Err(_) => Err(Failure::Unavailable(format!(
                "earlier {name} of this client have left it too little time"
            ))),
        }
    }

    /// The time that a call should have left when its turn comes.
    fn needed(&self, queue: Queue) -> Duration {
        match queue {
            Queue::Reads(_) => self.timeout() / READ_PART,
            Queue::Writes(_) => self.cluster.time_for_a_write(),
        }
    }
}
