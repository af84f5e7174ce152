//! How a coordinator waits for its turn: in the lines of all its groups at once, or in order.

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

/// One place has at most so many slices of keys.
const SLICES: usize = 8;

/// Why a poll of all lines ends early.
enum PollInterruption {
    /// The group of a shard has lasting locks on these keys. None: it is silent.
    Blocked(ShardId, Vec<Bytes>),
    /// It can get its turn only in order.
    Overtaken,
    Failed(Failure),
}

impl Coordinator<'_> {
    /// Waits for its turn in these shards, or finds that it has to lock in order.
    pub(super) async fn wait(&mut self, shards: Vec<ShardId>) -> Result<(), Failure> {
        if let WaitPolicy::Never = self.waits {
            return Err(RetryReason::Locked(shards[0]).into());
        }
        world::mark!("txn: it waits for a lock");
        let is_in_order = self.locking.is_in_order();
        let keys = || self.claims.values().flat_map(|claim| claim.keys.keys());
        let has_place = self.way != LockingMode::Sliced
            || !is_in_order
                && self.count_keys() <= SLICES * Threshold::SliceKeys.get()
                && check_keys(keys()).is_ok();
        // Each poll names all keys, which is too dear for a long line of large ones.
        if has_place && shards.len() > 1 && self.is_large_and_alone() {
            self.wait_in_lines(&shards[..1]).await?;
        }
        if has_place && self.wait_in_lines(&shards).await? {
            self.locking.waited();
        } else if is_in_order {
            let keys = self.first_claim(shards[0]).keys.into_keys().collect();
            self.alive(self.await_turn_in_order(shards[0], keys))
                .await?;
            self.locking.waited();
        } else {
            self.keep_order();
        }
        Ok(())
    }

    /// From its next attempt on it locks in order.
    pub(super) fn keep_order(&mut self) {
        world::mark!("txn: it locks in order");
        self.places.leave_except(&[]);
        self.locking.keep_order();
    }

    /// Waits for its turn at keys of one shard, while it may hold other locks.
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
            if self.poll(shard, request).await?.standing.is_turn {
                return Ok(());
            }
        }
    }

    fn seat(&self) -> Option<&BatchWaiter> {
        match &self.waits {
            WaitPolicy::AsRound(seat) => Some(seat),
            WaitPolicy::Always | WaitPolicy::Never => None,
        }
    }

    /// Ends a round, because its jobs on these keys have to wait. `None`: it is no round.
    pub(super) fn blocked(&self, keys: BlockedKeys, is_silent: bool) -> Option<Failure> {
        let (mut heard, first) = (lock(&self.seat()?.heard), *keys.keys().next()?);
        (heard.blocked, heard.is_silent) = (keys, is_silent);
        Some(RetryReason::Blocked(first).into())
    }

    /// False: it has to wait in order.
    async fn wait_in_lines(&self, shards: &[ShardId]) -> Result<bool, Failure> {
        loop {
            let mut groups = BTreeMap::<_, (ShardId, Vec<Bytes>)>::new();
            for shard in shards {
                let own = groups.entry(self.cluster.group_of(*shard));
                let (_, keys) = own.or_insert((*shard, Vec::new()));
                keys.extend(self.claims[shard].keys.keys().cloned());
            }
            let (mut lines, began) = (BTreeMap::from_iter(groups.into_values()), now());
            let each = lines.iter().map(|(shard, keys)| self.news_of(*shard, keys));
            let news = self.alive(try_join_all(Vec::from_iter(each))).await;
            if let Some(seat) = self.seat() {
                lock(&seat.heard).waited += began.elapsed();
            }
            let (shard, lasting) = match news {
                Ok(all) if all.iter().all(|status| status.standing.is_turn) => return Ok(true),
                Ok(all) => {
                    let blocked = lines.into_keys().zip(all.into_iter().map(|it| it.blocked));
                    self.split_at(blocked.filter(|(_, keys)| !keys.is_empty()).collect())?;
                    continue;
                }
                Err(PollInterruption::Overtaken) => return Ok(false),
                Err(PollInterruption::Failed(failure)) => return Err(failure),
                Err(PollInterruption::Blocked(shard, lasting)) => (shard, lasting),
            };
            let (keys, is_silent) = (lines.remove(&shard).unwrap_or_default(), lasting.is_empty());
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
            while let status = self.alive(self.poll(shard, patiently())).await?
                && !status.standing.lasting.is_empty()
            {}
        }
    }

    /// Ends a round if it is to go on without the jobs that need these keys.
    fn split_at(&self, blocked: BlockedKeys) -> Result<(), Failure> {
        let should_split = |seat: &BatchWaiter| {
            let stalled = {
                let mut heard = lock(&seat.heard);
                heard.note_blocked(blocked.values().map(Vec::len).sum());
                heard.stalled().unwrap_or_default()
            };
            stalled >= seat.brief_wait && (seat.should_split)(&blocked, stalled)
        };
        match self.seat().is_some_and(should_split) {
            true => self.blocked(blocked, false).map_or(Ok(()), Err),
            false => Ok(()),
        }
    }

    /// Polls its place in one group.
    async fn news_of(
        &self,
        shard: ShardId,
        keys: &[Bytes],
    ) -> Result<PlaceStatus, PollInterruption> {
        let mut request = PlaceRequest {
            is_in_order: self.locking.is_in_order(),
            ..PlaceRequest::new(keys.to_vec())
        };
        if let Some(seat) = self.seat() {
            // Each poll doubles the time of a stall, so a long one costs few of them.
            let stalled = lock(&seat.heard).stalled();
            request.hold = stalled.map_or(seat.first_wait, |time| time.max(seat.brief_wait));
            request.wants = WaitCondition::TurnOrBlockedKeys;
        }
        match timeout(2 * HOLD, self.poll(shard, request)).await {
            Err(_) => Err(PollInterruption::Blocked(shard, Vec::new())),
            Ok(Err(failure)) => Err(PollInterruption::Failed(failure)),
            Ok(Ok(status)) if !status.standing.lasting.is_empty() => {
                Err(PollInterruption::Blocked(shard, status.standing.lasting))
            }
            Ok(Ok(status)) if !status.standing.is_overtaken => Ok(status),
            Ok(Ok(_)) => Err(PollInterruption::Overtaken),
        }
    }

    async fn poll(&self, shard: ShardId, request: PlaceRequest) -> Result<PlaceStatus, Failure> {
        let cluster = self.cluster.until(self.patience.deadline());
        let status = match self.places.poll(&cluster, shard, request).await {
            // A group that answers holds a poll only this long, so the time was nearly over.
            Err(Failure::Unavailable(_)) if cluster.timeout <= HOLD => Err(still_locked(shard)),
            other => other,
        }?;
        self.patience.stands_in_line();
        if let Some(seat) = self.seat() {
            let met = &mut lock(&seat.heard).met;
            *met = met.iter().copied().chain(status.standing.met).min();
        }
        Ok(status)
    }
}
