//! How a coordinator waits when other transactions have its keys.
//!
//! Usually it holds no locks while it waits. It polls the lock queues of all its groups at once,
//! and locks when each has given it the *turn*: its keys are free, and no waiter is ahead. If it is
//! too large for that, or later waiters that hold locks overtake it, it locks *in order* instead:
//! it waits for one shard at a time, and holds only lower ones.
//!
//! A transaction batch may also stop waiting, so that it can go on without the jobs whose keys are
//! blocked. It does so after a long *stall*, a time in which no further key has become free.
//!
//! A *place* is the transaction's entry in one lock queue. A lock is *lasting* once it has been
//! held for a second. That ends a poll early, unless the poll is *patient*.

use super::{Coordinator, LockingMode};
use crate::cluster::lock_queue::{BatchWaiter, BlockedKeys, WaitPolicy, still_locked};
use crate::cluster::places::{PlaceRequest, PlaceStatus};
use crate::failure::Failure;
use crate::route::RetryReason;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_thresholds::Threshold;
use kv_wire::lock_queue::{HOLD, WaitCondition};
use kv_wire::txn::check_keys;
use std::collections::BTreeMap;
use world::clock::{now, timeout};
use world::sync::lock;

/// A sliced transaction waits in all its lock queues at once only if its keys fill at most this
/// many slices.
const MAX_POLLED_SLICES: usize = 8;

/// Why a poll of all lock queues ends without waiting for the other groups.
enum PollInterruption {
    /// The group of this shard has long-lasting locks on these keys. An empty list means that the
    /// group does not answer.
    Blocked(ShardId, Vec<Bytes>),
    /// Later waiters that may hold locks go first, so the transaction has to lock in order too.
    Overtaken,
    Failed(Failure),
}

impl Coordinator<'_> {
    /// Waits for the transaction's turn in these shards, or else switches to locking in order. With
    /// [`WaitPolicy::Never`] it fails instead.
    pub(super) async fn wait(&mut self, shards: Vec<ShardId>) -> Result<(), Failure> {
        if let WaitPolicy::Never = self.wait_policy {
            return Err(RetryReason::Locked(shards[0]).into());
        }
        world::mark!("txn: it waits for a lock");
        let is_in_order = self.locking.is_in_order();
        let keys = || self.claims.values().flat_map(|claim| claim.keys.keys());
        // Whether one poll for each group can name all the keys there.
        let has_place = self.locking_mode != LockingMode::Sliced
            || !is_in_order
                && self.count_keys() <= MAX_POLLED_SLICES * Threshold::SliceKeys.get()
                && check_keys(keys()).is_ok();
        // Each poll names all keys, which is too expensive when many large transactions are queued.
        // So a large one first waits for its lowest shard alone.
        if has_place && shards.len() > 1 && self.is_large_and_alone() {
            self.wait_in_queues(&shards[..1]).await?;
        }
        if has_place && self.wait_in_queues(&shards).await? {
            self.locking.waited();
        } else if is_in_order {
            let keys = self.first_claim(shards[0]).keys.into_keys().collect();
            self.while_renewing(self.await_turn_in_order(shards[0], keys))
                .await?;
            self.locking.waited();
        } else {
            self.keep_order();
        }
        Ok(())
    }

    /// Leaves all lock queues, and makes the transaction lock in order from its next attempt on.
    pub(super) fn keep_order(&mut self) {
        world::mark!("txn: it locks in order");
        self.places.leave_except(&[]);
        self.locking.keep_order();
    }

    /// Waits for the turn at keys of one shard, while the transaction may hold other locks.
    pub(super) async fn await_turn_in_order(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
    ) -> Result<(), Failure> {
        loop {
            let request = PlaceRequest {
                is_in_order: true,
                is_patient: true,
                ..PlaceRequest::new(keys.clone())
            };
            if self.poll(shard, request).await?.queue_status.is_turn {
                return Ok(());
            }
        }
    }

    /// The waiter of a transaction batch, or `None` for any other transaction.
    fn batch_waiter(&self) -> Option<&BatchWaiter> {
        match &self.wait_policy {
            WaitPolicy::AsBatch(waiter) => Some(waiter),
            WaitPolicy::Always | WaitPolicy::Never => None,
        }
    }

    /// Records that a transaction batch's jobs on these keys have to wait, and returns the failure
    /// that ends the batch. `None` if the transaction is not a batch, or `keys` is empty.
    pub(super) fn blocked(&self, keys: BlockedKeys, is_silent: bool) -> Option<Failure> {
        let (mut outcome, first) = (lock(&self.batch_waiter()?.outcome), *keys.keys().next()?);
        (outcome.blocked, outcome.is_silent) = (keys, is_silent);
        Some(RetryReason::Blocked(first).into())
    }

    /// Polls the lock queues of these shards' groups until all give the transaction its turn.
    /// `false` means that it is being overtaken, and has to lock in order.
    async fn wait_in_queues(&self, shards: &[ShardId]) -> Result<bool, Failure> {
        loop {
            let mut groups = BTreeMap::<_, (ShardId, Vec<Bytes>)>::new();
            for shard in shards {
                let entry = groups.entry(self.cluster.group_of(*shard));
                let (_, keys) = entry.or_insert((*shard, Vec::new()));
                keys.extend(self.claims[shard].keys.keys().cloned());
            }
            let (mut queues, began) = (BTreeMap::from_iter(groups.into_values()), now());
            let each = queues
                .iter()
                .map(|(shard, keys)| self.poll_group(*shard, keys));
            let news = self
                .while_renewing(try_join_all(Vec::from_iter(each)))
                .await;
            if let Some(waiter) = self.batch_waiter() {
                lock(&waiter.outcome).waited += began.elapsed();
            }
            let (shard, lasting) = match news {
                Ok(statuses) if statuses.iter().all(|status| status.queue_status.is_turn) => {
                    return Ok(true);
                }
                Ok(statuses) => {
                    let blocked = queues
                        .into_keys()
                        .zip(statuses.into_iter().map(|status| status.blocked));
                    self.split_at(blocked.filter(|(_, keys)| !keys.is_empty()).collect())?;
                    continue;
                }
                Err(PollInterruption::Overtaken) => return Ok(false),
                Err(PollInterruption::Failed(failure)) => return Err(failure),
                Err(PollInterruption::Blocked(shard, lasting)) => (shard, lasting),
            };
            // One group will not give the turn soon. A batch ends here. Any other transaction
            // leaves the other queues, so that it holds up nobody there, and waits for that group.
            let (keys, is_silent) = (
                queues.remove(&shard).unwrap_or_default(),
                lasting.is_empty(),
            );
            let blocked = if is_silent { keys.clone() } else { lasting };
            if let Some(failure) = self.blocked([(shard, blocked)].into(), is_silent) {
                return Err(failure);
            }
            world::mark!("txn: it keeps only its place in the group that blocks it");
            self.places.leave_except(&[shard]);
            let patiently = || PlaceRequest {
                is_patient: true,
                ..PlaceRequest::new(keys.clone())
            };
            while let status = self.while_renewing(self.poll(shard, patiently())).await?
                && !status.queue_status.lasting_keys.is_empty()
            {}
        }
    }

    /// Fails if the transaction is a batch that has stalled for so long that it should go on
    /// without the jobs that need the `blocked` keys.
    fn split_at(&self, blocked: BlockedKeys) -> Result<(), Failure> {
        let should_split = |waiter: &BatchWaiter| {
            let stalled = {
                let mut outcome = lock(&waiter.outcome);
                outcome.note_blocked(blocked.values().map(Vec::len).sum());
                outcome.stalled().unwrap_or_default()
            };
            stalled >= waiter.brief_wait && (waiter.should_split)(&blocked, stalled)
        };
        // `false`: the group is not silent, since it has named the blocked keys.
        match self.batch_waiter().is_some_and(should_split) {
            true => self.blocked(blocked, false).map_or(Ok(()), Err),
            false => Ok(()),
        }
    }

    /// Polls the lock queue of one group once. What should end the polls of the other groups too is
    /// returned as an error.
    async fn poll_group(
        &self,
        shard: ShardId,
        keys: &[Bytes],
    ) -> Result<PlaceStatus, PollInterruption> {
        let mut request = PlaceRequest {
            is_in_order: self.locking.is_in_order(),
            ..PlaceRequest::new(keys.to_vec())
        };
        if let Some(waiter) = self.batch_waiter() {
            // Each poll is held for as long as the stall has lasted, so a long stall costs few
            // polls.
            let stalled = lock(&waiter.outcome).stalled();
            request.hold = stalled.map_or(waiter.first_wait, |time| time.max(waiter.brief_wait));
            request.condition = WaitCondition::TurnOrBlockedKeys;
        }
        match timeout(2 * HOLD, self.poll(shard, request)).await {
            Err(_) => Err(PollInterruption::Blocked(shard, Vec::new())),
            Ok(Err(failure)) => Err(PollInterruption::Failed(failure)),
            Ok(Ok(status)) if !status.queue_status.lasting_keys.is_empty() => Err(
                PollInterruption::Blocked(shard, status.queue_status.lasting_keys),
            ),
            Ok(Ok(status)) if !status.queue_status.is_overtaken => Ok(status),
            Ok(Ok(_)) => Err(PollInterruption::Overtaken),
        }
    }

    /// Sends one poll within the transaction's deadline, and records its answer as progress.
    async fn poll(&self, shard: ShardId, request: PlaceRequest) -> Result<PlaceStatus, Failure> {
        let cluster = self.cluster.until(self.txn_deadline.deadline());
        let status = match self.places.poll(&cluster, shard, request).await {
            // A healthy leader may hold a poll for this long, so blame the lock and not the group.
            Err(Failure::Unavailable(_)) if cluster.timeout <= HOLD => Err(still_locked(shard)),
            other => other,
        }?;
        self.txn_deadline.note_queued();
        if let Some(waiter) = self.batch_waiter() {
            let met = &mut lock(&waiter.outcome).lowest_holder_primary;
            *met = met
                .iter()
                .copied()
                .chain(status.queue_status.lowest_holder_primary)
                .min();
        }
        Ok(status)
    }
}
