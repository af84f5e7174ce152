//! Backpressure for the writers of a shard that changes faster than its [copy
//! passes](crate::copy_passes) are sent.
//!
//! From pass 1 on, each delta that the leader sends allows writes of a part of its own weight: half
//! in the first two passes, a quarter in the next two, and so on. So each journal is shorter than
//! the one before. Writers that stay below that never wait. The throttle is not replicated, and no
//! result depends on it.

use crate::formats::chunk::{CHUNK_BYTES, CHUNK_ROWS};
use crate::formats::command::Command;
use crate::formats::copy_passes::{Delta, Next};
use ctrler_client::config::ShardId;
use kv_wire::slot;
use kv_wire::step::Step;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use world::clock::{Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// The weight of a row besides its bytes: a delta ends at a number of rows, too.
const ROW: usize = CHUNK_BYTES / CHUNK_ROWS;
/// Most weight that writers can save up.
const BURST: i64 = CHUNK_BYTES as i64;
/// Weight per microsecond that writers are allowed without any delta.
const LEAST_RATE: i64 = 1;
/// Throttling stops when the new owner has not asked for rows for this long.
const LAPSE: Duration = Duration::from_millis(500);

/// The weight of an operation. Most change the row of a key and one of their session.
fn weight(bytes: usize) -> usize {
    bytes + 2 * ROW
}

/// What the writers of a shard may still write.
#[derive(Clone, Copy, Debug)]
struct Credit {
    /// Negative after a write that was heavier than what was left.
    weight: i64,
    /// When `weight` was computed.
    at: Instant,
    /// When throttling stops, unless a further delta is sent.
    until: Instant,
}

impl Credit {
    fn grant(&mut self, weight: i64, now: Instant) {
        self.add(weight, now);
        self.until = now + LAPSE;
    }

    fn add(&mut self, weight: i64, now: Instant) {
        let earned = now.saturating_duration_since(self.at).as_micros() as i64 * LEAST_RATE;
        self.weight = BURST.min(self.weight + earned + weight);
        self.at = now;
    }

    /// Pays for a write. The error is the longest time until it can be paid.
    fn take(&mut self, weight: i64, now: Instant) -> Result<(), Duration> {
        if now >= self.until {
            self.weight = BURST;
            return Ok(());
        }
        self.add(0, now);
        if self.weight < 0 {
            let repaid = Duration::from_micros((-self.weight / LEAST_RATE) as u64);
            return Err(repaid.min(self.until.saturating_duration_since(now)));
        }
        self.weight -= weight;
        Ok(())
    }
}

/// The throttle of one shard: its credit, and the queue in which its writers keep their order.
#[derive(Debug)]
struct ShardThrottle {
    credit: Mutex<Credit>,
    queue: FairGate,
    granted: Notify,
}

/// The move throttle of one server. The limits of its ports bound the number of writes that wait.
#[derive(Debug, Default)]
pub struct MoveThrottle {
    throttles: Mutex<BTreeMap<ShardId, Arc<ShardThrottle>>>,
    /// Whether any shard is throttled. Every write checks this flag, so that it need not take the
    /// mutex.
    is_on: AtomicBool,
}

impl MoveThrottle {
    /// Takes in that a delta of a shard was sent.
    pub fn sent(&self, shard: ShardId, delta: &Delta) {
        let Some(caught_up) = delta.from.pass.checked_sub(1) else {
            return;
        };
        let (mut throttles, now) = (lock(&self.throttles), now());
        let throttle = throttles.entry(shard).or_insert_with(|| {
            let (weight, at, until) = (BURST, now, now);
            Arc::new(ShardThrottle {
                credit: Mutex::new(Credit { weight, at, until }),
                queue: FairGate::default(),
                granted: Notify::new(),
            })
        });
        self.is_on.store(true, SeqCst);
        let weight = (delta.bytes() + ROW * delta.rows.len()) >> (1 + caught_up / 2);
        match delta.next {
            Next::At(_) => lock(&throttle.credit).grant(weight as i64, now),
            Next::End { .. } => lock(&throttle.credit).until = now,
        }
        throttle.granted.notify_waiters();
    }

    /// Waits until the credit of a command's shard allows the command, after the earlier ones of
    /// that shard. Returns what is left of `deadline`, or `None` if the deadline passes first.
    pub async fn pass(&self, command: &Command, deadline: Duration) -> Option<Duration> {
        match self.throttle_for(command) {
            Some(throttle) => {
                MoveThrottle::pay(&throttle, command.sizes().map(weight).sum(), deadline).await
            }
            None => Some(deadline),
        }
    }

    /// Waits until a step has paid for its writes in each of its throttled shards. `shards` is the
    /// cluster's number of shards. Returns what is left of `deadline`, or `None` if the deadline
    /// passes first.
    pub async fn pass_step(
        &self,
        step: &Step,
        shards: u32,
        mut deadline: Duration,
    ) -> Option<Duration> {
        let mut weights: BTreeMap<ShardId, usize> = BTreeMap::new();
        if self.is_on.load(SeqCst) {
            for op in step.ops() {
                let shard = op
                    .key_list()
                    .first()
                    .map_or(0, |key| slot::shard(key, shards));
                *weights.entry(shard).or_default() += weight(op.bytes());
            }
        }
        for (shard, weight) in weights {
            if let Some(throttle) = self.throttle_of(shard) {
                deadline = MoveThrottle::pay(&throttle, weight, deadline).await?;
            }
        }
        Some(deadline)
    }

    async fn pay(throttle: &ShardThrottle, weight: usize, deadline: Duration) -> Option<Duration> {
        let since = now();
        let paying = throttle.queue.pass(async {
            loop {
                let granted = throttle.granted.notified();
                let Err(wait) = lock(&throttle.credit).take(weight as i64, now()) else {
                    return;
                };
                world::mark!("round: a write waits for it");
                let _ = timeout(wait, granted).await;
            }
        });
        // Boxed, because this future is large and few writes need it.
        Box::pin(timeout(deadline, paying)).await.ok()?;
        Some(deadline.saturating_sub(since.elapsed()))
    }

    fn throttle_for(&self, command: &Command) -> Option<Arc<ShardThrottle>> {
        self.throttle_of(command.changes()?)
    }

    /// The throttle of a shard, if it has one. First drops the throttles that have stopped and have
    /// no waiters.
    fn throttle_of(&self, shard: ShardId) -> Option<Arc<ShardThrottle>> {
        if !self.is_on.load(SeqCst) {
            return None;
        }
        let (mut throttles, now) = (lock(&self.throttles), now());
        throttles.retain(|_, throttle| {
            Arc::strong_count(throttle) > 1 || now < lock(&throttle.credit).until
        });
        self.is_on.store(!throttles.is_empty(), SeqCst);
        throttles.get(&shard).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::copy_passes::Position;
    use futures_util::FutureExt;
    use futures_util::future::{join, join_all};
    use kv_wire::api::Op;
    use std::pin::pin;
    use world::testing::block_on_test;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn writers_get_what_was_granted_and_everything_once_the_new_owner_is_silent() {
        let start = now();
        let (weight, at, until) = (0, start, start);
        let mut credit = Credit { weight, at, until };
        credit.grant(10_000, start);
        let passed = (0..).take_while(|_| credit.take(1000, start).is_ok());
        assert_eq!(passed.count(), 11);
        let repaid = Duration::from_millis(1);
        assert_eq!(credit.take(1000, start), Err(repaid));
        assert_eq!(credit.take(8 << 20, start + repaid), Ok(()));
        assert_eq!(credit.take(1, start + repaid), Err(LAPSE - repaid));
        assert_eq!(credit.take(8 << 20, start + LAPSE), Ok(()));
        assert_eq!(credit.take(8 << 20, start + LAPSE), Ok(()));
    }

    #[test]
    fn only_the_writers_of_the_shard_wait_and_they_keep_their_order() {
        let delta = |next| Delta {
            from: Position::start(1, 1),
            rows: Vec::new(),
            time_ms: 0,
            next,
        };
        let write = |shard| {
            let (key, value) = ("k".into(), vec![0; 1 << 20].into());
            let ops = vec![Op::Put { key, value }];
            Command::Execute { shard, ops }
        };
        block_on_test(async move {
            let (throttle, passed) = (MoveThrottle::default(), Mutex::new(Vec::new()));
            let (throttled, other) = (write(7), write(8));
            let writer = async |number: u32| {
                throttle.pass(&throttled, DAY).await.expect("in time");
                lock(&passed).push(number);
            };
            throttle.sent(7, &delta(Next::At(Position::start(1, 2))));
            // However slow this machine is.
            lock(&lock(&throttle.throttles)[&7].credit).until = now() + DAY;
            let mut early = pin!(join_all((0..20).map(&writer)));
            assert!((&mut early).now_or_never().is_none());
            assert_eq!(throttle.pass(&other, DAY).now_or_never(), Some(Some(DAY)));

            let (changes, unix_ms) = (0, 0);
            throttle.sent(7, &delta(Next::End { changes, unix_ms }));
            join(writer(20), early).await;
            assert_eq!(*lock(&passed), (0..=20).collect::<Vec<_>>());
            assert!(throttle.throttle_for(&throttled).is_none() && !throttle.is_on.load(SeqCst));
        });
    }
}
