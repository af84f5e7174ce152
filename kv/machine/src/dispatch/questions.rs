//! Answers the [questions](kv_wire::question) of many connections in one query.

use super::machine::KvMachine;
use crate::features::keys::budget::MAX_KEYS;
use crate::features::keys::peeked::{Lookahead, Peeked};
use crate::features::keys::reading::{Timed, open};
use crate::features::transactions::values::Audiences;
use crate::formats::query::{Answer, Asked, Query};
use crate::formats::row::encoded_len;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level::GROUP_READS;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::{Response, ScanFilter, check_key};
use kv_wire::question::{Question, QuestionReply};
use kv_wire::slot;
use kv_wire::step::{Obstacle, StepReply};
use kv_wire::txn::check_keys;
use raft::store::{Rows, StoreError};
use std::ops::RangeInclusive;
use world::clock::{Duration, now};

/// A query takes no further question after this long: entries and ticks wait meanwhile.
const TURN: Duration = Duration::from_millis(5);

impl KvMachine {
    /// Answers the first questions, at least one. One that would hold up the others stays open.
    /// With `chosen`, it takes only so many, and those stay open for which that is false.
    pub(super) fn answer_some(
        &self,
        rows: &Rows,
        now_ms: u64,
        asked: &Asked,
        chosen: Option<&[bool]>,
    ) -> Result<Vec<Timed>, StoreError> {
        let (all, limit) = (&asked.questions.questions, asked.questions.limit);
        let questions = &all[..chosen.map_or(all.len(), <[bool]>::len)];
        let (began, mut bytes, mut programs) = (now(), 0, asked.programs.iter());
        let mut answers = Vec::with_capacity(questions.len());
        let all_keys = questions.iter().flat_map(Question::keys);
        let mut lookahead = Lookahead::new(&self.shards, rows, all_keys);
        for question in questions {
            let keys = lookahead.take(question.keys().count());
            let most = self.most_bytes(limit, keys.len());
            let answer = match question {
                _ if chosen.is_some_and(|chosen| !chosen[answers.len()]) => Ok(open()),
                Question::Read(shard, read) | Question::VersionedRead(shard, read) => {
                    let is_named = keys.first().is_some_and(|key| key.shard == Some(*shard));
                    if is_named && self.readable(keys).len() == keys.len() {
                        let versioned = matches!(question, Question::VersionedRead(..));
                        let shards = &self.shards;
                        (self.keys).answer_read(shards, rows, now_ms, read, keys, most, versioned)
                    } else {
                        Ok(open())
                    }
                }
                Question::Versions(_) => {
                    (self.keys).answer_versions(&self.shards, rows, now_ms, self.readable(keys))
                }
                Question::Probe(_, key) if check_key(key).is_err() => Ok(open()),
                Question::Probe(shard, key) => {
                    let exists = [Read::Exists(vec![key.clone()])];
                    let read =
                        self.read_free(rows, now_ms, *shard, &exists, limit, Response::Replies);
                    read.map(|answer| match answer {
                        Answer::Locked(_) => (None, QuestionReply::Reply(Reply::Integer(1))),
                        answer => timed(answer),
                    })
                }
                Question::ReadKeys(_, claim, _) if check_keys(claim.keys.keys()).is_err() => {
                    Ok(open())
                }
                Question::ReadKeys(shard, claim, room) => {
                    self.keys.note_reads(claim.keys.keys());
                    let audiences = Audiences::new(&self.feeds, &self.keys.returns, *shard);
                    let shard_read = self.txns.answer_shard_read(
                        &self.shards,
                        audiences,
                        rows,
                        *shard,
                        now_ms,
                        None,
                        claim,
                        *room,
                    );
                    shard_read.map(timed)
                }
                Question::Scan(shards, from, count, filter) => {
                    let found = self.scan_on(rows, now_ms, shards, *from, *count, *filter);
                    found.map(|answered| (None, answered))
                }
                Question::Programs(_) => match (programs.next(), asked.now) {
                    (Some(Some(programs)), Some(now)) => {
                        let (shards, feeds) = (&self.shards, &self.feeds);
                        let ran = self
                            .txns
                            .run_programs(shards, &self.keys, feeds, rows, now_ms, now, programs);
                        ran.map(|answered| (None, answered))
                    }
                    (Some(None), _) => Ok((None, QuestionReply::NoSource)),
                    _ => Ok((None, QuestionReply::Stopped(Obstacle::Heavy))),
                },
            };
            let mut answer = match answer {
                Err(error) if error.is_cold() && questions.len() > 1 => open(),
                answer => answer?,
            };
            match answer.1.reply().map(Reply::size) {
                Some(size) if size > most => answer.1 = QuestionReply::Long(size as u64),
                Some(size) => bytes += size,
                None => bytes += encoded_len(&answer.1),
            }
            answers.push(answer);
            let is_quick = matches!(
                question,
                Question::Read(_, Read::Get(_)) | Question::VersionedRead(_, Read::Get(_))
            );
            if bytes > Threshold::RunBytes.get() || !is_quick && began.elapsed() > TURN {
                break;
            }
        }
        Ok(answers)
    }

    /// Most bytes of the reply to a read of so many keys. It may have as many as single reads of
    /// them would, up to the size at which a query ends.
    fn most_bytes(&self, limit: u64, keys: usize) -> usize {
        let limit = limit as usize;
        match keys {
            // A probe has no such keys, and its reply is a number.
            0 => usize::MAX,
            2.. if self.shards.level() >= GROUP_READS => {
                let all = limit.saturating_mul(keys);
                all.min(Threshold::RunBytes.get()).max(limit)
            }
            _ => limit,
        }
    }

    /// The first keys of a question, up to one that is invalid, not served here or locked.
    fn readable<'a>(&self, keys: &'a [Peeked<'a>]) -> &'a [Peeked<'a>] {
        let is_readable = |Peeked { key, shard, .. }: &&Peeked<'_>| {
            shard.is_some_and(|shard| {
                check_key(key).is_ok()
                    && self.shards.served_for_read(shard).is_ok()
                    && !self.txns.locked(shard).has(key)
            })
        };
        &keys[..keys.iter().take(MAX_KEYS).take_while(is_readable).count()]
    }

    /// Scans one shard after the other, up to one that is elsewhere or has locks.
    fn scan_on(
        &self,
        rows: &Rows,
        now_ms: u64,
        shards: &RangeInclusive<ShardId>,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<QuestionReply, StoreError> {
        let (began, total, mut all) = (now(), self.shards.total(), Vec::new());
        let mut bytes = 0;
        for shard in shards.clone().take_while(|shard| *shard < total) {
            let from = from.max(u64::from(slot::slots(shard, total).0) << 32);
            let (left, is_first) = (
                count.saturating_sub(all.len() as u32),
                shard == *shards.start(),
            );
            let is_enough =
                left == 0 || bytes > Threshold::RunBytes.get() || began.elapsed() > TURN;
            let query = Query::ScanFiltered(shard, from, left, filter);
            let is_free =
                self.shards.serves(shard) && self.txns.locked_for(&self.shards, &query).is_empty();
            let answer =
                (is_free && (is_first || !is_enough)).then(|| self.answer(rows, now_ms, &query));
            let Some(Answer::Response(Response::Keys { keys, next })) = answer.transpose()? else {
                return Ok(match is_first {
                    true => QuestionReply::AskAlone,
                    false => QuestionReply::Keys(all, Some(from)),
                });
            };
            if !is_first {
                world::mark!("scan: one query reads several shards");
            }
            bytes += keys.iter().map(Bytes::len).sum::<usize>();
            all.extend(keys);
            if next.is_some() || shard == *shards.end() {
                return Ok(QuestionReply::Keys(all, next));
            }
        }
        Ok(QuestionReply::AskAlone)
    }
}

/// What the answer to a single read says.
fn timed(answer: Answer) -> Timed {
    match answer {
        Answer::Timed(deadline, Response::Replies(mut replies)) => (
            deadline,
            replies
                .pop()
                .map_or(QuestionReply::AskAlone, QuestionReply::Reply),
        ),
        Answer::Timed(deadline, Response::Long(bytes)) => (deadline, QuestionReply::Long(bytes)),
        Answer::Timed(deadline, Response::StepReply(StepReply::KeysRead(shard_read))) => {
            (deadline, QuestionReply::KeysRead(shard_read.into()))
        }
        _ => open(),
    }
}
