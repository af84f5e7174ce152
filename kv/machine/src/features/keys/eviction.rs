//! Keeps databases within their [limits](kv_redis::eviction). From level 4 on.
//!
//! Each member weighs such a database in memory: once by a scan, and then with each change. The
//! leader picks the worst keys of samples, and proposes their deletion. Only that is in the log,
//! and each member judges it again by the limit in its state. A group has the share of a limit that
//! its shards have, and what other groups leave unused. Near the quota it evicts whatever the
//! limits are.

use super::Keys;
use super::budget::Failure;
use super::changes::Changes;
use crate::features::feeds::Feeds;
use crate::features::feeds::report::Report;
use crate::features::shards::Shards;
use crate::formats::keys::{self, COPY_LEN, Place};
use crate::formats::query::Chosen;
use crate::formats::target::Target;
use crate::formats::value::{self, Head};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Classes;
use kv_redis::eviction::{Limit, Order};
use kv_redis::{Keyspace, KeyspaceMut, Now, database};
use kv_thresholds::Threshold;
use kv_wire::api::MAX_VALUE;
use raft::store::{Rows, StoreError};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Fewest keys of a sample.
const MIN_SAMPLE: u64 = 64;
/// Most keys of a sample.
const MAX_SAMPLE: u64 = 1024;
/// Usually at most one of so many keys of a sample is evicted.
const TAKEN_USUALLY: usize = 8;
/// While a database is far too large, at most one of so many keys of a sample is evicted.
const TAKEN_IF_FAR: usize = 2;
/// A database is far too large when it exceeds its room by one part in so many.
const FAR: u64 = 8;
/// Most shards of one sample.
const SAMPLED_SHARDS: usize = 32;

/// The size of a database in one copy of a shard.
#[derive(Clone, Copy)]
pub(super) struct Weight {
    bytes: u64,
    /// The keys from here on are not weighed yet.
    unweighed: Option<Place>,
    /// Where the next sample begins.
    hand: Place,
}

/// Keys with their rows, and the place of the next.
type Step = (Vec<(Bytes, Head)>, Option<Place>);

/// The served shards in which a database is weighed.
fn limited<'a>(
    shards: &'a Shards,
    feeds: &'a Feeds,
    database: u8,
) -> impl Iterator<Item = (ShardId, Limit)> + 'a {
    let all = shards
        .all_served()
        .map(move |(shard, _)| (*shard, feeds.limit(*shard, database)));
    all.filter(|(_, limit)| limit.needs_size())
}

/// Whether a read counts as a use of its keys. One that only inspects them does not.
pub(super) fn is_use(read: &kv_redis::Read) -> bool {
    use kv_redis::Read::{Exists, Memory, Remaining, Type};
    !matches!(read, Exists(_) | Type(_) | Remaining { .. } | Memory(_))
}

impl Keys {
    /// Bytes of a database that has a limit, as far as it is weighed.
    pub(crate) fn weight(&self, shard: ShardId, database: u8) -> u64 {
        let summary = self.copies.get(&shard);
        let weight = summary.and_then(|summary| summary.weights.borrow().get(&database).copied());
        weight.map_or(0, |weight| weight.bytes)
    }

    /// Forgets the sizes of a database wherever it has no limit: its changes are not counted there.
    pub(crate) fn drop_unlimited_weights(&mut self, feeds: &Feeds, database: u8) {
        for shard in Vec::from_iter(self.copies.iter().map(|(shard, _)| *shard)) {
            if !feeds.limit(shard, database).needs_size() {
                self.summary_mut(shard).weights.get_mut().remove(&database);
            }
        }
    }

    pub(super) fn weigh_changes(&mut self, shard: ShardId, report: &Report<'_>) {
        for (key, [before, now]) in &report.sizes {
            if *now > 0 {
                self.usage.get_mut().touch(key);
            }
            if let Some(weight) = self
                .summary_mut(shard)
                .weights
                .get_mut()
                .get_mut(&database::of(key))
                && weight.unweighed.is_none_or(|rest| Place::of(key) < rest)
            {
                weight.bytes = (weight.bytes + now).saturating_sub(*before);
            }
        }
    }

    pub(crate) fn note_reads<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) {
        let mut usage = self.usage.borrow_mut();
        let databases = u32::from(usage.of_reads);
        for key in keys {
            self.shared.heat.note(key, false);
            if databases > 0 && databases >> database::of(key) & 1 == 1 {
                self.shared.limits().own_reads.add([usage.touch(key)]);
            }
        }
    }

    /// Counts the keys of a claim as read, for eviction. Every member applies the lock, so none
    /// reports these reads to another.
    pub(crate) fn note_locked(&mut self, claim: &kv_wire::txn::Claim) {
        self.note_applied(claim.keys.keys());
    }

    /// Does the same for a read in a log entry, whose keys also count towards the hot keys.
    pub(crate) fn note_logged(&mut self, read: &kv_redis::Read) {
        if is_use(read) {
            let keys = read.key_list();
            keys.iter()
                .for_each(|key| self.shared.heat.note(key, false));
            self.note_applied(keys);
        }
    }

    fn note_applied<'a>(&mut self, keys: impl IntoIterator<Item = &'a Bytes>) {
        let usage = self.usage.get_mut();
        let databases = u32::from(usage.of_reads);
        for key in keys {
            if databases > 0 && databases >> database::of(key) & 1 == 1 {
                usage.touch(key);
            }
        }
    }

    fn step(
        &self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
        database: u8,
        from: Place,
        count: u64,
    ) -> Result<Step, StoreError> {
        let target = shards.target(shard, &shards[shard], 0, 0);
        let (found, next) = self.rows_of(
            shards,
            rows,
            &target,
            from,
            count as u32,
            database,
            usize::MAX,
        )?;
        let mut all = Vec::with_capacity(found.len());
        for (row, value) in found {
            if let Some(key) =
                keys::key_in(&row[COPY_LEN..]).filter(|key| database::of(key) == database)
            {
                all.push((row.slice_ref(key), value::head(rows, &value)?));
            }
        }
        Ok((all, next))
    }

    /// Weighs some more keys. Returns whether any are left.
    pub(crate) fn weigh(
        &self,
        shards: &Shards,
        feeds: &Feeds,
        rows: &Rows,
    ) -> Result<bool, StoreError> {
        let (mut keys, mut of_reads, mut left) = (None, 0, Threshold::ScanKeys.get());
        for database in 0..database::COUNT {
            for (shard, limit) in limited(shards, feeds, database) {
                if let Some(order) = limit.order() {
                    let counts = self.databases(shards, rows, shard)?.into_iter();
                    let of_database = counts.filter(|of| of.0 == database).map(|of| of.1);
                    *keys.get_or_insert(0) += of_database.sum::<u64>();
                    of_reads |= u16::from(order != Order::Lrm) << database;
                }
                let (mut weights, start) =
                    (self.copies[&shard].weights.borrow_mut(), Place::default());
                let new = Weight {
                    bytes: 0,
                    unweighed: Some(start),
                    hand: start,
                };
                let weight = weights.entry(database).or_insert(new);
                if let (Some(from), 1..) = (weight.unweighed, left) {
                    let (found, next) =
                        self.step(shards, rows, shard, database, from, left as u64)?;
                    weight.bytes += found.iter().map(|(key, head)| head.size(key)).sum::<u64>();
                    left = left.saturating_sub(found.len().max(next.map_or(1, |_| left)));
                    weight.unweighed = next;
                }
            }
        }
        let mut usage = self.usage.borrow_mut();
        usage.fit(keys);
        usage.of_reads = of_reads;
        Ok(left == 0)
    }

    /// Adds the worst keys of one sample of each database that is too large, without those
    /// `chosen`.
    pub(crate) fn choose(
        &self,
        shards: &Shards,
        feeds: &Feeds,
        rows: &Rows,
        now_ms: u64,
        chosen: &Chosen,
    ) -> Result<Chosen, StoreError> {
        let mut chosen = Chosen {
            victims: Vec::new(),
            ..*chosen
        };
        for hash in self.shared.limits().other_reads.take() {
            self.usage.borrow_mut().touch_hash(hash);
        }
        let evicting = |database| {
            let running = limited(shards, feeds, database).filter(|of| !shards.is_paused(of.0));
            running.filter(|(_, limit)| limit.order().is_some())
        };
        let used = |database| {
            evicting(database)
                .map(|(shard, _)| self.weight(shard, database))
                .sum::<u64>()
        };
        let lacking = chosen.lacking.saturating_sub(chosen.bytes.iter().sum());
        let caches = (0..database::COUNT).map(used).sum::<u64>().max(1);
        for database in 0..database::COUNT {
            let (all, used) = (BTreeMap::from_iter(evicting(database)), used(database));
            let share: u128 = all.values().map(|limit| u128::from(limit.bytes)).sum();
            let share = (share / u128::from(shards.total().max(1))) as u64;
            let whole = all.values().map(|limit| limit.bytes).min().unwrap_or(0);
            let elsewhere = chosen.elsewhere[usize::from(database)];
            let room = share.max(elsewhere.map_or(0, |bytes| whole.saturating_sub(bytes)));
            let freed = &mut chosen.bytes[usize::from(database)];
            let for_quota = (u128::from(lacking) * u128::from(used)).div_ceil(caches.into()) as u64;
            let excess @ 1.. = used
                .saturating_sub(room)
                .saturating_sub(*freed)
                .max(for_quota)
            else {
                continue;
            };
            let (mut sample, last) = (Vec::new(), chosen.shards[usize::from(database)]);
            let turns = all
                .range((Excluded(last), Unbounded))
                .chain(all.range(..=last));
            let turns = Vec::from_iter(turns.take(SAMPLED_SHARDS));
            let sampled: u64 = turns
                .iter()
                .map(|(shard, _)| self.weight(**shard, database))
                .sum();
            // So many keys of the least size would be enough.
            let count = (excess / 4).clamp(MIN_SAMPLE, MAX_SAMPLE);
            for (&shard, limit) in turns {
                chosen.shards[usize::from(database)] = shard;
                let bytes = self.weight(shard, database);
                let mut weights = self.copies[&shard].weights.borrow_mut();
                let Some(weight) = weights.get_mut(&database).filter(|_| bytes > 0) else {
                    continue;
                };
                let of_shard = (count * bytes).div_ceil(sampled);
                let (found, next) =
                    self.step(shards, rows, shard, database, weight.hand, of_shard)?;
                weight.hand = next.unwrap_or_default();
                let now = shards
                    .target(shard, &shards[shard], shards[shard].time(now_ms), 0)
                    .now;
                let may_go = |(_, head): &(Bytes, Head)| {
                    head.lives(now) && limit.policy.takes(head.deadline.is_some())
                };
                let judged =
                    |(key, head): (Bytes, Head)| (self.badness(limit, &key, &head, now), key, head);
                sample.extend(found.into_iter().filter(may_go).map(judged));
            }
            sample.sort_by_key(|(badness, ..)| Reverse(*badness));
            let part = if excess > room.min(used) / FAR {
                TAKEN_IF_FAR
            } else {
                TAKEN_USUALLY
            };
            let (enough, most, mut read) = (*freed + excess, sample.len().div_ceil(part), 0);
            for (_, key, head) in sample.into_iter().take(most) {
                if *freed >= enough || read > MAX_VALUE {
                    break;
                }
                (*freed, read) = (
                    *freed + head.size(&key),
                    read + key.len() + head.value.counted(),
                );
                chosen
                    .victims
                    .push((Bytes::copy_from_slice(&key), head.change));
            }
        }
        Ok(chosen)
    }

    /// The key with the highest goes first.
    fn badness(&self, limit: &Limit, key: &[u8], head: &Head, now: Now) -> (u8, u64) {
        let used = self.usage.borrow().of(key);
        match limit.order() {
            Some(Order::Lru | Order::Lrm) => (0, used.idle),
            Some(Order::Lfu) => (u8::MAX - used.count, used.idle),
            Some(Order::Ttl) => (
                0,
                u64::MAX - head.expires().map_or(0, |at| at.remaining(now)),
            ),
            Some(Order::Random) | None => {
                (0, xxhash_rust::xxh3::xxh3_64_with_seed(key, now.log_ms))
            }
        }
    }

    /// Deletes a free key of a served shard, if it has not changed and its limit still allows that.
    pub(crate) fn evict(
        &mut self,
        feeds: &mut Feeds,
        rows: &mut Rows,
        target: Target,
        key: &Bytes,
        version: u64,
    ) -> Result<(), StoreError> {
        let limit = feeds.limit(target.shard, database::of(key));
        let delete = |changes: &mut Changes<'_>| -> Result<bool, Failure> {
            let stat = changes.stat(key)?.filter(|stat| stat.version == version);
            let may_go = stat
                .is_some_and(|stat| limit.bytes > 0 && limit.policy.takes(stat.deadline.is_some()));
            if may_go {
                changes.notify(Classes::EVICTED, "evicted", key);
            }
            Ok(may_go && changes.delete(key)?)
        };
        let is_evicted = self.changing(feeds, rows, target, |rows, counters, report| {
            let mut changes = Changes::new(rows, target).heard_by(report.subscribers);
            match delete(&mut changes) {
                Ok(is_evicted) => Ok((is_evicted, changes.store(counters, report)?)),
                Err(failure) => failure.limit().map(|_| (false, false)),
            }
        })?;
        self.shared.evicted.add(is_evicted.into());
        Ok(())
    }
}
