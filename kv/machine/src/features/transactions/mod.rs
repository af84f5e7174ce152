//! Transactions over several groups: the locks of keys, and the one record that decides.
//! `kv/docs/internals.md` has the protocol and its reasons.
//!
//! ```text
//!              Begin          Commit               Forget
//!   record:  ───────▶ open ─────────▶ committed ──────────▶ none, forever
//!                       └──────────────────────────────────▶
//!                                       Abort
//! ```

pub(crate) mod across;
mod chores;
mod effects;
pub(crate) mod protocol;
mod source;
pub(crate) mod staging;
mod table;
mod values;

use crate::features::by_shard::ByShard;
use crate::features::keys::write::is_flush;
use crate::features::shards::Shards;
use crate::formats::locked::Locked;
use crate::formats::query::Query;
use crate::formats::target::Target;
use crate::shared::wakeup::Wakeup;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::Op;
use kv_client::step::Obstacle;
use kv_client::txn::TxnId;
use raft::store::{Rows, StoreError};
use std::sync::Arc;
use table::{Counts, Table};

/// Most empty tables that are kept.
const SPARE: usize = 256;

/// The locks and records of the complete copies that have any.
pub(crate) struct Transactions {
    tables: ByShard<Table>,
    /// The sums of [`Table::counts`].
    totals: Counts,
    /// Empty tables, whose memory the next transactions use.
    #[expect(clippy::vec_box, reason = "they go back into `tables` as they are")]
    spare: Vec<Box<Table>>,
    wakeup: Arc<Wakeup>,
}

impl Transactions {
    pub(crate) fn new(wakeup: Arc<Wakeup>) -> Transactions {
        Transactions {
            tables: ByShard::default(),
            totals: Counts::default(),
            spare: Vec::new(),
            wakeup,
        }
    }

    /// Forgets all transactions, before they are read anew.
    pub(crate) fn clear(&mut self) {
        for shard in Vec::from_iter(self.tables.iter().map(|(shard, _)| *shard)) {
            self.forget(shard);
        }
    }

    /// Reads the transactions of a complete copy from its rows.
    pub(crate) fn load(
        &mut self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        self.with_table(shards, shard, |table| table.load(rows))?;
        if let Some(Table { keys, .. }) = self.tables.get(&shard) {
            world::mark!("txn: locks or records are read from their rows");
            self.wakeup.line().lock(keys.single.keys());
            for (id, list) in keys.lists() {
                self.wakeup.line().list((shard, *id), list.iter());
            }
        }
        self.wakeup.has_chores();
        Ok(())
    }

    /// Forgets the transactions of a copy that is given up.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        if let Some(table) = self.tables.remove(&shard) {
            self.totals.replace(table.counts(), Counts::default());
            let keys = &table.keys;
            self.wakeup.line().unlock(keys.single.keys());
            for id in keys.lists().keys() {
                self.wakeup.line().unlist((shard, *id), usize::MAX);
            }
        }
    }

    /// Whether a shard has locks or records.
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.tables.get(&shard).is_some()
    }

    /// The locked keys of a shard.
    pub(crate) fn locked(&self, shard: ShardId) -> Locked<'_> {
        Locked(self.tables.get(&shard).map(|table| &table.keys))
    }

    /// The time at which a key was locked, if it is.
    pub(crate) fn locked_at(&self, shard: ShardId, key: &[u8]) -> Option<kv_redis::Now> {
        let table = self.tables.get(&shard)?;
        Some(table.locks.get(&table.keys.get(key)?)?.0.now())
    }

    /// The keys that a write to a served shard has to wait for, if one of them is locked.
    pub(crate) fn awaited(
        &self,
        shards: &Shards,
        shard: ShardId,
        ops: &[Op],
    ) -> Option<Vec<Bytes>> {
        let locked = self.locked(shard);
        if locked.count() == 0 || !shards[shard].accepts() {
            return None;
        }
        if is_flush(ops) {
            return Some(self.tables[&shard].last_keys(None).cloned().collect());
        }
        let keys = || ops.iter().flat_map(Op::key_list);
        locked.has_any(keys()).then(|| keys().cloned().collect())
    }

    /// What keeps a write from these keys of a shard.
    pub(crate) fn obstacle<'a>(
        &self,
        shards: &Shards,
        shard: ShardId,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Obstacle> {
        if !shards.serves(shard) {
            world::mark!("step: one of its shards is elsewhere");
            return Some(Obstacle::Split);
        }
        self.locked(shard)
            .has_any(keys)
            .then_some(Obstacle::Locked(shard))
    }

    /// The keys that a scan or a count waits for, in the served shards that it looks at.
    pub(crate) fn locked_for(&self, shards: &Shards, query: &Query) -> Vec<Bytes> {
        let (range, database) = match *query {
            Query::Scan { shard, .. } => (shard..=shard, Some(0)),
            Query::Sift(shard, .., sieve) => (shard..=shard, Some(sieve.database)),
            _ => (0..=ShardId::MAX, None),
        };
        let with_locks = self.tables.range(range);
        let served = with_locks.filter(|(shard, _)| shards[**shard].accepts());
        served
            .flat_map(|(_, table)| table.last_keys(database))
            .cloned()
            .collect()
    }

    /// A shard that is served here, as it was when a transaction locked its keys.
    fn target_of(&self, shards: &Shards, shard: ShardId, id: TxnId) -> Option<Target> {
        let (lock, _) = self.tables.get(&shard)?.locks.get(&id)?;
        let target = shards.target(shard, &shards[shard], 0, lock.version);
        let now = lock.now();
        Some(Target { now, ..target })
    }

    /// Changes the table of a shard that is here. An empty one is not kept.
    fn with_table<T>(
        &mut self,
        shards: &Shards,
        shard: ShardId,
        change: impl FnOnce(&mut Table) -> T,
    ) -> T {
        if !self.has(shard) {
            let mut new = self.spare.pop().unwrap_or_default();
            new.begin(shard, shards[shard].incarnation);
            self.tables.insert(shard, new);
        }
        let table = self.tables.get_mut(&shard).expect("it was made");
        let (before, changed) = (table.counts(), change(table));
        self.totals.replace(before, table.counts());
        if table.is_empty() {
            self.totals.replace(table.counts(), Counts::default());
            let empty = self.tables.remove(&shard);
            self.spare
                .extend(empty.filter(|_| self.spare.len() < SPARE));
        }
        changed
    }
}
