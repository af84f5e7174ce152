//! The sessions of clients, by which a write is executed exactly once. Each shard has its own.

use crate::features::shards::Shards;
use crate::formats::keys;
use crate::formats::reply::Reply;
use ctrler_client::config::ShardId;
use kv_wire::api::Response;
use kv_wire::step::StepReply;
use raft::LogPosition;
use raft::session::{EXPIRY_MS, MAX_REPLY, Refusal, Seq, Table, Verdict};
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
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

/// Drops some of the sessions that have been idle for too long while the group has served.
fn expire(
    shards: &Shards,
    rows: &mut Rows,
    at: LogPosition,
    shard: ShardId,
    table: &mut Table,
) -> Result<(), StoreError> {
    if shards.uptime(shards[shard].log_time(at.time_ms)) > EXPIRY_MS {
        table.expire(rows, at, EXPIRE_MAX)?;
        observe_dropped(shards.site(), at, shard, table);
    }
    Ok(())
}

/// Reports an executed write to the simulation.
fn observe_write(shards: &Shards, at: LogPosition, shard: ShardId, seq: Seq) {
    let incarnation = shards.get(shard).map_or(0, |s| s.incarnation);
    let event = Event::Serve {
        shard: u64::from(shard),
        config: shards.config(),
        incarnation,
        index: at.index,
        session: seq.session,
        seq: seq.seq,
    };
    observe(shards.site(), event);
}

/// The sessions of the shards that are served here. A table reads its rows when it is first used,
/// so none is older than the arrival of its shard.
#[derive(Default)]
pub(crate) struct Sessions {
    tables: BTreeMap<ShardId, Table>,
}

impl Sessions {
    /// The table of a shard that is served here.
    pub(crate) fn table(&mut self, shards: &Shards, shard: ShardId) -> &mut Table {
        let new = || Table::new(&keys::sessions(shard, shards[shard].incarnation));
        self.tables.entry(shard).or_insert_with(new)
    }

    /// Forgets the sessions of a copy that is given up.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        self.tables.remove(&shard);
    }

    pub(crate) fn open(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = shards.refusal(shard) {
            return Ok(refusal);
        }
        let table = self.table(shards, shard);
        expire(shards, rows, at, shard, table)?;
        let opened = table.open(rows, at)?;
        observe_dropped(shards.site(), at, shard, table);
        Ok(match opened {
            Ok(session) => {
                let event = Event::Open {
                    shard: shard.into(),
                    session,
                    index: at.index,
                };
                observe(shards.site(), event);
                Response::Session(session)
            }
            Err(refusal) => Response::Refused(refusal),
        })
    }

    pub(crate) fn close(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        session: u64,
    ) -> Result<Response, StoreError> {
        if let Some(refusal) = shards.refusal(shard) {
            return Ok(refusal);
        }
        self.table(shards, shard).close(rows, session)?;
        Ok(Response::Closed)
    }

    /// The reply to a number that is not the next of its session. The shard is served here.
    pub(crate) fn judge_number(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        seq: Seq,
    ) -> Result<Option<Reply>, StoreError> {
        let site = shards.site();
        let table = self.table(shards, shard);
        if at.index.is_multiple_of(EXPIRE_EVERY) {
            expire(shards, rows, at, shard, table)?;
        }
        let verdict = table.judge(rows, at, seq)?;
        observe_dropped(site, at, shard, table);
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
    pub(crate) fn store_reply(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        at: LogPosition,
        shard: ShardId,
        seq: Seq,
        response: Response,
        shortened: impl FnOnce(&Response) -> Response,
    ) -> Result<Reply, StoreError> {
        let table = self.table(shards, shard);
        // The shard reads of a grant are long, and can be repeated, so the session does not store
        // them.
        let is_grant = matches!(response, Response::StepReply(StepReply::GrantedAll(..)));
        let answer = (!is_grant).then(|| encode(&response));
        match &answer {
            Some(answer) if answer.len() <= MAX_REPLY => table.store(rows, at, seq, answer)?,
            _ => table.store(rows, at, seq, &encode(&shortened(&response)))?,
        }
        observe_write(shards, at, shard, seq);
        Ok(match answer {
            Some(answer) => Reply::Written(response, answer),
            None => response.into(),
        })
    }
}
