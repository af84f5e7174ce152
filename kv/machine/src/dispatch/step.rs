//! Carries out the [steps](kv_client::step) of clients.

use super::machine::KvMachine;
use crate::features::keys::write::{Allowance, check_shard};
use crate::features::transactions::across;
use crate::formats::reply::Reply;
use crate::formats::row::encoded_len;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response};
use kv_client::execute::is_heavy;
use kv_client::slot;
use kv_client::step::{Batch, Obstacle, Step, Stepped, Written};
use kv_client::txn::{Look, claims};
use raft::LogPosition;
use raft::session::{MAX_REPLY, Seq};
use raft::store::{Rows, StoreError};

/// Most bytes of the response to a run besides its results.
const FRAME: usize = 32;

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
            Step::Run(writes) => self.run_each(rows, at, home, writes)?,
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
            Step::Commit(id, parts) | Step::Overdraw(id, parts) => self.txns.commit_txn(
                &self.shards,
                &mut self.keys,
                &mut self.feeds,
                (&self.space, matches!(step, Step::Commit(..))),
                rows,
                (home, *id, parts),
            )?,
            Step::Yield => Stepped::Stopped(Obstacle::Locked(home)),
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

    fn run_each(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        home: ShardId,
        writes: &[Batch],
    ) -> Result<Stepped, StoreError> {
        let mut written = Vec::with_capacity(writes.len());
        // What is popped must not be forgotten, be it for a neighbour's long reply.
        let keeps_all = writes
            .iter()
            .flat_map(|write| &write.0)
            .any(|op| op.words().is_some());
        let allowance = &mut Allowance {
            work: 0,
            room: keeps_all.then_some(MAX_REPLY - FRAME),
        };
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
                return Ok(Stepped::Ran(written, obstacle));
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
                return Ok(Stepped::Ran(written, Some(Obstacle::Heavy)));
            }
            allowance.room = room.flatten();
            written.push(result);
        }
        Ok(Stepped::Ran(written, None))
    }
}

/// What a session keeps of a response that is too long for it.
fn shortened(response: &Response) -> Response {
    let (written, obstacle) = match response {
        Response::Stepped(Stepped::Ran(written, obstacle)) => (written, obstacle),
        Response::Stepped(Stepped::Granted(id, _)) => {
            return Response::Stepped(Stepped::Granted(*id, Look::default()));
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
