//! Follows a *topic* in several shards: the changes of a key or a prefix, the pub/sub messages for
//! one server, or the names of all changed keys. Each shard has a [feed](kv_wire::feed) for it: a
//! queue of *entries*, which are numbered by *ordinals*, and are not entries of the Raft log.
//! Watches of the Rust client, Pub/Sub and client-side caching all receive their events through a
//! [`Reader`].
//!
//! Each shard first *joins*: its group confirms or renews the subscription. The shard then takes
//! part in the *pull* at that group, which is one long poll for all the group's shards.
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

/// A *mark* stands for the positions of all shards of a pull. It is a place in the server's list of
/// the topic's latest entries, which may hold as few as 16. A mark that has fallen off that list
/// gets an empty answer, and costs a further pull with all positions. So a mark is discarded if its
/// answer has more entries than this, which shows that the topic is busy.
const MAX_ENTRIES_FOR_MARK: usize = 8;

/// An entry of a topic, as (its shard, the ordinal from which to resume after it, the entry).
pub type PulledEntry = (ShardId, u64, Entry);

/// Reads each entry of a topic once, in the order of its shard. It sends new pulls only while it is
/// polled, which gives backpressure.
pub struct Reader {
    topic: Topic,
    /// For each shard, which subscription is read, and its next ordinal. `None` until the shard has
    /// confirmed a new subscription.
    positions: PerShard<Option<Position>>,
    /// The shards that have yet to confirm or renew their subscriptions.
    joining: BTreeSet<ShardId>,
    /// The joins under way. A fanout makes one attempt at each group that a request concerns.
    joins: Fanout,
    groups: BTreeMap<GroupId, Pull>,
    /// The pulls under way, including replaced ones whose answers will be ignored.
    pulls: Fanout,
    /// Since when some shard has failed to join, and the latest reason.
    trouble: Option<(Instant, String)>,
    /// How long shards may fail to join before the reader reports an error.
    timeout: Duration,
}

/// The long poll at one group.
struct Pull {
    route: Destination,
    shards: BTreeSet<ShardId>,
    /// When the first of these shards joined. A subscription lapses unless it is renewed, so after
    /// the topic's renewal time all join again.
    renewed: Instant,
    /// The server's token for the positions of all these shards, which keeps the next request
    /// short.
    mark: Option<Mark>,
    /// The id of the attempt whose answer counts, or `None` if a new one has to be sent.
    attempt: Option<u64>,
}

impl Reader {
    /// Creates a reader that follows no shard yet.
    pub fn new(cluster: &Cluster, topic: Topic) -> Reader {
        Reader {
            topic,
            positions: PerShard::new(),
            joining: BTreeSet::new(),
            joins: Fanout::new(cluster),
            groups: BTreeMap::new(),
            pulls: Fanout::new(cluster),
            trouble: None,
            timeout: cluster.timeout,
        }
    }

    /// Starts to follow further shards, each from its position, or with `None` from now on. Shards
    /// that are followed already are ignored.
    pub fn add(&mut self, shards: impl IntoIterator<Item = (ShardId, Option<Position>)>) {
        let is_new = |(shard, _): &(ShardId, _)| !self.positions.contains_key(shard);
        let new = PerShard::from_iter(shards.into_iter().filter(is_new));
        self.positions.extend(new.clone());
        // 0: no attempt has failed yet.
        self.join(new.into_keys().collect(), 0);
    }

    /// Keeps a permit until the reader is dropped and its last pull has ended. The Rust client
    /// limits the number of its watches in this way.
    pub fn hold(&mut self, permit: OwnedSemaphorePermit) {
        self.pulls.permit = Some(permit.into());
    }

    /// How far a shard is read, or `None` if it has no subscription yet.
    pub fn position(&self, shard: ShardId) -> Option<Position> {
        *self.positions.get(&shard)?
    }

    /// Returns the reason why some shard has not confirmed its subscription.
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
    /// [`Failure::Compacted`] means that entries are lost: a shard has trimmed them, or the
    /// subscription has lapsed. After any error but [`Failure::Unavailable`], the reader must not
    /// be used again.
    pub async fn step(&mut self) -> Result<Vec<PulledEntry>, Failure> {
        for (group, mut pull) in std::mem::take(&mut self.groups) {
            if pull.attempt.is_none() && pull.renewed.elapsed() >= self.topic.renewal() {
                self.join(pull.shards, 0);
                continue;
            }
            if pull.attempt.is_none() {
                let request = self.next_pull(&pull);
                // `Ok`: the route is known from the join. 0: no attempt has failed yet.
                pull.attempt = Some(self.pulls.send_to(Ok(pull.route.clone()), request, 0));
            }
            self.groups.insert(group, pull);
        }
        // A fanout with no attempt under way waits for ever, so the other one decides.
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

    /// Builds a group's next pull. `Follow` is like `Pull`, but may also return a mark, which a
    /// single shard does not need. With a mark, it is enough to name one of the shards.
    fn next_pull(&self, pull: &Pull) -> FeedRequest {
        let (topic, shards) = (self.topic.clone(), pull.shards.iter());
        match pull.mark {
            _ if shards.len() == 1 => self.request(Call::Pull(topic), shards),
            None => self.request(Call::Follow(topic, None), shards),
            mark => self.request(Call::Follow(topic, mark), shards.take(1)),
        }
    }

    /// Asks these shards, if there are any, to confirm their subscriptions. `failures` counts the
    /// failed tries in a row, for the backoff.
    fn join(&mut self, shards: BTreeSet<ShardId>, failures: u32) {
        let request = self.request(Call::Join(self.topic.clone()), shards.iter());
        self.joins.send(request, failures);
        self.joining.extend(shards);
    }

    /// Handles the end of a join: confirmed shards enter their group's pull, and the rest retry.
    fn joined(&mut self, attempt: Attempt) -> Result<(), Failure> {
        // A final failure lies in the request itself, so a retry would fail too.
        if let Some(failure) = attempt.error.clone().filter(Failure::is_final) {
            return Err(failure);
        }
        self.join(attempt.unanswered, attempt.failures);
        for (shard, reply) in attempt.replies {
            let (FeedReply::At(position), Some(route)) = (reply, &attempt.route) else {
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
            // The pull under way and its mark do not cover this shard, so a new pull replaces it.
            (pull.route, pull.attempt, pull.mark) = (route.clone(), None, None);
        }
        self.trouble.take_if(|_| self.joining.is_empty());
        if let Some(Failure::Unavailable(reason)) = attempt.error {
            let since = self.trouble.take().map_or_else(now, |(since, _)| since);
            if since.elapsed() > self.timeout {
                return Err(Failure::Unavailable(reason));
            }
            self.trouble = Some((since, reason));
        }
        Ok(())
    }

    /// Handles the end of a pull: returns its entries, advances the positions, and lets the shards
    /// that were not answered join again.
    fn pulled(&mut self, mut attempt: Attempt) -> Result<Vec<PulledEntry>, Failure> {
        let mut pulls = self.groups.values_mut();
        // If the attempt was replaced, a later pull asks for the same entries.
        let Some(pull) = pulls.find(|pull| pull.attempt == Some(attempt.id)) else {
            return Ok(Vec::new());
        };
        (pull.attempt, pull.mark) = (None, None);
        match (&mut attempt.replies[..], &attempt.error) {
            // One reply stands for all shards of the pull. Convert it into a reply for each shard.
            ([(_, FeedReply::Followed(mark, by_shard))], _) => {
                let count: usize = by_shard.iter().map(|(_, entries)| entries.len()).sum();
                pull.mark = mark.filter(|_| count <= MAX_ENTRIES_FOR_MARK);
                // Any other shard is joining, and gets its entries from a later pull.
                by_shard.retain(|(shard, _)| pull.shards.contains(shard));
                let to_reply = |(shard, entries)| (shard, FeedReply::Entries(entries));
                attempt.replies = std::mem::take(by_shard).into_iter().map(to_reply).collect();
                attempt.unanswered.clear();
            }
            // The pull has failed. With a mark it has named only one shard, but all must join
            // again.
            ([], _) => attempt.unanswered.clone_from(&pull.shards),
            _ => {}
        }
        attempt
            .unanswered
            .iter()
            .for_each(|gone| _ = pull.shards.remove(gone));
        self.groups.retain(|_, pull| !pull.shards.is_empty());
        self.join(attempt.unanswered, attempt.failures);
        let mut pulled_entries = Vec::new();
        for (shard, reply) in attempt.replies {
            let (FeedReply::Entries(entries), Some(Some(at))) =
                (reply, self.positions.get_mut(&shard))
            else {
                return Err(Failure::Compacted);
            };
            for (entry, ordinal) in entries {
                // An entry that cannot be decoded was written by a newer release of Holdfast.
                let newer = || Failure::Invalid("an event of a newer version".into());
                pulled_entries.push((shard, ordinal, decode(&entry).ok_or_else(newer)?));
                at.ordinal = ordinal;
            }
        }
        Ok(pulled_entries)
    }
}
