//! Follows a topic in several shards.
//!
//! ```text
//!            its group confirms the subscription
//!   joining ────────────────────────────────────▶ in the one pull at that group
//!           ◀────────────────────────────────────
//!            a failure, a move, or time to renew
//! ```

use super::Cluster;
use super::fanout::{Attempt, Fanout};
use crate::failure::Failure;
use crate::router::Destination;
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::{Either, select};
use kv_wire::feed::{Call, Entry, FeedReply, FeedRequest, Mark, Position, Topic};
use kv_wire::per_shard::PerShard;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use world::clock::{Instant, now};
use world::codec::decode;

/// After an answer with more entries, a mark would be too old by the time it is used.
const FEW: usize = 8;

/// An entry, with its shard and the ordinal behind it.
pub type Pulled = (ShardId, u64, Entry);

/// Reads each entry of a topic once, in the order of its shard. It asks only while it is polled.
pub struct Reader {
    topic: Topic,
    /// `None`: the shard has yet to confirm a new subscription.
    positions: PerShard<Option<Position>>,
    joining: BTreeSet<ShardId>,
    joins: Fanout,
    groups: BTreeMap<GroupId, Pull>,
    pulls: Fanout,
    /// Since when some shard does not answer, and the last reason.
    trouble: Option<(Instant, String)>,
    patience: Duration,
}

/// The shards that one server is asked for.
struct Pull {
    route: Destination,
    shards: BTreeSet<ShardId>,
    renewed: Instant,
    /// It stands for the positions of all these shards.
    mark: Option<Mark>,
    /// The attempt whose answer counts.
    attempt: Option<u64>,
}

impl Reader {
    /// One without shards.
    pub fn new(cluster: &Cluster, topic: Topic) -> Reader {
        Reader {
            topic,
            positions: PerShard::new(),
            joining: BTreeSet::new(),
            joins: Fanout::new(cluster),
            groups: BTreeMap::new(),
            pulls: Fanout::new(cluster),
            trouble: None,
            patience: cluster.timeout,
        }
    }

    /// Follows those of these shards too that it does not yet: from a position, or from now on.
    pub fn add(&mut self, shards: impl IntoIterator<Item = (ShardId, Option<Position>)>) {
        let is_new = |(shard, _): &(ShardId, _)| !self.positions.contains_key(shard);
        let new = PerShard::from_iter(shards.into_iter().filter(is_new));
        self.positions.extend(new.clone());
        self.join(new.into_keys().collect(), 0);
    }

    /// Keeps a permit until its last request has ended.
    pub fn hold(&mut self, permit: OwnedSemaphorePermit) {
        self.pulls.permit = Some(permit.into());
    }

    /// How far a shard is read. `None`: it has no subscription yet.
    pub fn position(&self, shard: ShardId) -> Option<Position> {
        *self.positions.get(&shard)?
    }

    /// Why some shard has not confirmed its subscription.
    pub fn unavailable(&self) -> Failure {
        let reason = self.trouble.as_ref().map(|(_, reason)| &reason[..]);
        Failure::Unavailable(reason.unwrap_or("a group is silent").to_owned())
    }

    /// Waits until all shards have confirmed their subscriptions.
    pub async fn confirm(&mut self) -> Result<(), Failure> {
        while !self.joining.is_empty() {
            let attempt = self.joins.next().await;
            self.joined(attempt)?;
        }
        Ok(())
    }

    /// Waits for one answer, and returns its entries, which may be none. Cancellation-safe.
    ///
    /// # Errors
    /// After any but [`Failure::Unavailable`] it must not be used again.
    pub async fn step(&mut self) -> Result<Vec<Pulled>, Failure> {
        for (group, mut pull) in std::mem::take(&mut self.groups) {
            if pull.attempt.is_none() && pull.renewed.elapsed() >= self.topic.renewal() {
                self.join(pull.shards, 0);
                continue;
            }
            if pull.attempt.is_none() {
                let request = self.next_pull(&pull);
                pull.attempt = Some(self.pulls.send_to(Ok(pull.route.clone()), request, 0));
            }
            self.groups.insert(group, pull);
        }
        let ended = match select(pin!(self.joins.next()), pin!(self.pulls.next())).await {
            Either::Left((join, _)) => Either::Left(join),
            Either::Right((pull, _)) => Either::Right(pull),
        };
        match ended {
            Either::Left(join) => self.joined(join).map(|()| Vec::new()),
            Either::Right(pull) => self.pulled(pull),
        }
    }

    fn request<'a>(&self, call: Call, shards: impl Iterator<Item = &'a ShardId>) -> FeedRequest {
        let shards = shards.map(|shard| (*shard, self.position(*shard)));
        let shards = shards.collect();
        FeedRequest { call, shards }
    }

    fn next_pull(&self, pull: &Pull) -> FeedRequest {
        let (topic, shards) = (self.topic.clone(), pull.shards.iter());
        match pull.mark {
            _ if shards.len() == 1 => self.request(Call::Pull(topic), shards),
            None => self.request(Call::Follow(topic, None), shards),
            mark => self.request(Call::Follow(topic, mark), shards.take(1)),
        }
    }

    fn join(&mut self, shards: BTreeSet<ShardId>, failures: u32) {
        let request = self.request(Call::Join(self.topic.clone()), shards.iter());
        self.joins.send(request, failures);
        self.joining.extend(shards);
    }

    fn joined(&mut self, attempt: Attempt) -> Result<(), Failure> {
        if let Some(never) = attempt.error.clone().filter(Failure::is_final) {
            return Err(never);
        }
        self.join(attempt.rest, attempt.failures);
        for (shard, told) in attempt.told {
            let (FeedReply::At(position), Some(route)) = (told, &attempt.route) else {
                return Err(Failure::Compacted);
            };
            self.positions.insert(shard, Some(position));
            self.joining.remove(&shard);
            let pull = self.groups.entry(route.group).or_insert_with(|| Pull {
                route: route.clone(),
                shards: BTreeSet::new(),
                renewed: now(),
                mark: None,
                attempt: None,
            });
            pull.shards.insert(shard);
            (pull.route, pull.attempt, pull.mark) = (route.clone(), None, None);
        }
        self.trouble.take_if(|_| self.joining.is_empty());
        if let Some(Failure::Unavailable(reason)) = attempt.error {
            let since = self.trouble.take().map_or_else(now, |(since, _)| since);
            if since.elapsed() > self.patience {
                return Err(Failure::Unavailable(reason));
            }
            self.trouble = Some((since, reason));
        }
        Ok(())
    }

    fn pulled(&mut self, mut attempt: Attempt) -> Result<Vec<Pulled>, Failure> {
        let mut pulls = self.groups.values_mut();
        // Otherwise a later pull has asked for the same entries.
        let Some(pull) = pulls.find(|pull| pull.attempt == Some(attempt.id)) else {
            return Ok(Vec::new());
        };
        (pull.attempt, pull.mark) = (None, None);
        match (&mut attempt.told[..], &attempt.error) {
            ([(_, FeedReply::Followed(mark, found))], _) => {
                let count: usize = found.iter().map(|(_, entries)| entries.len()).sum();
                pull.mark = mark.filter(|_| count <= FEW);
                // The others are on their way into this pull, or another one.
                found.retain(|(shard, _)| pull.shards.contains(shard));
                let told = |(shard, entries)| (shard, FeedReply::Entries(entries));
                attempt.told = std::mem::take(found).into_iter().map(told).collect();
                attempt.rest.clear();
            }
            ([], _) => attempt.rest.clone_from(&pull.shards),
            _ => {}
        }
        attempt
            .rest
            .iter()
            .for_each(|gone| _ = pull.shards.remove(gone));
        self.groups.retain(|_, pull| !pull.shards.is_empty());
        self.join(attempt.rest, attempt.failures);
        let mut all = Vec::new();
        for (shard, told) in attempt.told {
            let (FeedReply::Entries(entries), Some(Some(at))) =
                (told, self.positions.get_mut(&shard))
            else {
                return Err(Failure::Compacted);
            };
            for (entry, ordinal) in entries {
                let newer = || Failure::Invalid("an event of a newer version".into());
                all.push((shard, ordinal, decode(&entry).ok_or_else(newer)?));
                at.ordinal = ordinal;
            }
        }
        Ok(all)
    }
}
