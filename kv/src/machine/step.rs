//! Carries out the [steps](kv_client::step) of clients.

use super::KvMachine;
use super::reply::Reply;
use super::write::{Allowance, check_shard, encoded_len};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response};
use kv_client::execute::is_heavy;
use kv_client::slot;
use kv_client::step::{Batch, Obstacle, Step, Stepped, Written};
use kv_client::txn::{Look, claims};
use raft::LogPosition;
use raft::session::{MAX_REPLY, Seq};
use raft::store::{Rows, StoreError};
use world::{Event, observe};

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
        if let Some(refusal) = self.refusal(home) {
            return Ok(refusal.into());
        }
        if let Err(reason) = step.check() {
            return Ok(Response::Invalid(reason).into());
        }
        let at_home = self.time_in(home, at);
        if let Some(seq) = seq
            && let Some(instead) = self.judge_number(rows, at_home, home, seq)?
        {
            return Ok(instead);
        }
        let response = Response::Stepped(match step {
            Step::Nothing => Stepped::Nothing,
            Step::Run(writes) => self.run_each(rows, at, home, writes)?,
            Step::Begin(secret, claim) => self.begin_txn(rows, at, (home, *secret), claim)?,
            Step::Lock(id, claim) => self.lock_keys(rows, at, (home, *id), claim)?,
            Step::Widen(id, claim) => self.take_locks(rows, at, (home, *id), claim)?,
            Step::Commit(id, parts) => self.commit_txn(rows, (home, *id), parts)?,
            Step::Yield => Stepped::Stopped(Obstacle::Locked(home)),
        });
        match seq {
            Some(seq) => self.store_reply(rows, at_home, (home, seq), response, shortened),
            None => Ok(response.into()),
        }
    }

    /// A position of the log in the time of a copy that is here.
    fn time_in(&self, shard: ShardId, at: LogPosition) -> LogPosition {
        let time_ms = self.shards[&shard].row.time(at.time_ms);
        LogPosition { time_ms, ..at }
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
            let total = self.total_shards();
            let first = ops.iter().flat_map(Op::key_list).next();
            let shard = first.map_or(home, |key| slot::shard(key, total));
            let across = check_shard(ops, shard, total)
                .is_err()
                .then(|| claims(ops, total));
            let obstacle = match &across {
                None => self.obstacle(shard, ops.iter().flat_map(Op::key_list)),
                Some(claims) => claims
                    .iter()
                    .find_map(|(shard, claim)| self.obstacle(*shard, claim.keys.keys())),
            };
            if obstacle.is_some() {
                return Ok(Stepped::Ran(written, obstacle));
            }
            let result = match (self.lacks_space_for(rows, ops), across) {
                (Some(reason), _) => Err(reason),
                (None, Some(claims)) => Ok(self.run_across(rows, at, &claims, ops, allowance)?),
                (None, None) => {
                    self.observe_execute(at, shard);
                    Ok(self.run(rows, self.time_in(shard, at), shard, ops, allowance)?)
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

    /// What keeps a write from these keys of a shard.
    fn obstacle<'a>(
        &self,
        shard: ShardId,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Obstacle> {
        if !self
            .shards
            .get(&shard)
            .is_some_and(|here| here.row.accepts())
        {
            world::mark!("step: one of its shards is elsewhere");
            return Some(Obstacle::Split);
        }
        self.is_locked(shard, keys)
            .then_some(Obstacle::Locked(shard))
    }

    /// Reports to the simulation that a shard is written.
    pub(super) fn observe_execute(&self, at: LogPosition, shard: ShardId) {
        let event = Event::Execute {
            shard: shard.into(),
            incarnation: self.shards[&shard].row.incarnation,
            index: at.index,
        };
        observe(self.site, event);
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
