//! Answers the [questions](kv_wire::question) of many connections in one query.

use super::machine::KvMachine;
use crate::features::transactions::values::Audiences;
use crate::formats::query::{Answer, Asked, Query};
use crate::formats::row::encoded_len;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Deadline, Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::api::{Response, ScanFilter, check_key, check_read};
use kv_wire::question::{Question, QuestionReply};
use kv_wire::slot;
use kv_wire::step::{Obstacle, StepReply};
use kv_wire::txn::check_keys;
use raft::store::{Key, Rows, StoreError};
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use std::slice::from_ref;
use world::clock::{Duration, now};

/// A query takes no further question after this long: entries and ticks wait meanwhile.
const TURN: Duration = Duration::from_millis(5);

/// An answer, and the deadline until which it holds.
type Timed = (Option<Deadline>, QuestionReply);

impl KvMachine {
    /// Answers the first questions, at least one. One that would hold up the others stays open.
    pub(super) fn answer_each(
        &self,
        rows: &Rows,
        now_ms: u64,
        asked: &Asked,
    ) -> Result<Answer, StoreError> {
        let (questions, limit) = (&asked.questions.questions, asked.questions.limit);
        let (began, mut bytes, mut programs) = (now(), 0, asked.programs.iter());
        let mut answers = Vec::with_capacity(questions.len());
        let mut rows_found = SmallVec::new();
        for (number, question) in questions.iter().enumerate() {
            if number % Rows::AT_ONCE == 0 {
                let next = questions[number..].iter().take(Rows::AT_ONCE);
                let keys = next.map(|question| self.first_row(question));
                rows_found = rows.peek(&SmallVec::<_, { Rows::AT_ONCE }>::from_iter(keys));
            }
            if let Question::Read(shard, Read::Get(key)) = question
                && let Some(row) = rows_found[number % Rows::AT_ONCE]
                && let (shards, locked) = (&self.shards, self.txns.locked(*shard))
                && let Some(reply) = self
                    .keys
                    .get_plainly(shards, *shard, locked, key, row, limit)
            {
                bytes += reply.size();
                answers.push((None, QuestionReply::Reply(reply)));
                match bytes > Threshold::RunBytes.get() {
                    true => break,
                    false => continue,
                }
            }
            let answer = match question {
                Question::Read(_, read) if check_read(from_ref(read)).is_err() => Ok(open()),
                Question::Read(shard, read) => self.answer_read(rows, *shard, now_ms, read, limit),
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
            let answer = match answer {
                Err(error) if error.is_cold() && questions.len() > 1 => open(),
                answer => answer?,
            };
            bytes += match &answer.1 {
                QuestionReply::Reply(reply) => reply.size(),
                other => encoded_len(other),
            };
            answers.push(answer);
            let is_quick = matches!(question, Question::Read(_, Read::Get(_)));
            if bytes > Threshold::RunBytes.get() || !is_quick && began.elapsed() > TURN {
                break;
            }
        }
        Ok(Answer::Each(answers))
    }

    /// The row of the first key of a read, if that is of the shard which it names.
    fn first_row(&self, question: &Question) -> Option<Key> {
        let Question::Read(named, read) = question else {
            return None;
        };
        let (shard, row) = self.shards.row_of(read.key_list().first()?)?;
        (shard == *named).then_some(row)
    }

    fn answer_read(
        &self,
        rows: &Rows,
        shard: ShardId,
        now_ms: u64,
        read: &Read,
        limit: u64,
    ) -> Result<Timed, StoreError> {
        let (locked, mut answered) = (self.txns.locked(shard), QuestionReply::AskAlone);
        let keep = |reply: Reply| {
            answered = match reply.size() as u64 {
                bytes if bytes > limit => QuestionReply::Long(bytes),
                _ => QuestionReply::Reply(reply),
            }
        };
        let holds = self.keys.read_keys(
            &self.shards,
            rows,
            shard,
            now_ms,
            locked,
            from_ref(read),
            limit,
            keep,
        )?;
        Ok(holds.map_or_else(timed, |until| (until, answered)))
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

fn open() -> Timed {
    (None, QuestionReply::AskAlone)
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
