//! A waiter's places in the [lock queues](kv_wire::lock_queue) of group leaders.
//!
//! A transaction or a write that finds its keys locked polls the leader until it has its *turn*:
//! its keys are free, and no waiter is ahead. The first poll takes a *place* in that leader's
//! queue, and later ones keep it. Queues are ordered by *ticket*, which has the time at which the
//! waiter's command began. [`QueuePlaces`] sends these polls and remembers which groups have got
//! one. When it is dropped it leaves their queues, so that other waiters need not wait until the
//! places time out.

use super::Cluster;
use super::cleanup::Cleanup;
use super::shard_reads::unexpected;
use crate::failure::Failure;
use crate::priority::Priority;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::lock_queue::{
    HOLD, NumberedQueueRequest, QueueRequest, QueueStatus, Ticket, WaitCondition,
};
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::{Call, Fact};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use world::clock::Duration;
use world::sync::lock;

/// What a waiter asks of a group's leader in one poll.
pub(crate) struct PlaceRequest {
    /// All the waiter's keys in that group. An empty list gives the place up.
    pub(crate) keys: Vec<Bytes>,
    /// The waiter locks shard after shard, so it may hold locks while it waits.
    pub(crate) is_in_order: bool,
    /// Locks that have lasted for a second do not end the poll early.
    pub(crate) is_patient: bool,
    /// How long the leader may hold the poll while it has nothing new to report.
    pub(crate) hold: Duration,
    pub(crate) condition: WaitCondition,
}

impl PlaceRequest {
    /// Makes the request of a waiter that holds no locks, and waits for its turn at all these keys.
    pub(crate) fn new(keys: Vec<Bytes>) -> PlaceRequest {
        PlaceRequest {
            keys,
            is_in_order: false,
            is_patient: false,
            hold: HOLD,
            condition: WaitCondition::Turn,
        }
    }
}

/// A leader's answer to a [`PlaceRequest`].
pub(crate) struct PlaceStatus {
    pub(crate) queue_status: QueueStatus,
    /// The keys that are locked, or at which another waiter is ahead, if the request
    /// [asks for them](WaitCondition). A leader of release 0.5.0 names only the keys whose locks
    /// have lasted for a second.
    pub(crate) blocked: Vec<Bytes>,
}

/// The places of one transaction, at most one in each group. Dropping this gives them up.
pub(crate) struct QueuePlaces {
    cleanup: Cleanup,
    /// The name in the waiter's ticket, by which leaders recognise its polls and its locks.
    name: u64,
    state: Mutex<State>,
}

struct State {
    priority: Priority,
    /// The time in the waiter's ticket. It is stored, because the ticket clock may jump ahead, and
    /// all groups must get the same ticket.
    time: u64,
    /// The number of the last request. A leader ignores a request that is older than one it has
    /// seen.
    last_request_number: u32,
    /// Every group that was polled, even if the shard has moved to another group since.
    groups: BTreeMap<GroupId, Place>,
}

struct Place {
    /// The shard that the last request to this group was addressed to.
    shard: ShardId,
    /// The shards of the place's keys, if the leader has answered the last request, and that
    /// request was for the keys of the present transaction. Then no late request can take the place
    /// again, and locking those keys in this group frees it. With `None`, the place has to be given
    /// up explicitly.
    confirmed: Option<BTreeSet<ShardId>>,
}

impl QueuePlaces {
    /// Creates a waiter that has no place yet. `name` is the secret with which its transaction will
    /// lock.
    pub(crate) fn new(cluster: &Cluster, priority: Priority, name: u64) -> QueuePlaces {
        let state = State {
            priority,
            time: cluster.ticket_time(priority),
            last_request_number: 0,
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

    /// Hands the places over to other commands, which have this priority. The leaders learn of that
    /// only with the next poll.
    pub(crate) fn pass_on(&self, priority: Priority) {
        let mut state = lock(&self.state);
        if state.priority != priority {
            (state.priority, state.time) = (priority, self.cleanup.cluster().ticket_time(priority));
        }
        (state.groups.values_mut()).for_each(|place| place.confirmed = None);
    }

    /// Takes or keeps the place in the group of `shard`, within the timeout of `cluster`.
    pub(crate) async fn poll(
        &self,
        cluster: &Cluster,
        shard: ShardId,
        request: PlaceRequest,
    ) -> Result<PlaceStatus, Failure> {
        let (keys, last_group) = (request.keys.clone(), Mutex::new(None));
        // Retries may go to several groups, and each of them may then have a place. So each is
        // recorded before its request leaves.
        let on_attempt = |group| {
            let confirmed = None;
            (lock(&self.state).groups).insert(group, Place { shard, confirmed });
            *lock(&last_group) = Some(group);
        };
        let status = send(cluster, None, shard, self.numbered(request), on_attempt).await?;
        if let (Some(group), Some(config)) = (*lock(&last_group), cluster.inner.router.config())
            && let Some(place) = lock(&self.state).groups.get_mut(&group)
        {
            let shard_of = |key: &Bytes| slot::shard(key, config.shards.len() as u32);
            place.confirmed = Some(keys.iter().map(shard_of).collect());
        }
        Ok(status)
    }

    /// Records that the transaction has locked all the keys that it waited for, which frees its
    /// confirmed places. The other places are given up explicitly. So is a place with a key whose
    /// shard has moved, because that key was locked in another group.
    pub(crate) fn note_all_locked(&self) {
        let cluster = self.cleanup.cluster();
        lock(&self.state).groups.retain(|group, place| {
            let has_moved = |shard: &ShardId| cluster.group_of(*shard) != Some(*group);
            (place.confirmed.as_ref()).is_none_or(|shards| shards.iter().any(has_moved))
        });
        self.leave_except(&[]);
    }

    /// Gives up the places in the background, except those in the groups of the `kept` shards.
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

    /// Adds the ticket and the next request number to a request.
    fn numbered(&self, request: PlaceRequest) -> NumberedQueueRequest {
        let mut state = lock(&self.state);
        let (time, name) = (state.time, self.name);
        state.last_request_number += 1;
        NumberedQueueRequest {
            queue: QueueRequest {
                keys: request.keys,
                ticket: Ticket { time, name },
                is_in_order: request.is_in_order,
                is_patient: request.is_patient,
            },
            number: state.last_request_number,
            hold_ms: request.hold.min(HOLD).as_millis() as u32,
            condition: request.condition,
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
        // A request without keys takes no place, so it serves as a ping.
        let nobody = QueuePlaces::new(self, self.priority(), world::random::random_u64());
        let request = nobody.numbered(PlaceRequest::new(Vec::new()));
        let _ = send(self, None, shard, request, drop).await;
    }
}

/// Sends a poll through [`Cluster::call_where`], and advances the ticket clock past the highest
/// ticket that the leader reports.
async fn send(
    cluster: &Cluster,
    group: Option<GroupId>,
    shard: ShardId,
    request: NumberedQueueRequest,
    on_attempt: impl Fn(GroupId) + Send + Sync,
) -> Result<PlaceStatus, Failure> {
    let call = cluster.call_where(group, shard, Call::NumberedQueue(request), on_attempt);
    let (queue_status, blocked) = match call.await? {
        StepReply::NumberedQueueStatus(queue_status, blocked) => (*queue_status, blocked),
        StepReply::QueueStatus(queue_status) => {
            ((*queue_status).clone(), queue_status.lasting_keys)
        }
        other => return Err(unexpected(&other)),
    };
    cluster.inner.tickets.hear(queue_status.highest_ticket_time);
    Ok(PlaceStatus {
        queue_status,
        blocked,
    })
}
