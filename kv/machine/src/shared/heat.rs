//! How often this member reads and changes each shard, and its most frequent keys. It counts a
//! random sample, which gets thinner as the load rises.

use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::report::Rate;
use kv_wire::slot;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use world::sync::lock;
use xxhash_rust::xxh3::xxh3_64;

/// The time that one count covers.
pub const PERIOD: Duration = Duration::from_secs(5);
/// About so many samples are taken in it.
const SAMPLES: u64 = 4096;
/// Keys that are counted at a time. One with a larger share than one in so many is among them.
const KEYS: usize = 64;

/// The counts of one member. Nothing is counted before the first [`Heat::turn`].
#[derive(Debug, Default)]
pub struct Heat {
    /// The keys until the next sample; 0 before the first turn. Only the machine lowers it.
    left: AtomicU32,
    counts: Mutex<Counts>,
}

/// The rates of the last period.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    /// The rate of each shard that was used.
    pub shards: BTreeMap<ShardId, Rate>,
    /// Lower bounds for the rates of the most frequent keys.
    pub keys: Vec<(Bytes, Rate)>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The number of shards.
    total: u32,
    /// The keys that one sample stands for.
    stride: u64,
    samples: u64,
    random: u64,
    shards: BTreeMap<ShardId, Rate>,
    keys: Vec<Candidate>,
    last: Rates,
}

/// A counter of the algorithm "space saving".
#[derive(Debug, Default)]
struct Candidate {
    hash: u64,
    key: Vec<u8>,
    /// With the counts of the keys whose place it has taken.
    most: u64,
    least: Rate,
}

impl Heat {
    /// Counts a use of a key.
    #[inline]
    pub(crate) fn note(&self, key: &[u8], is_write: bool) {
        match self.left.load(Relaxed) {
            0 => {}
            1 => self
                .left
                .store(lock(&self.counts).sample(key, is_write), Relaxed),
            left => self.left.store(left - 1, Relaxed),
        }
    }

    /// Ends a period that has taken so long, in a cluster with so many shards.
    pub fn turn(&self, elapsed: Duration, shards: u32) {
        let counts = &mut *lock(&self.counts);
        let per_minute = |count: u64| count * 60_000 / (elapsed.as_millis() as u64).max(1);
        let rate = |of: Rate| Rate {
            reads: per_minute(of.reads),
            writes: per_minute(of.writes),
        };
        let all: u64 = counts.shards.values().map(|of| of.all()).sum();
        // One or two samples of a key are chance.
        let least = 3 * counts.stride.saturating_sub(1);
        let keys = counts.keys.drain(..).filter(|of| of.least.all() >= least);
        let used = std::mem::take(&mut counts.shards).into_iter();
        counts.last = Rates {
            shards: used.map(|(shard, of)| (shard, rate(of))).collect(),
            keys: keys.map(|of| (of.key.into(), rate(of.least))).collect(),
        };
        (counts.total, counts.stride, counts.samples) = (shards, 1 + all / SAMPLES, 0);
        self.left.store(1, Relaxed);
    }

    /// What the last period has counted.
    pub fn rates(&self) -> Rates {
        lock(&self.counts).last.clone()
    }
}

impl Counts {
    /// Returns the number of keys until the next sample.
    #[cold]
    fn sample(&mut self, key: &[u8], is_write: bool) -> u32 {
        let (reads, writes) = if is_write {
            (0, self.stride)
        } else {
            (self.stride, 0)
        };
        let (use_of, hash) = (Rate { reads, writes }, xxh3_64(key));
        let shard = slot::shard(key, self.total.max(1));
        self.shards.entry(shard).or_default().add(use_of, true);
        let place = self.keys.iter().position(|of| of.hash == hash);
        let place = place.unwrap_or_else(|| self.admit(key, hash));
        self.keys[place].most += self.stride;
        self.keys[place].least.add(use_of, true);
        self.samples += 1;
        if self.samples == 2 * SAMPLES {
            (self.stride, self.samples) = (2 * self.stride, 3 * SAMPLES / 2);
        }
        // A fixed distance would fall in step with a client's pattern.
        self.random = xxh3_64(&self.random.to_le_bytes());
        (1 + self.random % (2 * self.stride - 1)).min(u32::MAX.into()) as u32
    }

    /// Gives a key the counter with the least count.
    fn admit(&mut self, key: &[u8], hash: u64) -> usize {
        if self.keys.len() < KEYS {
            self.keys.push(Candidate::default());
        }
        let place = (0..self.keys.len()).min_by_key(|place| self.keys[*place].most);
        let new = &mut self.keys[place.unwrap_or(0)];
        (new.hash, new.least) = (hash, Rate::default());
        key.clone_into(&mut new.key);
        place.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_stands_out_of_a_million_with_few_samples() {
        let (heat, minute) = (Heat::default(), Duration::from_secs(60));
        heat.turn(minute, 2);
        for _ in 0..2 {
            for n in 0..1_000_000u32 {
                match n % 10 {
                    0 => heat.note(b"hot", true),
                    _ => heat.note(&n.to_le_bytes(), false),
                }
            }
            assert!(lock(&heat.counts).stride >= 128);
            heat.turn(minute, 2);
            let Rates { shards, keys } = heat.rates();
            let is_near = |found: u64, real: u64| found.abs_diff(real) < real / 5;
            assert!(is_near(shards[&0].reads, 450_000), "{shards:?}");
            assert!(
                matches!(&keys[..], [(key, rate)] if key == "hot" && is_near(rate.writes, 100_000))
            );
        }
    }
}
