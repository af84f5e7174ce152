//! Reads the keys of a transaction from their shards, and loads them into a [`Workspace`].
//!
//! That has two stages. A *shard read* returns the state of each key in a *claim*, the
//! transaction's keys in that shard, such as its version, length and TTL, and as many values as fit
//! into the answer. [`Cluster::load`] then fetches the values that are still needed. A coordinator
//! does both under its locks. Optimistic reads do both without locks, and compare the versions
//! afterwards.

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

/// The bytes of values that a read of many keys may return for each key. That saves a second
/// request for short values.
const VALUE_BYTES_PER_KEY: u64 = 128;

/// A workspace with the keys of a transaction, and the memory that is charged for their values.
pub(super) type LoadedKeys = (Workspace<'static>, TxnMemory);

/// Which strings are fetched before a computation is first executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefetch {
    /// Only short strings. Of longer ones, the computation later gets the blocks that it uses.
    Blocks,
    /// All strings that fit into one answer each, unless they are too many bytes together.
    Values,
}

/// Whether the keys of a claim are too many for one request.
fn is_large(claim: &Claim) -> bool {
    are_many(claim.keys.len()) || claim.keys.len() > 1 && check_keys(claim.keys.keys()).is_err()
}

/// Divides the claims of one group into packs, each for one request. If they do not all fit into
/// one, only the claims with few keys are packed, and the caller reads the others one by one.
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

/// Sums the lengths of the values that the claims need, over the keys for which `counts` is true.
pub(super) fn needed(
    claims: &Claims,
    shard_reads: &ShardReads,
    counts: impl Fn(&KeyState) -> bool,
) -> u64 {
    let keys = shard_reads
        .iter()
        .flat_map(|(shard, shard_read)| claims[shard].keys.values().zip(&shard_read.key_states));
    keys.filter(|(needed, state)| **needed && counts(state))
        .map(|(_, state)| state.len)
        .sum()
}

/// The error for an answer of the wrong kind to a request about a transaction.
pub(super) fn unexpected(answer: &impl std::fmt::Debug) -> Failure {
    Failure::Unavailable(format!("unexpected answer in a transaction: {answer:?}"))
}

impl Cluster {
    /// Retries an idempotent request about a transaction until it is answered or the timeout
    /// passes.
    pub fn call(&self, shard: ShardId, call: Call) -> Boxed<'_, Result<StepReply, Failure>> {
        self.call_where(None, shard, call, |_| ())
    }

    /// Like [`Cluster::call`]. If a `group` is given, only that group is asked. `on_attempt` is
    /// called before each attempt, with the attempt's group.
    pub(super) fn call_where<'a>(
        &'a self,
        group: Option<GroupId>,
        shard: ShardId,
        call: Call,
        on_attempt: impl Fn(GroupId) + Send + Sync + 'a,
    ) -> Boxed<'a, Result<StepReply, Failure>> {
        Box::pin(async move {
            let request = |shard, group| {
                on_attempt(group);
                let call = Box::new(call.clone());
                Request::Txn { shard, call }
            };
            match self.ask_where(group, |_| shard, request).await?.0 {
                Answer::StepReply(StepReply::Invalid(reason)) => Err(Failure::of_invalid(reason)),
                Answer::StepReply(reply) => Ok(reply),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Reads the claimed keys of one shard with [`Call::ReadKeys`]. `holder` is the transaction
    /// that has locked them. Without one, the read waits until they are unlocked. `value_bytes`
    /// limits the values in the answer. Returns `None` if the holder has lost its locks.
    ///
    /// Many keys take several requests, each with the whole timeout, so they are not read
    /// atomically.
    pub async fn read_keys(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: &Claim,
        value_bytes: u64,
    ) -> Result<Option<ShardRead>, Failure> {
        if !is_large(claim) {
            return self
                .read_keys_once(shard, holder, claim.clone(), value_bytes)
                .await;
        }
        let mut merged = ShardRead::default();
        let slices = Vec::from_iter(slices::of_claim(claim)).into_iter();
        let read_slice = |slice: Claim| {
            let value_bytes =
                value_bytes.max(VALUE_BYTES_PER_KEY.min(value_bytes) * slice.keys.len() as u64);
            self.read_keys_once(shard, holder, slice, value_bytes)
        };
        let each = Vec::from_iter(slices.map(read_slice));
        let mut each = stream::iter(each).buffered(slices::IN_FLIGHT);
        while let Some(slice_read) = each.next().await {
            let Some(mut slice_read) = slice_read? else {
                return Ok(None);
            };
            merged.key_states.append(&mut slice_read.key_states);
            merged = ShardRead {
                key_states: merged.key_states,
                ..slice_read
            };
        }
        Ok(Some(merged))
    }

    /// Does the work of [`Cluster::read_keys`] for a claim that fits into one request.
    async fn read_keys_once(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: Claim,
        value_bytes: u64,
    ) -> Result<Option<ShardRead>, Failure> {
        let keys = claim.keys.len();
        match self
            .call(
                shard,
                Call::ReadKeys {
                    holder,
                    claim,
                    room: value_bytes,
                },
            )
            .await?
        {
            StepReply::KeysRead(shard_read) if shard_read.key_states.len() == keys => {
                Ok(Some(shard_read))
            }
            StepReply::Over if holder.is_some() => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads the claimed keys of all shards without locks. Each shard may return `value_bytes`
    /// bytes of values.
    pub fn read_all_shards<'a>(
        &'a self,
        claims: &'a Claims,
        value_bytes: u64,
    ) -> Boxed<'a, Result<ShardReads, Failure>> {
        Box::pin(async move { Ok(self.read_per_group(claims, value_bytes).await?.0) })
    }

    /// Like [`Cluster::read_all_shards`]. The second member is `true` if a single request has read
    /// all keys, which makes them a consistent snapshot.
    pub(super) async fn read_per_group(
        &self,
        claims: &Claims,
        value_bytes: u64,
    ) -> Result<(ShardReads, bool), Failure> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, claim) in claims {
            let group = self.group_of(*shard);
            groups.entry(group).or_default().push((*shard, claim));
        }
        let (mut shard_reads, mut requests) = (ShardReads::new(), 0);
        let each = groups
            .iter()
            .map(|(group, group_claims)| self.read_in_group(*group, group_claims, value_bytes));
        for result in join_all(Vec::from_iter(each)).await {
            let (group_reads, count) = result?;
            shard_reads.extend(group_reads);
            requests += count;
        }
        Ok((shard_reads, requests == 1 && !claims.values().any(is_large)))
    }

    /// Reads shards that seem to be of one group, with as few requests as possible. Also returns
    /// how many answers that took.
    async fn read_in_group(
        &self,
        group: Option<GroupId>,
        claims: &[(ShardId, &Claim)],
        value_bytes: u64,
    ) -> Result<(ShardReads, usize), Failure> {
        let (mut shard_reads, mut answers) = (ShardReads::new(), 0);
        let mut deadline = now() + self.timeout;
        for pack in packs(claims) {
            let mut rest = &pack[..];
            while group.is_some() && rest.len() > 1 {
                deadline = now() + self.timeout;
                let answered = self.read_together(rest, value_bytes).await?;
                let (asked, later) = rest.split_at(answered.len().min(rest.len()));
                let to_shard_read =
                    |((shard, claim), answered): (&(ShardId, &Claim), _)| match answered {
                        QuestionReply::KeysRead(shard_read)
                            if shard_read.key_states.len() == claim.keys.len() =>
                        {
                            Some((*shard, *shard_read))
                        }
                        _ => None,
                    };
                let before = shard_reads.len();
                shard_reads.extend(asked.iter().zip(answered).filter_map(to_shard_read));
                if shard_reads.len() == before {
                    break;
                }
                (rest, answers) = (later, answers + 1);
            }
        }
        // The shards that are left are read one by one. Such a read waits for locks, the disk and
        // shard moves.
        let unread = Vec::from_iter(
            claims
                .iter()
                .filter(|(shard, _)| !shard_reads.contains_key(shard)),
        );
        let (cluster, answers) = (self.until(deadline), answers + unread.len());
        let mut alone = Vec::new();
        for (shard, claim) in &unread {
            alone.push(cluster.read_keys(*shard, None, claim, value_bytes));
        }
        let alone: Vec<_> = stream::iter(alone).buffered(MAX_SHARDS).collect().await;
        for ((shard, _), shard_read) in unread.iter().zip(alone) {
            shard_reads.insert(*shard, shard_read?.unwrap_or_default());
        }
        Ok((shard_reads, answers))
    }

    /// Reads several shards of one group in one request. The group may answer only the first of
    /// them. An empty list means that it has refused the request.
    async fn read_together(
        &self,
        claims: &[(ShardId, &Claim)],
        value_bytes: u64,
    ) -> Result<Vec<QuestionReply>, Failure> {
        let ask = |(shard, claim): &(ShardId, &Claim)| {
            Question::ReadKeys(*shard, Box::new(Claim::clone(claim)), value_bytes)
        };
        // `limit` bounds only the replies to Redis reads. Each question here has its own budget.
        let (all, limit) = (claims.iter().map(ask).collect(), 0);
        let call = Call::Questions(
            Questions {
                questions: all,
                limit,
            }
            .into(),
        );
        match self.call(claims[0].0, call).await {
            Ok(StepReply::Answered(replies)) => Ok(replies),
            Err(late @ Failure::Unavailable(_)) => Err(late),
            _ => Ok(Vec::new()),
        }
    }

    /// Returns an empty workspace, whose commands behave as they do at the cluster's feature level.
    pub(super) fn empty_workspace(&self) -> Workspace<'static> {
        let mut workspace = Workspace::new(self.level());
        workspace.capacity = self.capacity();
        workspace
    }

    /// Fetches the needed values that did not fit into the shard reads, and builds the workspace.
    /// `None` means that a key has changed since it was read, or that the holder has lost its
    /// locks.
    pub(super) fn load<'a>(
        &'a self,
        holder: Option<TxnId>,
        claims: &'a Claims,
        mut shard_reads: ShardReads,
        prefetch: Prefetch,
        txn_deadline: &'a TxnDeadline,
    ) -> Boxed<'a, Result<Option<LoadedKeys>, Failure>> {
        Box::pin(async move {
            let mut workspace = self.empty_workspace();
            let bytes = |longest| {
                needed(claims, &shard_reads, |state| {
                    is_value_missing(state, longest)
                })
            };
            let longest = match prefetch {
                Prefetch::Values if bytes(MAX_VALUE) <= MAX_FOUND_BYTES as u64 => MAX_VALUE,
                Prefetch::Values | Prefetch::Blocks => Threshold::StringBlock.get(),
            };
            let missing_bytes = bytes(longest);
            let (max_bytes, mut memory) = (workspace.capacity.read, TxnMemory::new(self.account()));
            if missing_bytes > max_bytes as u64 {
                let why = values_above(max_bytes, missing_bytes as usize, self.level());
                return Err(Failure::Invalid(why));
            }
            memory.load(missing_bytes as usize, txn_deadline).await?;
            let mut fills = Vec::new();
            for (shard, shard_read) in shard_reads.iter_mut().filter(|_| missing_bytes > 0) {
                fills.push(self.fill(
                    *shard,
                    holder,
                    &claims[shard],
                    shard_read,
                    longest,
                    txn_deadline,
                ));
            }
            for filled in join_all(fills).await {
                if !filled? {
                    return Ok(None);
                }
            }
            workspace.reserve(
                shard_reads
                    .values()
                    .map(|shard_read| shard_read.key_states.len())
                    .sum(),
            );
            for (shard, shard_read) in shard_reads {
                workspace.add(shard, &claims[&shard], shard_read);
            }
            Ok(Some((workspace, memory)))
        })
    }

    /// Fetches the missing values of one shard into `shard_read`. Returns `false` if a key has
    /// changed, or the holder has lost its locks.
    async fn fill(
        &self,
        shard: ShardId,
        holder: Option<TxnId>,
        claim: &Claim,
        shard_read: &mut ShardRead,
        longest: usize,
        txn_deadline: &TxnDeadline,
    ) -> Result<bool, Failure> {
        loop {
            let (mut rest, mut states) = (Claim::default(), Vec::new());
            for ((key, needed), state) in claim.keys.iter().zip(&mut shard_read.key_states) {
                if *needed && is_value_missing(state, longest) {
                    rest.keys.insert(key.clone(), true);
                    states.push(state);
                }
            }
            if states.is_empty() {
                return Ok(true);
            }
            let cluster = self.until(txn_deadline.deadline());
            let Some(more) = cluster
                .read_keys(shard, holder, &rest, MAX_VALUE as u64)
                .await?
            else {
                return Ok(false);
            };
            txn_deadline.progress();
            for (missing, state) in states.into_iter().zip(more.key_states) {
                if state.version != missing.version {
                    return Ok(false);
                }
                missing.value = state.value;
            }
        }
    }
}

/// Whether a key's value has yet to be fetched: the head of a collection, which is the root of its
/// tree, or a string of at most `longest` bytes.
fn is_value_missing(state: &KeyState, longest: usize) -> bool {
    let is_fetched = state.kind != Kind::String || state.len <= longest as u64;
    state.len > 0 && state.value.is_none() && is_fetched
}
