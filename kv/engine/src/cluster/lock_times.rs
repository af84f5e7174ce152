//! The shards of a transaction are locked at different moments, and judge their keys at those. The
//! coordinator makes up for that, so that the transaction seems to happen at one.

use super::shard_reads::ShardReads;
use ctrler_client::config::ShardId;
use kv_wire::per_shard::PerShard;
use std::ops::Range;
use std::time::Duration;
use world::clock::Instant;

/// How often a transaction begins anew for the sake of a deadline. More would not help: the clocks
/// of its groups differ.
const RESTARTS: u32 = 2;
/// The longest wait for the clocks of a group. Beyond it they are wrong, and `doctor` says so.
pub(super) const MAX_SKEW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct LockTimes {
    /// Each shard was locked at some moment in this time.
    locks: PerShard<Range<Instant>>,
    restarts: u32,
}

impl LockTimes {
    /// A lock was asked for and granted at these times.
    pub(super) fn locked(&mut self, shard: ShardId, between: Range<Instant>) {
        self.locks.insert(shard, between);
    }

    /// The most milliseconds that have passed since a shard was locked.
    pub(super) fn age_ms(&self, shard: ShardId) -> u64 {
        let age = |lock: &Range<Instant>| lock.start.elapsed().as_millis() as u64;
        self.locks.get(&shard).map_or(0, age)
    }

    /// Whether the keys are to be locked again, because one was locked before the time of day at
    /// which it expires, and another after. Keys with that deadline must vanish together.
    pub(super) fn begins_anew(&mut self, looks: &ShardReads) -> bool {
        let latest = looks.values().map(|look| look.unix_ms).max();
        let keys = looks.values().flat_map(|look| &look.found);
        let mut dates = keys.filter_map(|found| found.expires?.unix_ms);
        let begins = self.restarts < RESTARTS && dates.any(|date| Some(date) <= latest);
        self.restarts += u32::from(begins);
        begins
    }

    /// The time until all groups are past a time of day, unless the time of one stands still.
    pub(super) fn until_past(&self, unix_ms: u64, looks: &ShardReads) -> Duration {
        let left = |(shard, lock): (&ShardId, &Range<Instant>)| {
            let behind = (unix_ms + 1).saturating_sub(looks.get(shard)?.unix_ms);
            Some(Duration::from_millis(behind).saturating_sub(lock.end.elapsed()))
        };
        let longest = self.locks.iter().filter_map(left).max();
        longest.unwrap_or_default().min(MAX_SKEW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_wire::txn::{KeyState, RemainingTtl, ShardRead};

    #[test]
    fn a_date_between_two_locks_restarts_a_transaction_twice_at_most() {
        let looks = |later_ms| {
            let expires = Some(RemainingTtl {
                ms: 10,
                unix_ms: Some(1010),
            });
            let found = vec![KeyState {
                expires,
                ..KeyState::default()
            }];
            let first = ShardRead {
                unix_ms: 1000,
                found,
                ..ShardRead::default()
            };
            ShardReads::from([
                (0, first),
                (
                    1,
                    ShardRead {
                        unix_ms: later_ms,
                        ..ShardRead::default()
                    },
                ),
            ])
        };
        let mut moments = LockTimes::default();
        let begins = [1009, 1010, 1010, 1010].map(|ms| moments.begins_anew(&looks(ms)));
        assert_eq!(begins, [false, true, true, false]);
    }
}
