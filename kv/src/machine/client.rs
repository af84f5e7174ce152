//! Commands of clients: they open and close sessions, and execute operations with and without one.
//!
//! Each command first checks whether the shard is served here, at this position of the log.

use super::command::Command;
use super::feed::Report;
use super::keyspace::Target;
use super::reply::Reply;
use super::state::{Counters, Row};
use super::write::{self, Allowance, Executed};
use super::{KvMachine, Shard, keys, level_1};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{Op, Outcome, Response, ShardState, check_write};
use kv_client::feed::Topic;
use raft::LogPosition;
use raft::session::{MAX_REPLY, Refusal, Seq, Table, Verdict};
use raft::store::{Rows, StoreError};
use world::codec::encode;
use world::{Event, Site, observe};

/// A write drops expired sessions of its shard if its log index is a multiple of this.
const EXPIRE_EVERY: u64 = 256;
/// Most expired sessions that one command drops.
const EXPIRE_MAX: usize = 8;

/// Reports to the simulation that a session has expired.
fn observe_expired(site: Site, at: LogPosition, shard: ShardId, session: u64) {
    let event = Event::Expired {
        shard: shard.into(),
        session,
        index: at.index,
    };
    observe(site, event);
}

/// Reports the sessions that the last call to `table` dropped.
fn observe_dropped(site: Site, at: LogPosition, shard: ShardId, table: &Table) {
    for session in table.dropped() {
        observe_expired(site, at, shard, *session);
    }
}

impl KvMachine {
    /// Executes operations on a shard that is served here.
    pub(super) fn run(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Vec<Outcome>, StoreError> {
        if self.is_at_level_1() {
            return level_1::execute(rows, shard, self.served(shard), ops);
        }
        let here = &self.shards[&shard];
        if here.row.state == ShardState::Leaving {
            world::mark!("shard: written while it leaves, before the freeze");
        }
        if write::is_flush(ops) {
            return Ok(vec![Outcome::Reply(
                self.flush_for(rows, at, shard, &ops[0])?,
            )]);
        }
        let target = self.target(shard, here, at.time_ms, here.row.change(at.index));
        self.changing(rows, target, |rows, counters, report| {
            let Executed { outcomes, expires } =
                write::execute(rows, target, counters, report, ops, allowance)?;
            Ok((outcomes, expires))
        })
    }

    /// The keys that a write to a served shard has to wait for, if one of them is locked.
    pub(super) fn awaited(&self, shard: ShardId, ops: &[Op]) -> Option<Vec<Bytes>> {
        if self.locked(shard).len() == 0 || !self.shards[&shard].row.accepts() {
            return None;
        }
        if write::is_flush(ops) {
            return Some(self.locked(shard).cloned().collect());
        }
        let keys = || ops.iter().flat_map(Op::key_list);
        self.is_locked(shard, keys())
            .then(|| keys().cloned().collect())
    }

    /// Changes keys of a served shard, stores its new size, and feeds its subscriptions. `change`
    /// also returns whether a key expires earlier than before.
    pub(super) fn changing<T>(
        &mut self,
        rows: &mut Rows,
        Target { shard, now, .. }: Target,
        change: impl FnOnce(&mut Rows, &mut Counters, &mut Report) -> Result<(T, bool), StoreError>,
    ) -> Result<T, StoreError> {
        let here = self.shards.get_mut(&shard).expect("ownership was judged");
        let (before, mut report) = (here.counters, self.feeds.report(shard));
        let (changed, expires) = change(rows, &mut here.counters, &mut report)?;
        *here.may_expire.get_mut() |= expires;
        if here.counters != before {
            rows.put_hot(&keys::counters(shard), &here.counters.to_row())?;
        }
        if expires {
            self.wakeup.expires();
        }
        for key in report.collections {
            self.wakeup.waits().ring(&Topic::Key(key));
        }
        self.announce(rows, (shard, now.log_ms), report.entries)?;
        Ok(changed)
    }

    pub(super) fn open(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal);
        }
        let Some(here) = self.shards.get_mut(&shard) else {
            return Ok(Response::Busy);
        };
        here.table.expire(rows, at, EXPIRE_MAX)?;
        observe_dropped(self.site, at, shard, &here.table);
        let opened = here.table.open(rows, at)?;
        observe_dropped(self.site, at, shard, &here.table);
        Ok(match opened {
            Ok(session) => {
                let event = Event::Open {
                    shard: shard.into(),
                    session,
                    index: at.index,
                };
                observe(self.site, event);
                Response::Session(session)
            }
            Err(refusal) => Response::Refused(refusal),
        })
    }

    pub(super) fn close(
        &mut self,
        rows: &mut Rows,
        shard: ShardId,
        session: u64,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal);
        }
        if let Some(here) = self.shards.get_mut(&shard) {
            here.table.close(rows, session)?;
        }
        Ok(Response::Closed)
    }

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
        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal.into());
        }
        if let Err(reason) = self.check(shard, ops) {
            return Ok(Response::Invalid(reason).into());
        }
        if let Some(instead) = self.judge_number(rows, at, shard, seq)? {
            return Ok(instead);
        }
        if let Some(reason) = self.lacks_space_for(rows, ops) {
            return Ok(Response::Full(reason).into());
        }
        if let Some(keys) = self.awaited(shard, ops) {
            let ops = ops.to_vec();
            return Ok(Reply::Locked(
                Command::Write { shard, seq, ops }.into(),
                keys,
            ));
        }
        let outcomes = self.run(rows, at, shard, ops, &mut Allowance::default())?;
        let forgotten = |_: &Response| Response::Written(vec![Outcome::Forgotten; ops.len()]);
        self.store_reply(
            rows,
            at,
            (shard, seq),
            Response::Written(outcomes),
            forgotten,
        )
    }

    /// The reply to a number that is not the next of its session. The shard is served here.
    pub(super) fn judge_number(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        seq: Seq,
    ) -> Result<Option<Reply>, StoreError> {
        let site = self.site;
        let here = self.served(shard);
        if at.index.is_multiple_of(EXPIRE_EVERY) {
            here.table.expire(rows, at, EXPIRE_MAX)?;
            observe_dropped(site, at, shard, &here.table);
        }
        let verdict = here.table.judge(rows, at, seq)?;
        observe_dropped(site, at, shard, &here.table);
        Ok(match verdict {
            Verdict::Repeat(stored) => Some(Reply::Stored(stored)),
            Verdict::Refused(refusal) => {
                if refusal == Refusal::SessionExpired {
                    observe_expired(site, at, shard, seq.session);
                }
                Some(Response::Refused(refusal).into())
            }
            Verdict::Execute => None,
        })
    }

    /// Uses up a number. `shortened` makes what the session keeps of a response that is too long.
    pub(super) fn store_reply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        (shard, seq): (ShardId, Seq),
        response: Response,
        shortened: impl FnOnce(&Response) -> Response,
    ) -> Result<Reply, StoreError> {
        let here = self.served(shard);
        let answer = encode(&response);
        if answer.len() <= MAX_REPLY {
            here.table.store(rows, at, seq, &answer)?;
        } else {
            here.table
                .store(rows, at, seq, &encode(&shortened(&response)))?;
        }
        self.observe_write(at, shard, seq);
        Ok(Reply::Written(response, answer))
    }

    /// Executes operations without a session, as often as the command is in the log.
    pub(super) fn execute(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        ops: &[Op],
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = self.refusal(shard) {
            return Ok(refusal);
        }
        if let Err(reason) = self.check(shard, ops) {
            return Ok(Response::Invalid(reason));
        }
        if let Some(reason) = self.lacks_space_for(rows, ops) {
            return Ok(Response::Full(reason));
        }
        let Some(incarnation) = self.shards.get(&shard).map(|here| here.row.incarnation) else {
            return Ok(Response::Busy);
        };
        let outcomes = self.run(rows, at, shard, ops, &mut Allowance::default())?;
        let event = Event::Execute {
            shard: u64::from(shard),
            incarnation,
            index: at.index,
        };
        observe(self.site, event);
        Ok(Response::Written(outcomes))
    }

    /// A shard that the command has found here.
    pub(super) fn served(&mut self, shard: ShardId) -> &mut Shard {
        self.shards.get_mut(&shard).expect("ownership was judged")
    }

    fn check(&self, shard: ShardId, ops: &[Op]) -> Result<(), String> {
        check_write(ops)?;
        write::check_shard(ops, shard, self.total_shards())
    }

    /// Reports an executed write to the simulation.
    fn observe_write(&self, at: LogPosition, shard: ShardId, seq: Seq) {
        let incarnation = self.shards.get(&shard).map_or(0, |s| s.row.incarnation);
        let event = Event::Serve {
            shard: u64::from(shard),
            config: self.meta.config,
            incarnation,
            index: at.index,
            session: seq.session,
            seq: seq.seq,
        };
        observe(self.site, event);
    }
}
