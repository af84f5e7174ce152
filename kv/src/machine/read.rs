//! Answers to queries. Each answer comes from one state of the rows.

use super::keys::{DATES, DEADLINES};
use super::keyspace::{Failure, View};
use super::ledger::Ledger;
use super::query::{
    Answer, Arrival, Departure, PENDING_WORK_ENTRIES, Page, PendingWork, PullReply, Query,
};
use super::state::{Cursor, ShardRow};
use super::{KvMachine, Shard, chunk, keys, level_1, value};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use kv_client::api::{Response, ShardState, ShardStatus};
use kv_client::slot;
use kv_redis::{Keyspace, Kind, Reply};
use raft::store::{Rows, StoreError};
use world::{Event, observe};

/// The response to reads whose replies may have `limit` bytes together.
fn within(replies: Vec<Reply>, limit: u64) -> Response {
    let bytes = replies.iter().map(Reply::size).sum::<usize>() as u64;
    match bytes <= limit {
        true => Response::Replies(replies),
        false => Response::Long(bytes),
    }
}

/// The response to a native Get, from the replies to `TYPE` and `GET`.
fn only_string(mut replies: Vec<Reply>) -> Response {
    match (replies.pop(), replies.pop()) {
        (Some(Reply::Bulk(value)), _) => Response::Value(Some(value)),
        (_, Some(Reply::Simple(kind))) => {
            match Kind::named(kind.as_bytes()).map(Kind::expect_string) {
                Some(Err(reason)) => Response::Invalid(reason),
                _ => Response::Value(None),
            }
        }
        _ => Response::Value(None),
    }
}

impl KvMachine {
    pub(super) fn answer(
        &self,
        rows: &Rows,
        now_ms: u64,
        query: &Query,
    ) -> Result<Answer, StoreError> {
        if self.is_at_level_1()
            && let Some(refusal) = level_1::refusal(query)
        {
            return Ok(refusal);
        }
        Ok(match *query {
            Query::Converted => Answer::Size(level_1::converted(rows)?),
            Query::Get { shard, ref key } => {
                let get = [
                    kv_redis::Read::Type(key.clone()),
                    kv_redis::Read::Get(key.clone()),
                ];
                self.read_keys(rows, now_ms, shard, (&get, u64::MAX), only_string)?
            }
            Query::Read {
                shard,
                ref reads,
                limit,
            } => self.read_keys(rows, now_ms, shard, (reads, limit), |replies| {
                within(replies, limit)
            })?,
            Query::Gets { ref keys, limit } => {
                let get = |(shard, key): &(ShardId, Bytes)| {
                    let get = [kv_redis::Read::Get(key.clone())];
                    let respond = |replies| within(replies, limit);
                    match self.read_keys(rows, now_ms, *shard, (&get, limit), respond) {
                        Err(error) if error.is_cold() => Ok(None),
                        answer => answer.map(Some),
                    }
                };
                Answer::Each(keys.iter().map(get).collect::<Result<_, _>>()?)
            }
            Query::Scan { shard, from, count } => {
                Answer::Response(self.scan(rows, now_ms, shard, from, count, Default::default())?)
            }
            Query::Sift(shard, from, count, sieve) => {
                Answer::Response(self.scan(rows, now_ms, shard, from, count, sieve)?)
            }
            Query::Pages(shard, ref asked) => {
                Answer::Response(self.fetch_pages(rows, shard, asked)?)
            }
            Query::Presence(shard, ref key) => Answer::Response(self.presence(rows, shard, key)?),
            Query::Deadline => Answer::Deadline(self.next_deadline(rows, DEADLINES)?),
            Query::Date => Answer::Deadline(self.next_deadline(rows, DATES)?),
            Query::Sizes { shard } => Answer::Response(self.sizes(rows, shard)?),
            Query::PendingWork => Answer::PendingWork(self.pending_work()),
            Query::Backups => Answer::Backups(self.backups.history),
            Query::Page => Answer::Page(self.page()),
            Query::Pull {
                shard,
                num,
                ref from,
                by,
                level,
            } => Answer::Pull(self.pull(rows, shard, num, from, by, level)?),
            Query::Copy {
                shard,
                num,
                ref from,
                by,
            } => Answer::Pull(match self.asked_for(shard, num, by) {
                Ok(row) => self.send(rows, now_ms, shard, row, from)?,
                Err(refusal) => refusal,
            }),
            Query::Arrivals => Answer::Arrivals(self.arrivals(now_ms)),
            Query::Installed { ref shards, num } => {
                let mut shards = shards.clone();
                shards.retain(|shard| self.installed(*shard, num));
                Answer::Shards(shards)
            }
            Query::Leaving {
                ref shards,
                num,
                to,
            } => {
                let mut shards = shards.clone();
                shards.retain(|shard| self.leaving_to(*shard, num, to).is_some());
                Answer::Shards(shards)
            }
            Query::Size { shard } => Answer::Size(self.row_bytes(rows, shard)),
            Query::Usage => Answer::Usage(self.space.usage(rows)),
            Query::Look {
                shard,
                holder,
                ref claim,
                room,
            } => self.look_at(rows, (shard, now_ms), holder, claim, room)?,
            Query::Record(id) => Answer::Response(self.has_record(id)),
            Query::Chores(log_ms) => Answer::Chores(self.chores(log_ms)),
            Query::Backlog(log_ms) => Answer::Backlog(self.backlog(log_ms.unwrap_or(now_ms))),
            Query::Feed(ref errand) => Answer::Response(self.read_feeds(rows, errand)?),
            Query::Feeds(log_ms) => Answer::Feeds(self.summary(log_ms)),
            Query::Parts(id) => Answer::Parts(self.parts(id)),
            Query::Unlocked(ref query) => match self.locked_for(query) {
                keys if keys.is_empty() => self.answer(rows, now_ms, query)?,
                keys => Answer::Locked(keys),
            },
        })
    }

    /// The locked keys in the served shards that a scan or a count looks at.
    fn locked_for(&self, query: &Query) -> Vec<Bytes> {
        let shards = match *query {
            Query::Scan { shard, .. } | Query::Sift(shard, ..) => shard..=shard,
            _ => 0..=ShardId::MAX,
        };
        let shards = self.txns.range(shards).map(|(shard, _)| *shard);
        let served = shards.filter(|shard| self.shards[shard].row.accepts());
        served
            .flat_map(|shard| self.locked(shard))
            .cloned()
            .collect()
    }

    /// Length of the value that a query asks for, bytes. 0 for queries that do not ask for one.
    pub(super) fn value_bytes(&self, rows: &Rows, query: &Query) -> Result<usize, StoreError> {
        let Query::Get { shard, ref key } = *query else {
            return Ok(0);
        };
        let Some(here) = self.shards.get(&shard).filter(|_| !self.is_at_level_1()) else {
            return Ok(0);
        };
        let row = rows.get(&keys::data(shard, here.row.generation(), key))?;
        let head = row.map(|row| value::head(rows, &row)).transpose()?;
        Ok(head.map_or(0, |head| head.value.len()))
    }

    /// The shard, if it is served here in the same state that is read.
    pub(super) fn served_for_read(&self, shard: ShardId) -> Result<&Shard, Response> {
        if let Some(refusal) = self.refusal(shard) {
            return Err(refusal);
        }
        let here = self.shards.get(&shard).ok_or(Response::Busy)?;
        let event = Event::Read {
            shard: u64::from(shard),
            config: self.meta.config,
            incarnation: here.row.incarnation,
        };
        observe(self.site, event);
        Ok(here)
    }

    /// Executes reads on one state. `respond` makes the response from their replies. A single
    /// value of more than `limit` bytes is not read.
    fn read_keys(
        &self,
        rows: &Rows,
        now_ms: u64,
        shard: ShardId,
        (reads, limit): (&[kv_redis::Read], u64),
        respond: impl FnOnce(Vec<Reply>) -> Response,
    ) -> Result<Answer, StoreError> {
        let refused = |response| Ok(Answer::Timed(None, response));
        let here = match self.served_for_read(shard) {
            Ok(here) => here,
            Err(refusal) => return refused(refusal),
        };
        for key in reads.iter().flat_map(kv_redis::Read::key_list) {
            let of = slot::shard(key, self.total_shards());
            if of != shard {
                let reason = format!("a key of shard {of} in a read from shard {shard}");
                return refused(Response::Invalid(reason));
            }
        }
        let keys = || reads.iter().flat_map(kv_redis::Read::key_list);
        if self.is_locked(shard, keys()) {
            return Ok(Answer::Locked(keys().cloned().collect()));
        }
        let now_ms = here.row.time(now_ms);
        let target = self.target(shard, here, now_ms, here.counters.more.created);
        let mut view = View::of(rows, target);
        if let [kv_redis::Read::Get(key)] = reads {
            match view.stat(key) {
                Ok(Some(stat)) if stat.len as u64 > limit => {
                    let bytes = Reply::Null.size() + stat.len;
                    return refused(Response::Long(bytes as u64));
                }
                Err(Failure::Store(error)) => return Err(error),
                _ => {}
            }
        }
        let mut replies = Vec::with_capacity(reads.len());
        for read in reads {
            match read.execute(&mut view) {
                Ok(reply) => replies.push(reply),
                Err(Failure::TooLarge(reason)) => return refused(Response::Invalid(reason)),
                Err(Failure::Store(error)) => return Err(error),
            }
        }
        if let Some(deadline) = view.deadline() {
            let event = Event::Deadline {
                at: deadline.log_ms,
                time: now_ms,
            };
            observe(self.site, event);
        }
        let deadline = view.deadline().map(|at| here.row.log_deadline(at));
        Ok(Answer::Timed(deadline, respond(replies)))
    }

    /// Whether all migrations for the present configuration are complete: no shard is still to be
    /// fetched, and every shard that was handed off is committed by its new owner. Held shards do
    /// not count, because no group waits for them.
    pub(super) fn settled(&self) -> bool {
        self.moving.is_empty()
    }

    fn pending_work(&self) -> PendingWork {
        let row = |shard| self.shards.get(&shard).map(|here| &here.row);
        let arriving = self.moving.first(true).filter_map(|(shard, from)| {
            let ShardRow { cursor, rounds, .. } = row(shard)?;
            Some(Arrival {
                shard,
                from,
                cursor: cursor.clone(),
                attempt: rounds.attempt,
                round: rounds.round,
            })
        });
        let leaving = self.moving.first(false).filter_map(|(shard, to)| {
            let frozen = row(shard)?.frozen;
            Some(Departure { shard, to, frozen })
        });
        PendingWork {
            uid: self.meta.uid,
            config: self.meta.config,
            arriving: arriving.collect(),
            leaving: leaving.collect(),
            settled: self.settled(),
            holds: !self.shards.is_empty(),
            dead: self
                .dead
                .keys()
                .take(PENDING_WORK_ENTRIES)
                .copied()
                .collect(),
        }
    }

    fn page(&self) -> Page {
        let shards = self.shards.iter().map(|(shard, here)| ShardStatus {
            shard: *shard,
            state: here.row.state,
            incarnation: here.row.incarnation,
            frozen: here.row.frozen,
            peer: here.row.peer,
            keys: here.counters.keys,
            bytes: here.counters.bytes,
        });
        Page {
            uid: self.meta.uid,
            config: self.meta.config,
            shards: shards.collect(),
            sweeping: self.dead.values().map(|dead| dead.bytes).sum(),
            dead: self.dead.len() as u64,
        }
    }

    /// Whether a shard that moved here in configuration `num` is installed. It is if the group has
    /// entered a later configuration. Once true, this stays true.
    fn installed(&self, shard: ShardId, num: ConfigNum) -> bool {
        if self.meta.config != num {
            return self.meta.config > num;
        }
        self.shards
            .get(&shard)
            .is_some_and(|here| here.row.state == ShardState::Serving)
    }

    /// The row of a shard, if it is leaving to this group in this configuration.
    pub(super) fn leaving_to(
        &self,
        shard: ShardId,
        num: ConfigNum,
        to: (GroupId, u128),
    ) -> Option<&ShardRow> {
        let row = &self.shards.get(&shard)?.row;
        let same_peer = row.peer == Some(to.0) && row.peer_uid == Some(to.1);
        (self.meta.config == num && row.state == ShardState::Leaving && same_peer).then_some(row)
    }

    /// The row of a shard that this group may copy in this configuration, or why it may not.
    fn asked_for(
        &self,
        shard: ShardId,
        num: ConfigNum,
        by: (GroupId, u128),
    ) -> Result<&ShardRow, PullReply> {
        if self.meta.config < num {
            return Err(PullReply::NotYet);
        }
        let leaving = self
            .shards
            .get(&shard)
            .filter(|h| h.row.state == ShardState::Leaving);
        if self.meta.config > num || leaving.is_none() {
            return Err(PullReply::Gone);
        }
        self.leaving_to(shard, num, by).ok_or(PullReply::Foreign)
    }

    /// Reads rows for the new owner of a shard. Only a frozen copy is read: it does not change.
    fn pull(
        &self,
        rows: &Rows,
        shard: ShardId,
        num: ConfigNum,
        from: &Cursor,
        by: (GroupId, u128),
        level: u32,
    ) -> Result<PullReply, StoreError> {
        let row = match self.asked_for(shard, num, by) {
            Ok(row) => row,
            Err(refusal) => return Ok(refusal),
        };
        // Only rounds carry transactions, collections and databases.
        if self.txns.contains_key(&shard) || Ledger(shard, row.incarnation).is_open(rows)? {
            return Ok(PullReply::NotYet);
        }
        if !row.frozen {
            return Ok(PullReply::Freeze);
        }
        chunk::export(rows, shard, row, from, self.chunk_bytes, level).map(PullReply::Chunk)
    }
}
