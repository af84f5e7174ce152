//! Answers reads of keys while earlier entries wait for the disk: the machine's side of
//! [`raft::footprint`].
//!
//! A command changes only the keys that it names and keys that are locked, which is also what locks
//! rely on. So a read finds now what it would find at its index, if no unapplied entry names one of
//! its keys, none of them is locked, and it is given the times of that index.

use super::machine::KvMachine;
use crate::formats::query::{Answer, Query};
use crate::formats::sets;
use kv_redis::Read;
use kv_wire::question::{Question, QuestionReply};
use raft::footprint::{Footprint, Unapplied};
use raft::store::{Rows, StoreError};

/// Whether a read depends on its keys alone, and the entries change none of them.
fn is_unaffected(read: &Read, unapplied: Unapplied<'_>) -> bool {
    let keys = read.key_list();
    // The version that `WATCH` gives an absent key follows from all keys of its shard.
    let is_of_keys = !keys.is_empty() && !matches!(read, Read::Watch(_));
    is_of_keys && !keys.iter().any(|key| unapplied.may_change(key))
}

/// Whether a question can be answered early. `None`: no question of its kind can.
fn is_early(question: &Question, unapplied: Unapplied<'_>) -> Option<bool> {
    match question {
        Question::Read(_, read) | Question::VersionedRead(_, read) => {
            Some(is_unaffected(read, unapplied))
        }
        Question::Versions(keys) => Some(!keys.iter().any(|key| unapplied.may_change(key))),
        Question::Probe(..)
        | Question::Programs(_)
        | Question::ReadKeys(..)
        | Question::Scan(..) => None,
    }
}

impl KvMachine {
    pub(super) fn footprint_of(&self, command: &[u8]) -> Option<Footprint> {
        let (command, sets) = sets::decode(command).filter(|_| !self.shards.is_at_level_1())?;
        let (unix_ms, command) = command.undated();
        let plain = sets.iter().flatten().map(|set| set.key);
        let keys = plain.chain(command.keys().into_iter().map(|key| &key[..]));
        let starts_clock = self.shards.unix_ms() == 0 && command.names_unix_time();
        (command.spares_other_keys() && !starts_clock).then(|| Footprint::new(keys, unix_ms))
    }

    /// `now_ms` is the log time at the read index.
    pub(super) fn answer_early(
        &self,
        rows: &Rows,
        now_ms: u64,
        query: &Query,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Answer>, StoreError> {
        let may_answer = match query {
            Query::Get { key, .. } => !unapplied.may_change(key),
            Query::Read { reads, .. } => reads.iter().all(|read| is_unaffected(read, unapplied)),
            Query::Each(asked) if !self.shards.is_at_level_1() => {
                let questions = asked.questions.questions.iter();
                let early = Vec::from_iter(questions.map_while(|one| is_early(one, unapplied)));
                let all = self.answer_some(rows, now_ms, asked, Some(&early))?;
                let is_useful = all.iter().any(|(_, one)| *one != QuestionReply::AskAlone);
                return Ok(is_useful.then_some(Answer::Each(all)));
            }
            _ => false,
        };
        let answer = may_answer.then(|| self.answer(rows, now_ms, query));
        Ok((answer.transpose()?).filter(|answer| !matches!(answer, Answer::Locked(_))))
    }
}
