//! How a coordinator waits for its turn: in the lines of all its groups at once, or in order.

use super::{Coordinator, Way};
use crate::cluster::line::{Waits, place, still_locked};
use crate::failure::Failure;
use crate::route::Stop;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::try_join_all;
use kv_thresholds::Threshold;
use kv_wire::line::{HOLD, Queue, Standing};
use kv_wire::txn::check_keys;
use std::collections::BTreeMap;
use world::clock::timeout;
use world::random::random_u64;
use world::sync::{lock, spawn};

/// One place has at most so many slices of keys.
const SLICES: usize = 8;

/// Why a poll of all lines ends early.
enum News {
    /// The group of a shard has lasting locks on these keys. None: it is silent.
    Blocked(ShardId, Vec<Bytes>),
    /// It can get its turn only in order.
    Overtaken,
    Failed(Failure),
}

impl Coordinator<'_> {
    /// Waits for its turn in these shards, or finds that it has to lock in order.
    pub(super) async fn wait(&mut self, shards: Vec<ShardId>) -> Result<(), Failure> {
        if let Waits::Never = self.waits {
            return Err(Stop::Locked(shards[0]).into());
        }
        world::mark!("txn: it waits for a lock");
        let is_in_order = self.locking.is_in_order();
        let keys = || self.claims.values().flat_map(|claim| claim.keys.keys());
        let has_place = self.way != Way::Sliced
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
            let (secret, patience) = (Some(self.ticket.name), self.patience.clone());
            self.alive(self.cluster.await_turn(shards[0], keys, secret, patience))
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
        self.leave_lines(None);
        // A late request to leave must not free its next place.
        self.ticket.name = random_u64();
        self._span = super::span(self.ticket, &self.claims);
        self.locking.keep_order();
    }

    /// Gives up its places, except that in the group of one shard.
    pub(super) fn leave_lines(&mut self, except: Option<ShardId>) {
        for shard in self.lines.extract_if(.., |shard| Some(*shard) != except) {
            spawn(self.cluster.leave_line(shard, self.ticket));
        }
    }

    /// Ends a round, because its jobs on these keys have to wait for the group of a shard.
    pub(super) fn blocked(
        &self,
        shard: ShardId,
        keys: Vec<Bytes>,
        is_silent: bool,
    ) -> Option<Failure> {
        let Waits::AsRound(seat) = &self.waits else {
            return None;
        };
        let mut heard = lock(&seat.heard);
        (heard.blocked, heard.is_silent) = (keys, is_silent);
        Some(Stop::Blocked(shard).into())
    }

    /// False: it has to wait without a ticket, or in order.
    async fn wait_in_lines(&mut self, shards: &[ShardId]) -> Result<bool, Failure> {
        loop {
            let mut groups = BTreeMap::<_, (ShardId, Vec<Bytes>)>::new();
            for shard in shards {
                let own = groups.entry(self.cluster.group_of(*shard));
                let (_, keys) = own.or_insert((*shard, Vec::new()));
                keys.extend(self.claims[shard].keys.keys().cloned());
            }
            let mut lines = BTreeMap::from_iter(groups.into_values());
            self.lines.extend(lines.keys());
            let each = lines.iter().map(|(shard, keys)| self.news_of(*shard, keys));
            let (shard, lasting) = match self.alive(try_join_all(Vec::from_iter(each))).await {
                Ok(turns) if turns.contains(&false) => continue,
                Ok(_) => return Ok(true),
                Err(News::Overtaken) => return Ok(false),
                Err(News::Failed(failure)) => return Err(failure),
                Err(News::Blocked(shard, lasting)) => (shard, lasting),
            };
            let (keys, is_silent) = (lines.remove(&shard).unwrap_or_default(), lasting.is_empty());
            if let Some(failure) = self.blocked(
                shard,
                if is_silent { keys.clone() } else { lasting },
                is_silent,
            ) {
                return Err(failure);
            }
            world::mark!("txn: it keeps only its place in the group that blocks it");
            self.leave_lines(Some(shard));
            while let Some(own) = self.alive(self.poll(shard, &keys, true)).await?
                && !own.lasting.is_empty()
            {}
        }
    }

    /// Whether it has the turn in one group.
    async fn news_of(&self, shard: ShardId, keys: &[Bytes]) -> Result<bool, News> {
        match timeout(2 * HOLD, self.poll(shard, keys, false)).await {
            Err(_) => Err(News::Blocked(shard, Vec::new())),
            Ok(Err(failure)) => Err(News::Failed(failure)),
            Ok(Ok(Some(own))) if !own.lasting.is_empty() => Err(News::Blocked(shard, own.lasting)),
            Ok(Ok(Some(own))) if !own.is_overtaken => Ok(own.is_turn),
            Ok(Ok(_)) => Err(News::Overtaken),
        }
    }

    async fn poll(
        &self,
        shard: ShardId,
        keys: &[Bytes],
        is_patient: bool,
    ) -> Result<Option<Standing>, Failure> {
        let queue = Queue {
            is_in_order: self.locking.is_in_order(),
            is_patient,
            ..place(keys.to_vec(), self.ticket)
        };
        let cluster = self.cluster.until(self.patience.deadline());
        let standing = match cluster.poll_line(shard, queue).await {
            // A group that answers holds a poll only this long, so the time was nearly over.
            Err(Failure::Unavailable(_)) if cluster.timeout <= HOLD => Err(still_locked(shard)),
            other => other,
        }?;
        self.patience.stands_in_line();
        if let (Waits::AsRound(seat), Some(own)) = (&self.waits, &standing) {
            let met = &mut lock(&seat.heard).met;
            *met = met.iter().copied().chain(own.met).min();
        }
        Ok(standing)
    }
}
