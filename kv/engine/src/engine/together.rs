//! Reads a connection's pipelined reads of several groups concurrently, but as one snapshot, so
//! that none overtakes another. `reads.rs` uses it where query after query would take more round
//! trips.
//!
//! A first pass gets the replies and the versions of their keys, and a second pass gets the
//! versions again. A key whose versions are equal had the value that was read at every moment
//! between the two passes. Each pass joins the shared query of each group.

use super::Context;
use super::port::{are_spread, one_slot};
use crate::cluster::Cluster;
use crate::shared::ShardAddress;
use crate::timeouts::WaitTarget;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use kv_wire::question::{MAX_QUESTIONS, Question, QuestionReply};
use kv_wire::slot;
use kv_wire::txn::{Claim, ShardRead};
use std::collections::BTreeMap;

/// Most parts of one snapshot. Each has two questions in the first pass.
const MAX_PARTS: usize = MAX_QUESTIONS / 2;

/// A read of one hash slot, or one key of a read of several slots.
struct Part {
    /// The position of its read in the pipeline.
    position: usize,
    slot: u32,
    shard: ShardId,
    read: Read,
}

impl Part {
    /// The keys, for a request that returns their versions and no value. Unlike with `WATCH`, the
    /// version of an absent key stays the same while other keys are created.
    fn claim(&self) -> Claim {
        let keys = self.read.key_list().into_iter();
        Claim {
            keys: keys.map(|key| (key.clone(), false)).collect(),
            ..Claim::default()
        }
    }
}

/// What one pass has found of a part.
struct Seen {
    versions: Vec<u64>,
    /// In the first pass, the reply. It was made after the versions were read.
    reply: Option<Reply>,
}

impl Seen {
    fn new(shard_read: &ShardRead, reply: Option<Reply>) -> Seen {
        let versions = Vec::from_iter(shard_read.key_states.iter().map(|state| state.version));
        Seen { versions, reply }
    }
}

impl Context<'_> {
    /// Whether a read has keys of several slots, and a snapshot can take it key by key.
    pub(super) fn is_divisible(self, read: &Read) -> bool {
        self.has_sessions()
            && matches!(read, Read::GetAll(keys) | Read::Exists(keys) if are_spread(keys))
    }

    /// Returns the replies to the first reads, and the number of reads that were tried.
    pub(super) async fn read_together(self, reads: &[Read]) -> (Vec<Reply>, usize) {
        let parts = match self.shards().await {
            Ok(shards) if self.has_sessions() => self.divide(reads, shards),
            // The cluster port reaches only one group, whose queries keep the order.
            _ => return (Vec::new(), reads.len()),
        };
        let tried = parts.last().map_or(0, |last| last.position + 1);
        if tried < 2 {
            return (Vec::new(), 0);
        }
        world::mark!("read: a pipeline reads several shards at one moment");
        let first = self.pass(&parts, true).await;
        let answered = first.iter().take_while(|seen| seen.is_some()).count();
        let second = self.pass(&parts[..answered], false).await;
        let mut passes = first.into_iter().flatten().zip(second);
        let mut replies = Vec::with_capacity(tried);
        for of_read in parts.chunk_by(|a, b| a.position == b.position) {
            // An undivided first read needs no validation. It took effect in the first pass, and so
            // before the others.
            let is_first = replies.is_empty() && of_read.len() == 1;
            let validate = |_| {
                let (before, after) = passes.next()?;
                let holds = after.is_some_and(|after| after.versions == before.versions);
                before.reply.filter(|_| holds || is_first)
            };
            // The replies end at the first read whose keys have changed.
            let validated: Option<Vec<Reply>> = of_read.iter().map(validate).collect();
            match validated.and_then(|each| each.into_iter().reduce(merge)) {
                Some(reply) => replies.push(reply),
                None => break,
            }
        }
        (replies, tried)
    }

    /// Makes parts of the first reads, up to one that cannot be divided, has no room, or needs a
    /// group for which earlier commands have used up the time.
    fn divide(self, reads: &[Read], shards: u32) -> Vec<Part> {
        let mut parts = Vec::with_capacity(reads.len());
        let has_time = |part: &Part| {
            let group = WaitTarget::Group(self.engine.cluster.group_of(part.shard));
            self.step_deadline(group).is_ok()
        };
        let may_be_overdue = self.caller.time.is_overdue();
        for (position, read) in reads.iter().enumerate() {
            let part = |slot, read| Part {
                position,
                slot,
                shard: slot::shard_of(slot, shards),
                read,
            };
            let of_key = |key: &Bytes| match read {
                Read::Exists(_) => part(slot::slot(key), Read::Exists(vec![key.clone()])),
                _ => part(slot::slot(key), Read::GetAll(vec![key.clone()])),
            };
            let keys = read.key_list();
            if keys.is_empty() || parts.len() + keys.len() > MAX_PARTS {
                break;
            }
            let before = parts.len();
            match one_slot(keys.iter().copied()) {
                Ok(slot) => parts.push(part(slot, read.clone())),
                Err(_) if self.is_divisible(read) => parts.extend(keys.into_iter().map(of_key)),
                Err(_) => break,
            }
            if may_be_overdue && !parts[before..].iter().all(has_time) {
                parts.truncate(before);
                break;
            }
        }
        parts
    }

    /// Asks all groups at once. A part has `None` if its read has failed, or has a long reply.
    async fn pass(self, parts: &[Part], is_first: bool) -> Vec<Option<Seen>> {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (index, part) in parts.iter().enumerate() {
            let indexes = groups.entry(self.destination(part.shard)).or_default();
            indexes.push(index);
        }
        let mut asking = Vec::new();
        for indexes in groups.values() {
            let of_group = indexes.iter().map(|index| &parts[*index]).collect();
            asking.push(self.ask_group(of_group, is_first));
        }
        let answers = join_all(asking).await;
        let mut all = Vec::from_iter(parts.iter().map(|_| None));
        for (index, seen) in groups.values().flatten().zip(answers.into_iter().flatten()) {
            all[*index] = seen;
        }
        all
    }

    /// Asks for the parts of one group in its shared query, and then for those that it leaves open.
    async fn ask_group(self, parts: Vec<&Part>, is_first: bool) -> Vec<Option<Seen>> {
        let (shard, mut answers) = (parts[0].shard, Vec::new());
        // `false`: `READONLY` concerns only the cluster port.
        if let Some((to, _)) = self.shared_with(shard, false) {
            let mut questions = Vec::with_capacity(2 * parts.len());
            for part in &parts {
                questions.push(Question::ReadKeys(part.shard, part.claim().into(), 0));
                questions.extend(is_first.then(|| Question::Read(part.shard, part.read.clone())));
            }
            let address = ShardAddress { to, shard };
            match self.engine.queries.ask(address, questions).await {
                Ok(answered) => answers = answered,
                Err(_) => return parts.iter().map(|_| None).collect(),
            }
        }
        let (mut answers, mut all) = (answers.into_iter(), Vec::with_capacity(parts.len()));
        let (mut open, mut alone) = (Vec::new(), Vec::new());
        for part in parts {
            let (states, reply) = (answers.next(), is_first.then(|| answers.next()));
            let seen = match (states, reply) {
                (Some(QuestionReply::KeysRead(states)), None) => Some(Seen::new(&states, None)),
                (
                    Some(QuestionReply::KeysRead(states)),
                    Some(Some(QuestionReply::Reply(reply))),
                ) => Some(Seen::new(&states, Some(reply))),
                (_, Some(Some(QuestionReply::Long(_)))) => None,
                _ => {
                    open.push(all.len());
                    alone.push(self.ask_alone(part, is_first));
                    None
                }
            };
            all.push(seen);
        }
        let answered = join_all(alone).await;
        for (index, seen) in open.into_iter().zip(answered) {
            all[index] = seen;
        }
        all
    }

    /// Asks for a part in requests of its own, which can wait for a lock, the disk or a shard move.
    async fn ask_alone(self, part: &Part, is_first: bool) -> Option<Seen> {
        let (shard, claim) = (part.shard, part.claim());
        let read_states =
            |cluster: Cluster| async move { cluster.read_keys(shard, None, &claim, 0).await };
        let states = self.call(&[shard], read_states).await.ok()??;
        if !is_first {
            return Some(Seen::new(&states, None));
        }
        let (reads, limit) = (vec![part.read.clone()], Threshold::LongReply.get());
        let mut replies = self.read_in(part.slot, reads, false, limit).await.ok()?;
        Some(Seen::new(&states, replies.pop()))
    }
}

/// Adds the reply for one more key to that of an `MGET` or an `EXISTS`.
fn merge(so_far: Reply, next: Reply) -> Reply {
    match (so_far, next) {
        (Reply::Array(mut values), Reply::Array(more)) => {
            values.extend(more);
            Reply::Array(values)
        }
        (Reply::Integer(count), Reply::Integer(more)) => Reply::Integer(count + more),
        (error @ Reply::Error(_), _) | (_, error) => error,
    }
}
