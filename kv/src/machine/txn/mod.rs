//! Transactions over several groups: the locks of keys, and the one record that decides.
//! `kv/docs/transactions.md` has the protocol and its reasons.
//!
//! ```text
//!              Begin          Commit               Forget
//!   record:  ───────▶ open ─────────▶ committed ──────────▶ none, forever
//!                       └──────────────────────────────────▶
//!                                       Abort
//! ```

mod chores;
pub(super) mod table;
mod values;

pub use chores::{Backlog, Chore, Unfinished};

use super::KvMachine;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{MAX_FOUND_BYTES, Response};
use kv_client::slot;
use kv_client::step::{Obstacle, Stepped};
use kv_client::txn::{Claim, Notice, Part, Parts, SHORT_VALUES, TxnId, check_parts};
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use table::{LOCK_BYTES, Lock, Record, Table};

/// Most records of a group. Shards that arrive may bring more.
pub const MAX_RECORDS: usize = 4096;
/// Most bytes of the locks and records of a group. Shards that arrive may bring more.
pub const MAX_BYTES: usize = 32 << 20;

impl KvMachine {
    /// Whether a transaction has locked one of these keys of a shard.
    pub(super) fn is_locked<'a>(
        &self,
        shard: ShardId,
        mut keys: impl Iterator<Item = &'a Bytes>,
    ) -> bool {
        let table = self.txns.get(&shard);
        table.is_some_and(|table| keys.any(|key| table.keys.contains_key(key)))
    }

    /// The locked keys of a shard.
    pub(super) fn locked(&self, shard: ShardId) -> impl ExactSizeIterator<Item = &Bytes> {
        self.txns
            .get(&shard)
            .map(|table| table.keys.keys())
            .unwrap_or_default()
    }

    /// Reads the transactions of a complete copy from its rows.
    pub(super) fn load_txns(&mut self, rows: &Rows, shard: ShardId) -> Result<(), StoreError> {
        self.with_table(shard, |table| table.load(rows))?;
        if self.txns.contains_key(&shard) {
            world::mark!("txn: locks or records are read from their rows");
        }
        self.wakeup.line().lock(self.locked(shard));
        self.wakeup.has_chores();
        Ok(())
    }

    /// Forgets the transactions of a copy that is given up.
    pub(super) fn drop_txns(&mut self, shard: ShardId) {
        self.wakeup.line().unlock(self.locked(shard));
        self.txns.remove(&shard);
    }

    /// Changes the table of a shard that is here. An empty one is not kept.
    fn with_table<T>(&mut self, shard: ShardId, change: impl FnOnce(&mut Table) -> T) -> T {
        let new = || Table::new(shard, self.shards[&shard].row.incarnation);
        let table = self.txns.entry(shard).or_insert_with(new);
        let changed = change(table);
        if table.is_empty() {
            self.txns.remove(&shard);
        }
        changed
    }

    fn is_crowded(&self, more_bytes: usize) -> bool {
        self.txns.values().map(|table| table.bytes).sum::<usize>() + more_bytes > MAX_BYTES
    }

    fn check_claim(&self, shard: ShardId, claim: &Claim) -> Result<(), String> {
        if self.meta.level < 3 {
            let (group, level) = (self.group, self.meta.level);
            let reason = format!("it needs feature level 3, and group {group} has {level}");
            return Err(kv_client::older::refusal(&reason));
        }
        let is_own = |key: &Bytes| slot::shard(key, self.total_shards()) == shard;
        match !claim.keys.is_empty() && claim.keys.keys().all(is_own) {
            true => Ok(()),
            false => Err(format!("expected keys of shard {shard}")),
        }
    }

    /// Nothing else creates a record, so a transaction without one is over.
    pub(super) fn begin_txn(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        (home, secret): (ShardId, u64),
        claim: &Claim,
    ) -> Result<Stepped, StoreError> {
        if self
            .txns
            .values()
            .map(|table| table.records.len())
            .sum::<usize>()
            >= MAX_RECORDS
        {
            return Ok(Stepped::Stopped(Obstacle::Crowded));
        }
        let target = self.target_at(home, at);
        let (version, now_ms) = (target.change, target.now.log_ms);
        let id = TxnId {
            home,
            version,
            secret,
        };
        let answer = self.lock_keys(rows, at, (home, id), claim)?;
        if matches!(answer, Stepped::Granted(..)) {
            let record = Record {
                id,
                begun_ms: now_ms,
                renewed_ms: now_ms,
                committed: None,
            };
            self.with_table(home, |table| table.put(rows, record))?;
        }
        Ok(answer)
    }

    /// Locks the first keys of a transaction in a shard.
    pub(super) fn lock_keys(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        (shard, id): (ShardId, TxnId),
        claim: &Claim,
    ) -> Result<Stepped, StoreError> {
        if id.home > shard || self.target_of(shard, id).is_some() {
            return Ok(Stepped::Invalid("a lock out of its order".to_owned()));
        }
        self.take_locks(rows, at, (shard, id), claim)
    }

    /// Locks all keys of a claim, or none, in the place of those that the transaction holds in the
    /// shard. Here the shard judges its limits.
    pub(super) fn take_locks(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        (shard, id): (ShardId, TxnId),
        claim: &Claim,
    ) -> Result<Stepped, StoreError> {
        if let Err(reason) = self.check_claim(shard, claim) {
            return Ok(Stepped::Invalid(reason));
        }
        let holder = |key| self.txns.get(&shard)?.keys.get(key);
        if claim
            .keys
            .keys()
            .filter_map(holder)
            .any(|holder| *holder != id)
        {
            return Ok(Stepped::Stopped(Obstacle::Locked(shard)));
        }
        if self.is_crowded(claim.keys.keys().map(|key| key.len() + LOCK_BYTES).sum()) {
            return Ok(Stepped::Stopped(Obstacle::Crowded));
        }
        if let Some(reason) = claim.stores.and_then(|bytes| self.lacks_space(rows, bytes)) {
            return Ok(Stepped::Full(reason));
        }
        let (target, mut left) = (self.target_at(shard, at), MAX_FOUND_BYTES as u64);
        let look = match self.look_to_change(rows, target, claim, SHORT_VALUES, &mut left) {
            Ok(look) => look,
            Err(failure) => return failure.limit().map(Stepped::Invalid),
        };
        let (version, since) = (target.change, (target.now.log_ms, target.now.unix_ms));
        let lock = Lock { id, version, since };
        if self.target_of(shard, id).is_some() {
            let held = self.with_table(shard, |table| table.unlock(rows, id))?;
            self.wakeup
                .line()
                .unlock(held.iter().filter(|key| !claim.keys.contains_key(*key)));
        }
        self.with_table(shard, |table| {
            claim
                .keys
                .keys()
                .for_each(|key| table.lock(rows, key, lock))
        });
        self.wakeup.line().lock(claim.keys.keys());
        Ok(Stepped::Granted(id, look))
    }

    /// Decides a transaction: changes the home, and keeps the other changes in the record.
    pub(super) fn commit_txn(
        &mut self,
        rows: &mut Rows,
        (home, id): (ShardId, TxnId),
        parts: &Parts,
    ) -> Result<Stepped, StoreError> {
        if self.open_record(home, id).is_none() {
            world::mark!("txn: a commit finds no open record");
            return Ok(Stepped::Over);
        }
        if !parts.keys().all(|shard| *shard < self.total_shards()) {
            return Ok(Stepped::Invalid(
                "a change in a shard that cannot be locked".to_owned(),
            ));
        }
        let stored = parts
            .values()
            .filter(|part| part.stores())
            .map(|part| part.bytes() as u64);
        if let Some(reason) = stored
            .reduce(|a, b| a + b)
            .and_then(|n| self.lacks_space(rows, n))
        {
            return Ok(Stepped::Full(reason));
        }
        let mut others = parts.clone();
        let own = others.remove(&home).unwrap_or_default();
        if self.is_crowded(others.values().map(|part| part.bytes()).sum()) {
            return Ok(Stepped::Stopped(Obstacle::Crowded));
        }
        self.finish_txn(rows, home, id, &own)?;
        self.with_table(home, |table| table.decide(rows, id, others));
        self.wakeup.has_chores();
        Ok(Stepped::Done)
    }

    fn open_record(&self, home: ShardId, id: TxnId) -> Option<&Record> {
        self.txns.get(&home)?.open(id)
    }

    /// Changes the keys that a transaction holds in a shard, and frees them.
    fn finish_txn(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        id: TxnId,
        part: &Part,
    ) -> Result<(), StoreError> {
        let Some(target) = self.target_of(shard, id) else {
            return Ok(());
        };
        let keys = self.with_table(shard, |table| table.unlock(rows, id))?;
        // They were locked, and are loaded, in their order.
        let holds = |key: &Bytes| keys.binary_search(key).is_ok();
        self.store_part(rows, target, (id.into(), part), holds)?;
        self.wakeup.line().unlock(keys.iter());
        Ok(())
    }

    /// Takes in a notice, at a time of the shard's copy. Only a served copy confirms it.
    pub(super) fn notice(
        &mut self,
        rows: &mut Rows,
        now_ms: u64,
        (shard, id): (ShardId, TxnId),
        notice: &Notice,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal);
        }
        match (notice, self.open_record(shard, id).cloned()) {
            (Notice::Renew, Some(mut record)) => {
                record.renewed_ms = now_ms;
                self.with_table(shard, |table| table.put(rows, record))?;
            }
            (Notice::Abort, Some(_)) | (Notice::Forget, None) => {
                self.finish_txn(rows, shard, id, &Part::default())?;
                self.with_table(shard, |table| table.remove(rows, id))?;
            }
            (Notice::Release, None) => self.finish_txn(rows, shard, id, &Part::default())?,
            (Notice::Finish(part), None) => match check_parts(std::iter::once(part)) {
                Ok(()) => self.finish_txn(rows, shard, id, part)?,
                Err(reason) => return Ok(Response::Invalid(reason)),
            },
            _ => {}
        }
        Ok(Response::Stepped(Stepped::Done))
    }

    /// The answer to [`kv_client::txn::Call::Ask`]. A home that is not served here knows nothing.
    pub(super) fn has_record(&self, id: TxnId) -> Response {
        let table = self.txns.get(&id.home);
        match self.served_for_read(id.home) {
            Err(refusal) => refusal,
            Ok(_) if table.is_some_and(|table| table.records.contains_key(&id)) => {
                Response::Stepped(Stepped::Done)
            }
            Ok(_) => Response::Stepped(Stepped::Over),
        }
    }
}
