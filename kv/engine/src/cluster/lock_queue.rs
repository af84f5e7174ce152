//! Requests for a place in the [line](kv_wire::line) of a group's leader.

use super::Cluster;
use super::places::{PlaceRequest, QueuePlaces};
use super::txn_deadline::TxnDeadline;
use crate::engine::InDoubtWrite;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::activity::Activity;
use kv_wire::api::{Op, Outcome};
use kv_wire::step::StepReply;
use kv_wire::txn::Call;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::Boxed;
use world::clock::Duration;
use world::random::random_u64;

/// What a transaction does when others have its keys.
#[derive(Clone, Default)]
pub enum WaitPolicy {
    /// It waits as long as it has time.
    #[default]
    Always,
    /// It ends with [`Stop::Locked`](crate::route::Stop::Locked).
    Never,
    /// It is a batch of jobs, and waits for its turn before it asks for any lock. If some of them
    /// need not wait as long as others, it ends with
    /// [`Stop::Blocked`](crate::route::Stop::Blocked).
    AsRound(Arc<BatchWaiter>),
}

/// Keys at which a batch cannot get its turn, under a shard of each of their groups.
pub(crate) type BlockedKeys = BTreeMap<ShardId, Vec<Bytes>>;

/// Whether a batch that has stalled so long is to go on without the jobs that need blocked keys.
pub(crate) type SplitRule = dyn Fn(&BlockedKeys, Duration) -> bool + Send + Sync;

/// A round in the lines.
pub struct BatchWaiter {
    pub(crate) places: Arc<QueuePlaces>,
    /// The shard that must have its record. If it needs a lower one, it ends with
    /// [`Stop::Split`](crate::route::Stop::Split).
    pub(crate) home: Option<ShardId>,
    /// How long the batch waits before it asks which of its keys are blocked.
    pub(crate) first_wait: Duration,
    /// How long the batch must have stalled before it asks `should_split`.
    pub(crate) brief_wait: Duration,
    pub(crate) should_split: Box<SplitRule>,
    pub(crate) heard: Mutex<WaitOutcome>,
}

/// What a round has learned while it waited.
#[derive(Debug, Default)]
pub(crate) struct WaitOutcome {
    /// See [`Standing::met`](kv_wire::line::Standing::met).
    pub(crate) met: Option<ShardId>,
    /// The time that it has spent in lock queues.
    pub(crate) waited: Duration,
    pub(crate) stall: Option<Stall>,
    pub(crate) blocked: BlockedKeys,
    /// The whole group of the blocked keys is silent.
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
    /// Takes in how many keys a poll has found blocked.
    pub(super) fn note_blocked(&mut self, blocked_keys: usize) {
        let goes_on = self.stall.filter(|it| blocked_keys >= it.blocked_keys);
        self.stall = goes_on.or(Some(Stall {
            blocked_keys,
            since: self.waited,
        }));
    }

    /// `None`: no poll has found a key blocked yet.
    pub(super) fn stalled(&self) -> Option<Duration> {
        self.stall.map(|stall| self.waited - stall.since)
    }
}

pub(super) fn still_locked(shard: ShardId) -> Failure {
    Failure::Unavailable(format!("a transaction has locked a key of shard {shard}"))
}

impl Cluster {
    /// Sends a write of one group, while nobody may lock its keys. So it takes no locks itself,
    /// which would make the writes behind it take them too.
    pub(crate) async fn write_in_turn(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        let places = QueuePlaces::new(self, self.priority(), random_u64());
        let patience = TxnDeadline::new(self.timeout);
        let _span = world::span!(&Activity::Coordinator(places.ticket(), keys.clone()));
        let left = || self.until(patience.deadline());
        loop {
            let request = PlaceRequest {
                is_patient: true,
                ..PlaceRequest::new(keys.clone())
            };
            match places.poll(&left(), shard, request).await {
                Ok(status) if status.standing.is_turn => break,
                Ok(status) if !status.standing.is_overtaken => {}
                Ok(_) => break left().await_keys(shard, keys).await?,
                Err(_) => return Err(still_locked(shard)),
            }
        }
        left().write_alone(shard, ops).await
    }

    /// Waits until channels have got the messages of a commit. The caller's next message would
    /// overtake them, and a subscriber that leaves next would miss them.
    pub(crate) async fn until_sent(&self, channels: Vec<(ShardId, Bytes)>) {
        // If a group stays down, time must be left to tell of the commit.
        let cluster = self.with_timeout(self.timeout * 3 / 4);
        let free =
            |(shard, channel): &(ShardId, Bytes)| cluster.await_keys(*shard, vec![channel.clone()]);
        let results = join_all(channels.iter().map(free)).await;
        for ((shard, channel), result) in channels.into_iter().zip(results) {
            if let (Err(_), Some(doubts)) = (result, &self.doubts) {
                doubts.add(InDoubtWrite::Messages(shard, channel));
            }
        }
    }

    /// Waits until keys of a shard are free. See [`Call::Wait`].
    pub(crate) fn await_keys(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
    ) -> Boxed<'_, Result<(), Failure>> {
        Box::pin(async move {
            let patience = TxnDeadline::new(self.timeout);
            let wait = Call::Wait {
                keys,
                ticket: random_u64(),
                locks: false,
            };
            loop {
                let cluster = self.until(patience.deadline());
                match cluster.call(shard, wait.clone()).await {
                    Ok(answer) => {
                        patience.stands_in_line();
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
    let mut heard = WaitOutcome::default();
    assert_eq!(heard.stalled(), None);
    for (blocked_keys, stalled_ms) in [(9, 0), (9, 10), (5, 0), (6, 10), (5, 20), (4, 0)] {
        heard.waited += Duration::from_millis(10);
        heard.note_blocked(blocked_keys);
        assert_eq!(heard.stalled(), Some(Duration::from_millis(stalled_ms)));
    }
}
