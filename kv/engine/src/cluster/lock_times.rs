//! Keeps expiry and wall-clock time consistent across the shards of a transaction.
//!
//! The shards are locked at different moments, and each decides at its own moment which keys have
//! expired. The coordinator records those moments and compensates for them, so that the transaction
//! appears to happen at a single one.

use super::shard_reads::ShardReads;
use ctrler_client::config::ShardId;
use kv_wire::per_shard::PerShard;
use std::ops::Range;
use std::time::Duration;
use world::clock::Instant;

/// How often a transaction starts over because a key expired between its locks. More restarts would
/// not help, since the cause is then that the clocks of its groups differ.
const MAX_RESTARTS: u32 = 2;
/// The longest wait for the clocks of a group. Clocks that lag by more are wrong, and `doctor`
/// reports them.
pub(super) const MAX_SKEW: Duration = Duration::from_millis(500);

/// When each shard of a transaction was locked, by the coordinator's clock.
#[derive(Default)]
pub(super) struct LockTimes {
    /// For each shard, an interval that contains the moment of its lock.
    locks: PerShard<Range<Instant>>,
    restarts: u32,
}

impl LockTimes {
    /// Records that a shard's lock was requested at the start of an interval, and granted by its
    /// end.
    pub(super) fn locked(&mut self, shard: ShardId, between: Range<Instant>) {
        self.locks.insert(shard, between);
    }

    /// An upper bound of the milliseconds since a shard was locked.
    pub(super) fn age_ms(&self, shard: ShardId) -> u64 {
        let age = |lock: &Range<Instant>| lock.start.elapsed().as_millis() as u64;
        self.locks.get(&shard).map_or(0, age)
    }

    /// Whether the transaction has to lock again, which also counts a restart. It has to if a key
    /// was locked before the wall-clock time at which it expires, and another shard after that
    /// time. Keys with the same expiry time must vanish together.
    pub(super) fn begins_anew(&mut self, shard_reads: &ShardReads) -> bool {
        let latest = shard_reads
            .values()
            .map(|shard_read| shard_read.unix_ms)
            .max();
        let keys = shard_reads
            .values()
            .flat_map(|shard_read| &shard_read.key_states);
        let mut dates = keys.filter_map(|state| state.expires?.unix_ms);
        let begins = self.restarts < MAX_RESTARTS && dates.any(|date| Some(date) <= latest);
        self.restarts += u32::from(begins);
        begins
    }

    /// Estimates how long it takes until all groups are past a wall-clock time. The estimate is too
    /// low if the time of a group stands still.
    pub(super) fn until_past(&self, unix_ms: u64, shard_reads: &ShardReads) -> Duration {
        let left = |(shard, lock): (&ShardId, &Range<Instant>)| {
            let lag_ms = (unix_ms + 1).saturating_sub(shard_reads.get(shard)?.unix_ms);
            Some(Duration::from_millis(lag_ms).saturating_sub(lock.end.elapsed()))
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
    fn an_expiry_between_two_locks_restarts_a_transaction_twice_at_most() {
        let shard_reads = |later_ms| {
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
                key_states: found,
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
        let mut lock_times = LockTimes::default();
        let begins = [1009, 1010, 1010, 1010].map(|ms| lock_times.begins_anew(&shard_reads(ms)));
        assert_eq!(begins, [false, true, true, false]);
    }
}
