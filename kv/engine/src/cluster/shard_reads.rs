//! Fetches the keys of a transaction from their shards.

use super::Cluster;
use super::memory::TxnMemory;
use super::txn_deadline::TxnDeadline;
use crate::answer::Answer;
use crate::failure::Failure;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kv_redis::Kind;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_FOUND_BYTES, MAX_VALUE, Request};
use kv_wire::capacity::{MAX_SHARDS, are_many};
use kv_wire::question::{MAX_QUESTIONS, Question, QuestionReply, Questions};
use kv_wire::step::StepReply;
pub(super) use kv_wire::txn::ShardReads;
use kv_wire::txn::workspace::{Workspace, values_above};
use kv_wire::txn::{Call, Claim, Claims, KeyState, ShardRead, TxnId, check_keys, slices};
use std::collections::BTreeMap;
use world::Boxed;
use world::clock::now;

/// Bytes of values that come with the look at each of many keys, and save a second one.
const ROOM_PER_KEY: u64 = 128;

/// The keys of a transaction with their values, and the memory for those.
pub(super) type LoadedKeys = (Workspace<'static>, TxnMemory);

/// Which strings are fetched before a job runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefetch {
    /// The short ones. Of the others it gets the blocks that it uses.
    Blocks,
    /// All that fit into an answer, if they are not too many.
    Values,
}

/// Whether the keys of a claim are too many for one request.
fn is_large(claim: &Claim) -> bool {
    are_many(claim.keys.len()) || claim.keys.len() > 1 && check_keys(claim.keys.keys()).is_err()
}

/// Those claims of a group that share requests, for each request.
fn packs<'a>(claims: &[(ShardId, &'a Claim)]) -> Vec<Vec<(ShardId, &'a Claim)>> {
    if claims.len() <= MAX_QUESTIONS
        && !are_many(claims.iter().map(|(_, claim)| claim.keys.len()).sum())
        && !claims.iter().any(|(_, claim)| is_large(claim))
    {
        return vec![claims.to_vec()];
    }
    let light = claims.iter().filter(|(_, claim)| slices::is_light(claim));
    slices::packs(light.copied(), |(_, claim)| slices::claim_weight(claim))
}

/// Bytes of the values that are needed, of the keys that `counts` chooses.
pub(super) fn needed(
    claims: &Claims,
    looks: &ShardReads,
    counts: impl Fn(&KeyState) -> bool,
) -> u64 {
    let keys = looks
        .iter()
        .flat_map(|(shard, look)| claims[shard].keys.values().zip(&look.found));
    keys.filter(|(needed, found)| **needed && counts(found))
        .map(|(_, found)| found.len)
        .sum()
}

pub(super) fn unexpected(answer: &impl std::fmt::Debug) -> Failure {
    Failure::Unavailable(format!("unexpected answer in a transaction: {answer:?}"))
}

impl Cluster {
    /// Repeats a request about a transaction until it is answered.
    pub fn call(&self, shard: ShardId, call: Call) -> Boxed<'_, Result<StepReply, Failure>> {
        self.call_where(None, shard, call, |_| ())
    }

    /// Like [`Cluster::call`]. With a `group`, only that is asked. `attempt` is told the group of
    /// each attempt.
    pub(super) fn call_where<'a>(
        &'a self,
        group: Option<GroupId>,
        shard: ShardId,
        call: Call,
        attempt: impl Fn(GroupId) + Send + Sync + 'a,
    ) -> Boxed<'a, Result<StepReply, Failure>> {
        Box::pin(async move {
            let request = |shard, group| {
                attempt(group);
                let call = Box::new(call.clone());
                Request::Txn { shard, call }
            };
            match self.ask_where(group, |_| shard, request).await?.0 {
                Answer::Stepped(StepReply::Invalid(reason)) => Err(Failure::of_invalid(reason)),
                Answer::Stepped(stepped) => Ok(stepped),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// See [`Call::Look`]. `None`: the holder has lost its locks. Many keys take several requests,
    /// each with the timeout, and are not of one moment then.
    pub async fn look(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: &Claim,
        room: u64,
    ) -> Result<Option<ShardRead>, Failure> {
        if !is_large(claim) {
            return self.look_once(shard, holder, claim.clone(), room).await;
        }
        let mut all = ShardRead::default();
        let slices = Vec::from_iter(slices::of_claim(claim)).into_iter();
        let look = |slice: Claim| {
            let room = room.max(ROOM_PER_KEY.min(room) * slice.keys.len() as u64);
            self.look_once(shard, holder, slice, room)
        };
        let each = Vec::from_iter(slices.map(look));
        let mut each = stream::iter(each).buffered(slices::IN_FLIGHT);
        while let Some(look) = each.next().await {
            let Some(mut look) = look? else {
                return Ok(None);
            };
            all.found.append(&mut look.found);
            all = ShardRead {
                found: all.found,
                ..look
            };
        }
        Ok(Some(all))
    }

    async fn look_once(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: Claim,
        room: u64,
    ) -> Result<Option<ShardRead>, Failure> {
        let keys = claim.keys.len();
        match self
            .call(
                shard,
                Call::ReadKeys {
                    holder,
                    claim,
                    room,
                },
            )
            .await?
        {
            StepReply::KeysRead(look) if look.found.len() == keys => Ok(Some(look)),
            StepReply::Over if holder.is_some() => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// Looks at all shards without locks. Each may send `room` bytes of values.
    pub fn look_at_all<'a>(
        &'a self,
        claims: &'a Claims,
        room: u64,
    ) -> Boxed<'a, Result<ShardReads, Failure>> {
        Box::pin(async move { Ok(self.look_per_group(claims, room).await?.0) })
    }

    /// The same, and whether one request has seen them all. They are of one moment then.
    pub(super) async fn look_per_group(
        &self,
        claims: &Claims,
        room: u64,
    ) -> Result<(ShardReads, bool), Failure> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, claim) in claims {
            let group = self.group_of(*shard).filter(|_| !claim.dated);
            groups.entry(group).or_default().push((*shard, claim));
        }
        let (mut looks, mut requests) = (ShardReads::new(), 0);
        let each = groups
            .iter()
            .map(|(group, own)| self.look_in(*group, own, room));
        for found in join_all(Vec::from_iter(each)).await {
            let (own, count) = found?;
            looks.extend(own);
            requests += count;
        }
        Ok((looks, requests == 1 && !claims.values().any(is_large)))
    }

    /// Looks at shards that seem to be of one group. Also returns how many answers that took.
    async fn look_in(
        &self,
        group: Option<GroupId>,
        claims: &[(ShardId, &Claim)],
        room: u64,
    ) -> Result<(ShardReads, usize), Failure> {
        let (mut looks, mut answers) = (ShardReads::new(), 0);
        let mut deadline = now() + self.timeout;
        for pack in packs(claims) {
            let mut rest = &pack[..];
            while group.is_some() && rest.len() > 1 {
                deadline = now() + self.timeout;
                let answered = self.look_together(rest, room).await?;
                let (asked, later) = rest.split_at(answered.len().min(rest.len()));
                let looked = |((shard, claim), answered): (&(ShardId, &Claim), _)| match answered {
                    QuestionReply::Looked(look) if look.found.len() == claim.keys.len() => {
                        Some((*shard, *look))
                    }
                    _ => None,
                };
                let before = looks.len();
                looks.extend(asked.iter().zip(answered).filter_map(looked));
                if looks.len() == before {
                    break;
                }
                (rest, answers) = (later, answers + 1);
            }
        }
        // Alone, a look waits for locks, the disk and moves.
        let open = Vec::from_iter(
            claims
                .iter()
                .filter(|(shard, _)| !looks.contains_key(shard)),
        );
        let (cluster, answers) = (self.until(deadline), answers + open.len());
        let mut alone = Vec::new();
        for (shard, claim) in &open {
            alone.push(cluster.look(*shard, None, claim, room));
        }
        let alone: Vec<_> = stream::iter(alone).buffered(MAX_SHARDS).collect().await;
        for ((shard, _), look) in open.iter().zip(alone) {
            looks.insert(*shard, look?.unwrap_or_default());
        }
        Ok((looks, answers))
    }

    /// The answers of a group to the first of these looks, if it has any.
    async fn look_together(
        &self,
        claims: &[(ShardId, &Claim)],
        room: u64,
    ) -> Result<Vec<QuestionReply>, Failure> {
        let ask = |(shard, claim): &(ShardId, &Claim)| {
            Question::Look(*shard, Box::new(Claim::clone(claim)), room)
        };
        let (all, limit) = (claims.iter().map(ask).collect(), 0);
        let call = Call::Questions(Questions { all, limit }.into());
        match self.call(claims[0].0, call).await {
            Ok(StepReply::Answered(all)) => Ok(all),
            Err(late @ Failure::Unavailable(_)) => Err(late),
            _ => Ok(Vec::new()),
        }
    }

    /// An empty copy. Its commands behave as they do at the level of the cluster.
    pub(super) fn scratch(&self) -> Workspace<'static> {
        let mut scratch = Workspace::new(self.level());
        scratch.capacity = self.capacity();
        scratch
    }

    /// Fetches the values for which the looks had no room. `None`: a key has changed since, or the
    /// holder has lost its locks.
    pub(super) fn load<'a>(
        &'a self,
        holder: Option<TxnId>,
        claims: &'a Claims,
        mut looks: ShardReads,
        fetching: Prefetch,
        patience: &'a TxnDeadline,
    ) -> Boxed<'a, Result<Option<LoadedKeys>, Failure>> {
        Box::pin(async move {
            let mut scratch = self.scratch();
            let bytes = |longest| needed(claims, &looks, |found| lacks_value(found, longest));
            let longest = match fetching {
                Prefetch::Values if bytes(MAX_VALUE) <= MAX_FOUND_BYTES as u64 => MAX_VALUE,
                Prefetch::Values | Prefetch::Blocks => Threshold::StringBlock.get(),
            };
            let lacking = bytes(longest);
            let (most, mut memory) = (scratch.capacity.read, TxnMemory::new(self.account()));
            if lacking > most as u64 {
                let why = values_above(most, lacking as usize, self.level());
                return Err(Failure::Invalid(why));
            }
            memory.load(lacking as usize, patience).await?;
            let mut fills = Vec::new();
            for (shard, look) in looks.iter_mut().filter(|_| lacking > 0) {
                fills.push(self.fill(*shard, holder, &claims[shard], look, longest, patience));
            }
            for filled in join_all(fills).await {
                if !filled? {
                    return Ok(None);
                }
            }
            scratch.reserve(looks.values().map(|look| look.found.len()).sum());
            for (shard, look) in looks {
                scratch.add(shard, &claims[&shard], look);
            }
            Ok(Some((scratch, memory)))
        })
    }

    /// [`Cluster::load`] for one shard. Returns whether its keys are still the same.
    async fn fill(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: &Claim,
        look: &mut ShardRead,
        longest: usize,
        patience: &TxnDeadline,
    ) -> Result<bool, Failure> {
        loop {
            let (mut rest, mut places) = (Claim::default(), Vec::new());
            for ((key, needed), found) in claim.keys.iter().zip(&mut look.found) {
                if *needed && lacks_value(found, longest) {
                    rest.keys.insert(key.clone(), true);
                    places.push(found);
                }
            }
            if places.is_empty() {
                return Ok(true);
            }
            let cluster = self.until(patience.deadline());
            let Some(more) = cluster.look(shard, holder, &rest, MAX_VALUE as u64).await? else {
                return Ok(false);
            };
            patience.progress();
            for (place, found) in places.into_iter().zip(more.found) {
                if found.version != place.version {
                    return Ok(false);
                }
                place.value = found.value;
            }
        }
    }
}

/// Whether it lacks the head of a collection, or a string of at most `longest` bytes.
fn lacks_value(found: &KeyState, longest: usize) -> bool {
    let is_fetched = found.kind != Kind::String || found.len <= longest as u64;
    found.len > 0 && found.value.is_none() && is_fetched
}
