//! Executes the [steps](kv_wire::step) of clients.

use super::machine::KvMachine;
use super::step_writes::FRAME;
use crate::features::keys::write::Allowance;
use crate::features::transactions::protocol::Commit;
use crate::formats::reply::Reply;
use crate::formats::sets::Sets;
use ctrler_client::config::ShardId;
use kv_redis::level::STAGED_WRITES;
use kv_wire::api::{Outcome, Response};
use kv_wire::step::{Obstacle, Step, StepReply, WriteResult};
use kv_wire::txn::slices::AT_ONCE;
use kv_wire::txn::{AddressedNotice, ShardRead};
use raft::LogPosition;
use raft::session::{MAX_REPLY, Seq};
use raft::store::{Rows, StoreError};

impl KvMachine {
    /// Executes a step of a client. It checks the ownership of the session shard, then the session,
    /// and only then the other shards: a step that was executed before gets its stored reply,
    /// wherever those shards are by now.
    pub(super) fn step(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        session_shard: ShardId,
        seq: Option<Seq>,
        step: &Step,
        sets: &Sets<'_>,
    ) -> Result<Reply, StoreError> {
        if let Some(refusal) = self.shards.refusal(session_shard) {
            return Ok(refusal.into());
        }
        if let Err(reason) = step.check() {
            return Ok(Response::Invalid(reason).into());
        }
        let at_session_shard = self.shards.time_in(session_shard, at);
        if let Some(seq) = seq
            && let Some(instead) = self.sessions.judge_number(
                &self.shards,
                rows,
                at_session_shard,
                session_shard,
                seq,
            )?
        {
            return Ok(instead);
        }
        step.claims().for_each(|claim| self.keys.note_locked(claim));
        let (mut apply, txns) = self.lend(rows, at);
        let apply = &mut apply;
        let response = Response::StepReply(match step {
            Step::Nothing => StepReply::Nothing,
            Step::Run(writes) => {
                // What is popped must not be forgotten, be it for a neighbour's long reply. From
                // level 4 on nothing is: a coordinator computes a longer one before its commit.
                let keeps_all = step.ops().any(|op| op.words().is_some())
                    || seq.is_some() && self.shards.level() >= STAGED_WRITES;
                let room = keeps_all.then_some(MAX_REPLY - FRAME);
                let allowance = &mut Allowance { work: 0, room };
                let (written, obstacle) =
                    self.run_each(rows, at, session_shard, writes, &[], allowance)?;
                self.keys.store_sizes(rows)?;
                StepReply::Ran(written, obstacle)
            }
            Step::Begin(secret, claim) => txns.begin_txn(apply, session_shard, *secret, claim)?,
            Step::Lock(id, claim) => txns.lock_keys(apply, session_shard, *id, claim)?,
            Step::Widen(id, claim) => txns.take_locks(apply, session_shard, *id, claim)?,
            Step::LockAll(locker, claims) => {
                txns.lock_all(apply, session_shard, *locker, claims)?
            }
            Step::LockMore(id, claim) => txns.lock_more(apply, session_shard, *id, claim)?,
            Step::Stage { id, slices, adds } => txns.stage_all(apply, *id, slices, *adds)?,
            Step::Commit(id, parts) => {
                txns.commit_txn(apply, session_shard, *id, parts, Commit::AtPrimary)?
            }
            Step::CommitAll { id, parts, adds } => txns.commit_txn(
                apply,
                session_shard,
                *id,
                parts,
                Commit::InGroup { adds: *adds },
            )?,
            Step::Shared(shares) => self.share(rows, at, session_shard, shares, sets)?,
            Step::Flush(shards, database) => self.flush_each(rows, at, shards, *database)?,
            Step::CommitBatch(receipts, ending) => {
                self.commit_txn_batch(rows, at, session_shard, seq, receipts, ending)?
            }
            Step::Yield => StepReply::Stopped(Obstacle::Locked(session_shard)),
            Step::YieldIn(shard) => StepReply::Stopped(Obstacle::Locked(*shard)),
        });
        match seq {
            Some(seq) => self.sessions.store_reply(
                &self.shards,
                rows,
                at_session_shard,
                session_shard,
                seq,
                response,
                shortened,
            ),
            None => Ok(response.into()),
        }
    }

    /// Takes in notices, each in the time of its shard's copy.
    pub(super) fn notices(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        notices: &[AddressedNotice],
    ) -> Result<Reply, StoreError> {
        let (mut confirmed, mut left) = (Vec::with_capacity(notices.len()), AT_ONCE);
        let (mut apply, txns) = self.lend(rows, at);
        for (shard, id, notice) in notices {
            let here = apply.shards.get(*shard);
            let now_ms = here.map_or(0, |here| here.time(at.time_ms));
            let response = txns.notice(&mut apply, *shard, *id, notice, now_ms, &mut left)?;
            confirmed.push(response == Response::StepReply(StepReply::Done));
        }
        Ok(Response::StepReply(StepReply::Confirmed(confirmed)).into())
    }
}

/// What a session keeps of a response that is too long for it.
fn shortened(response: &Response) -> Response {
    let (written, obstacle) = match response {
        Response::StepReply(StepReply::Ran(written, obstacle)) => (written, obstacle),
        Response::StepReply(StepReply::Granted(id, _)) => {
            return Response::StepReply(StepReply::Granted(*id, ShardRead::default()));
        }
        Response::StepReply(StepReply::GrantedAll(id, _)) => {
            return Response::StepReply(StepReply::GrantedAll(*id, Default::default()));
        }
        other => return other.clone(),
    };
    let shorten = |written: &WriteResult| match written {
        Ok(outcomes) => Ok(vec![Outcome::Forgotten; outcomes.len()]),
        Err(_) => Err("the group is nearly full".to_owned()),
    };
    Response::StepReply(StepReply::Ran(
        written.iter().map(shorten).collect(),
        *obstacle,
    ))
}
