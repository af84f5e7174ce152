//! Ties places in [lock queues](kv_wire::line) to the life of their owner.

use super::Cluster;
use super::cleanup::Cleanup;
use super::shard_reads::unexpected;
use crate::failure::Failure;
use crate::priority::Priority;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::lock_queue::{HOLD, NumberedQueue, QueueRequest, QueueStatus, Ticket, WaitCondition};
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::{Call, Fact};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use world::clock::Duration;
use world::sync::lock;

/// What the owner of a place asks of a leader.
pub(crate) struct PlaceRequest {
    /// All keys of the place in that group.
    pub(crate) keys: Vec<Bytes>,
    /// See [`QueueRequest::is_in_order`].
    pub(crate) is_in_order: bool,
    /// See [`QueueRequest::is_patient`].
    pub(crate) is_patient: bool,
    /// How long the leader may wait for news.
    pub(crate) hold: Duration,
    pub(crate) wants: WaitCondition,
}

impl PlaceRequest {
    /// The request of a waiter that holds no locks, and waits for its turn at all these keys.
    pub(crate) fn new(keys: Vec<Bytes>) -> PlaceRequest {
        PlaceRequest {
            keys,
            is_in_order: false,
            is_patient: false,
            hold: HOLD,
            wants: WaitCondition::Turn,
        }
    }
}

/// A leader's answer to a [`PlaceRequest`].
pub(crate) struct PlaceStatus {
    pub(crate) standing: QueueStatus,
    /// The keys that are locked, or at which another waiter is ahead, if the request
    /// [wants](WaitCondition) them. A leader of 0.5.0 names only those with lasting locks.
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
    /// Every group to which a request was sent, whoever has its shard now.
    groups: BTreeMap<GroupId, Place>,
}

struct Place {
    /// The shard that its last request has named.
    shard: ShardId,
    /// The shards of its keys, if the leader has answered the last request for it, and that was for
    /// keys of the present transaction. Then no late request takes it again, and locking those keys
    /// in its group frees it.
    confirmed: Option<BTreeSet<ShardId>>,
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
        (state.groups.values_mut()).for_each(|place| place.confirmed = None);
    }

    /// Takes or keeps the place in the group of a shard, in the time of `cluster`.
    pub(crate) async fn poll(
        &self,
        cluster: &Cluster,
        shard: ShardId,
        request: PlaceRequest,
    ) -> Result<PlaceStatus, Failure> {
        let (keys, last) = (request.keys.clone(), Mutex::new(None));
        let attempt = |group| {
            let confirmed = None;
            (lock(&self.state).groups).insert(group, Place { shard, confirmed });
            *lock(&last) = Some(group);
        };
        let status = send(cluster, None, shard, self.numbered(request), attempt).await?;
        if let (Some(group), Some(config)) = (*lock(&last), cluster.inner.router.config())
            && let Some(place) = lock(&self.state).groups.get_mut(&group)
        {
            let shard_of = |key: &Bytes| slot::shard(key, config.shards.len() as u32);
            place.confirmed = Some(keys.iter().map(shard_of).collect());
        }
        Ok(status)
    }

    /// Takes in that the transaction has locked all keys that it has waited for. That has not freed
    /// a place with a key that was locked in another group, because its shard has moved.
    pub(crate) fn served(&self) {
        let cluster = self.cleanup.cluster();
        lock(&self.state).groups.retain(|group, place| {
            let has_moved = |shard: &ShardId| cluster.group_of(*shard) != Some(*group);
            (place.confirmed.as_ref()).is_none_or(|shards| shards.iter().any(has_moved))
        });
        self.leave_except(&[]);
    }

    /// Gives up the places, except those in the groups of these shards.
    pub(crate) fn leave_except(&self, kept: &[ShardId]) {
        let cluster = self.cleanup.cluster();
        let is_left = |group: &GroupId, _: &mut Place| {
            !(kept.iter()).any(|shard| cluster.group_of(*shard) == Some(*group))
        };
        let left = Vec::from_iter(lock(&self.state).groups.extract_if(.., is_left));
        for (group, Place { shard, .. }) in left {
            let cluster = cluster.with_timeout(super::Settings::TIMEOUT);
            let leave = self.numbered(PlaceRequest::new(Vec::new()));
            let leave = async move { drop(send(&cluster, Some(group), shard, leave, drop).await) };
            self.cleanup.run(leave);
        }
    }

    fn numbered(&self, request: PlaceRequest) -> NumberedQueue {
        let mut state = lock(&self.state);
        let (time, name) = (state.time, self.name);
        state.requests += 1;
        NumberedQueue {
            queue: QueueRequest {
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
        let request = nobody.numbered(PlaceRequest::new(Vec::new()));
        let _ = send(self, None, shard, request, drop).await;
    }
}

/// Sends a request as [`Cluster::call_where`] does.
async fn send(
    cluster: &Cluster,
    group: Option<GroupId>,
    shard: ShardId,
    request: NumberedQueue,
    attempt: impl Fn(GroupId) + Send + Sync,
) -> Result<PlaceStatus, Failure> {
    let call = cluster.call_where(group, shard, Call::NumberedQueue(request), attempt);
    let (standing, blocked) = match call.await? {
        StepReply::Waiting(standing, blocked) => (*standing, blocked),
        StepReply::Standing(standing) => ((*standing).clone(), standing.lasting),
        other => return Err(unexpected(&other)),
    };
    cluster.inner.tickets.hear(standing.highest);
    Ok(PlaceStatus { standing, blocked })
}
