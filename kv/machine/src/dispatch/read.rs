//! Hands each query to its feature. Each answer comes from one state of the rows.

use super::level_1;
use super::machine::KvMachine;
use crate::features::keys::listing;
use crate::features::keys::reading::{self, only_string, within};
use crate::features::level_1::convert;
use crate::features::moves::answers;
use crate::features::transactions::values::Audiences;
use crate::formats::keys::{DATES, DEADLINES};
use crate::formats::query::{Answer, Page, Query};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_wire::api::{Response, ScanFilter, ShardStatus};
use raft::store::{Rows, StoreError};

impl KvMachine {
    pub(super) fn answer(
        &self,
        rows: &Rows,
        now_ms: u64,
        query: &Query,
    ) -> Result<Answer, StoreError> {
        if self.shards.is_at_level_1()
            && let Some(refusal) = level_1::refusal(query)
        {
            return Ok(refusal);
        }
        let scan = |shard, from, count, filter| {
            let locked_at = |key: &[u8]| self.txns.locked_at(shard, key);
            self.keys
                .scan(
                    &self.shards,
                    rows,
                    now_ms,
                    locked_at,
                    shard,
                    from,
                    count,
                    filter,
                )
                .map(Answer::Response)
        };
        let locked = |shard| self.txns.locked(shard);
        Ok(match *query {
            Query::Converted => Answer::Size(convert::converted(rows)?),
            Query::Get { shard, ref key } => {
                let get = [
                    kv_redis::Read::Type(key.clone()),
                    kv_redis::Read::Get(key.clone()),
                ];
                self.read_free(rows, now_ms, shard, &get, u64::MAX, only_string)?
            }
            Query::Read {
                shard,
                ref reads,
                limit,
            } => self.read_free(rows, now_ms, shard, reads, limit, |replies| {
                within(replies, limit)
            })?,
            Query::Each(ref asked) => Answer::Each(self.answer_some(rows, now_ms, asked, None)?),
            Query::Index(ref index_query) => self.answer_index_query(rows, now_ms, index_query)?,
            Query::AwaitedKeys(ref keys) => {
                let state_of = |key: &Bytes| reading::awaited_key_state(&self.shards, rows, key);
                Answer::AwaitedKeys(keys.iter().map(state_of).collect::<Result<_, _>>()?)
            }
            Query::Scan { shard, from, count } => scan(shard, from, count, ScanFilter::default())?,
            Query::ScanFiltered(shard, from, count, filter) => scan(shard, from, count, filter)?,
            Query::Pages(shard, ref asked) => {
                Answer::Response(reading::fetch_pages(&self.shards, rows, shard, asked)?)
            }
            Query::Blocks(shard, ref asked) => {
                Answer::Response(reading::fetch_blocks(&self.shards, rows, shard, asked)?)
            }
            Query::Weigh => Answer::Size(self.keys.weigh(&self.shards, &self.feeds, rows)?.into()),
            Query::Victims(ref chosen) => Answer::Chosen(
                self.keys
                    .choose(&self.shards, &self.feeds, rows, now_ms, chosen)?
                    .into(),
            ),
            Query::Unlisted => Answer::Shards(self.keys.with_unlisted(&self.shards, rows)?),
            Query::Presence(shard, ref key) => {
                Answer::Response(reading::presence(&self.shards, rows, shard, key)?)
            }
            Query::Deadline => {
                Answer::Deadline(
                    self.keys
                        .next_deadline(&self.shards, rows, DEADLINES, locked)?,
                )
            }
            Query::Date => {
                Answer::Deadline(self.keys.next_deadline(&self.shards, rows, DATES, locked)?)
            }
            Query::Sizes { shard } => {
                Answer::Response(self.keys.sizes(&self.shards, rows, shard)?)
            }
            Query::PendingWork => {
                Answer::PendingWork(self.moves.pending_work(&self.shards, &self.tombstones))
            }
            Query::Archive => Answer::Archive(self.backups.archiving()),
            Query::Backups => Answer::Backups(self.backups.history()),
            Query::Page => Answer::Page(self.page()),
            Query::Pull {
                shard,
                num,
                ref from,
                by,
                level,
            } => Answer::Pull(self.moves.pull(
                &self.shards,
                &self.txns,
                rows,
                shard,
                num,
                from,
                by,
                level,
            )?),
            Query::Copy {
                shard,
                num,
                ref from,
                by,
                level,
            } => Answer::Pull(match answers::asked_for(&self.shards, shard, num, by) {
                Ok(row) => self
                    .moves
                    .send(&self.shards, rows, now_ms, shard, row, from, level)?,
                Err(refusal) => refusal,
            }),
            Query::Arrivals => Answer::Arrivals(answers::arrivals(&self.shards, now_ms)),
            Query::Installed { ref shards, num } => {
                let mut shards = shards.clone();
                shards.retain(|shard| answers::installed(&self.shards, *shard, num));
                Answer::Shards(shards)
            }
            Query::Leaving {
                ref shards,
                num,
                to,
            } => {
                let mut shards = shards.clone();
                shards.retain(|shard| answers::leaving_to(&self.shards, *shard, num, to).is_some());
                Answer::Shards(shards)
            }
            Query::Size { shard } => Answer::Size(self.shards.row_bytes(rows, shard)),
            Query::RowBytes => {
                let size =
                    |(shard, _): (&ShardId, _)| (*shard, self.shards.row_bytes(rows, *shard));
                Answer::RowBytes(self.shards.all_served().map(size).collect())
            }
            Query::Largest(shard, from) => {
                Answer::Largest(listing::largest(&self.shards, rows, now_ms, shard, from)?)
            }
            Query::Usage => Answer::Usage(self.space.usage(rows)),
            Query::ReadKeys {
                shard,
                holder,
                ref claim,
                room,
            } => {
                self.keys.note_reads(claim.keys.keys());
                self.txns.answer_shard_read(
                    &self.shards,
                    Audiences::new(&self.feeds, &self.keys.returns, shard),
                    rows,
                    shard,
                    now_ms,
                    holder,
                    claim,
                    room,
                )?
            }
            Query::Record(id) => Answer::Response(self.txns.has_record(&self.shards, id)),
            Query::Chores(log_ms) => Answer::Chores(self.txns.chores(&self.shards, log_ms)),
            Query::Backlog(log_ms) => {
                Answer::Backlog(self.txns.backlog(&self.shards, log_ms.unwrap_or(now_ms)))
            }
            Query::Feed(ref request) => {
                // After a start or a move, a full database would seem empty until the next step.
                if matches!(request.call, kv_wire::feed::Call::Limit(_)) {
                    self.keys.weigh(&self.shards, &self.feeds, rows)?;
                }
                let size = |shard, database| self.keys.weight(shard, database);
                Answer::Response(self.feeds.read_feeds(&self.shards, rows, request, size)?)
            }
            Query::Feeds(log_ms) => {
                Answer::Feeds(self.feeds.summary(&self.shards, &self.space, log_ms))
            }
            Query::At(log_ms, ref query) => self.answer(rows, now_ms.max(log_ms), query)?,
            Query::Remains(id) => Answer::Remains(self.txns.remains(&self.shards, id)),
            Query::Parts(id) => Answer::Parts(self.txns.parts(id)),
            Query::Unlocked(ref query) => match self.txns.locked_for(&self.shards, query) {
                keys if keys.is_empty() => self.answer(rows, now_ms, query)?,
                keys => Answer::Locked(keys),
            },
        })
    }

    /// Executes reads on one state, unless one of their keys is locked.
    pub(super) fn read_free(
        &self,
        rows: &Rows,
        now_ms: u64,
        shard: ShardId,
        reads: &[kv_redis::Read],
        limit: u64,
        respond: impl FnOnce(Vec<Reply>) -> Response,
    ) -> Result<Answer, StoreError> {
        let (shards, locked) = (&self.shards, self.txns.locked(shard));
        (self.keys).read_keys(shards, rows, shard, now_ms, locked, reads, limit, respond)
    }

    fn page(&self) -> Page {
        let shards = self.shards.iter().map(|(shard, here)| ShardStatus {
            shard: *shard,
            state: here.state,
            incarnation: here.incarnation,
            frozen: here.frozen,
            peer: here.peer,
            keys: self.keys.counters(*shard).keys,
            bytes: self.keys.counters(*shard).bytes,
        });
        Page {
            uid: self.shards.uid(),
            config: self.shards.config(),
            shards: shards.collect(),
            sweeping: self.tombstones.bytes(),
            dead: self.tombstones.prefixes().len() as u64,
        }
    }
}
