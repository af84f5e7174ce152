//! Large transactions in one shard: their keys are locked, and their changes are kept and applied,
//! in slices. Level 4. `kv/docs/internals.md` has the rules and their reasons.
//!
//! ```text
//!   LockMore, Stage          Finish                 Proceed …
//!   ───────────────▶ open ──────────▶ committed ──────────────▶ none
//!                      └────────────▶ dropped ────────────────▶
//!                      Abort, Release
//! ```

use super::Transactions;
use super::protocol::lock_bytes;
use super::values::{check_claim, store_part};
use crate::features::feeds::Feeds;
use crate::features::keys::Keys;
use crate::features::quota::Space;
use crate::features::shards::Shards;
use crate::formats::row::Row;
use crate::formats::target::Target;
use crate::formats::txn::{Fate, Lock, Staging};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::step::{Obstacle, Stepped};
use kv_client::txn::slices::Slice;
use kv_client::txn::{Claim, TxnId};
use kv_thresholds::Threshold;
use raft::store::{Rows, StoreError};

/// Most bytes of the locks of a group's large transactions. Shards that arrive may bring more.
pub const MAX_STAGED_LOCKS: usize = 512 << 20;
/// The entry that brings the outcome does all the rest, if that is at most this part of a slice.
const AT_ONCE: usize = 4;

impl Transactions {
    fn staging(&self, shard: ShardId, id: TxnId) -> Option<&Staging> {
        self.tables.get(&shard)?.stagings.get(&id)
    }

    /// Whether a transaction is a large one in a shard.
    pub(super) fn is_staging(&self, shard: ShardId, id: TxnId) -> bool {
        self.staging(shard, id).is_some()
    }

    /// That of a transaction which may go on, with its lock. `None`: the shard knows its outcome.
    fn open_staging(&self, shard: ShardId, lock: Lock) -> Option<Staging> {
        match self.staging(shard, lock.id) {
            Some(known) => (known.fate == Fate::Open).then(|| Staging {
                lock,
                ..known.clone()
            }),
            None => Some(Staging {
                lock,
                fate: Fate::Open,
                slices: 0..0,
                bytes: 0,
                lists: 0,
                freed: 0,
            }),
        }
    }

    /// See [`Step::LockMore`](kv_client::step::Step::LockMore). A key may have changed since the
    /// first lock, so all get the version and the time of this entry.
    pub(crate) fn lock_more(
        &mut self,
        shards: &Shards,
        space: &Space,
        rows: &mut Rows,
        (target, id): (Target, TxnId),
        claim: &Claim,
    ) -> Result<Stepped, StoreError> {
        let (shard, lock) = (target.shard, Lock::of(id, &target));
        if let Err(reason) = check_claim(shards, shard, claim) {
            return Ok(Stepped::Invalid(reason));
        }
        let Some(staging) = self.open_staging(shard, lock) else {
            return Ok(Stepped::Over);
        };
        let mut free = Vec::with_capacity(claim.keys.len());
        for key in claim.keys.keys() {
            match self
                .tables
                .get(&shard)
                .and_then(|table| table.keys.get(key))
            {
                None => free.push(key.clone()),
                Some(holder) if *holder == id => {}
                Some(_) => return Ok(Stepped::Stopped(Obstacle::Locked(shard))),
            }
        }
        let held: usize = self.tables.values().map(|table| table.staged_bytes).sum();
        if held + lock_bytes(claim) > MAX_STAGED_LOCKS {
            return Ok(Stepped::Stopped(Obstacle::Crowded));
        }
        let lacks = |bytes| space.lacks_space_to(rows, target.level, bytes, bytes > 0);
        if let Some(reason) = claim.stores.and_then(lacks) {
            return Ok(Stepped::Full(reason));
        }
        self.with_table(shards, shard, |table| {
            table.put_staging(rows, staging, &free)
        })?;
        self.wakeup.line().lock(free.iter());
        Ok(Stepped::Done)
    }

    /// See [`Step::Stage`](kv_client::step::Step::Stage). Here the quota is judged: nothing refuses
    /// a slice once it is committed.
    pub(crate) fn stage(
        &mut self,
        shards: &Shards,
        space: &Space,
        rows: &mut Rows,
        (shard, id): (ShardId, TxnId),
        (slice, adds): (&Slice, bool),
    ) -> Result<Stepped, StoreError> {
        let held = self
            .tables
            .get(&shard)
            .and_then(|table| table.locks.get(&id));
        let Some(mut staging) = held.and_then(|(lock, _)| self.open_staging(shard, *lock)) else {
            return Ok(Stepped::Over);
        };
        let stored = slice.part.stores().then(|| slice.part.bytes() as u64);
        let lacks = |bytes| space.lacks_space_to(rows, shards.level(), bytes, adds);
        if let Some(reason) = stored.and_then(lacks) {
            return Ok(Stepped::Full(reason));
        }
        world::mark!("staged: a slice is kept");
        self.with_table(shards, shard, |table| {
            staging.bytes += table.stage(id).put(rows, staging.slices.end, slice) as u64;
            staging.slices.end += 1;
            table
                .put_staging(rows, staging, &[])
                .map(|()| Stepped::Done)
        })
    }

    /// Takes in the outcome of a large transaction, unless the shard knows it.
    pub(super) fn decide_staging(
        &mut self,
        shards: &Shards,
        (keys, feeds): (&mut Keys, &mut Feeds),
        rows: &mut Rows,
        (shard, id): (ShardId, TxnId),
        fate: Fate,
    ) -> Result<(), StoreError> {
        let open = self
            .staging(shard, id)
            .filter(|staging| staging.fate == Fate::Open);
        let Some(staging) = open.map(|open| Staging {
            fate,
            ..open.clone()
        }) else {
            return Ok(());
        };
        let held = self.tables[&shard]
            .locks
            .get(&id)
            .map_or(0, |(_, keys)| keys.len());
        let is_little = staging.slices.len() <= 1
            && staging.bytes as usize <= Threshold::SliceBytes.get() / AT_ONCE
            && held <= Threshold::SliceKeys.get() / AT_ONCE;
        self.with_table(shards, shard, |table| table.put_staging(rows, staging, &[]))?;
        if !is_little || !self.proceed(shards, (keys, feeds), rows, (shard, id))? {
            self.wakeup.has_chores();
        }
        Ok(())
    }

    /// See [`Notice::Proceed`](kv_client::txn::Notice::Proceed). Returns whether that is all.
    pub(super) fn proceed(
        &mut self,
        shards: &Shards,
        (keys, feeds): (&mut Keys, &mut Feeds),
        rows: &mut Rows,
        (shard, id): (ShardId, TxnId),
    ) -> Result<bool, StoreError> {
        let decided = self
            .staging(shard, id)
            .filter(|staging| staging.fate != Fate::Open);
        let Some(mut staging) = decided.cloned() else {
            return Ok(true);
        };
        let (table, mut below) = (&self.tables[&shard], None);
        if let Some(number) = staging.slices.next() {
            let encoded = table.stage(id).take(rows, number)?;
            if staging.fate == Fate::Dropped {
                world::mark!("staged: a slice is deleted");
            } else if let Some(target) = self.target_of(shards, shard, id) {
                world::mark!("staged: a slice is applied");
                let Slice { part, is_cut } = Slice::from_row(&encoded)?;
                let holds = |key: &Bytes| table.keys.get(key) == Some(&id);
                store_part(keys, feeds, rows, target, (id.into(), &part, is_cut), holds)?;
                // The last key may have further changes.
                let last = part.subjects().max().cloned().unwrap_or_default();
                below = (!staging.slices.is_empty()).then_some(last);
            }
        }
        let (freed, is_over) = self.with_table(shards, shard, |table| {
            let freed =
                table.unlock_first(rows, id, 2 * Threshold::SliceKeys.get(), below.as_ref())?;
            staging.freed += freed.len() as u32;
            let is_over = match staging.slices.is_empty() && !table.locks.contains_key(&id) {
                true => table.remove_staging(rows, staging)?,
                false => table.put_staging(rows, staging, &[]).map(|()| false)?,
            };
            Ok::<_, StoreError>((freed, is_over))
        })?;
        self.wakeup.line().unlock(freed.iter());
        Ok(is_over)
    }
}
