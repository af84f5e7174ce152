//! Executes the writes of a step: those of a `Step::Run`, or the shares that several connections
//! have in a `Step::Shared`.

use super::machine::KvMachine;
use crate::features::keys::write::Allowance;
use crate::features::transactions::across;
use crate::formats::row::encoded_len;
use crate::formats::sets::{PlainSet, Sets};
use ctrler_client::config::ShardId;
use kv_redis::level::STAGED_WRITES;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use kv_wire::execute::is_heavy;
use kv_wire::limits::{lowest_shard, size};
use kv_wire::read_only::{self, READ_ONLY};
use kv_wire::slot;
use kv_wire::step::{
    AtomicWrite, MAX_RUN, Obstacle, Share, ShareResult, StepReply, WriteResult, lone_read,
};
use kv_wire::txn::claims;
use kv_wire::txn::effects::Effects;
use raft::LogPosition;
use raft::session::MAX_REPLY;
use raft::store::{Rows, StoreError};
use smallvec::SmallVec;

/// Most bytes of the response to a run besides its results.
pub(super) const FRAME: usize = 32;
/// Most bytes that each share of a shared step adds to the response, besides its results.
const SHARE_FRAME: usize = 10;
/// Bytes of the session's room that a plain `SET` counts for: those of the result `OK`.
const OK_BYTES: usize = 7;

impl KvMachine {
    /// Executes shares until their work, or their room in the session, is used up.
    pub(super) fn share(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        session_shard: ShardId,
        shares: &[Share],
        sets: &Sets<'_>,
    ) -> Result<StepReply, StoreError> {
        let whole = MAX_REPLY - FRAME - SHARE_FRAME * shares.len();
        let (mut all, room) = (Vec::with_capacity(shares.len()), Some(whole));
        let allowance = &mut Allowance { work: 0, room };
        let (mut next, mut warmed) = (0, 0);
        for (number, share) in shares.iter().enumerate() {
            let first = next;
            if number == warmed {
                warmed += self.warm(
                    rows,
                    &shares[number..],
                    sets.get(first..).unwrap_or_default(),
                );
            }
            next += share.writes().len();
            let (work, room) = (allowance.work, allowance.room);
            let ran = match share {
                Share::Run(writes) => {
                    let sets = sets.get(first..next).unwrap_or_default();
                    self.run_each(rows, at, session_shard, writes, sets, allowance)?
                }
                Share::Effects(effects) => {
                    self.keys.store_sizes(rows)?;
                    let (mut apply, txns) = self.lend(rows, at);
                    txns.take_effects(&mut apply, effects)?
                }
            };
            if ran.1 != Some(Obstacle::Heavy) {
                all.push(ran);
                continue;
            }
            // If the others have used much, it may not be heavy at all, and more will not fit.
            if work > Threshold::LightWork.get() as u64 / 2 || room < Some(whole / 2) {
                world::mark!("step: a shared one has no room for its last shares");
                all.push((ran.0, None));
                break;
            }
            // A few heavy writes leave enough work for those after them.
            allowance.work = (work + Threshold::LightWork.get() as u64 / 4).min(allowance.work);
            all.push(ran);
        }
        self.keys.store_sizes(rows)?;
        all.resize(shares.len(), (Vec::new(), None));
        Ok(StepReply::Shared(all))
    }

    /// [Warms](Rows::warm) the rows of the first shares, about as many as gain from being looked up
    /// together. Returns the number of those shares. `sets` begin with those of the first.
    ///
    /// It also brings the operations into the cache. So it ends after some dozen writes even if
    /// they have one key: further operations would be evicted before their turn.
    fn warm<'a>(&self, rows: &Rows, shares: &'a [Share], sets: &Sets<'a>) -> usize {
        let (mut sets, mut count, mut writes) = (sets.iter().copied(), 0, 0);
        let mut keys = SmallVec::<&'a [u8], MAX_RUN>::new();
        while count < shares.len() && keys.len() < Rows::AT_ONCE / 2 && writes < Rows::AT_ONCE {
            let mut add = |key: &'a [u8]| {
                if keys.len() < MAX_RUN && keys.last() != Some(&key) {
                    keys.push(key);
                }
            };
            for AtomicWrite(ops) in shares[count].writes() {
                if let Some(set) = sets.next().flatten() {
                    add(set.key);
                }
                // The key of a message is its channel, which has no row.
                let has_rows = |op: &&Op| !matches!(op, Op::Redis(op) if op.message().is_some());
                for op in ops.iter().filter(has_rows) {
                    for &key in op.key_list().iter() {
                        add(&key[..]);
                    }
                }
            }
            for key in shares[count].effects().into_iter().flat_map(Effects::keys) {
                add(&key[..]);
            }
            writes += shares[count].writes().len();
            count += 1;
        }
        rows.warm(
            keys.iter()
                .filter_map(|key| Some(self.shards.row_of(key)?.1)),
        );
        count
    }

    /// Executes writes until one meets an obstacle. A plain `SET` that is done has no outcome. The
    /// caller [stores the sizes](crate::features::keys::Keys::store_sizes) of the shards.
    pub(super) fn run_each(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        session_shard: ShardId,
        writes: &[AtomicWrite],
        sets: &Sets<'_>,
        allowance: &mut Allowance,
    ) -> Result<ShareResult, StoreError> {
        let mut written = Vec::with_capacity(writes.len());
        for (number, AtomicWrite(ops)) in writes.iter().enumerate() {
            if allowance.is_spent(self.shards.level()) {
                return Ok((written, Some(Obstacle::Heavy)));
            }
            let result = match sets.get(number).copied().flatten() {
                Some(set) if self.set_plainly(rows, at, set, allowance)? => Ok(Ok(Vec::new())),
                Some(set) => {
                    match self.run_one(rows, at, session_shard, &[set.to_op()], allowance)? {
                        Ok(Ok(done)) if !done.iter().any(Outcome::fails) => Ok(Ok(Vec::new())),
                        other => other,
                    }
                }
                None => self.run_one(rows, at, session_shard, ops, allowance)?,
            };
            match result {
                Ok(result) => written.push(result),
                Err(obstacle) => return Ok((written, Some(obstacle))),
            }
        }
        Ok((written, None))
    }

    fn run_one(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        session_shard: ShardId,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Result<WriteResult, Obstacle>, StoreError> {
        let total = self.shards.total();
        // A write without keys is executed in the session's shard.
        let (shard, is_alone) = lowest_shard(ops, total).unwrap_or((session_shard, true));
        let across = (!is_alone).then(|| claims(ops, total));
        let obstacle = match &across {
            None => self
                .txns
                .obstacle(&self.shards, shard, ops.iter().flat_map(Op::key_list)),
            Some(claims) => claims.iter().find_map(|(shard, claim)| {
                self.txns.obstacle(&self.shards, *shard, claim.keys.keys())
            }),
        };
        if let Some(obstacle) = obstacle {
            return Ok(Err(obstacle));
        }
        if let Some(read) = lone_read(ops) {
            self.keys.note_logged(read);
        }
        let is_read_only = match &across {
            None => self.shards.is_read_only(shard),
            Some(claims) => claims.keys().any(|shard| self.shards.is_read_only(*shard)),
        };
        let refusal = match is_read_only && ops.iter().any(read_only::refuses) {
            true => Some(READ_ONLY.to_owned()),
            false => self.lacks_space_for(rows, ops)?,
        };
        let execute = |machine: &mut KvMachine, rows: &mut Rows, ops: &[Op]| match &across {
            Some(claims) => {
                across::run_across(&mut machine.lend(rows, at).0, claims, ops, allowance)
            }
            None => {
                machine.shards.observe_execute(at, shard);
                machine.run_unstored(
                    rows,
                    machine.shards.time_in(shard, at),
                    shard,
                    ops,
                    allowance,
                )
            }
        };
        let result = match refusal {
            Some(reason) => Err(reason),
            None => Ok(self.with_returns(rows, at, ops, execute)?),
        };
        let room = allowance
            .room
            .map(|room| room.checked_sub(encoded_len(&result)));
        // From level 4 on, a coordinator has higher limits than an entry.
        let is_beyond = |all: &[Outcome]| match self.shards.level() {
            ..STAGED_WRITES => is_heavy(all),
            _ => all.iter().any(|one| matches!(one, Outcome::TooLarge(_))),
        };
        if room == Some(None) || result.as_deref().is_ok_and(is_beyond) {
            return Ok(Err(Obstacle::Heavy));
        }
        allowance.room = room.flatten();
        Ok(Ok(result))
    }

    /// Why the quota refuses a write of a step, if it does.
    fn lacks_space_for(
        &mut self,
        rows: &mut Rows,
        ops: &[Op],
    ) -> Result<Option<String>, StoreError> {
        let most = size(ops) as u64 + self.keys.unstored_bytes();
        if self.space.has_space(rows, most) {
            return Ok(None);
        }
        self.keys.store_sizes(rows)?;
        Ok(self.space.lacks_space_for(rows, self.shards.level(), ops))
    }

    /// The short way of a plain `SET`. False: something may stop it or hear of it, so it has to
    /// take the usual one.
    fn set_plainly(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        set: PlainSet<'_>,
        allowance: &mut Allowance,
    ) -> Result<bool, StoreError> {
        let shard = slot::shard(set.key, self.shards.total());
        let bytes = set.bytes() as u64 + self.keys.unstored_bytes();
        let room = allowance.room.and_then(|room| room.checked_sub(OK_BYTES));
        let is_clear = self.shards.serves(shard)
            && !self.shards.is_read_only(shard)
            && !self.txns.locked(shard).has(set.key)
            && !self.feeds.report(shard).is_heard()
            && self.space.has_space(rows, bytes)
            && room.is_some();
        if !is_clear
            || !self
                .keys
                .overwrite(rows, &self.shards.target_at(shard, at), set)?
        {
            return Ok(false);
        }
        world::mark!("write: a plain SET takes the short way");
        self.shards.observe_execute(at, shard);
        allowance.room = room;
        Ok(true)
    }
}
