//! What is left to do about transactions: for the group's leader, and for a backup.

use super::Transactions;
use crate::features::shards::Shards;
use crate::formats::txn::{Backlog, Chore, Unfinished};
use ctrler::report::OldLock;
use kv_client::txn::{Parts, TxnId};

/// An open transaction is aborted after this long without a sign of life, milliseconds.
const SILENCE_MS: u64 = 2000;
/// It is aborted at this age in any case.
const MAX_AGE_MS: u64 = 30_000;
/// The home is asked about a lock of this age.
const DOUBT_MS: u64 = 1000;

impl Transactions {
    /// The chores of the served shards at a log time.
    pub(crate) fn chores(&self, shards: &Shards, log_ms: u64) -> Vec<Chore> {
        let mut chores = Vec::new();
        for (shard, table) in &self.tables {
            let row = &shards[*shard];
            if !row.accepts() {
                continue;
            }
            let age = |since_ms| row.time(log_ms).saturating_sub(since_ms);
            for (id, record) in &table.records {
                if record.committed.is_some() {
                    chores.push(Chore::Finish(*id));
                } else if age(record.renewed_ms) >= SILENCE_MS || age(record.begun_ms) >= MAX_AGE_MS
                {
                    world::mark!("txn: its coordinator is silent");
                    chores.push(Chore::Abort(*id));
                }
            }
            for (id, (lock, _)) in &table.locks {
                if age(lock.now().log_ms) >= DOUBT_MS && !table.records.contains_key(id) {
                    world::mark!("txn: a shard asks about an old lock");
                    chores.push(Chore::Ask(*id, *shard));
                }
            }
        }
        chores
    }

    /// Of all complete copies, at a log time.
    pub(crate) fn backlog(&self, shards: &Shards, log_ms: u64) -> Backlog {
        let mut backlog = Backlog::default();
        for (shard, table) in &self.tables {
            let now_ms = shards[*shard].time(log_ms);
            let locks = table.locks.values().map(|(lock, _)| OldLock {
                age_ms: now_ms.saturating_sub(lock.now().log_ms),
                shard: *shard,
                home: lock.id.home,
            });
            backlog.oldest = backlog.oldest.max(locks.max());
            backlog.records += table.records.len();
            backlog.locked += table.keys.len();
        }
        backlog
    }

    /// The changes of a committed transaction outside its home.
    pub(crate) fn parts(&self, id: TxnId) -> Option<Parts> {
        let record = self.tables.get(&id.home)?.records.get(&id)?;
        record.committed.as_ref().map(|(parts, _)| parts.clone())
    }

    /// The locks and committed records of all complete copies, at a log time and a time of day.
    pub(crate) fn unfinished(&self, shards: &Shards, log_ms: u64, unix_ms: u64) -> Vec<Unfinished> {
        let mut all = Vec::new();
        for (shard, table) in &self.tables {
            let now_ms = shards[*shard].time(log_ms);
            all.extend(
                table
                    .locks
                    .iter()
                    .map(|(id, (lock, keys))| Unfinished::Locks {
                        of: (*id, *shard),
                        keys: keys.clone(),
                        version: lock.version,
                        unix_ms: unix_ms.saturating_sub(now_ms.saturating_sub(lock.now().log_ms)),
                    }),
            );
            for id in table.records.keys() {
                let parts = self.parts(*id).into_iter().flatten();
                all.extend(parts.map(|(shard, part)| Unfinished::Committed((*id, shard), part)));
            }
        }
        all
    }
}
