//! Reads the keys of several groups concurrently, but as one *snapshot*: an `MGET` shows no half of
//! a transaction, and no read of a pipeline overtakes another. Level 6.
//!
//! A snapshot takes two *passes*, and each joins the shared query of each group that it needs. The
//! second begins when all answers to the first have arrived. Call that moment *T*.
//!
//! | reads | first pass | second pass | they take effect |
//! |---|---|---|---|
//! | the *head*: the first reads that are all of one group | replies | | before *T* |
//! | the *middle* | replies, and the versions of their keys | the versions again | at *T* |
//! | the *tail*: the last reads that are all of one group | | replies | after *T* |
//!
//! Only the replies up to the first read without a valid one count. An `MGET`, `EXISTS` or
//! `TOUCH` of several groups is always in the middle, and is *divided* into one part for each.
//!
//! # Why this is linearizable
//!
//! - A query answers its questions in their order, from a state that its group had at a moment
//!   between the request and the answer. That holds for a follower too, which waits for the read
//!   index. So the head is read before *T* and the tail after it, and each key of the middle is
//!   looked at once before *T* and once after it.
//! - Every change gives a key a version that it has never had, also if the key is absent afterwards
//!   or its shard has moved. So a key whose two versions are equal had the value of its reply at
//!   *T*.
//! - A transaction has locked all its keys before it commits, and frees each only when it stores
//!   the change. A group gives neither a reply nor a version for a locked key. So no transaction
//!   that had committed at *T* is missing from a key that the second pass has validated.
//! - A group answers only for the shards that it serves in the state that it reads, and no two
//!   groups serve a shard at once.
//! - A key that has expired counts as absent, which is another version. One that has expired only
//!   by the leader's clock gets no answer. Nor does a hash that still stores expired fields.
//! - No lease serves a question for versions, so the middle depends on no clock. The head and the
//!   tail are served like any other reads of one group.

use super::Context;
use super::parts::merge;
use crate::failure::Failure;
use crate::reply_budget::ReplyBudget;
use crate::shared::{Answers, ShardAddress};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::question::{KeyVersions, Question, QuestionReply};
use kv_wire::slot;
use kv_wire::step::Obstacle;
use smallvec::SmallVec;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::vec::IntoIter;
use tokio::sync::oneshot::Receiver;

/// Stands for a reply that does not count, because its keys have changed or were not validated.
const INVALID: QuestionReply = QuestionReply::Stopped(Obstacle::Changed);

/// Positions among the keys of one read, of which a snapshot takes at most 1 024.
type Places = SmallVec<u16, 8>;

/// A read of one group, or the keys that a divided read has in one group.
struct Part {
    /// The position of its read among those after the head.
    position: usize,
    /// The index of its group.
    group: usize,
    /// The number of its keys.
    keys: usize,
    /// For a part of an `MGET`, where its values belong in the reply. Otherwise empty.
    places: Places,
}

/// What a snapshot asks of one group, and has heard from it.
struct Group {
    address: ShardAddress,
    /// The questions of the next pass.
    questions: Vec<Question>,
    /// The keys of its parts in the middle, in their order.
    keys: Vec<Bytes>,
    /// The versions that the first pass has found for the first of these keys.
    versions: Vec<u64>,
    /// How many of the keys belong to parts whose replies may count.
    wanted: usize,
    /// Set while a pass waits for this group.
    receiver: Option<Receiver<Answers>>,
    /// The answers of the present pass.
    answers: IntoIter<QuestionReply>,
}

/// The reads that follow the head, until they are sent.
#[derive(Default)]
pub(super) struct SnapshotPlan {
    groups: Vec<Group>,
    /// The parts of all reads, in the order of these.
    parts: Vec<Part>,
}

impl SnapshotPlan {
    /// The number of reads.
    pub(super) fn len(&self) -> usize {
        self.parts.last().map_or(0, |last| last.position + 1)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Adds a read whose first key is in `shard`. Returns false if it has to take another route: it
    /// cannot be divided, its keys are contended, or one of its groups can take no shared query.
    pub(super) fn add(
        &mut self,
        context: Context<'_>,
        read: Read,
        shard: ShardId,
        shards: u32,
    ) -> bool {
        let (position, mut key_groups) = (self.len(), SmallVec::<usize, 16>::new());
        for (place, key) in read.key_list().into_iter().enumerate() {
            let shard = match place {
                0 => shard,
                _ => slot::shard(key, shards),
            };
            match self.group_of(context, shard) {
                Some(group) => key_groups.push(group),
                None => return false,
            }
        }
        let mut push = |group: usize, shard, read, keys, places| {
            let questions = &mut self.groups[group].questions;
            questions.push(Question::VersionedRead(shard, read));
            self.parts.push(Part {
                position,
                group,
                keys,
                places,
            });
        };
        if key_groups.iter().all(|group| *group == key_groups[0]) {
            push(key_groups[0], shard, read, key_groups.len(), Places::new());
            return true;
        }
        let (Read::GetAll(keys) | Read::Exists(keys) | Read::Touch(keys)) = &read else {
            return false;
        };
        if context.has_leader_hint(keys) {
            return false;
        }
        for group in 0..=key_groups.iter().copied().max().unwrap_or(0) {
            let places = (0..keys.len()).filter(|place| key_groups[*place] == group);
            let places = Places::from_iter(places.map(|place| place as u16));
            let own = Vec::from_iter(places.iter().map(|at| keys[usize::from(*at)].clone()));
            let Some(first) = own.first() else {
                continue;
            };
            let (shard, count) = (slot::shard(first, shards), own.len());
            match read {
                Read::GetAll(_) => push(group, shard, Read::GetAll(own), count, places),
                Read::Touch(_) => push(group, shard, Read::Touch(own), count, Places::new()),
                _ => push(group, shard, Read::Exists(own), count, Places::new()),
            }
        }
        true
    }

    /// The index of the group that has a shard. `None`: that can take no shared query.
    fn group_of(&mut self, context: Context<'_>, shard: ShardId) -> Option<usize> {
        let to = context.destination(shard)?;
        let known = self.groups.iter().position(|group| group.address.to == to);
        // `false`: `READONLY` concerns only the cluster port.
        let first = || context.shared_with(shard, false);
        known.or_else(|| first().map(|_| self.add_group(ShardAddress { to, shard })))
    }

    fn add_group(&mut self, address: ShardAddress) -> usize {
        self.groups.push(Group {
            address,
            questions: Vec::new(),
            keys: Vec::new(),
            versions: Vec::new(),
            wanted: 0,
            receiver: None,
            answers: IntoIter::default(),
        });
        self.groups.len() - 1
    }

    /// Removes the reads of the tail. Returns the index of their group, and their questions.
    fn take_tail(&mut self) -> (usize, Vec<Question>) {
        let group = self.parts.last().map_or(0, |last| last.group);
        let reads = self.parts.chunk_by(|a, b| a.position == b.position);
        let is_of_group = |parts: &&[Part]| matches!(parts, [part] if part.group == group);
        let count = reads.rev().take_while(is_of_group).count();
        self.parts.truncate(self.parts.len() - count);
        let questions = &mut self.groups[group].questions;
        let tail = questions.drain(questions.len() - count..);
        let without_versions = |question| match question {
            Question::VersionedRead(shard, read) => Question::Read(shard, read),
            other => other,
        };
        (group, tail.map(without_versions).collect())
    }

    /// Begins the first pass. `head` has the questions of the head, which go to `address`. The plan
    /// must have a read.
    pub(super) fn send(
        mut self,
        context: Context<'_>,
        address: ShardAddress,
        head: Vec<Question>,
    ) -> Snapshot {
        world::mark!("read: a pipeline reads several shards at one moment");
        let (count, head_reads) = (head.len() + self.len(), head.len());
        let (tail_group, tail) = self.take_tail();
        for group in &mut self.groups {
            let keys = group.questions.iter().flat_map(Question::keys);
            group.keys = keys.cloned().collect();
            group.versions.reserve(group.keys.len());
        }
        let mut all = self.groups.iter();
        let known = all.position(|group| group.address.to == address.to);
        let head_group = known.unwrap_or_else(|| self.add_group(address));
        self.groups[head_group].questions.splice(..0, head);
        self.groups.iter_mut().for_each(|group| group.ask(context));
        Snapshot {
            groups: self.groups,
            parts: self.parts,
            head_group,
            head_reads,
            tail_group,
            tail,
            results: Vec::with_capacity(count),
            is_validating: false,
            held_bytes: 0,
            budget: None,
        }
    }
}

impl Group {
    /// Queues the questions of the next pass, if there are any, for the group's next shared query.
    fn ask(&mut self, context: Context<'_>) {
        let (queries, questions) = (&context.engine.queries, std::mem::take(&mut self.questions));
        self.receiver = (!questions.is_empty()).then(|| queries.add(self.address, questions));
    }

    /// Takes the first pass's answer for a part, and keeps its versions. `None`: the query has
    /// ended before it.
    fn answer_for(&mut self, part: &Part) -> Option<QuestionReply> {
        Some(match self.answers.next()? {
            QuestionReply::Versioned(reply, versions) if versions.len() == part.keys => {
                self.versions.extend_from_slice(&versions);
                QuestionReply::Reply(reply)
            }
            long @ QuestionReply::Long(_) => long,
            _ => QuestionReply::AskAlone,
        })
    }
}

/// A snapshot that is under way.
pub(super) struct Snapshot {
    groups: Vec<Group>,
    /// The parts of the middle.
    parts: Vec<Part>,
    head_group: usize,
    /// The number of reads in the head.
    head_reads: usize,
    tail_group: usize,
    /// The questions of the tail, until the second pass.
    tail: Vec<Question>,
    /// After the first pass, an answer for each of the first reads.
    results: Vec<QuestionReply>,
    /// The second pass has begun.
    is_validating: bool,
    /// The bytes of all replies so far, which may have to wait long for another group.
    held_bytes: usize,
    /// The memory for those, once they are more than a short reply has.
    budget: Option<Arc<ReplyBudget>>,
}

impl Snapshot {
    /// Polls for the answers to the first reads, as a shared query would give them. An answer that
    /// is no reply is followed by no reply. [`INVALID`] is the first answer if the keys of a
    /// divided first read have changed. It must not be called again once it is ready.
    pub(super) fn poll(
        &mut self,
        context: Context<'_>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Answers> {
        if !self.is_validating {
            ready!(self.poll_pass(context, cx))?;
            self.merge_first_pass();
            self.begin_second_pass(context);
        }
        ready!(self.poll_pass(context, cx))?;
        self.validate_replies();
        Poll::Ready(Ok(std::mem::take(&mut self.results)))
    }

    /// Polls until all groups have answered, or admission control has refused one of the queries.
    fn poll_pass(
        &mut self,
        context: Context<'_>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Result<(), Failure>> {
        for index in 0..self.groups.len() {
            let receiver = self.groups[index].receiver.as_mut();
            let Some(Poll::Ready(answers)) = receiver.map(|it| Pin::new(it).poll(cx)) else {
                continue;
            };
            // The channel is closed if the query has failed. Its first read then goes alone, and so
            // does one for whose reply there is no memory.
            let answers = answers.ok().transpose()?;
            let answers = answers.filter(|answers| self.may_hold(context, answers));
            let answers = answers.unwrap_or_else(|| vec![QuestionReply::AskAlone]);
            let group = &mut self.groups[index];
            (group.receiver, group.answers) = (None, answers.into_iter());
        }
        match self.groups.iter().all(|group| group.receiver.is_none()) {
            true => Poll::Ready(Ok(())),
            false => Poll::Pending,
        }
    }

    /// Reserves the memory for the replies among further answers. Returns whether there is enough.
    fn may_hold(&mut self, context: Context<'_>, answers: &[QuestionReply]) -> bool {
        let replies = answers.iter().filter_map(QuestionReply::reply);
        let bytes = self.held_bytes + replies.map(Reply::size).sum::<usize>();
        if bytes > self.held_bytes.max(Threshold::LongReply.get()) {
            let budget = (self.budget).get_or_insert_with(|| context.budget_of_replies());
            if !budget.fits(bytes) {
                // The failed attempt has freed the memory of the earlier replies.
                budget.fits(self.held_bytes);
                return false;
            }
        }
        self.held_bytes = bytes;
        true
    }

    /// Makes an answer for each read of the head and the middle, up to one that a query has not
    /// come to.
    fn merge_first_pass(&mut self) {
        let head = self.groups[self.head_group].answers.by_ref();
        self.results.extend(head.take(self.head_reads));
        if self.results.len() < self.head_reads {
            return;
        }
        for parts in self.parts.chunk_by(|a, b| a.position == b.position) {
            let answer = match parts {
                [part] => self.groups[part.group].answer_for(part),
                parts => merge_parts(&mut self.groups, parts),
            };
            match answer {
                Some(answer) => self.results.push(answer),
                None => return,
            }
        }
    }

    /// How many of the first reads have a reply.
    fn replied(&self) -> usize {
        let has_reply = |answer: &&QuestionReply| answer.reply().is_some();
        self.results.iter().take_while(has_reply).count()
    }

    /// Asks for the versions of the replies that may count. If all of them may, also for the tail.
    fn begin_second_pass(&mut self, context: Context<'_>) {
        let (replied, head_reads) = (self.replied(), self.head_reads);
        let middle = self.parts.last().map_or(0, |last| last.position + 1);
        (self.parts).retain(|part| head_reads + part.position < replied);
        for part in &self.parts {
            self.groups[part.group].wanted += part.keys;
        }
        for (index, group) in self.groups.iter_mut().enumerate() {
            group.answers = IntoIter::default();
            if group.wanted > 0 {
                group.keys.truncate(group.wanted);
                let keys = std::mem::take(&mut group.keys);
                group.questions.push(Question::Versions(keys));
            }
            if index == self.tail_group && replied == head_reads + middle {
                group.questions.append(&mut self.tail);
            }
            // The first pass may have left too little time for a query and a retry.
            if context.shared_with(group.address.shard, false).is_some() {
                group.ask(context);
            }
        }
        self.is_validating = true;
    }

    /// Ends the replies at the first read whose keys may have changed, or else adds the tail.
    fn validate_replies(&mut self) {
        // For each group: the versions of the second pass, and how many of them are compared.
        let second_pass = |group: &mut Group| match (group.wanted > 0).then(|| group.answers.next())
        {
            Some(Some(QuestionReply::Versions(versions))) => (versions, 0),
            _ => (KeyVersions::new(), 0),
        };
        let mut seen = Vec::from_iter(self.groups.iter_mut().map(second_pass));
        for part in &self.parts {
            let (versions, compared): &mut (KeyVersions, usize) = &mut seen[part.group];
            let keys = *compared..*compared + part.keys;
            *compared = keys.end;
            let before = &self.groups[part.group].versions[keys.clone()];
            let position = self.head_reads + part.position;
            match versions.get(keys) {
                Some(after) if after == before => continue,
                // As the first read of the next attempt, it needs no validation or is alone.
                Some(_) if position > 0 => self.results.truncate(position),
                Some(_) => self.results[position] = INVALID,
                None => self.results[position] = QuestionReply::AskAlone,
            }
            return self.void_later_replies();
        }
        // The tail was asked for only if all reads before it have a reply.
        let tail = self.groups[self.tail_group].answers.by_ref();
        self.results.extend(tail);
        self.void_later_replies();
    }

    /// Replaces the replies after the first read that has none.
    fn void_later_replies(&mut self) {
        let replied = self.replied();
        for answer in &mut self.results[replied..] {
            if answer.reply().is_some() {
                *answer = INVALID;
            }
        }
    }
}

/// The answer to a divided read, from those to its parts. `None`: a query has not come to one.
fn merge_parts(groups: &mut [Group], parts: &[Part]) -> Option<QuestionReply> {
    let mut whole = match parts.iter().map(|part| part.places.len()).sum::<usize>() {
        0 => Reply::Integer(0),
        values => Reply::Array(vec![Reply::Null; values]),
    };
    let (mut long_bytes, mut is_open) = (0, false);
    for part in parts {
        let places = part.places.iter().map(|place| usize::from(*place));
        match groups[part.group].answer_for(part)? {
            QuestionReply::Reply(reply) => is_open |= merge(&mut whole, places, reply).is_err(),
            QuestionReply::Long(bytes) => long_bytes += bytes,
            _ => is_open = true,
        }
    }
    Some(match long_bytes {
        _ if is_open => QuestionReply::AskAlone,
        0 => QuestionReply::Reply(whole),
        _ => QuestionReply::Long(long_bytes + whole.size() as u64),
    })
}

impl Context<'_> {
    /// A budget for replies that may be kept only if the server has memory for them at once.
    pub(super) fn budget_of_replies(self) -> Arc<ReplyBudget> {
        let account = self.engine.cluster.account();
        ReplyBudget::new(Threshold::LongReply.get(), Some(account))
    }
}
