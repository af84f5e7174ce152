//! How a coordinator builds and sends the steps that take locks, and records their replies.
//!
//! [`LockingState`](crate::locking::LockingState) says which shards to lock next. Here they are
//! packed into at most one *step*, or log entry, for each group, and those steps are sent in
//! parallel. A step that is granted also returns the states of its keys.

use super::lock_layout::MAX_LOOSE_SLICES;
use super::many_keys::FurtherKeys;
use super::{Coordinator, LockingMode, SILENCE, refusal};
use crate::cluster::lock_queue::WaitPolicy;
use crate::cluster::shard_reads::ShardReads;
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_thresholds::Threshold;
use kv_wire::step::{LockOwner, Obstacle, Step, StepReply};
use kv_wire::txn::{Claim, slices};
use world::clock::now;

impl Coordinator<'_> {
    /// Asks for the locks of these shards. `false` means that the attempt must end. `true` does not
    /// mean that all were granted: the locking state records refusals, and decides what follows.
    pub(super) async fn lock_shards(
        &mut self,
        shards: &[ShardId],
        by: LockOwner,
    ) -> Result<bool, Failure> {
        // A group has little room for locks that have a row each, so many are moved into lists
        // first.
        self.list_locks(MAX_LOOSE_SLICES).await?;
        let (steps, first) = (self.steps(shards, self.locking.reach()), shards[0]);
        let is_granted = self.lock_all(steps, by).await?;
        if !is_granted || !self.locking.is_in_order() || self.takes_one_step(first) {
            return Ok(true);
        }
        // To keep the lock order, the shard's other keys are locked before any higher shard.
        Box::pin(self.lock_more(FurtherKeys::Of(first))).await
    }

    /// What the first step in a shard asks for: the whole claim, or only its first key if the claim
    /// is locked in slices.
    pub(super) fn first_claim(&self, shard: ShardId) -> Claim {
        let claim = &self.claims[&shard];
        let first = claim.keys.iter().take(1);
        match self.takes_one_step(shard) {
            true => claim.clone(),
            false => Claim {
                keys: first.map(|(key, needed)| (key.clone(), *needed)).collect(),
                ..*claim
            },
        }
    }

    /// Returns the shards of each of the next steps. The steps work towards the `wanted` shards,
    /// and take other `missing` shards of the same groups along.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = ShardId>,
    ) -> Vec<Vec<ShardId>> {
        let weigh = |shard| match self.locking_mode {
            LockingMode::Usual => 0,
            // The shard's slices must come before any higher shard, so it gets a step of its own.
            LockingMode::Sliced if self.locking.is_in_order() && !self.takes_one_step(shard) => {
                usize::MAX
            }
            LockingMode::Sliced => slices::claim_weight(&self.first_claim(shard)),
        };
        let missing = missing.map(|shard| (shard, self.cluster.group_of(shard)));
        self.step_packer
            .steps(wanted, missing, weigh, self.locking.is_in_order())
    }

    /// Sends steps that lock shards, all at once, and returns whether all were granted.
    pub(super) async fn lock_all(
        &mut self,
        steps: Vec<Vec<ShardId>>,
        by: LockOwner,
    ) -> Result<bool, Failure> {
        let sent = now();
        let locks = join_all(steps.iter().map(|shards| self.lock_step(shards, by)));
        let (answers, mut result, mut all_granted) =
            (self.while_renewing(locks).await, Ok(()), true);
        let round_trip = sent.elapsed();
        // An error does not end the loop, so that the grants of the other steps are recorded.
        for (answer, shards) in answers.into_iter().zip(&steps) {
            all_granted &= matches!(answer, Ok(StepReply::GrantedAll(..)));
            match answer {
                Ok(StepReply::GrantedAll(id, shard_reads)) => {
                    world::mark!("txn: it hears that a shard is locked");
                    for &shard in shard_reads.keys() {
                        self.locking.granted(shard, id);
                        self.lock_times.locked(shard, sent..sent + round_trip);
                        // Counts these locks for `list_locks`.
                        self.note_loose(shard);
                    }
                    self.step_packer.granted(shard_reads.len());
                    self.txn_deadline.progress();
                    self.shard_reads.extend(shard_reads);
                }
                Ok(StepReply::Stopped(Obstacle::Locked(shard)))
                    if self.claims.contains_key(&shard) =>
                {
                    self.locking.refused(shard)
                }
                Ok(StepReply::Stopped(Obstacle::Split)) => self.step_packer.split(),
                Ok(other) => result = Err(refusal(other)),
                // The step's first shard, in whose session it was sent, does not answer. A batch
                // leaves out the jobs that need it, but (`false`) does not mark its group as
                // silent.
                Err(error @ (Failure::Unavailable(_) | Failure::Unknown(..)))
                    if now() < self.txn_deadline.deadline() =>
                {
                    let keys = self.claims[&shards[0]].keys.keys().cloned().collect();
                    result = Err(self
                        .blocked([(shards[0], keys)].into(), false)
                        .unwrap_or(error));
                }
                Err(error) => result = Err(error),
            }
        }
        result.map(|()| all_granted)
    }

    /// Locks shards of one group with one step. Every grant is returned as
    /// [`StepReply::GrantedAll`], with the key states of all these shards.
    async fn lock_step(&self, shards: &[ShardId], by: LockOwner) -> Result<StepReply, Failure> {
        let deadline = match (by, &self.wait_policy) {
            // The transaction holds no locks and is not a batch, so nobody waits for it yet.
            (LockOwner::Begin(_), WaitPolicy::Always | WaitPolicy::Never) => {
                self.txn_deadline.deadline()
            }
            _ => self.txn_deadline.deadline().min(now() + SILENCE),
        };
        let (cluster, first) = (self.cluster.until(deadline), shards[0]);
        let claim = |shard: &ShardId| self.first_claim(*shard);
        let answer = match (self.cluster.group_of(first), shards) {
            (Some(_), [_, _, ..]) => {
                world::mark!("txn: one step locks several shards");
                let claims = shards.iter().map(|shard| (*shard, claim(shard))).collect();
                let step = Step::LockAll(by, claims).into();
                self.held.step(&cluster, first, step).await?
            }
            // The group is no longer known, so the shards have to be locked one by one.
            (None, [_, _, ..]) => StepReply::Stopped(Obstacle::Split),
            _ => {
                let step = match by {
                    LockOwner::Begin(secret) => Step::Begin(secret, claim(&first)),
                    LockOwner::Lock(id) => Step::Lock(id, claim(&first)),
                    LockOwner::Widen(id) => Step::Widen(id, claim(&first)),
                };
                self.held.step(&cluster, first, step.into()).await?
            }
        };
        let (id, mut shard_reads) = match answer {
            StepReply::Granted(id, shard_read) => (id, ShardReads::from([(first, shard_read)])),
            StepReply::GrantedAll(id, shard_reads) => (id, shard_reads),
            other => return Ok(other),
        };
        // A session may not have kept the key states, so the reply to a retry may lack them.
        for shard in shards {
            if shard_reads
                .get(shard)
                .is_none_or(|shard_read| shard_read.key_states.is_empty())
            {
                let (cluster, value_bytes) =
                    (self.cluster.until(deadline), Threshold::ShortValues.get());
                match cluster
                    .read_keys(*shard, Some(id), &claim(shard), value_bytes as u64)
                    .await?
                {
                    Some(shard_read) => shard_reads.insert(*shard, shard_read),
                    None => return Ok(StepReply::Over),
                };
            }
        }
        Ok(StepReply::GrantedAll(id, shard_reads))
    }
}
