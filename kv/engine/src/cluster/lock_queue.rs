//! Waiting for keys that other transactions have locked, in the [lock queue](kv_wire::lock_queue)
//! of a group's leader. A waiter has its *turn* when its keys are free, and no other waiter is
//! ahead.
//!
//! [`WaitPolicy`] tells a coordinator whether to wait at all. A transaction batch waits through a
//! [`BatchWaiter`], which brings the batch's rules to the coordinator, and takes back what it has
//! learned. The methods of [`Cluster`] here are for callers that wait but take no locks themselves.
//!
//! A batch *stalls* while it waits and no further key becomes free.

use super::Cluster;
use super::places::{PlaceRequest, QueuePlaces};
use super::txn_deadline::TxnDeadline;
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrite;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::activity::Activity;
use kv_wire::api::{Op, Outcome};
use kv_wire::step::StepReply;
use kv_wire::txn::Call;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::Boxed;
use world::clock::Duration;
use world::random::random_u64;

/// What a transaction does when others have locked its keys.
#[derive(Clone, Default)]
pub enum WaitPolicy {
    /// The transaction waits until its deadline.
    #[default]
    Always,
    /// The transaction fails with [`RetryReason::Locked`](crate::route::RetryReason::Locked).
    Never,
    /// The transaction is a batch of jobs, and waits for its turn before it asks for any lock. If
    /// some jobs would have to wait much longer than others, it fails with
    /// [`RetryReason::Blocked`](crate::route::RetryReason::Blocked), so that the batch can be
    /// split.
    AsBatch(Arc<BatchWaiter>),
}

/// The keys at which a batch cannot get its turn. Those of each group are listed under one of that
/// group's shards.
pub(crate) type BlockedKeys = BTreeMap<ShardId, Vec<Bytes>>;

/// Decides whether a batch that has stalled for so long should go on without the jobs that need the
/// blocked keys.
pub(crate) type SplitRule = dyn Fn(&BlockedKeys, Duration) -> bool + Send + Sync;

/// How a transaction batch waits in the lock queues, and what it learns there.
pub struct BatchWaiter {
    pub(crate) places: Arc<QueuePlaces>,
    /// The shard that must have the transaction's record, because the batch's receipts are stored
    /// there. If the batch needs a lower shard, it fails with
    /// [`RetryReason::Split`](crate::route::RetryReason::Split). `None` if it has no receipts.
    pub(crate) leader_shard: Option<ShardId>,
    /// How long the batch waits before it asks which of its keys are blocked.
    pub(crate) first_wait: Duration,
    /// How long the batch must have stalled before it asks `should_split`.
    pub(crate) brief_wait: Duration,
    pub(crate) should_split: Box<SplitRule>,
    /// Filled in by the coordinator, for the batch to read afterwards.
    pub(crate) outcome: Mutex<WaitOutcome>,
    /// Notified when the batch begins to stage its changes.
    pub(crate) stages: Option<Arc<Notify>>,
}

/// What a transaction batch has learned while it waited.
#[derive(Debug, Default)]
pub(crate) struct WaitOutcome {
    /// The lowest primary shard of the transactions that the batch has waited for.
    pub(crate) lowest_holder_primary: Option<ShardId>,
    /// The time that the batch has spent in lock queues.
    pub(crate) waited: Duration,
    pub(crate) stall: Option<Stall>,
    /// The keys because of which the batch has stopped waiting.
    pub(crate) blocked: BlockedKeys,
    /// The group of the blocked keys does not answer at all.
    pub(crate) is_silent: bool,
}

/// The time for which a batch has waited without getting any further key. A queue that moves frees
/// its keys one after the other, and is worth waiting for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    blocked_keys: usize,
    /// [`WaitOutcome::waited`] when the stall began.
    since: Duration,
}

impl WaitOutcome {
    /// Records how many keys a poll has found blocked. If they are fewer than when the stall began,
    /// a new stall begins.
    pub(super) fn note_blocked(&mut self, blocked_keys: usize) {
        let goes_on = self.stall.filter(|it| blocked_keys >= it.blocked_keys);
        self.stall = goes_on.or(Some(Stall {
            blocked_keys,
            since: self.waited,
        }));
    }

    /// How long the present stall has lasted, or `None` if no poll has found a key blocked yet.
    pub(super) fn stalled(&self) -> Option<Duration> {
        self.stall.map(|stall| self.waited - stall.since)
    }
}

pub(super) fn still_locked(shard: ShardId) -> Failure {
    Failure::Unavailable(format!("a transaction has locked a key of shard {shard}"))
}

impl Cluster {
    /// Waits for its turn at keys of one group, and then sends a write while no transaction may
    /// lock them. The write takes no locks itself, which would force the writes after it to take
    /// locks too.
    pub(crate) async fn write_in_turn(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        let places = QueuePlaces::new(self, self.priority(), random_u64());
        let txn_deadline = TxnDeadline::new(self.timeout);
        let _span = world::span!(&Activity::Coordinator(places.ticket(), keys.clone()));
        let left = || self.until(txn_deadline.deadline());
        loop {
            // `is_patient`: a lock that has lasted long does not end the poll early.
            let request = PlaceRequest {
                is_patient: true,
                ..PlaceRequest::new(keys.clone())
            };
            match places.poll(&left(), shard, request).await {
                Ok(status) if status.queue_status.is_turn => break,
                Ok(status) if !status.queue_status.is_overtaken => {}
                // Waiters that may hold locks keep going first, so wait only for the keys to be
                // free.
                Ok(_) => break left().await_keys(shard, keys).await?,
                Err(_) => return Err(still_locked(shard)),
            }
        }
        left().write_alone(shard, ops).await
    }

    /// Waits until the messages that a commit has published have reached their channels. Otherwise
    /// the caller's next message could overtake them, and a subscriber that leaves next could miss
    /// them. A channel whose wait fails is added to the caller's in-doubt writes.
    pub(crate) async fn until_sent(&self, channels: Vec<(ShardId, Bytes)>) {
        // If a group stays down, time must be left to acknowledge the commit.
        let cluster = self.with_timeout(self.timeout * 3 / 4);
        let free =
            |(shard, channel): &(ShardId, Bytes)| cluster.await_keys(*shard, vec![channel.clone()]);
        let results = join_all(channels.iter().map(free)).await;
        for ((shard, channel), result) in channels.into_iter().zip(results) {
            if let (Err(_), Some(in_doubt)) = (result, &self.in_doubt) {
                in_doubt.add(InDoubtWrite::Messages(shard, channel));
            }
        }
    }

    /// Waits in the lock queue until keys of a shard are free. It neither locks them nor keeps a
    /// place.
    pub(crate) fn await_keys(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
    ) -> Boxed<'_, Result<(), Failure>> {
        Box::pin(async move {
            let txn_deadline = TxnDeadline::new(self.timeout);
            let wait = Call::Wait {
                keys,
                // The leader ignores this, since the caller will not lock.
                ticket: random_u64(),
                locks: false,
            };
            loop {
                let cluster = self.until(txn_deadline.deadline());
                match cluster.call(shard, wait.clone()).await {
                    Ok(answer) => {
                        txn_deadline.note_queued();
                        if answer == StepReply::Done {
                            return Ok(());
                        }
                    }
                    Err(Failure::Unavailable(_)) => return Err(still_locked(shard)),
                    Err(error) => return Err(error),
                }
            }
        })
    }
}

#[test]
fn a_stall_begins_anew_when_a_further_key_is_free() {
    let mut outcome = WaitOutcome::default();
    assert_eq!(outcome.stalled(), None);
    for (blocked_keys, stalled_ms) in [(9, 0), (9, 10), (5, 0), (6, 10), (5, 20), (4, 0)] {
        outcome.waited += Duration::from_millis(10);
        outcome.note_blocked(blocked_keys);
        assert_eq!(outcome.stalled(), Some(Duration::from_millis(stalled_ms)));
    }
}
