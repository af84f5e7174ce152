//! How a coordinator locks more keys of a shard than one step, which is one log entry, may have: in
//! *slices*.
//!
//! The keys are cut into slices in their order, and each slice is one [`Step::LockMore`]. The
//! groups proceed in parallel, and within a group the slices follow each other. A coordinator gets
//! here when it locks the keys of a large write, or adds keys to one.

use super::{Coordinator, out_of_time, refusal};
use crate::failure::Failure;
use ctrler_client::config::ShardId;
use futures_util::future::join_all;
use kv_wire::step::{Obstacle, Step, StepReply};
use kv_wire::txn::{Claim, Claims, TxnId, slices};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use world::clock::{Duration, Instant, now, timeout};

/// How long a slice waits in a lock queue before it tries again. The wait is bounded, because a
/// waiter ahead of it may need keys that this transaction holds already.
const MAX_QUEUE_WAIT: Duration = Duration::from_millis(50);

/// Which keys [`Coordinator::lock_more`] locks, in addition to those of each shard's first step.
#[derive(Clone, Copy)]
pub(super) enum FurtherKeys<'a> {
    /// The keys of this shard, which is the highest that the transaction holds. Waiting for them
    /// keeps the lock order, so a slice may wait any number of times.
    Of(ShardId),
    /// The keys of all shards. A wait may be part of a deadlock here, so a slice waits only once.
    All,
    /// These keys, which a computation has used without declaring them. A slice never waits.
    Unnamed(&'a Claims),
}

/// Why not all slices of a group are locked.
enum LockingFailure {
    /// A slice may not wait any more, or another group has failed. Another attempt may succeed.
    Refused,
    Failed(Failure),
}

/// For each shard of one group, when the last slice that it granted was sent.
type GrantTimes = BTreeMap<ShardId, Instant>;

/// The state that the groups share while they lock their slices in parallel.
struct SliceLocking {
    id: TxnId,
    /// How often each slice may wait for a lock.
    max_waits: u32,
    /// Set by the first group that fails, so that the others stop too.
    has_failed: AtomicBool,
}

impl Coordinator<'_> {
    /// Locks further keys in slices, in all groups at once. `false` means that a slice was refused,
    /// and the attempt must end.
    pub(super) async fn lock_more(&mut self, further: FurtherKeys<'_>) -> Result<bool, Failure> {
        let has_more = |(shard, _): &(&ShardId, &Claim)| !self.takes_one_step(**shard);
        let (claims, max_waits): (Vec<_>, _) = match further {
            FurtherKeys::Of(shard) => {
                let shard_claim = self.claims.iter().filter(|(claimed, _)| **claimed == shard);
                (shard_claim.filter(has_more).collect(), u32::MAX)
            }
            FurtherKeys::All => (self.claims.iter().filter(has_more).collect(), 1),
            FurtherKeys::Unnamed(claims) => (claims.iter().collect(), 0),
        };
        let mut groups = BTreeMap::<_, (Vec<_>, GrantTimes)>::new();
        for (shard, claim) in claims {
            let (group_claims, _) = groups.entry(self.cluster.group_of(*shard)).or_default();
            group_claims.push((*shard, claim));
            // Slices may take long. Only the first call starts the heartbeat task.
            self.start_heartbeat();
        }
        let slicing = SliceLocking {
            id: self.locking.id().expect("it has begun"),
            max_waits,
            has_failed: AtomicBool::new(false),
        };
        let each = groups.values_mut();
        let each = each
            .map(|(group_claims, granted)| self.lock_group_slices(&slicing, group_claims, granted));
        let results = join_all(Vec::from_iter(each)).await;
        let granted = Vec::from_iter(groups.into_values().map(|(_, granted)| granted));
        for (shard, sent) in granted.into_iter().flatten() {
            // Each slice gives all keys of its shard a new lock time, so earlier reads are void.
            self.shard_reads.remove(&shard);
            // A shard that has taken a slice keeps its locks in a list.
            self.lock_layout.listed(shard);
            self.locking.granted(shard, slicing.id);
            self.lock_times.locked(shard, sent..now());
        }
        let mut has_all = true;
        for failure in results.into_iter().filter_map(Result::err) {
            match failure {
                LockingFailure::Refused => {}
                LockingFailure::Failed(error) => return Err(error),
            }
            has_all = false;
        }
        Ok(has_all)
    }

    /// Locks the slices of one group in their order, until it or another group fails.
    async fn lock_group_slices(
        &self,
        slicing: &SliceLocking,
        claims: &[(ShardId, &Claim)],
        granted: &mut GrantTimes,
    ) -> Result<(), LockingFailure> {
        for (shard, claim) in claims {
            for slice in slices::of_claim(claim) {
                if slicing.has_failed.load(Relaxed) {
                    return Err(LockingFailure::Refused);
                }
                let locked = self.lock_slice(slicing, *shard, slice, granted).await;
                locked.inspect_err(|_| slicing.has_failed.store(true, Relaxed))?;
            }
        }
        Ok(())
    }

    /// Locks one slice. After a refusal it waits in the lock queue and tries again, as often as
    /// [`SliceLocking::max_waits`] allows.
    async fn lock_slice(
        &self,
        slicing: &SliceLocking,
        shard: ShardId,
        slice: Claim,
        granted: &mut GrantTimes,
    ) -> Result<(), LockingFailure> {
        let (step, mut waits_left) = (
            Arc::new(Step::LockMore(slicing.id, slice)),
            slicing.max_waits,
        );
        loop {
            let (sent, answer) = (now(), self.send_slice(shard, step.clone()).await);
            match answer.map_err(LockingFailure::Failed)? {
                StepReply::Done => {
                    world::mark!("staged: a slice of keys is locked");
                    granted.insert(shard, sent);
                    self.txn_deadline.progress();
                    return Ok(());
                }
                StepReply::Stopped(Obstacle::Locked(_)) => {
                    self.txn_deadline.note_queued();
                    waits_left = waits_left.checked_sub(1).ok_or(LockingFailure::Refused)?;
                }
                other => return Err(LockingFailure::Failed(refusal(other))),
            }
            world::mark!("staged: a slice of keys waits for a lock");
            let keys = step.claims().flat_map(|claim| claim.keys.keys().cloned());
            let _ = timeout(
                MAX_QUEUE_WAIT,
                self.await_turn_in_order(shard, keys.collect()),
            )
            .await;
            if now() >= self.txn_deadline.deadline() {
                return Err(LockingFailure::Failed(out_of_time()));
            }
        }
    }
}
