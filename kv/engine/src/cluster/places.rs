//! Ties places in [lock queues](kv_wire::line) to the life of their owner.

use super::Cluster;
use super::cleanup::Cleanup;
use super::looks::unexpected;
use crate::failure::Failure;
use crate::priority::Priority;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::line::{HOLD, NumberedQueue, Queue, Standing, Ticket, Wants};
use kv_wire::step::Stepped;
use kv_wire::txn::{Call, Fact};
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::clock::Duration;
use world::sync::lock;

/// What the owner of a place asks of a leader.
pub(crate) struct PlaceRequest {
    /// All keys of the place in that group.
    pub(crate) keys: Vec<Bytes>,
    /// See [`Queue::is_in_order`].
    pub(crate) is_in_order: bool,
    /// See [`Queue::is_patient`].
    pub(crate) is_patient: bool,
    /// How long the leader may wait for news.
    pub(crate) hold: Duration,
    pub(crate) wants: Wants,
}

impl PlaceRequest {
    /// The request of a waiter that holds no locks, and waits for its turn at all these keys.
    pub(crate) fn new(keys: Vec<Bytes>) -> PlaceRequest {
        PlaceRequest {
            keys,
            is_in_order: false,
            is_patient: false,
            hold: HOLD,
            wants: Wants::Turn,
        }
    }
}

/// A leader's answer to a [`PlaceRequest`].
pub(crate) struct PlaceStatus {
    pub(crate) standing: Standing,
    /// The keys that are locked, or at which another waiter is ahead, if the request
    /// [wants](Wants) them. A leader of 0.5.0 names only those with lasting locks.
    pub(crate) blocked: Vec<Bytes>,
}

/// The places of one transaction, at most one in each group. Dropping this gives them up.
pub(crate) struct QueuePlaces {
    cleanup: Cleanup,
    name: u64,
    state: Mutex<State>,
}

struct State {
    priority: Priority,
    /// The time of its tickets. It is fixed, since all groups must get the same.
    time: u64,
    /// The number of its last request.
    requests: u32,
    groups: BTreeMap<Option<GroupId>, Place>,
}

struct Place {
    /// A shard by which its group is reached.
    shard: ShardId,
    /// The leader has answered the last request for it, which was for keys of the present
    /// transaction. So locking those frees it, and no late request takes it again.
    is_confirmed: bool,
}

impl QueuePlaces {
    /// `name` is the secret with which the transaction will lock.
    pub(crate) fn new(cluster: &Cluster, priority: Priority, name: u64) -> QueuePlaces {
        let state = State {
            priority,
            time: cluster.ticket_time(priority),
            requests: 0,
            groups: BTreeMap::new(),
        };
        QueuePlaces {
            cleanup: Cleanup::new(cluster),
            name,
            state: state.into(),
        }
    }

    pub(crate) fn name(&self) -> u64 {
        self.name
    }

    pub(crate) fn ticket(&self) -> Ticket {
        let (time, name) = (lock(&self.state).time, self.name);
        Ticket { time, name }
    }

    /// Lets the places stand for other commands. Each stays as it is until its next request.
    pub(crate) fn pass_on(&self, priority: Priority) {
        let mut state = lock(&self.state);
        if state.priority != priority {
            (state.priority, state.time) = (priority, self.cleanup.cluster().ticket_time(priority));
        }
        (state.groups.values_mut()).for_each(|place| place.is_confirmed = false);
    }

    /// Takes or keeps the place in the group of a shard, in the time of `cluster`. `None`: its
    /// leader takes no tickets.
    pub(crate) async fn poll(
        &self,
        cluster: &Cluster,
        shard: ShardId,
        request: PlaceRequest,
    ) -> Result<Option<PlaceStatus>, Failure> {
        let (group, is_confirmed) = (cluster.group_of(shard), false);
        let place = Place {
            shard,
            is_confirmed,
        };
        lock(&self.state).groups.insert(group, place);
        let status = send(cluster, shard, self.numbered(request)).await?;
        if let Some(place) = lock(&self.state).groups.get_mut(&group) {
            place.is_confirmed = true;
        }
        Ok(status)
    }

    /// Takes in that the transaction has locked all keys that it has waited for.
    pub(crate) fn served(&self) {
        lock(&self.state).groups.retain(|_, it| !it.is_confirmed);
        self.leave_except(&[]);
    }

    /// Gives up the places, except those in the groups of these shards.
    pub(crate) fn leave_except(&self, kept: &[ShardId]) {
        let cluster = self.cleanup.cluster();
        let is_left = |group: &Option<GroupId>, _: &mut Place| {
            !kept.iter().any(|shard| cluster.group_of(*shard) == *group)
        };
        let left = Vec::from_iter(lock(&self.state).groups.extract_if(.., is_left));
        for (_, Place { shard, .. }) in left {
            let cluster = cluster.with_timeout(super::Settings::TIMEOUT);
            let leave = self.numbered(PlaceRequest::new(Vec::new()));
            self.cleanup
                .run(async move { drop(send(&cluster, shard, leave).await) });
        }
    }

    fn numbered(&self, request: PlaceRequest) -> NumberedQueue {
        let mut state = lock(&self.state);
        let (time, name) = (state.time, self.name);
        state.requests += 1;
        NumberedQueue {
            queue: Queue {
                keys: request.keys,
                ticket: Ticket { time, name },
                is_in_order: request.is_in_order,
                is_patient: request.is_patient,
            },
            number: state.requests,
            hold_ms: request.hold.min(HOLD).as_millis() as u32,
            wants: request.wants,
        }
    }
}

impl Drop for QueuePlaces {
    fn drop(&mut self) {
        world::show!(&Fact::WaiterEnded(self.name));
        self.leave_except(&[]);
    }
}

impl Cluster {
    /// Waits until the leader of a shard's group answers, or the time is over.
    pub(crate) async fn probe(&self, shard: ShardId) {
        let nobody = QueuePlaces::new(self, self.priority(), world::random::random_u64());
        let _ = send(self, shard, nobody.numbered(PlaceRequest::new(Vec::new()))).await;
    }
}

async fn send(
    cluster: &Cluster,
    shard: ShardId,
    request: NumberedQueue,
) -> Result<Option<PlaceStatus>, Failure> {
    let (standing, blocked) = match cluster.call(shard, Call::NumberedQueue(request)).await {
        Ok(Stepped::Waiting(standing, blocked)) => (*standing, blocked),
        Ok(Stepped::Standing(standing)) => ((*standing).clone(), standing.lasting),
        Ok(other) => return Err(unexpected(&other)),
        Err(Failure::TooNew(_)) => return Ok(None),
        Err(failure) => return Err(failure),
    };
    cluster.inner.tickets.hear(standing.highest);
    Ok(Some(PlaceStatus { standing, blocked }))
}
