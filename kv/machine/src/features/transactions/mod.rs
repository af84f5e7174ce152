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
mod grants;
pub(crate) mod protocol;
mod source;
pub(crate) mod staging;
mod table;
pub(crate) mod values;

use crate::features::by_shard::ByShard;
use crate::features::keys::write::is_flush;
use crate::features::shards::Shards;
use crate::formats::locked::Locked;
use crate::formats::query::Query;
use crate::formats::target::Target;
use crate::formats::txn::{KnownOutcome, Lock};
use crate::shared::member_shared::MemberShared;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use grants::{Grant, Grants};
use kv_redis::database;
use kv_wire::api::Op;
use kv_wire::step::Obstacle;
use kv_wire::txn::{Fact, TxnId};
use raft::store::{Rows, StoreError};
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use std::sync::Arc;
use table::{Counts, Table, lock_row};

/// The locks and records of the complete copies that have any.
pub(crate) struct Transactions {
    tables: ByShard<Table>,
    /// The sums of [`Table::counts`].
    totals: Counts,
    grants: Grants,
    shared: Arc<MemberShared>,
}

impl Transactions {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Transactions {
        Transactions {
            tables: ByShard::default(),
            totals: Counts::default(),
            grants: Grants::default(),
            shared,
        }
    }

    /// Forgets all transactions, before they are read anew.
    pub(crate) fn clear(&mut self) {
        let tables = self.tables.iter().map(|(shard, _)| *shard);
        for shard in Vec::from_iter(tables.chain(self.grants.iter().map(|grant| grant.shard))) {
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
        let small = self.with_table(shards, shard, |table| table.load(rows))?;
        for (key, lock) in small {
            self.shared.lock_queue().lock(lock.id, [&key].into_iter());
            self.grants.add(shard, lock, key);
        }
        for (id, list) in self.locked(shard).large.iter().flat_map(|all| all.lists()) {
            self.shared.lock_queue().list((shard, *id), list.iter());
        }
        if self.has(shard) {
            world::mark!("txn: locks or records are read from their rows");
        }
        self.shared.has_chores();
        Ok(())
    }

    /// Forgets the transactions of a copy that is given up.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        if let Some(table) = self.tables.remove(&shard) {
            self.totals.replace(table.counts(), Counts::default());
            for id in table.keys.lists().keys() {
                self.shared.lock_queue().unlist((shard, *id), usize::MAX);
            }
        }
        for id in Vec::from_iter(self.grants.of(shard).map(|grant| grant.lock.id)) {
            let grant = self.grants.remove(shard, id);
            (self.shared.lock_queue()).unlock(grant.iter().flat_map(|grant| &grant.keys));
        }
    }

    /// Whether the totals and the lock queue agree with the tables and the grants.
    pub(crate) fn add_up(&self) -> bool {
        let sum =
            |of: fn(&Table) -> usize| self.tables.iter().map(|(_, one)| of(one)).sum::<usize>();
        let small = || self.grants.iter().flat_map(|grant| &grant.keys);
        self.totals.records == sum(|table| table.records.len())
            && self.totals.bytes == sum(|table| table.bytes)
            && self.totals.staged_bytes == sum(|table| table.staged_bytes)
            && self.grants.bytes == grants::weight(small())
            && self.shared.lock_queue().locked() == small().count() + sum(|table| table.keys.len())
    }

    /// Whether a shard has locks or records.
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.tables.get(&shard).is_some() || self.grants.holders(shard).1 > 0
    }

    /// The locked keys of a shard.
    pub(crate) fn locked(&self, shard: ShardId) -> Locked<'_> {
        Locked {
            shard,
            small: self.grants.holders(shard),
            large: self.tables.get(&shard).map(|table| &table.keys),
        }
    }

    /// The time at which a key was locked, if it is.
    pub(crate) fn locked_at(&self, shard: ShardId, key: &[u8]) -> Option<kv_redis::Now> {
        Some(self.lock_of(shard, self.locked(shard).holder(key)?)?.now())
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
            return Some(self.last_keys(shards, shard..=shard, None));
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

    /// The keys that a scan or a count waits for, in the served shards that it reads.
    pub(crate) fn locked_for(&self, shards: &Shards, query: &Query) -> Vec<Bytes> {
        let (range, database) = match *query {
            Query::Scan { shard, .. } => (shard..=shard, Some(0)),
            Query::ScanFiltered(shard, .., filter) => (shard..=shard, Some(filter.database)),
            _ => (0..=ShardId::MAX, None),
        };
        self.last_keys(shards, range, database)
    }

    /// Keys that are free only when all present locks under these prefixes are gone.
    pub(crate) fn last_keys_under(&self, shards: &Shards, prefixes: &[Bytes]) -> Vec<Bytes> {
        let small = self
            .grants
            .iter()
            .filter(|grant| shards.serves(grant.shard));
        let is_under = |key: &&Bytes| prefixes.iter().any(|prefix| key.starts_with(prefix));
        let mut all = Vec::from_iter(small.flat_map(|grant| &grant.keys).filter(is_under));
        let served = self
            .tables
            .iter()
            .filter(|(shard, _)| shards.serves(**shard));
        for list in served.flat_map(|(_, table)| table.keys.lists().values()) {
            // It frees them in their order.
            all.extend(prefixes.iter().filter_map(|prefix| {
                let end = list.partition_point(|key| key < prefix || key.starts_with(prefix));
                list.get(end.checked_sub(1)?).filter(is_under)
            }));
        }
        all.into_iter().cloned().collect()
    }

    /// Whether a large transaction may have applied only some slices of a key.
    pub(crate) fn is_half_changed(&self, shard: ShardId, key: &[u8]) -> bool {
        let holder = self
            .tables
            .get(&shard)
            .and_then(|table| table.keys.get(key));
        holder.is_some_and(|id| self.outcome(shard, id) == Some(KnownOutcome::Committed))
    }

    /// Keys that are free only when all present locks of these shards are gone, or those in one
    /// database. Only served shards count.
    fn last_keys(
        &self,
        shards: &Shards,
        range: RangeInclusive<ShardId>,
        only: Option<u8>,
    ) -> Vec<Bytes> {
        let mut grants = match range.start() == range.end() {
            true => Vec::from_iter(self.grants.of(*range.start())),
            false => Vec::from_iter(self.grants.iter().filter(|of| range.contains(&of.shard))),
        };
        grants.retain(|grant| shards.serves(grant.shard));
        grants.sort_by_key(|grant| grant.shard);
        let tables = self.tables.range(range);
        let served = tables.filter(|(shard, _)| shards.serves(**shard));
        let large = served.flat_map(|(_, table)| table.last_keys(only));
        let all = grants.into_iter().flat_map(|of| &of.keys).chain(large);
        let in_database = all.filter(|key| only.is_none_or(|only| only == database::of(key)));
        in_database.cloned().collect()
    }

    /// The lock that a transaction has in a shard.
    fn lock_of(&self, shard: ShardId, id: TxnId) -> Option<Lock> {
        let small = self.grants.get(shard, id).map(|grant| grant.lock);
        small.or_else(|| self.tables.get(&shard)?.locks.get(&id).copied())
    }

    /// Frees the keys of a small transaction in a shard that is here, and returns them. The caller
    /// must tell the lock queue.
    fn unlock(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        id: TxnId,
    ) -> Result<SmallVec<Bytes, 1>, StoreError> {
        let Some(Grant { keys, .. }) = self.grants.remove(shard, id) else {
            return Ok(SmallVec::new());
        };
        world::show!(&Fact::Unlocked(id, keys.to_vec()));
        for key in &keys {
            rows.delete(&lock_row(shard, shards[shard].incarnation, key))?;
        }
        Ok(keys)
    }

    /// A shard that is served here, as it was when a transaction locked its keys.
    fn target_of(&self, shards: &Shards, shard: ShardId, id: TxnId) -> Option<Target> {
        let lock = self.lock_of(shard, id)?;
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
        if self.tables.get(&shard).is_none() {
            let new = Table::new(shard, shards[shard].incarnation);
            self.tables.insert(shard, new);
        }
        let table = self.tables.get_mut(&shard).expect("it was made");
        let (before, changed) = (table.counts(), change(table));
        self.totals.replace(before, table.counts());
        if table.is_empty() {
            self.totals.replace(table.counts(), Counts::default());
            self.tables.remove(&shard);
        }
        changed
    }
}
