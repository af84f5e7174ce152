//! What is left to do about transactions: for the group's leader, and for a backup.

use super::Transactions;
use super::table::Table;
use crate::features::shards::Shards;
use crate::formats::record::BATCH_BYTES;
use crate::formats::txn::{Backlog, Chore, KnownOutcome, Lock, Unfinished};
use crate::shared::pinned_states::PinnedSlices;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use ctrler_client::report::OldLock;
use kv_thresholds::Threshold;
use kv_wire::txn::{MAX_KEYS, Parts, TxnId, slices};
use std::collections::BTreeMap;

/// An open transaction is aborted after this long without a sign of life, milliseconds.
const SILENCE_MS: u64 = 2000;
/// It is aborted this long after its beginning.
const MAX_AGE_MS: u64 = 30_000;
/// A prolonged transaction is aborted this long after its beginning, however often it is prolonged,
/// milliseconds.
const LONGEST_MS: u64 = 600_000;
/// A shard asks the primary shard about a lock that has reached this age, milliseconds.
const DOUBT_MS: u64 = 1000;

impl Transactions {
    /// The lock of each transaction in each shard.
    fn locks(&self) -> impl Iterator<Item = (ShardId, Lock)> {
        let small = self.grants.iter().map(|grant| (grant.shard, grant.lock));
        small.chain(self.tables.iter().flat_map(|(shard, table)| {
            let locks = table.locks.values();
            locks.map(|lock| (*shard, *lock))
        }))
    }

    /// The chores of the served shards at a log time.
    pub(crate) fn chores(&self, shards: &Shards, log_ms: u64) -> Vec<Chore> {
        let (mut chores, uptime) = (Vec::new(), shards.uptime(log_ms));
        for (shard, table) in self.tables.iter() {
            let row = &shards[*shard];
            if !row.accepts() {
                continue;
            }
            let age = |since_ms| row.time(log_ms).saturating_sub(since_ms).min(uptime);
            for (id, record) in &table.records {
                let (begun_ms, is_prolonged) = record.begun();
                let most_ms = if is_prolonged { LONGEST_MS } else { MAX_AGE_MS };
                if record.committed.is_some() {
                    chores.push(Chore::Finish(*id));
                } else if age(record.renewed_ms) >= SILENCE_MS
                    || age(begun_ms) >= most_ms
                    || world::perhaps!("txn: an open one counts as old", id.version ^ id.secret)
                {
                    world::mark!("txn: its coordinator is silent");
                    chores.push(Chore::Abort(*id));
                }
            }
            let decided = table
                .stagings
                .iter()
                .filter(|(_, of)| of.outcome != KnownOutcome::Open);
            chores.extend(decided.map(|(id, _)| Chore::Proceed(*id, *shard)));
        }
        for (shard, Lock { id, since, .. }) in self.locks() {
            let has_record = |table: &Table| table.records.contains_key(&id);
            let is_old = shards[shard].time(log_ms).saturating_sub(since.0) >= DOUBT_MS;
            if (is_old || world::perhaps!("txn: a lock counts as old"))
                && shards.serves(shard)
                && self
                    .outcome(shard, id)
                    .is_none_or(|outcome| outcome == KnownOutcome::Open)
                && !self.tables.get(&shard).is_some_and(has_record)
            {
                world::mark!("txn: a shard asks about an old lock");
                chores.push(Chore::Ask(id, shard));
            }
        }
        chores
    }

    /// See [`Query::Remains`](crate::formats::query::Query::Remains). Light shards share an entry:
    /// those with at most half a slice, perhaps after an empty one.
    pub(crate) fn remains(&self, shards: &Shards, id: TxnId) -> Vec<Vec<ShardId>> {
        let (mut all, mut light) = (Vec::new(), Vec::new());
        let slice = Threshold::SliceBytes.get();
        for (shard, table) in self.tables.iter() {
            let decided = table
                .stagings
                .get(&id)
                .filter(|of| of.outcome != KnownOutcome::Open);
            let Some(staging) = decided.filter(|_| shards[*shard].accepts()) else {
                continue;
            };
            let keys = table.held(id).len() * slice / Threshold::SliceKeys.get();
            let weight = keys.max(staging.bytes as usize);
            match staging.slices.len() <= 2 && 2 * weight <= slice {
                true => light.push((*shard, weight)),
                false => all.push(vec![*shard]),
            }
        }
        let packs = slices::packs(light, |(_, weight)| *weight).into_iter();
        all.extend(packs.map(|pack| pack.into_iter().map(|(shard, _)| shard).collect()));
        all
    }

    /// Of all complete copies, at a log time.
    pub(crate) fn backlog(&self, shards: &Shards, log_ms: u64) -> Backlog {
        let mut backlog = Backlog::default();
        let locks = self.locks().map(|(shard, lock)| OldLock {
            age_ms: (shards[shard].time(log_ms)).saturating_sub(lock.now().log_ms),
            shard,
            home: lock.id.primary,
        });
        backlog.oldest = locks.max();
        backlog.locked = self.grants.iter().map(|grant| grant.keys.len()).sum();
        for (_, table) in self.tables.iter() {
            backlog.records += table.records.len();
            backlog.locked += table.keys.len();
        }
        backlog
    }

    /// The changes of a committed transaction that its record keeps for other shards than the
    /// primary one. `None`: it has no committed record here.
    pub(crate) fn parts(&self, id: TxnId) -> Option<Parts> {
        let record = self.tables.get(&id.primary)?.records.get(&id)?;
        record.committed.as_ref().map(|(parts, _)| parts.clone())
    }

    /// The locks and committed records of all complete copies, and the slices that may take effect,
    /// at a log time and a wall-clock time.
    pub(crate) fn unfinished(
        &self,
        shards: &Shards,
        log_ms: u64,
        unix_ms: u64,
    ) -> (Vec<Unfinished>, Vec<PinnedSlices>) {
        let (mut all, mut staged) = (Vec::new(), Vec::new());
        let mut locks = BTreeMap::<_, BTreeMap<_, _>>::new();
        locks.extend((self.tables.iter()).map(|(shard, _)| (*shard, BTreeMap::new())));
        for (shard, lock) in self.locks() {
            locks.entry(shard).or_default().insert(lock.id, lock);
        }
        let none = Table::default();
        for (shard, locks) in &locks {
            let table = self.tables.get(shard).unwrap_or(&none);
            let now_ms = shards[*shard].time(log_ms);
            for (id, lock) in locks {
                let (of, version) = ((*id, *shard), lock.version);
                let unix_ms = unix_ms.saturating_sub(now_ms.saturating_sub(lock.now().log_ms));
                let small = self.grants.get(*shard, *id).into_iter();
                let keys = small.flat_map(|grant| &grant.keys).chain(table.held(*id));
                let (mut keys, mut bytes) = (keys.peekable(), 0);
                while keys.peek().is_some() {
                    let mut fits = |key: &&Bytes| {
                        bytes += key.len() + BATCH_BYTES / MAX_KEYS;
                        bytes <= BATCH_BYTES
                    };
                    let keys = std::iter::from_fn(|| keys.next_if(&mut fits).cloned()).collect();
                    all.push(Unfinished::Locks {
                        of,
                        keys,
                        version,
                        unix_ms,
                    });
                    bytes = 0;
                }
                if let Some(staging) = table
                    .stagings
                    .get(id)
                    .filter(|of| of.outcome != KnownOutcome::Dropped)
                {
                    staged.push(PinnedSlices {
                        shard: *shard,
                        stage: table.stage(*id),
                        staging: staging.clone(),
                        unix_ms,
                    });
                }
            }
            for id in table.records.keys() {
                let parts = self.parts(*id).into_iter().flatten();
                all.extend(parts.map(|(shard, part)| Unfinished::Committed((*id, shard), part)));
            }
        }
        (all, staged)
    }
}
