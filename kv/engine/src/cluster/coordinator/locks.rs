//! The steps in which a coordinator asks for locks.

use super::lock_layout::LOOSE;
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
    /// Asks for shards. False: the attempt must end.
    pub(super) async fn lock_shards(
        &mut self,
        shards: &[ShardId],
        by: LockOwner,
    ) -> Result<bool, Failure> {
        self.list_locks(LOOSE).await?;
        let (steps, first) = (self.steps(shards, self.locking.reach()), shards[0]);
        let is_granted = self.lock_all(steps, by).await?;
        if !is_granted || !self.locking.is_in_order() || self.takes_one_step(first) {
            return Ok(true);
        }
        Box::pin(self.lock_more(FurtherKeys::Of(first))).await
    }

    /// What the first step in a shard asks for.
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

    /// The shards of the next steps that lock these, and `missing` ones along with them.
    pub(super) fn steps(
        &self,
        wanted: &[ShardId],
        missing: impl Iterator<Item = ShardId>,
    ) -> Vec<Vec<ShardId>> {
        let weigh = |shard| match self.way {
            LockingMode::Usual => 0,
            // Its slices come before any higher shard.
            LockingMode::Sliced if self.locking.is_in_order() && !self.takes_one_step(shard) => {
                usize::MAX
            }
            LockingMode::Sliced => slices::claim_weight(&self.first_claim(shard)),
        };
        let missing = missing.map(|shard| (shard, self.cluster.group_of(shard)));
        self.strides
            .steps(wanted, missing, weigh, self.locking.is_in_order())
    }

    /// Sends steps that lock shards, all at once. Returns whether all are granted.
    pub(super) async fn lock_all(
        &mut self,
        steps: Vec<Vec<ShardId>>,
        by: LockOwner,
    ) -> Result<bool, Failure> {
        let sent = now();
        let locks = join_all(steps.iter().map(|shards| self.lock_step(shards, by)));
        let (answers, mut result, mut all) = (self.alive(locks).await, Ok(()), true);
        let round_trip = sent.elapsed();
        for (answer, shards) in answers.into_iter().zip(&steps) {
            all &= matches!(answer, Ok(StepReply::GrantedAll(..)));
            match answer {
                Ok(StepReply::GrantedAll(id, looks)) => {
                    world::mark!("txn: it hears that a shard is locked");
                    for &shard in looks.keys() {
                        self.locking.granted(shard, id);
                        self.moments.locked(shard, sent..sent + round_trip);
                        self.note_loose(shard);
                    }
                    self.strides.granted(looks.len());
                    self.patience.progress();
                    self.looks.extend(looks);
                }
                Ok(StepReply::Stopped(Obstacle::Locked(shard)))
                    if self.claims.contains_key(&shard) =>
                {
                    self.locking.refused(shard)
                }
                Ok(StepReply::Stopped(Obstacle::Split)) => self.strides.split(),
                Ok(other) => result = Err(refusal(other)),
                // The shard of its session does not answer.
                Err(error @ (Failure::Unavailable(_) | Failure::Unknown(..)))
                    if now() < self.patience.deadline() =>
                {
                    let keys = self.claims[&shards[0]].keys.keys().cloned().collect();
                    result = Err(self
                        .blocked([(shards[0], keys)].into(), false)
                        .unwrap_or(error));
                }
                Err(error) => result = Err(error),
            }
        }
        result.map(|()| all)
    }

    /// Locks shards of one group. A grant has the looks at all of them.
    async fn lock_step(&self, shards: &[ShardId], by: LockOwner) -> Result<StepReply, Failure> {
        let deadline = match (by, &self.waits) {
            // Nobody waits for it yet.
            (LockOwner::Begin(_), WaitPolicy::Always | WaitPolicy::Never) => {
                self.patience.deadline()
            }
            _ => self.patience.deadline().min(now() + SILENCE),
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
        let (id, mut looks) = match answer {
            StepReply::Granted(id, look) => (id, ShardReads::from([(first, look)])),
            StepReply::GrantedAll(id, looks) => (id, looks),
            other => return Ok(other),
        };
        // The answer to a repeated step may lack them.
        for shard in shards {
            if looks.get(shard).is_none_or(|look| look.found.is_empty()) {
                let (cluster, room) = (self.cluster.until(deadline), Threshold::ShortValues.get());
                match cluster
                    .look(*shard, Some(id), &claim(shard), room as u64)
                    .await?
                {
                    Some(look) => looks.insert(*shard, look),
                    None => return Ok(StepReply::Over),
                };
            }
        }
        Ok(StepReply::GrantedAll(id, looks))
    }
}
