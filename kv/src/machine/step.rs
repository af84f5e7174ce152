//! Carries out the [steps](kv_client::step) of clients.

use super::KvMachine;
use super::reply::Reply;
use super::write::check_shard;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response};
use kv_client::slot;
use kv_client::step::{Batch, Obstacle, Step, Stepped, Written};
use raft::LogPosition;
use raft::session::Seq;
use raft::store::{Rows, StoreError};
use world::{Event, observe};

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
        for Batch(ops) in writes {
            let total = self.total_shards();
            let first = ops.iter().flat_map(Op::key_list).next();
            let shard = first.map_or(home, |key| slot::shard(key, total));
            let here = self.shards.get(&shard).filter(|here| here.row.accepts());
            let Some(here) = here.filter(|_| check_shard(ops, shard, total).is_ok()) else {
                world::mark!("step: one of its shards is elsewhere");
                return Ok(Stepped::Ran(written, Some(Obstacle::Split)));
            };
            let (incarnation, index) = (here.row.incarnation, at.index);
            if let Some(reason) = self.lacks_space_for(rows, ops) {
                written.push(Err(reason));
                continue;
            }
            written.push(Ok(self.run(rows, self.time_in(shard, at), shard, ops)?));
            let shard = shard.into();
            observe(
                self.site,
                Event::Execute {
                    shard,
                    incarnation,
                    index,
                },
            );
        }
        Ok(Stepped::Ran(written, None))
    }
}

/// What a session keeps of a response that is too long for it.
fn shortened(response: &Response) -> Response {
    let Response::Stepped(Stepped::Ran(written, obstacle)) = response else {
        return response.clone();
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
