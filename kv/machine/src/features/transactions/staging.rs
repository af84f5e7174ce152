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
use crate::features::apply::Apply;
use crate::features::shards::Shards;
use crate::formats::keys;
use crate::formats::row::Row;
use crate::formats::txn::{KnownOutcome, Lock, Stage, Staging};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use kv_redis::level::ORDERED_STAGED_MESSAGES;
use kv_thresholds::Threshold;
use kv_wire::read_only::{READ_ONLY, refuses_part};
use kv_wire::step::{Obstacle, StepReply};
use kv_wire::txn::slices::Slice;
use kv_wire::txn::{Claim, TxnId};
use raft::store::{Rows, StoreError};
use std::cell::Cell;

/// Most bytes of the locks of a group's large transactions. Shards that arrive may bring more.
pub const MAX_STAGED_LOCKS: usize = 512 << 20;

impl Transactions {
    pub(super) fn staging(&self, shard: ShardId, id: TxnId) -> Option<&Staging> {
        self.tables.get(&shard)?.stagings.get(&id)
    }

    /// What a shard knows of the outcome of a transaction, if that is a large one there.
    pub(super) fn outcome(&self, shard: ShardId, id: TxnId) -> Option<KnownOutcome> {
        Some(self.staging(shard, id)?.outcome)
    }

    /// The staging of a transaction that may go on, with `lock` as its lock. It is a new one if the
    /// shard has none. `None`: the shard already knows the transaction's outcome.
    fn open_staging(&self, shard: ShardId, lock: Lock) -> Option<Staging> {
        match self.staging(shard, lock.id) {
            Some(known) => (known.outcome == KnownOutcome::Open).then(|| Staging {
                lock,
                ..known.clone()
            }),
            None => Some(Staging {
                lock,
                outcome: KnownOutcome::Open,
                slices: 0..0,
                bytes: 0,
                lists: 0,
                freed: 0,
            }),
        }
    }

    /// See [`Step::LockMore`](kv_wire::step::Step::LockMore). A key may have changed since the
    /// first lock, so all get the version and the time of this entry.
    pub(crate) fn lock_more(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        claim: &Claim,
    ) -> Result<StepReply, StoreError> {
        let target = apply.target(shard);
        let lock = Lock::of(id, &target);
        if let Err(reason) = check_claim(apply.shards, shard, claim) {
            return Ok(StepReply::Invalid(reason));
        }
        let Some(staging) = self.open_staging(shard, lock) else {
            return Ok(StepReply::Over);
        };
        let mut free = Vec::with_capacity(claim.keys.len());
        for key in claim.keys.keys() {
            match self.locked(shard).holder(key) {
                None => free.push(key.clone()),
                Some(holder) if holder == id => {}
                Some(_) => return Ok(StepReply::Stopped(Obstacle::Locked(shard))),
            }
        }
        let held = self.totals.staged_bytes;
        if held + lock_bytes(claim) > MAX_STAGED_LOCKS {
            return Ok(StepReply::Stopped(Obstacle::Crowded));
        }
        let lacks = |bytes| {
            apply
                .space
                .lacks_space_to(apply.rows, target.level, bytes, bytes > 0)
        };
        if let Some(reason) = claim.stores.and_then(lacks) {
            return Ok(StepReply::Full(reason));
        }
        self.keep_open(apply.shards, apply.rows, shard, staging, &free)
    }

    /// Stores the staging of a transaction that goes on, and locks further keys that are free.
    fn keep_open(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        staging: Staging,
        further: &[Bytes],
    ) -> Result<StepReply, StoreError> {
        let of = (shard, staging.lock.id);
        // What it has held before its first staging moves into its lists.
        let earlier = self.unlock(shards, rows, shard, staging.lock.id)?;
        self.with_table(shards, shard, |table| {
            table.put_staging(rows, staging, &[&earlier, further])
        })?;
        let lock_queue = self.shared.lock_queue();
        lock_queue.list(of, earlier.iter());
        lock_queue.list(of, further.iter());
        lock_queue.unlock(earlier.iter());
        Ok(StepReply::Done)
    }

    /// See [`Step::Stage`](kv_wire::step::Step::Stage).
    pub(crate) fn stage_all(
        &mut self,
        apply: &mut Apply<'_>,
        id: TxnId,
        slices: &[(ShardId, Slice)],
        adds: bool,
    ) -> Result<StepReply, StoreError> {
        if !slices.iter().all(|(shard, _)| apply.shards.serves(*shard)) {
            return Ok(StepReply::Stopped(Obstacle::Split));
        }
        for (shard, slice) in slices {
            match self.stage(apply, *shard, id, slice, adds)? {
                StepReply::Done => {}
                refusal => return Ok(refusal),
            }
        }
        Ok(StepReply::Done)
    }

    /// Here the quota is judged: nothing refuses a slice once it is committed.
    fn stage(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        slice: &Slice,
        adds: bool,
    ) -> Result<StepReply, StoreError> {
        let held = self.lock_of(shard, id);
        let Some(mut staging) = held.and_then(|lock| self.open_staging(shard, lock)) else {
            return Ok(StepReply::Over);
        };
        if apply.shards.is_read_only(shard) && refuses_part(&slice.part, Some(id)) {
            return Ok(StepReply::Full(READ_ONLY.to_owned()));
        }
        let stored = slice.part.stores().then(|| slice.part.bytes() as u64);
        let lacks = |bytes| {
            apply
                .space
                .lacks_space_to(apply.rows, apply.shards.level(), bytes, adds)
        };
        if let Some(reason) = stored.and_then(lacks) {
            return Ok(StepReply::Full(reason));
        }
        world::mark!("staged: a slice is kept");
        let stage = Stage(keys::copy(shard, apply.shards[shard].incarnation), id);
        staging.bytes += stage.put(apply.rows, staging.slices.end, slice) as u64;
        staging.slices.end += 1;
        self.keep_open(apply.shards, apply.rows, shard, staging, &[])
    }

    /// Takes in the outcome of a large transaction, unless the shard knows it.
    pub(super) fn decide_staging(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        id: TxnId,
        outcome: KnownOutcome,
    ) -> Result<(), StoreError> {
        let open = self
            .staging(shard, id)
            .filter(|staging| staging.outcome == KnownOutcome::Open);
        let Some(staging) = open.map(|open| Staging {
            outcome,
            ..open.clone()
        }) else {
            return Ok(());
        };
        self.with_table(shards, shard, |table| table.put_staging(rows, staging, &[]))
    }

    /// Does the rest of a decided one if the entry has so many slices `left`, and else tells the
    /// leader. So one that is only just large frees its keys as soon as a small one does. A quarter
    /// of a slice does not count.
    pub(super) fn hasten(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        left: &mut usize,
    ) -> Result<(), StoreError> {
        let Some(Staging { slices, bytes, .. }) = self.staging(shard, id) else {
            return Ok(());
        };
        let quarters = (4 * *bytes as usize)
            .div_ceil(Threshold::SliceBytes.get())
            .max((4 * self.tables[&shard].held(id).len()).div_ceil(Threshold::SliceKeys.get()));
        let steps = slices.len().max(quarters.div_ceil(4)).max(1);
        let cost = if slices.len() <= 1 && quarters <= 1 {
            0
        } else {
            steps
        };
        if let Some(rest) = left.checked_sub(cost) {
            *left = rest;
            for _ in 0..steps {
                if self.proceed(apply, shard, id)? {
                    return Ok(());
                }
            }
        }
        self.shared.has_chores();
        Ok(())
    }

    /// See [`Notice::Proceed`](kv_wire::txn::Notice::Proceed). Returns whether that is all.
    pub(super) fn proceed(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
    ) -> Result<bool, StoreError> {
        let decided = self
            .staging(shard, id)
            .filter(|staging| staging.outcome != KnownOutcome::Open);
        let Some(mut staging) = decided.cloned() else {
            return Ok(true);
        };
        let (table, mut below) = (&self.tables[&shard], None);
        if let Some(number) = staging.slices.next() {
            let encoded = table.stage(id).take(apply.rows, number)?;
            if staging.outcome == KnownOutcome::Dropped {
                world::mark!("staged: a slice is deleted");
            } else if let Some(target) = self.target_of(apply.shards, shard, id) {
                world::mark!("staged: a slice is applied");
                let Slice { part, is_cut } = Slice::from_row(&encoded)?;
                // Changes come in the order of their keys, so a key is mostly the one after the
                // last.
                let (held, next) = (table.held(id), Cell::new(0));
                let holds = |key: &Bytes| {
                    let guessed = Some(next.get()).filter(|place| held.get(*place) == Some(key));
                    let found = guessed.or_else(|| held.binary_search(key).ok());
                    found.map(|place| next.set(place + 1)).is_some()
                };
                store_part(apply, target, id.into(), &part, is_cut, holds)?;
                // The last key may have further changes. From level 5 on, messages come in the
                // order in which they were sent, and so say nothing of those that follow.
                let counts = |note: &&Note| {
                    apply.shards.level() < ORDERED_STAGED_MESSAGES
                        || !matches!(note, Note::Published(_))
                };
                let noted = part.notes.iter().filter(counts).map(Note::subject);
                let changed = part.changes.iter().map(|(key, _)| key);
                let last = changed.chain(noted).max().cloned().unwrap_or_default();
                below = (!staging.slices.is_empty()).then_some(last);
            }
        }
        let (freed, is_over) = self.with_table(apply.shards, shard, |table| {
            let freed = table.unlist(id, 2 * Threshold::SliceKeys.get(), below.as_ref());
            staging.freed += freed as u32;
            let is_over = match staging.slices.is_empty() && !table.locks.contains_key(&id) {
                true => table.remove_staging(apply.rows, staging)?,
                false => table.put_staging(apply.rows, staging, &[]).map(|_| false)?,
            };
            Ok::<_, StoreError>((freed, is_over))
        })?;
        self.shared.lock_queue().unlist((shard, id), freed);
        Ok(is_over)
    }
}
