//! Answers an [`FeedRequest`] for those of its shards that are served here.

use super::Feeds;
use super::queue::PullBudget;
use super::table::{Feed, Subscription};
use super::trim::MAX_WEIGHT;
use crate::features::shards::Shards;
use crate::formats::feed::Lease;
use crate::formats::ledger::Ledger;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::{Filter, Kind};
use kv_wire::api::Response;
use kv_wire::feed::{Call, Entry, FeedReply, FeedRequest, MAX_NAMES, Position, Topic, sources};
use kv_wire::slot;
use raft::LogPosition;
use raft::store::{Rows, StoreError};

type Asked = Vec<(ShardId, Option<Position>)>;

fn misplaced() -> Result<Response, StoreError> {
    Ok(Response::Invalid("not a request of this kind".to_owned()))
}

/// The shards of a request that are served here. Without any, the refusal of the first.
fn asked_here(shards: &Shards, request: &FeedRequest) -> Result<Asked, Response> {
    request.check().map_err(Response::Invalid)?;
    let mut asked = request.shards.clone();
    asked.retain(|(shard, _)| shards.serves(*shard));
    match asked.is_empty() {
        true => Err(shards
            .refusal(request.shards[0].0)
            .unwrap_or(Response::Busy)),
        false => Ok(asked),
    }
}

impl Feeds {
    pub(super) fn subscription(
        &self,
        shard: ShardId,
        topic: &Topic,
    ) -> Option<(u64, &Subscription)> {
        let found = self.copies.get(&shard)?.find(self.topics.get(topic)?)?;
        Some((found.since(), found))
    }

    /// The subscription that has all entries from a position on.
    fn reaching(&self, shard: ShardId, topic: &Topic, from: Position) -> Option<&Subscription> {
        let (since, found) = self.subscription(shard, topic)?;
        (since == from.since && found.queue.reaches(from.ordinal)).then_some(found)
    }

    /// Executes a request that [changes](FeedRequest::changes) something.
    pub(crate) fn run_request(
        &mut self,
        shards: &mut Shards,
        rows: &mut Rows,
        at: LogPosition,
        request: &FeedRequest,
    ) -> Result<Response, StoreError> {
        let asked = asked_here(shards, request);
        let asked = match asked.and_then(|asked| self.with_room(shards, &request.call, asked)) {
            Ok(asked) => asked,
            Err(refusal) => return Ok(refusal),
        };
        let mut all = Vec::with_capacity(asked.len());
        for (shard, from) in asked {
            let row = &shards[shard];
            let (now_ms, version) = (row.time(at.time_ms), row.change(at.index));
            let reply = match &request.call {
                Call::Join(topic) => {
                    self.join(shards, rows, shard, now_ms, version, topic, from)?
                }
                Call::Listen {
                    server,
                    number,
                    counts,
                } => self.listen(shards, rows, shard, now_ms, *server, *number, counts)?,
                Call::Set(setting) => {
                    self.open_feed(shards, shard).raise(rows, *setting)?;
                    FeedReply::Done
                }
                Call::SetLimit(database, limit) => {
                    self.open_feed(shards, shard)
                        .raise_limit(rows, *database, *limit)?;
                    self.shared.limits().raise(*database, *limit);
                    FeedReply::Done
                }
                Call::SetPause(pause) => {
                    self.open_feed(shards, shard).raise_pause(rows, *pause)?;
                    shards.set_paused(shard, self.pause(shard).lasts());
                    self.shared.expires();
                    FeedReply::Done
                }
                Call::Pull(_)
                | Call::Follow(..)
                | Call::Pause
                | Call::Count(..)
                | Call::Setting
                | Call::End(_)
                | Call::Limit(_)
                | Call::Timed => {
                    return misplaced();
                }
            };
            all.push((shard, reply));
        }
        Ok(Response::Feed(all))
    }

    /// Refuses new subscriptions of watchers that the group has no room for.
    fn with_room(&self, shards: &Shards, call: &Call, asked: Asked) -> Result<Asked, Response> {
        let Call::Join(topic @ (Topic::Key(_) | Topic::Prefix(_))) = call else {
            return Ok(asked);
        };
        let new = asked
            .iter()
            .filter(|(shard, from)| from.is_none() && self.subscription(*shard, topic).is_none());
        match self.topics.weight_of(topic, new.count(), shards.level()) {
            more @ 1.. if self.topics.weight(shards.level()) + more > MAX_WEIGHT => {
                Err(Response::Invalid(format!(
                    "too many keys and prefixes are watched in group {}: the limit is {MAX_WEIGHT} \
                 bytes; those that nobody reads lapse within minutes",
                    shards.group()
                )))
            }
            _ => Ok(asked),
        }
    }

    fn open_feed(&mut self, shards: &Shards, shard: ShardId) -> &mut Feed {
        let new = || Feed::new(shard, shards[shard].incarnation);
        self.copies.entry(shard).or_insert_with(new)
    }

    fn join(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        now_ms: u64,
        version: u64,
        topic: &Topic,
        from: Option<Position>,
    ) -> Result<FeedReply, StoreError> {
        let (since, ordinal) = match (from, self.subscription(shard, topic)) {
            (Some(from), _) if self.reaching(shard, topic, from).is_none() => {
                return Ok(FeedReply::Compacted);
            }
            (Some(from), _) => (from.since, from.ordinal),
            (None, Some((since, shared))) => (since, shared.queue.end()),
            (None, None) => {
                world::mark!("feed: a subscription begins");
                let lease = Lease {
                    topic: topic.clone(),
                    renewed_ms: Some(now_ms),
                    listened: 0,
                };
                let new = || Feed::new(shard, shards[shard].incarnation);
                let feed = self.copies.entry(shard).or_insert_with(new);
                feed.insert(version, &lease, &mut self.topics);
                // Its reader replaces the pull that it has here.
                self.shared.topic_notifier().notify(topic);
                (version, 0)
            }
        };
        self.change((shard, since), |subscription| {
            subscription.renewed_ms = Some(now_ms);
            subscription.store_lease(rows)
        })?;
        Ok(FeedReply::At(Position { since, ordinal }))
    }

    fn listen(
        &mut self,
        shards: &Shards,
        rows: &mut Rows,
        shard: ShardId,
        now_ms: u64,
        server: u64,
        number: u64,
        counts: &[(Filter, u64)],
    ) -> Result<FeedReply, StoreError> {
        let since = match self.subscription(shard, &Topic::Messages(server)) {
            None => return Ok(FeedReply::Compacted),
            Some((_, found)) if number <= found.listeners().listened => return Ok(FeedReply::Done),
            Some((since, _)) => since,
        };
        world::mark!("feed: the subscribers of a server change");
        let total = shards.total();
        self.change((shard, since), |subscription| {
            for (filter, count) in counts {
                if sources(filter, total).is_none_or(|sources| sources.contains(&shard)) {
                    subscription.listen(rows, filter, *count)?;
                }
            }
            subscription.listeners_mut().listened = number;
            subscription.store_lease(rows)
        })?;
        self.announce(
            rows,
            shard,
            now_ms,
            vec![(vec![since], Entry::Listening(number), None)],
        )?;
        Ok(FeedReply::Done)
    }

    /// Answers a request that changes nothing. `size` is that of a database in a shard.
    pub(crate) fn read_feeds(
        &self,
        shards: &Shards,
        rows: &Rows,
        request: &FeedRequest,
        size: impl Fn(ShardId, u8) -> u64,
    ) -> Result<Response, StoreError> {
        let asked = match asked_here(shards, request) {
            Ok(asked) => asked,
            Err(refusal) => return Ok(refusal),
        };
        if let Call::Follow(topic, Some(mark)) = &request.call {
            let reply = self.entries_after(rows, topic, *mark)?;
            return Ok(Response::Feed(vec![(asked[0].0, reply)]));
        }
        let (mut all, mut budget, mut names) =
            (Vec::with_capacity(asked.len()), PullBudget::default(), 0);
        for (shard, from) in asked {
            let feed = self.copies.get(&shard);
            let reply = match (&request.call, from) {
                (Call::Pull(topic) | Call::Follow(topic, _), Some(from)) => {
                    match self.reaching(shard, topic, from) {
                        Some(found) => {
                            FeedReply::Entries(found.queue.read(rows, from.ordinal, &mut budget)?)
                        }
                        None => FeedReply::Compacted,
                    }
                }
                (Call::End(topic), _) => match self.subscription(shard, topic) {
                    Some((since, found)) => FeedReply::End(
                        shard,
                        Position {
                            since,
                            ordinal: found.queue.end(),
                        },
                    ),
                    None => FeedReply::Compacted,
                },
                (Call::Limit(database), _) => {
                    FeedReply::Limit(self.limit(shard, *database), size(shard, *database))
                }
                (Call::Timed, _) => {
                    FeedReply::Timed(Ledger(shard, shards[shard].incarnation).timed(rows)?)
                }
                (Call::Pause, _) => FeedReply::Pause(self.pause(shard)),
                (Call::Setting, _) => {
                    FeedReply::Setting(feed.map(|of| of.setting).unwrap_or_default())
                }
                (Call::Count(kind, these), _) => {
                    let mut counts =
                        feed.map_or(Vec::new(), |of| count(of, *kind, these.as_deref()));
                    counts.retain(|(name, _)| slot::shard(name, shards.total()) == shard);
                    names += counts.iter().map(|(name, _)| name.len() + 8).sum::<usize>();
                    if names > MAX_NAMES {
                        let reason = format!("a group's channels have more than {MAX_NAMES} bytes");
                        return Ok(Response::Invalid(reason));
                    }
                    FeedReply::Counts(counts)
                }
                _ => return misplaced(),
            };
            all.push((shard, reply));
        }
        Ok(Response::Feed(match &request.call {
            Call::Follow(topic, _) => self.marked(topic, request, all),
            _ => all,
        }))
    }
}

fn count(feed: &Feed, kind: Kind, names: Option<&[Bytes]>) -> Vec<(Bytes, u64)> {
    let mut counts = Vec::new();
    for filters in feed
        .servers
        .values()
        .map(|since| &feed.get(*since).listeners().filters)
    {
        let named = |name: &Bytes| {
            filters.get_key_value(&Filter {
                kind,
                name: name.clone(),
            })
        };
        match names {
            Some(names) => counts.extend(names.iter().filter_map(named)),
            None => counts.extend(filters.iter().filter(|(filter, _)| filter.kind == kind)),
        }
    }
    counts
        .into_iter()
        .map(|(filter, count)| (filter.name.clone(), *count))
        .collect()
}
