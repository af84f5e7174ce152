//! Requests that only wait in the [lock queue](kv_machine::lock_queue) of the leader.

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_machine::lock_queue::{Intent, WaitRequest};
use kv_wire::api::Response;
use kv_wire::lock_queue::{
    HOLD, NumberedQueueRequest, QueueRequest, QueueStatus, Ticket, WaitCondition,
};
use kv_wire::slot;
use kv_wire::step::{Obstacle, StepReply};
use kv_wire::txn::check_keys;
use std::time::Duration;
use world::clock::now;

/// Whether a poll must end although it is not its turn.
fn is_news(queue_status: &QueueStatus, is_patient: bool) -> bool {
    match queue_status.lasting_keys.is_empty() {
        true => queue_status.is_overtaken,
        false => !is_patient,
    }
}

impl KvService {
    /// The answer to a request for a place, if that gets none.
    fn without_a_place(&self, keys: &[Bytes]) -> Option<Served> {
        match check_keys(keys.iter()) {
            Err(reason) => Some(self.too_large(reason)),
            Ok(()) => (!self.replica.is_leader()).then(|| self.not_the_leader().into()),
        }
    }

    /// See [`Call::Wait`](kv_wire::txn::Call::Wait). Only a caller that will lock has a name, and
    /// keeps its place.
    pub(super) async fn wait(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        name: Option<u64>,
        deadline: Duration,
    ) -> Served {
        if let Some(refusal) = self.without_a_place(&keys) {
            return refusal;
        }
        let request = WaitRequest {
            intent: name.map_or(Intent::Use, |_| Intent::Lock),
            keys: keys.into_iter().collect(),
            shards: [shard].into(),
        };
        let place = self.shared.lock_queue().queue(name, None, request);
        let answer = match place.turn(now() + deadline / 2).await {
            true => StepReply::Done,
            false => StepReply::Stopped(Obstacle::Locked(shard)),
        };
        if name.is_some() {
            place.keep();
        }
        Response::StepReply(answer).into()
    }

    fn wait_request(&self, queue: QueueRequest) -> WaitRequest {
        let shards = self.shared.shards();
        let shard_of = |key: &Bytes| slot::shard(key, shards);
        WaitRequest {
            intent: match queue.is_in_order {
                true => Intent::LockNext,
                false => Intent::LockAll,
            },
            shards: queue.keys.iter().map(shard_of).collect(),
            keys: queue.keys.into_iter().collect(),
        }
    }

    /// Answers the poll of a coordinator of 0.5.0.
    pub(super) async fn poll_lock_queue(&self, queue: QueueRequest, deadline: Duration) -> Served {
        if let Some(refusal) = self.without_a_place(&queue.keys) {
            return refusal;
        }
        let (Ticket { time, name }, is_patient) = (queue.ticket, queue.is_patient);
        let (lock_queue, comes_back) = (self.shared.lock_queue(), !queue.keys.is_empty());
        let place = lock_queue.queue(Some(name), Some(time), self.wait_request(queue));
        let until = now() + HOLD.min(deadline / 2);
        let queue_status = place.wait(until, |it| is_news(it, is_patient)).await;
        if comes_back {
            place.keep();
        }
        Response::StepReply(StepReply::QueueStatus(queue_status.into())).into()
    }

    /// Takes, keeps or frees a place, and answers when there is news of it.
    pub(super) async fn poll_lock_queue_numbered(
        &self,
        poll: NumberedQueueRequest,
        deadline: Duration,
    ) -> Served {
        if let Some(refusal) = self.without_a_place(&poll.queue.keys) {
            return refusal;
        }
        let (ticket, is_patient, wants) =
            (poll.queue.ticket, poll.queue.is_patient, poll.condition);
        let hold = Duration::from_millis(poll.hold_ms.into());
        let (until, request) = (
            now() + hold.min(HOLD).min(deadline / 2),
            self.wait_request(poll.queue),
        );
        let (lock_queue, keys) = (self.shared.lock_queue(), request.keys.len());
        let Some(place) = lock_queue.poll(ticket, poll.number, request) else {
            return Response::StepReply(StepReply::NumberedQueueStatus(Box::default(), Vec::new()))
                .into();
        };
        let has_a_key = || wants == WaitCondition::AnyKey && place.blocked().len() < keys;
        let queue_status = (place.wait(until, |it| is_news(it, is_patient) || has_a_key())).await;
        let blocked = match wants == WaitCondition::Turn || queue_status.is_turn {
            true => Vec::new(),
            false => place.blocked(),
        };
        place.keep();
        Response::StepReply(StepReply::NumberedQueueStatus(queue_status.into(), blocked)).into()
    }
}
