//! The writes of clients, with a session and without one. Each passes ownership, limits, its
//! session, the quota and the locks before it changes keys.

use super::machine::KvMachine;
use crate::features::keys::write::{self, Allowance};
use crate::features::level_1::replay;
use crate::formats::command::{Ack, Command};
use crate::formats::query::Victim;
use crate::formats::reply::Reply;
use ctrler_client::config::ShardId;
use kv_wire::api::{Op, Outcome, Response, ShardState, check_write};
use kv_wire::read_only::{self, READ_ONLY};
use kv_wire::step::StepReply;
use raft::LogPosition;
use raft::session::Seq;
use raft::store::{Rows, StoreError};
use std::collections::BTreeSet;

impl KvMachine {
    /// Executes a write exactly once. Ownership and limits are checked before the session, and the
    /// quota after it: the write's own first attempt may have filled that. A refusal uses up no
    /// number, and is not stored.
    pub(super) fn write(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        seq: Seq,
        ops: &[Op],
    ) -> Result<Reply, StoreError> {
        if let Some(refusal) = self.shards.refusal(shard) {
            return Ok(refusal.into());
        }
        if let Err(reason) = self.check(shard, ops) {
            return Ok(Response::Invalid(reason).into());
        }
        if let Some(instead) = self
            .sessions
            .judge_number(&self.shards, rows, at, shard, seq)?
        {
            return Ok(instead);
        }
        if let Some(reason) = self.space.lacks_space_for(rows, self.shards.level(), ops) {
            return Ok(Response::Full(reason).into());
        }
        if let Some(keys) = self.txns.awaited(&self.shards, shard, ops) {
            let ops = ops.to_vec();
            return Ok(Reply::Locked(
                Command::Write { shard, seq, ops }.into(),
                keys,
            ));
        }
        let outcomes = self.run_alone(rows, at, shard, ops)?;
        let forgotten = |_: &Response| Response::Written(vec![Outcome::Forgotten; ops.len()]);
        self.sessions.store_reply(
            &self.shards,
            rows,
            at,
            shard,
            seq,
            Response::Written(outcomes),
            forgotten,
        )
    }

    /// Executes operations without a session, as often as the command is in the log.
    pub(super) fn execute(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = self.shards.refusal(shard) {
            return Ok(refusal);
        }
        if let Err(reason) = self.check(shard, ops) {
            return Ok(Response::Invalid(reason));
        }
        if let Some(reason) = self.space.lacks_space_for(rows, self.shards.level(), ops) {
            return Ok(Response::Full(reason));
        }
        let outcomes = self.run_alone(rows, at, shard, ops)?;
        self.shards.observe_execute(at, shard);
        Ok(Response::Written(outcomes))
    }

    /// Executes the only write of an entry. `at` is in the time of its shard.
    fn run_alone(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
    ) -> Result<Vec<Outcome>, StoreError> {
        if self.shards.is_read_only(shard) && ops.iter().any(read_only::refuses) {
            let refusal = Outcome::TooLarge(READ_ONLY.to_owned());
            return Ok(kv_wire::execute::failed(ops.len(), 0, refusal));
        }
        let time_ms = self.shards[shard].log_time(at.time_ms);
        self.with_returns(
            rows,
            LogPosition { time_ms, ..at },
            ops,
            |machine, rows, ops| machine.run(rows, at, shard, ops, &mut Allowance::default()),
        )
    }

    /// Lets a write be executed, and keeps what the [returns](crate::features::keys::returns) of
    /// pops need to know of it.
    pub(super) fn with_returns(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        ops: &[Op],
        execute: impl FnOnce(&mut KvMachine, &mut Rows, &[Op]) -> Result<Vec<Outcome>, StoreError>,
    ) -> Result<Vec<Outcome>, StoreError> {
        let Some(instead) = self.keys.returns.before(&self.shards, rows, at, ops)? else {
            let outcomes = execute(self, rows, ops)?;
            (self.keys.returns).after(&self.shards, rows, at, ops, &outcomes)?;
            return Ok(outcomes);
        };
        let failure = execute(self, rows, &instead)?
            .into_iter()
            .find(Outcome::fails);
        Ok(vec![
            failure.unwrap_or(Outcome::Reply(kv_redis::Reply::ok())),
        ])
    }

    /// Executes operations on a shard that is served here.
    pub(super) fn run(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Vec<Outcome>, StoreError> {
        if self.shards.is_at_level_1() {
            return replay::execute(&self.shards, &mut self.keys, rows, shard, ops);
        }
        let outcomes = self.run_unstored(rows, at, shard, ops, allowance)?;
        self.keys.store_sizes(rows).map(|()| outcomes)
    }

    /// Like [`KvMachine::run`] in a group that has left level 1, but the caller stores the size of
    /// the shard.
    pub(super) fn run_unstored(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Vec<Outcome>, StoreError> {
        let here = &self.shards[shard];
        if here.state == ShardState::Leaving {
            world::mark!("shard: written while it leaves, before the freeze");
        }
        if write::is_flush(ops) {
            let reply = self.keys.flush_for(
                &mut self.shards,
                &mut self.tombstones,
                &mut self.feeds,
                rows,
                at,
                shard,
                &ops[0],
            )?;
            self.indexes.follow_shard(&self.shards, rows, shard)?;
            return Ok(vec![Outcome::Reply(reply)]);
        }
        let target = self
            .shards
            .target(shard, here, at.time_ms, here.change(at.index));
        self.keys
            .write(&mut self.feeds, rows, target, ops, allowance)
    }

    /// See [`Step::Flush`](kv_wire::step::Step::Flush).
    pub(super) fn flush_each(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shards: &BTreeSet<ShardId>,
        database: Option<u8>,
    ) -> Result<StepReply, StoreError> {
        let (ops, mut done) = ([Op::flush(database)], Vec::with_capacity(shards.len()));
        for &shard in shards {
            // The journal of a step would not notice that a new generation has begun.
            let stays = self.shards.serves(shard) && !self.shards[shard].has_journal();
            if !stays || self.shards.is_read_only(shard) || self.txns.locked(shard).count() > 0 {
                world::mark!("flush: a step leaves a shard out");
                done.push(false);
                continue;
            }
            let at_shard = self.shards.time_in(shard, at);
            let outcomes = self.run(rows, at_shard, shard, &ops, &mut Allowance::default())?;
            self.shards.observe_execute(at, shard);
            done.push(outcomes == [Outcome::Reply(kv_redis::Reply::ok())]);
        }
        Ok(StepReply::Confirmed(done))
    }

    /// Evicts those of these keys that are served here, and free.
    pub(super) fn evict(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        victims: &[Victim],
    ) -> Result<Ack, StoreError> {
        for (key, version) in victims {
            let shard = kv_wire::slot::shard(key, self.shards.total().max(1));
            if self.shards.serves(shard) && !self.txns.locked(shard).has(key) {
                let target = self.shards.target_at(shard, at);
                self.keys
                    .evict(&mut self.feeds, rows, target, key, *version)?;
            }
        }
        Ok(Ack::Done)
    }

    fn check(&self, shard: ShardId, ops: &[Op]) -> Result<(), String> {
        check_write(ops)?;
        write::check_shard(ops, shard, self.shards.total())
    }
}
