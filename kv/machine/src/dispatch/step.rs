//! Carries out the [steps](kv_client::step) of clients.

use super::machine::KvMachine;
use crate::features::keys::write::{Allowance, check_shard};
use crate::features::transactions::across;
use crate::features::transactions::protocol::Commit;
use crate::formats::reply::Reply;
use crate::formats::row::encoded_len;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response};
use kv_client::execute::is_heavy;
use kv_client::slot;
use kv_client::step::{Batch, Obstacle, Ran, Share, Step, Stepped, Written};
use kv_client::txn::{Addressed, Look, Parts, TxnId, claims};
use kv_thresholds::Threshold;
use raft::LogPosition;
use raft::session::{MAX_REPLY, Seq};
use raft::store::{Rows, StoreError};

/// Most bytes of the response to a run besides its results.
const FRAME: usize = 32;
/// The same for each share of a shared step.
const SHARE_FRAME: usize = 10;

impl KvMachine {
    /// Judges the home's ownership, then the session, and only then the other shards: a step that
    /// was carried out gets its reply, wherever those are by now.
    pub(super) fn step(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        home: ShardId,
        seq: Option<Seq>,
        step: &Step,
    ) -> Result<Reply, StoreError> {
        if let Some(refusal) = self.shards.refusal(home) {
            return Ok(refusal.into());
        }
        if let Err(reason) = step.check() {
            return Ok(Response::Invalid(reason).into());
        }
        let at_home = self.shards.time_in(home, at);
        if let Some(seq) = seq
            && let Some(instead) =
                self.sessions
                    .judge_number(&self.shards, rows, at_home, home, seq)?
        {
            return Ok(instead);
        }
        let target = || self.shards.target_at(home, at);
        let response = Response::Stepped(match step {
            Step::Nothing => Stepped::Nothing,
            Step::Run(writes) => {
                // What is popped must not be forgotten, be it for a neighbour's long reply.
                let keeps_all = step.ops().any(|op| op.words().is_some());
                let room = keeps_all.then_some(MAX_REPLY - FRAME);
                let allowance = &mut Allowance { work: 0, room };
                let (written, obstacle) = self.run_each(rows, at, home, writes, allowance)?;
                Stepped::Ran(written, obstacle)
            }
            Step::Begin(secret, claim) => {
                let begun = (target(), *secret);
                self.txns
                    .begin_txn(&self.shards, &self.feeds, &self.space, rows, begun, claim)?
            }
            Step::Lock(id, claim) => {
                let holder = (target(), *id);
                self.txns
                    .lock_keys(&self.shards, &self.feeds, &self.space, rows, holder, claim)?
            }
            Step::Widen(id, claim) => {
                let holder = (target(), *id);
                self.txns
                    .take_locks(&self.shards, &self.feeds, &self.space, rows, holder, claim)?
            }
            Step::LockAll(locker, claims) => {
                let (shards, feeds, space) = (&self.shards, &self.feeds, &self.space);
                let locker = (at, home, *locker);
                self.txns
                    .lock_all(shards, feeds, space, rows, locker, claims)?
            }
            Step::Commit(id, parts) => self.commit(rows, (home, *id, parts), Commit::AtHome)?,
            Step::CommitAll { id, parts, adds } => {
                self.commit(rows, (home, *id, parts), Commit::InGroup { adds: *adds })?
            }
            Step::Shared(shares) => self.share(rows, at, home, shares)?,
            Step::Yield => Stepped::Stopped(Obstacle::Locked(home)),
            Step::YieldIn(shard) => Stepped::Stopped(Obstacle::Locked(*shard)),
        });
        match seq {
            Some(seq) => self.sessions.store_reply(
                &self.shards,
                rows,
                at_home,
                (home, seq),
                response,
                shortened,
            ),
            None => Ok(response.into()),
        }
    }

    fn commit(
        &mut self,
        rows: &mut Rows,
        decided: (ShardId, TxnId, &Parts),
        commit: Commit,
    ) -> Result<Stepped, StoreError> {
        let (keys, feeds, space) = (&mut self.keys, &mut self.feeds, (&self.space, commit));
        self.txns
            .commit_txn(&self.shards, keys, feeds, space, rows, decided)
    }

    /// Takes in notices, each in the time of its shard's copy.
    pub(super) fn notices(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        notices: &[Addressed],
    ) -> Result<Reply, StoreError> {
        let mut confirmed = Vec::with_capacity(notices.len());
        for (shard, id, notice) in notices {
            let now_ms = self
                .shards
                .get(*shard)
                .map_or(0, |here| here.time(at.time_ms));
            let (shards, keys, feeds) = (&self.shards, &mut self.keys, &mut self.feeds);
            let (place, notice) = ((*shard, now_ms), (*id, notice));
            let response = self.txns.notice(shards, keys, feeds, rows, place, notice)?;
            confirmed.push(response == Response::Stepped(Stepped::Done));
        }
        Ok(Response::Stepped(Stepped::Confirmed(confirmed)).into())
    }

    /// Carries out shares until their work, or their room in the session, is used up.
    fn share(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        home: ShardId,
        shares: &[Share],
    ) -> Result<Stepped, StoreError> {
        let whole = MAX_REPLY - FRAME - SHARE_FRAME * shares.len();
        let (mut all, room) = (Vec::with_capacity(shares.len()), Some(whole));
        let allowance = &mut Allowance { work: 0, room };
        for share in shares {
            let (work, room) = (allowance.work, allowance.room);
            let ran = match share {
                Share::Run(writes) => self.run_each(rows, at, home, writes, allowance)?,
                Share::Effects(effects) => {
                    let (keys, feeds) = (&mut self.keys, &mut self.feeds);
                    let (shards, space) = (&self.shards, &self.space);
                    self.txns
                        .take_effects(shards, keys, feeds, space, rows, (at, effects))?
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
            // A few heavy writes leave enough work for those behind them.
            allowance.work = (work + Threshold::LightWork.get() as u64 / 4).min(allowance.work);
            all.push(ran);
        }
        all.resize(shares.len(), (Vec::new(), None));
        Ok(Stepped::Shared(all))
    }

    fn run_each(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        home: ShardId,
        writes: &[Batch],
        allowance: &mut Allowance,
    ) -> Result<Ran, StoreError> {
        let mut written = Vec::with_capacity(writes.len());
        for Batch(ops) in writes {
            let total = self.shards.total();
            let first = ops.iter().flat_map(Op::key_list).next();
            let shard = first.map_or(home, |key| slot::shard(key, total));
            let across = check_shard(ops, shard, total)
                .is_err()
                .then(|| claims(ops, total));
            let obstacle = match &across {
                None => self
                    .txns
                    .obstacle(&self.shards, shard, ops.iter().flat_map(Op::key_list)),
                Some(claims) => claims.iter().find_map(|(shard, claim)| {
                    self.txns.obstacle(&self.shards, *shard, claim.keys.keys())
                }),
            };
            if obstacle.is_some() {
                return Ok((written, obstacle));
            }
            let result = match (
                self.space.lacks_space_for(rows, self.shards.level(), ops),
                across,
            ) {
                (Some(reason), _) => Err(reason),
                (None, Some(claims)) => Ok(across::run_across(
                    &self.shards,
                    &mut self.keys,
                    &mut self.feeds,
                    rows,
                    at,
                    (&claims, ops),
                    allowance,
                )?),
                (None, None) => {
                    self.shards.observe_execute(at, shard);
                    Ok(self.run(rows, self.shards.time_in(shard, at), shard, ops, allowance)?)
                }
            };
            let room = allowance
                .room
                .map(|room| room.checked_sub(encoded_len(&result)));
            if room == Some(None) || result.as_deref().is_ok_and(is_heavy) {
                return Ok((written, Some(Obstacle::Heavy)));
            }
            allowance.room = room.flatten();
            written.push(result);
        }
        Ok((written, None))
    }
}

/// What a session keeps of a response that is too long for it.
fn shortened(response: &Response) -> Response {
    let (written, obstacle) = match response {
        Response::Stepped(Stepped::Ran(written, obstacle)) => (written, obstacle),
        Response::Stepped(Stepped::Granted(id, _)) => {
            return Response::Stepped(Stepped::Granted(*id, Look::default()));
        }
        Response::Stepped(Stepped::GrantedAll(id, _)) => {
            return Response::Stepped(Stepped::GrantedAll(*id, Default::default()));
        }
        other => return other.clone(),
    };
    let shorten = |written: &Written| match written {
        Ok(outcomes) => Ok(vec![Outcome::Forgotten; outcomes.len()]),
        Err(_) => Err("the group is nearly full".to_owned()),
    };
    Response::Stepped(Stepped::Ran(
        written.iter().map(shorten).collect(),
        *obstacle,
    ))
}
