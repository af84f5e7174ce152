//! The steps and notices of a transaction: it locks keys, is decided in its primary shard, and
//! finishes.

use super::Transactions;
use super::grants::weight;
use super::table::lock_row;
use super::values::{check_claim, read_keys_to_change, store_part};
use crate::features::apply::Apply;
use crate::features::shards::Shards;
use crate::formats::row::Row;
use crate::formats::txn::{KnownOutcome, Lock, Record};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_FOUND_BYTES, Response};
use kv_wire::read_only::{READ_ONLY, refuses_part};
use kv_wire::step::{LockOwner, Obstacle, StepReply};
use kv_wire::txn::slices::AT_ONCE;
use kv_wire::txn::{Claim, Claims, Fact, Notice, Part, Parts, TxnId, check_recorded};
use raft::store::{Rows, StoreError};

/// Most records of a group. Shards that arrive may bring more.
pub const MAX_RECORDS: usize = Threshold::Records.usual();
/// Most bytes of the locks and records of a group. Shards that arrive may bring more.
pub const MAX_BYTES: usize = 32 << 20;

/// The shard reads of a step that locks several shards share this many times the bytes of values
/// that a single shard read may return. Each gets at least as many as a single one.
const ROOM_OF_ALL: usize = 16;

/// Where a commit changes keys at once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commit {
    /// Only in the primary shard.
    AtPrimary,
    /// In all shards that are served here. Unless it `adds` data, it may exceed the quota a little.
    InGroup { adds: bool },
}

impl Transactions {
    fn has_room_for_a_record(&self) -> bool {
        let has = self.totals.records < Threshold::Records.get();
        if !has {
            world::mark!("txn: a group has too many");
        }
        has
    }

    fn open(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        id: TxnId,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let record = Record {
            id,
            begun_ms: now_ms,
            renewed_ms: now_ms,
            committed: None,
        };
        self.with_table(shards, id.primary, |table| table.put(rows, record))
    }

    fn is_crowded(&self, more_bytes: usize) -> bool {
        self.totals.bytes + self.grants.bytes + more_bytes > MAX_BYTES
    }

    /// Nothing else creates a record, so a transaction without one is over.
    pub(crate) fn begin_txn(
        &mut self,
        apply: &mut Apply<'_>,
        primary: ShardId,
        secret: u64,
        claim: &Claim,
    ) -> Result<StepReply, StoreError> {
        if !self.has_room_for_a_record() {
            return Ok(StepReply::Stopped(Obstacle::Crowded));
        }
        let target = apply.target(primary);
        let (version, now_ms) = (target.change, target.now.log_ms);
        let id = TxnId {
            primary,
            version,
            secret,
        };
        let answer = self.lock_keys(apply, primary, id, claim)?;
        if matches!(answer, StepReply::Granted(..)) {
            self.open(apply.shards, apply.rows, id, now_ms)?;
        }
        Ok(answer)
    }

    /// Locks the first keys of a transaction in a shard.
    pub(crate) fn lock_keys(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        claim: &Claim,
    ) -> Result<StepReply, StoreError> {
        if id.primary > shard || self.target_of(apply.shards, shard, id).is_some() {
            return Ok(StepReply::Invalid("a lock out of its order".to_owned()));
        }
        self.take_locks(apply, shard, id, claim)
    }

    /// Locks the keys of several shards, or of none. `session_shard` must be among them, and
    /// becomes the primary shard if the step begins the transaction.
    pub(crate) fn lock_all(
        &mut self,
        apply: &mut Apply<'_>,
        session_shard: ShardId,
        locker: LockOwner,
        claims: &Claims,
    ) -> Result<StepReply, StoreError> {
        if !claims.contains_key(&session_shard) {
            return Ok(StepReply::Invalid(format!(
                "expected keys of shard {session_shard}"
            )));
        } else if !claims.keys().all(|shard| apply.shards.serves(*shard)) {
            return Ok(StepReply::Stopped(Obstacle::Split));
        }
        let first = apply.target(session_shard);
        let id = match locker {
            LockOwner::Lock(id) | LockOwner::Widen(id) => id,
            LockOwner::Begin(secret) if self.has_room_for_a_record() => {
                let version = first.change;
                TxnId {
                    primary: session_shard,
                    version,
                    secret,
                }
            }
            LockOwner::Begin(_) => return Ok(StepReply::Stopped(Obstacle::Crowded)),
        };
        if self.is_crowded(claims.values().map(lock_bytes).sum()) {
            return Ok(StepReply::Stopped(Obstacle::Crowded));
        }
        let room = Threshold::ShortValues.get() * ROOM_OF_ALL.div_ceil(claims.len());
        let mut shard_reads = Vec::with_capacity(claims.len());
        for (shard, claim) in claims {
            match self.judge_claim(apply, *shard, id, claim, room)? {
                StepReply::Granted(_, shard_read) => shard_reads.push((*shard, shard_read)),
                refusal => return Ok(refusal),
            }
        }
        for (shard, claim) in claims {
            self.grant(apply, *shard, id, claim)?;
        }
        if matches!(locker, LockOwner::Begin(_)) {
            self.open(apply.shards, apply.rows, id, first.now.log_ms)?;
        }
        Ok(StepReply::GrantedAll(id, shard_reads.into_iter().collect()))
    }

    /// Locks all keys of a claim, or none, in the place of those that the transaction holds in the
    /// shard.
    pub(crate) fn take_locks(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        claim: &Claim,
    ) -> Result<StepReply, StoreError> {
        let answer = self.judge_claim(apply, shard, id, claim, Threshold::ShortValues.get())?;
        if matches!(answer, StepReply::Granted(..)) {
            self.grant(apply, shard, id, claim)?;
        }
        Ok(answer)
    }

    /// The answer to a claim, with `room` for values. Here a shard judges its limits.
    fn judge_claim(
        &self,
        apply: &Apply<'_>,
        shard: ShardId,
        id: TxnId,
        claim: &Claim,
        room: usize,
    ) -> Result<StepReply, StoreError> {
        let target = apply.target(shard);
        if let Err(reason) = check_claim(apply.shards, shard, claim) {
            return Ok(StepReply::Invalid(reason));
        }
        if self.outcome(shard, id).is_some() {
            return Ok(StepReply::Invalid(
                "its locks here are taken in slices".to_owned(),
            ));
        }
        let holder = |key: &Bytes| self.locked(shard).holder(key);
        if claim
            .keys
            .keys()
            .filter_map(holder)
            .any(|holder| holder != id)
        {
            return Ok(StepReply::Stopped(Obstacle::Locked(shard)));
        }
        if self.is_crowded(lock_bytes(claim)) {
            return Ok(StepReply::Stopped(Obstacle::Crowded));
        }
        if let Some(reason) = claim.stores.and_then(|bytes| {
            apply
                .space
                .lacks_space_to(apply.rows, target.level, bytes, bytes > 0)
        }) {
            return Ok(StepReply::Full(reason));
        }
        let mut left = MAX_FOUND_BYTES as u64;
        // `false`: the coordinator may compare the versions of absent keys.
        match read_keys_to_change(apply, target, claim, room as u64, &mut left, false) {
            Ok(shard_read) => Ok(StepReply::Granted(id, shard_read)),
            Err(failure) => failure.limit().map(StepReply::Invalid),
        }
    }

    /// Locks the keys of a claim that was judged.
    fn grant(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        claim: &Claim,
    ) -> Result<(), StoreError> {
        let target = apply.target(shard);
        let lock = Lock::of(id, &target);
        let held = self.unlock(apply.shards, apply.rows, shard, id)?;
        if !held.is_empty() {
            let freed = held.iter().filter(|key| !claim.keys.contains_key(key));
            self.shared.lock_queue().unlock(freed);
        }
        let row = lock.to_row();
        for key in claim.keys.keys() {
            let name = lock_row(shard, target.incarnation, key);
            apply.rows.known(&name, None).set_copy(&row);
            self.grants.add(shard, lock, key.clone());
        }
        world::mark!("txn: keys are locked");
        world::show!(&Fact::Locked(id, claim.keys.keys().cloned().collect()));
        self.shared.lock_queue().lock(id, claim.keys.keys());
        Ok(())
    }

    /// Decides a transaction: changes keys here, and keeps the other changes in the record.
    pub(crate) fn commit_txn(
        &mut self,
        apply: &mut Apply<'_>,
        primary: ShardId,
        id: TxnId,
        parts: &Parts,
        commit: Commit,
    ) -> Result<StepReply, StoreError> {
        if self.open_record(primary, id).is_none() {
            world::mark!("txn: a commit finds no open record");
            return Ok(StepReply::Over);
        }
        if !parts.keys().all(|shard| *shard < apply.shards.total()) {
            return Ok(StepReply::Invalid(
                "a change in a shard that cannot be locked".to_owned(),
            ));
        }
        // The other shards may be of other groups, and get their pauses at about the same time.
        if apply.shards.is_read_only(primary) && parts.values().any(|of| refuses_part(of, Some(id)))
        {
            return Ok(StepReply::Full(READ_ONLY.to_owned()));
        }
        let adds = commit != Commit::InGroup { adds: false };
        let stored = parts
            .values()
            .filter(|part| part.stores())
            .map(|part| part.bytes() as u64);
        if let Some(reason) = stored.reduce(|a, b| a + b).and_then(|n| {
            apply
                .space
                .lacks_space_to(apply.rows, apply.shards.level(), n, adds)
        }) {
            return Ok(StepReply::Full(reason));
        }
        let (nothing, mut others) = (Part::default(), Vec::new());
        let mut local_parts = vec![(primary, parts.get(&primary).map_or(&nothing, |part| part))];
        for (shard, part) in parts.iter().filter(|(shard, _)| **shard != primary) {
            match commit != Commit::AtPrimary && apply.shards.serves(*shard) {
                true => local_parts.push((*shard, part)),
                false => others.push((*shard, part.clone())),
            }
        }
        let others = Parts::from_iter(others);
        if self.is_crowded(others.values().map(|part| part.bytes()).sum()) {
            return Ok(StepReply::Stopped(Obstacle::Crowded));
        }
        world::show!(&Fact::Decided(id));
        let mut left = AT_ONCE;
        for (shard, part) in local_parts {
            self.finish_txn(apply, shard, id, Some(part))?;
            self.hasten(apply, shard, id, &mut left)?;
        }
        world::mark!("txn: it is decided");
        if commit != Commit::AtPrimary && others.is_empty() {
            self.with_table(apply.shards, primary, |table| table.remove(apply.rows, id))?;
        } else {
            self.with_table(apply.shards, primary, |table| {
                table.decide(apply.rows, id, others)
            });
            self.shared.has_chores();
        }
        Ok(StepReply::Done)
    }

    fn open_record(&self, primary: ShardId, id: TxnId) -> Option<&Record> {
        self.tables.get(&primary)?.open(id)
    }

    /// Changes the keys that a transaction holds in a shard, and frees them. Without a part it has
    /// not committed.
    fn finish_txn(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        part: Option<&Part>,
    ) -> Result<(), StoreError> {
        let Some(target) = self.target_of(apply.shards, shard, id) else {
            return Ok(());
        };
        if let Some(staging) = self.staging(shard, id) {
            if let Some(part) = part.filter(|_| staging.outcome == KnownOutcome::Open) {
                let holds = |key: &Bytes| self.tables[&shard].keys.get(key) == Some(id);
                store_part(apply, target, id.into(), part, false, holds)?;
            }
            let outcome = part.map_or(KnownOutcome::Dropped, |_| KnownOutcome::Committed);
            return self.decide_staging(apply.shards, apply.rows, shard, id, outcome);
        }
        let held = self.unlock(apply.shards, apply.rows, shard, id)?;
        // They were locked, and are loaded, in their order.
        let holds = |key: &Bytes| held.binary_search(key).is_ok();
        if let Some(part) = part {
            store_part(apply, target, id.into(), part, false, holds)?;
        }
        self.shared.lock_queue().unlock(held.iter());
        Ok(())
    }

    /// Takes in a notice, at a time of the shard's copy. Only a served copy confirms it. Its entry
    /// has so many slices `left`.
    pub(crate) fn notice(
        &mut self,
        apply: &mut Apply<'_>,
        shard: ShardId,
        id: TxnId,
        notice: &Notice,
        now_ms: u64,
        left: &mut usize,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = apply.shards.refusal(shard) {
            return Ok(refusal);
        }
        world::show!(&kv_wire::activity::AppliedNotice(shard, id, notice.clone()));
        let was_open = self.outcome(shard, id) == Some(KnownOutcome::Open);
        match (notice, self.open_record(shard, id).cloned()) {
            (Notice::Renew, Some(mut record)) => {
                record.renewed_ms = now_ms;
                self.with_table(apply.shards, shard, |table| table.put(apply.rows, record))?;
            }
            (Notice::Prolong, Some(mut record)) => {
                record.prolong();
                self.with_table(apply.shards, shard, |table| table.put(apply.rows, record))?;
            }
            (Notice::Proceed, _) => {
                let is_over = self.proceed(apply, shard, id)?;
                let more = StepReply::Stopped(Obstacle::Heavy);
                return Ok(Response::StepReply(if is_over {
                    StepReply::Done
                } else {
                    more
                }));
            }
            (Notice::Abort, Some(_)) | (Notice::Forget, None) => {
                self.finish_txn(apply, shard, id, None)?;
                self.with_table(apply.shards, shard, |table| table.remove(apply.rows, id))?;
            }
            (Notice::Release, None) => {
                world::mark!("txn: a shard is told to release its locks");
                self.finish_txn(apply, shard, id, None)?
            }
            (Notice::Finish(part), None) => match check_recorded(std::iter::once(part)) {
                Ok(()) => {
                    world::mark!("txn: a shard is told its changes");
                    self.finish_txn(apply, shard, id, Some(part))?
                }
                Err(reason) => return Ok(Response::Invalid(reason)),
            },
            _ => {}
        }
        if was_open && self.outcome(shard, id) != Some(KnownOutcome::Open) {
            self.hasten(apply, shard, id, left)?;
        }
        Ok(Response::StepReply(StepReply::Done))
    }

    /// The answer to [`kv_wire::txn::Call::Ask`]. A primary shard that is not served here knows
    /// nothing.
    pub(crate) fn has_record(&self, shards: &Shards, id: TxnId) -> Response {
        let table = self.tables.get(&id.primary);
        match shards.served_for_read(id.primary) {
            Err(refusal) => refusal,
            Ok(_) if table.is_some_and(|table| table.records.contains_key(&id)) => {
                Response::StepReply(StepReply::Done)
            }
            Ok(_) => Response::StepReply(StepReply::Over),
        }
    }
}

/// What the locks of a claim count against the limit of the group.
pub(super) fn lock_bytes(claim: &Claim) -> usize {
    weight(claim.keys.keys())
}
