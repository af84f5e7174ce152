//! How a coordinator locks more keys than one step takes: in slices.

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

/// The longest wait in a shard's line. Somebody ahead may wait for keys that are held already.
const BEHIND_OTHERS: Duration = Duration::from_millis(50);

/// Which keys are locked besides those of the first step in each shard.
#[derive(Clone, Copy)]
pub(super) enum FurtherKeys<'a> {
    /// Those of the highest shard that it holds. So it may wait for them.
    Of(ShardId),
    /// All. Such a wait may be part of a deadlock, so a slice waits only once.
    All,
    /// These, without waiting.
    Unnamed(&'a Claims),
}

/// Why not all are locked.
enum LockingFailure {
    Refused,
    Failed(Failure),
}

/// When the last slice of each shard of one group was sent.
type GrantTimes = BTreeMap<ShardId, Instant>;

/// What the groups share.
struct Slicing {
    id: TxnId,
    /// How often a slice may wait.
    waits: u32,
    has_failed: AtomicBool,
}

impl Coordinator<'_> {
    /// Locks keys beside those that it holds, in all groups at once. False: the attempt must end.
    pub(super) async fn lock_more(&mut self, further: FurtherKeys<'_>) -> Result<bool, Failure> {
        let has_more = |(shard, _): &(&ShardId, &Claim)| !self.takes_one_step(**shard);
        let (claims, waits): (Vec<_>, _) = match further {
            FurtherKeys::Of(shard) => {
                let own = self.claims.iter().filter(|(own, _)| **own == shard);
                (own.filter(has_more).collect(), u32::MAX)
            }
            FurtherKeys::All => (self.claims.iter().filter(has_more).collect(), 1),
            FurtherKeys::Unnamed(claims) => (claims.iter().collect(), 0),
        };
        let mut groups = BTreeMap::<_, (Vec<_>, GrantTimes)>::new();
        for (shard, claim) in claims {
            let (own, _) = groups.entry(self.cluster.group_of(*shard)).or_default();
            own.push((*shard, claim));
            self.keep_alive();
        }
        let slicing = Slicing {
            id: self.locking.id().expect("it has begun"),
            waits,
            has_failed: AtomicBool::new(false),
        };
        let each = groups.values_mut();
        let each = each.map(|(own, granted)| self.lock_in_turn(&slicing, own, granted));
        let halts = join_all(Vec::from_iter(each)).await;
        let granted = Vec::from_iter(groups.into_values().map(|(_, granted)| granted));
        for (shard, sent) in granted.into_iter().flatten() {
            self.looks.remove(&shard);
            self.light.listed(shard);
            self.locking.granted(shard, slicing.id);
            self.moments.locked(shard, sent..now());
        }
        let mut has_all = true;
        for halt in halts.into_iter().filter_map(Result::err) {
            match halt {
                LockingFailure::Refused => {}
                LockingFailure::Failed(error) => return Err(error),
            }
            has_all = false;
        }
        Ok(has_all)
    }

    /// Locks the keys of one group in their order, until it or another group fails.
    async fn lock_in_turn(
        &self,
        slicing: &Slicing,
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

    async fn lock_slice(
        &self,
        slicing: &Slicing,
        shard: ShardId,
        slice: Claim,
        granted: &mut GrantTimes,
    ) -> Result<(), LockingFailure> {
        let (step, mut waits) = (Arc::new(Step::LockMore(slicing.id, slice)), slicing.waits);
        loop {
            let (sent, answer) = (now(), self.send_slice(shard, step.clone()).await);
            match answer.map_err(LockingFailure::Failed)? {
                StepReply::Done => {
                    world::mark!("staged: a slice of keys is locked");
                    granted.insert(shard, sent);
                    self.patience.progress();
                    return Ok(());
                }
                StepReply::Stopped(Obstacle::Locked(_)) => {
                    self.patience.stands_in_line();
                    waits = waits.checked_sub(1).ok_or(LockingFailure::Refused)?;
                }
                other => return Err(LockingFailure::Failed(refusal(other))),
            }
            world::mark!("staged: a slice of keys waits for a lock");
            let keys = step.claims().flat_map(|claim| claim.keys.keys().cloned());
            let _ = timeout(
                BEHIND_OTHERS,
                self.await_turn_in_order(shard, keys.collect()),
            )
            .await;
            if now() >= self.patience.deadline() {
                return Err(LockingFailure::Failed(out_of_time()));
            }
        }
    }
}
