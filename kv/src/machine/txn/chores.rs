//! What is left to do about transactions: for the group's leader, and for a backup.

use crate::machine::KvMachine;
use bytes::Bytes;
use ctrler::report::OldLock;
use ctrler_client::config::ShardId;
use kv_client::txn::{Part, Parts, TxnId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An open transaction is aborted after this long without a sign of life, milliseconds.
const SILENCE_MS: u64 = 2000;
/// It is aborted at this age in any case.
const MAX_AGE_MS: u64 = 30_000;
/// The home is asked about a lock of this age.
const DOUBT_MS: u64 = 1000;

/// Work for the leader of a group. Any member may do it, at any later time, and twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Chore {
    /// Send each part of a committed transaction to its shard. When all have confirmed, forget it.
    Finish(TxnId),
    /// Abort an open one.
    Abort(TxnId),
    /// Ask the home. If it has no record, release the locks in this shard.
    Ask(TxnId, ShardId),
}

/// The transactions that are under way in a group.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Backlog {
    /// Those whose home it has.
    pub records: usize,
    /// Its locked keys.
    pub locked: usize,
    /// Its oldest lock.
    pub oldest: Option<OldLock>,
}

/// What a backup must know of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unfinished {
    /// It holds keys of a shard.
    Locks {
        /// The transaction, and the shard.
        of: (TxnId, ShardId),
        /// The keys, in their order.
        keys: Vec<Bytes>,
        /// The version that changed keys get.
        version: u64,
        /// The time of day at which they were locked, milliseconds since 1970.
        unix_ms: u64,
    },
    /// It is committed, with these changes in a shard.
    Committed((TxnId, ShardId), Arc<Part>),
}

impl Unfinished {
    /// About how many bytes it has.
    pub fn bytes(&self) -> usize {
        64 + match self {
            Unfinished::Locks { keys, .. } => keys.iter().map(|key| key.len() + 4).sum(),
            Unfinished::Committed(_, part) => part.bytes() + 32 * part.subjects().count(),
        }
    }
}

impl KvMachine {
    /// The chores of the served shards at a log time.
    pub(in crate::machine) fn chores(&self, log_ms: u64) -> Vec<Chore> {
        let mut chores = Vec::new();
        for (shard, table) in &self.txns {
            let row = &self.shards[shard].row;
            if !row.accepts() {
                continue;
            }
            let age = |since_ms| row.time(log_ms).saturating_sub(since_ms);
            for (id, record) in &table.records {
                if record.committed.is_some() {
                    chores.push(Chore::Finish(*id));
                } else if age(record.renewed_ms) >= SILENCE_MS || age(record.begun_ms) >= MAX_AGE_MS
                {
                    chores.push(Chore::Abort(*id));
                }
            }
            for (id, (lock, _)) in &table.locks {
                if age(lock.now().log_ms) >= DOUBT_MS && !table.records.contains_key(id) {
                    chores.push(Chore::Ask(*id, *shard));
                }
            }
        }
        chores
    }

    /// Of all complete copies, at a log time.
    pub(in crate::machine) fn backlog(&self, log_ms: u64) -> Backlog {
        let mut backlog = Backlog::default();
        for (shard, table) in &self.txns {
            let now_ms = self.shards[shard].row.time(log_ms);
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
    pub(in crate::machine) fn parts(&self, id: TxnId) -> Option<Parts> {
        let record = self.txns.get(&id.home)?.records.get(&id)?;
        record.committed.as_ref().map(|(parts, _)| parts.clone())
    }

    /// The locks and committed records of all complete copies, at a log time and a time of day.
    pub(in crate::machine) fn unfinished(&self, log_ms: u64, unix_ms: u64) -> Vec<Unfinished> {
        let mut all = Vec::new();
        for (shard, table) in &self.txns {
            let now_ms = self.shards[shard].row.time(log_ms);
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
