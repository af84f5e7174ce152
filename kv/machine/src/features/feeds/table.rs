//! The subscriptions of one shard, in memory and in their rows.

use super::queue::Queue;
use super::topics::{Held, Topics};
use crate::formats::feed::{
    EXTENT, Extent, FILTER, LIMIT, Lease, Name, PAUSE, PIECE, Parsed, SETTING, parse,
};
use crate::formats::keys::{self, COPY_LEN, FEED};
use crate::formats::row::{Row, scan};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_redis::channels::{Filter, matching};
use kv_redis::eviction::Limit;
use kv_wire::feed::{Pause, Setting, Topic};
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use world::codec::encode;

/// A topic in one shard. A prefix has one in every shard, so it is small.
pub(super) struct Subscription {
    pub(super) held: Arc<Held>,
    /// See [`Lease::renewed_ms`].
    pub(super) renewed_ms: Option<u64>,
    pub(super) queue: Queue,
    /// Only that of a server has any.
    listeners: Option<Box<Listeners>>,
}

#[derive(Default)]
pub(super) struct Listeners {
    /// See [`Lease::listened`].
    pub(super) listened: u64,
    /// What they listen to, and how many do.
    pub(super) filters: BTreeMap<Filter, u64>,
}

impl Subscription {
    /// The version at which it began.
    pub(super) fn since(&self) -> u64 {
        self.queue.name.1
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.held.topic
    }

    pub(super) fn listeners(&self) -> &Listeners {
        static NONE: Listeners = Listeners {
            listened: 0,
            filters: BTreeMap::new(),
        };
        self.listeners.as_deref().unwrap_or(&NONE)
    }

    pub(super) fn listeners_mut(&mut self) -> &mut Listeners {
        self.listeners.get_or_insert_default()
    }

    fn lease(&self) -> Lease {
        Lease {
            topic: self.topic().clone(),
            renewed_ms: self.renewed_ms,
            listened: self.listeners().listened,
        }
    }

    pub(super) fn store_lease(&self, rows: &mut Rows) -> Result<(), StoreError> {
        let lease = self.lease();
        rows.put(&self.queue.name.row(lease.kind(), &[]), &lease.to_row())
    }

    pub(super) fn listen(
        &mut self,
        rows: &mut Rows,
        filter: &Filter,
        count: u64,
    ) -> Result<(), StoreError> {
        let row = self.queue.name.row(FILTER, &encode(filter));
        let filters = &mut self.listeners_mut().filters;
        if count == 0 {
            filters.remove(filter);
            return rows.delete(&row).map(drop);
        }
        filters.insert(filter.clone(), count);
        rows.put(&row, &count.to_row())
    }

    /// Deletes the last rows of one that has neither entries nor filters.
    pub(super) fn delete(self, rows: &mut Rows) -> Result<(), StoreError> {
        let name = self.queue.name;
        rows.delete(&name.row(EXTENT, &[]))?;
        rows.delete(&name.row(self.lease().kind(), &[])).map(drop)
    }
}

/// Inserts into a list that keeps little spare room.
fn insert_tightly<T>(list: &mut Vec<T>, place: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len() / 16 + 1);
    }
    list.insert(place, item);
}

fn remove_tightly<T>(list: &mut Vec<T>, place: usize) -> T {
    if list.capacity() > list.len() + list.len() / 8 {
        list.shrink_to_fit();
    }
    list.remove(place)
}

/// The feed of one copy of a shard.
#[derive(Default)]
pub(super) struct Feed {
    copy: [u8; COPY_LEN],
    pub(super) setting: Setting,
    pub(super) limits: BTreeMap<u8, Limit>,
    pub(super) pause: Pause,
    /// In the order in which they began.
    pub(super) subscriptions: Vec<Subscription>,
    /// The open subscriptions of single keys: each key with the version at which its subscription
    /// began.
    pub(super) keys: BTreeMap<Bytes, u64>,
    /// The open subscriptions of prefixes, sorted by prefix, each with the version at which it
    /// began.
    pub(super) prefixes: Vec<(Arc<Held>, u64)>,
    pub(super) servers: BTreeMap<u64, u64>,
    pub(super) names: Option<u64>,
    /// The place of the subscription that was last found by its topic.
    found: AtomicUsize,
}

impl Feed {
    pub(super) fn new(shard: ShardId, incarnation: ConfigNum) -> Feed {
        Feed {
            copy: keys::copy(shard, incarnation),
            ..Feed::default()
        }
    }

    /// `None`: it has no rows.
    pub(super) fn load(
        rows: &Rows,
        shard: ShardId,
        incarnation: ConfigNum,
        topics: &mut Topics,
    ) -> Result<Option<Feed>, StoreError> {
        let mut feed = Feed::new(shard, incarnation);
        let mut found = scan(rows, &feed.row(LIMIT), &feed.row(PAUSE + 1))?;
        found.extend(scan(rows, &feed.row(SETTING), &feed.row(PIECE))?);
        for (key, value) in &found {
            let row = parse(&key[COPY_LEN..], value);
            let taken = row.and_then(|row| feed.take_in(row, topics));
            taken.ok_or_else(|| rows.damaged(format_args!("the row {key:02x?} of a feed")))?;
        }
        Ok((!found.is_empty()).then_some(feed))
    }

    fn take_in(&mut self, row: Parsed, topics: &mut Topics) -> Option<()> {
        match row {
            Parsed::Setting(setting) => self.setting = setting,
            Parsed::Limit(database, limit) => drop(self.limits.insert(database, limit)),
            Parsed::Pause(pause) => self.pause = pause,
            Parsed::Lease(since, lease) => self.insert(since, &lease, topics),
            Parsed::Extent(since, extent) => self.get_mut(since)?.queue.extent = extent,
            Parsed::Filter(since, filter, count) => {
                let filters = &mut self.get_mut(since)?.listeners_mut().filters;
                filters.insert(filter, count);
            }
            Parsed::Queued(_) => {}
        }
        Some(())
    }

    fn row(&self, kind: u8) -> Vec<u8> {
        [&self.copy[..], &[FEED, kind]].concat()
    }

    pub(super) fn raise(&mut self, rows: &mut Rows, setting: Setting) -> Result<(), StoreError> {
        self.setting = self.setting.max(setting);
        rows.put(&self.row(SETTING), &self.setting.to_row())
    }

    pub(super) fn raise_limit(
        &mut self,
        rows: &mut Rows,
        database: u8,
        limit: Limit,
    ) -> Result<(), StoreError> {
        let stored = self.limits.entry(database).or_default();
        *stored = limit.max(*stored);
        rows.put(
            &Name(self.copy, database.into()).row(LIMIT, &[]),
            &stored.to_row(),
        )
    }

    pub(super) fn raise_pause(&mut self, rows: &mut Rows, pause: Pause) -> Result<(), StoreError> {
        self.pause = self.pause.max(pause);
        rows.put(&self.row(PAUSE), &self.pause.to_row())
    }

    /// Whether it has only limits and a pause, if any.
    pub(super) fn is_silent(&self) -> bool {
        self.subscriptions.is_empty() && self.setting == Setting::default()
    }

    fn place(&self, since: u64) -> Result<usize, usize> {
        let last = self.found.load(Relaxed);
        match self.subscriptions.get(last) {
            Some(found) if found.since() == since => Ok(last),
            _ => (self.subscriptions).binary_search_by_key(&since, Subscription::since),
        }
    }

    /// A subscription that exists.
    pub(super) fn get(&self, since: u64) -> &Subscription {
        &self.subscriptions[self.place(since).expect("it was found before")]
    }

    pub(super) fn get_mut(&mut self, since: u64) -> Option<&mut Subscription> {
        let place = self.place(since).ok()?;
        Some(&mut self.subscriptions[place])
    }

    /// The open prefixes up to this one.
    fn up_to(&self, prefix: &[u8]) -> &[(Arc<Held>, u64)] {
        let end = (self.prefixes).partition_point(|(held, _)| held.topic.name() <= prefix);
        &self.prefixes[..end]
    }

    /// Adds a subscription in memory.
    pub(super) fn insert(&mut self, since: u64, lease: &Lease, topics: &mut Topics) {
        let held = topics.hold(&lease.topic);
        match &held.topic {
            _ if lease.renewed_ms.is_none() => {}
            Topic::Key(key) => _ = self.keys.insert(key.clone(), since),
            Topic::Prefix(prefix) => {
                let place = self.up_to(prefix).len();
                insert_tightly(&mut self.prefixes, place, (held.clone(), since));
            }
            Topic::Messages(server) => _ = self.servers.insert(*server, since),
            Topic::Names => self.names = Some(since),
        }
        let mut new = Subscription {
            held,
            renewed_ms: lease.renewed_ms,
            queue: Queue {
                name: Name(self.copy, since),
                extent: Extent::default(),
            },
            listeners: None,
        };
        if lease.listened > 0 {
            new.listeners_mut().listened = lease.listened;
        }
        let (Ok(place) | Err(place)) = self.place(since);
        insert_tightly(&mut self.subscriptions, place, new);
    }

    /// Takes out one that has lapsed.
    pub(super) fn remove(&mut self, since: u64) -> Option<Subscription> {
        let place = self.place(since).ok()?;
        Some(remove_tightly(&mut self.subscriptions, place))
    }

    /// Ends a subscription, unless it has ended. Its rows are trimmed later.
    pub(super) fn lapse(&mut self, rows: &mut Rows, since: u64) -> Result<(), StoreError> {
        let found = self.get_mut(since);
        let Some(open) = found.filter(|found| found.renewed_ms.is_some()) else {
            return Ok(());
        };
        open.renewed_ms = None;
        open.store_lease(rows)?;
        let held = open.held.clone();
        held.void_marks();
        match &held.topic {
            Topic::Key(key) => _ = self.keys.remove(key),
            Topic::Prefix(prefix) => {
                let place = self.up_to(prefix).len() - 1;
                remove_tightly(&mut self.prefixes, place);
            }
            Topic::Messages(server) => _ = self.servers.remove(server),
            Topic::Names => self.names = None,
        }
        Ok(())
    }

    /// The open subscription of a topic.
    pub(super) fn find(&self, held: &Held) -> Option<&Subscription> {
        let is_it = |subscription: &Subscription| {
            std::ptr::eq(&*subscription.held, held) && subscription.renewed_ms.is_some()
        };
        let mut place = held.place.load(Relaxed);
        if !self.subscriptions.get(place).is_some_and(is_it) {
            place = self.place(self.since_of(&held.topic)?).ok()?;
            held.place.store(place, Relaxed);
        }
        self.found.store(place, Relaxed);
        self.subscriptions.get(place)
    }

    fn since_of(&self, topic: &Topic) -> Option<u64> {
        match topic {
            Topic::Key(key) => self.keys.get(key).copied(),
            Topic::Prefix(prefix) => {
                let (held, since) = self.up_to(prefix).last()?;
                (held.topic == *topic).then_some(*since)
            }
            Topic::Messages(server) => self.servers.get(server).copied(),
            Topic::Names => self.names,
        }
    }

    /// The subscriptions that take the changes of a key.
    pub(super) fn watchers(&self, topics: &Topics, key: &[u8]) -> Vec<u64> {
        if kv_redis::database::of(key) > 0 {
            return Vec::new();
        }
        let mut found = Vec::from_iter(self.keys.get(key).copied());
        if !self.prefixes.is_empty() {
            let open = (topics.prefixes_of(key).into_iter()).filter_map(|held| self.find(held));
            found.extend(open.map(Subscription::since));
        }
        found
    }

    /// The subscriptions that take a channel, each with its number of subscribers.
    pub(super) fn listeners(
        &self,
        channel: &Bytes,
        sharded: bool,
    ) -> impl Iterator<Item = (u64, u64)> {
        self.servers.values().filter_map(move |since| {
            let counts = matching(&self.get(*since).listeners().filters, channel, sharded);
            Some((
                *since,
                counts
                    .map(|(_, count)| *count)
                    .reduce(u64::saturating_add)?,
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};

    proptest::proptest! {
        #[test]
        fn a_key_finds_each_of_its_prefixes_once_in_the_shards_that_have_it(
            prefixes in btree_map(vec(0..3u8, 0..5), 0..4u8, 0..20),
            key in vec(0..3u8, 0..6),
        ) {
            let (mut feeds, mut topics) = ([Feed::default(), Feed::default()], Topics::default());
            let (mut expected, mut rows) = ([Vec::new(), Vec::new()], Rows::in_memory());
            topics.hold(&Topic::Key(key.clone().into()));
            for (since, (prefix, placement)) in (0..).zip(prefixes.iter().rev()) {
                let topic = Topic::Prefix(prefix.clone().into());
                let lease = Lease { topic, renewed_ms: Some(0), listened: 0 };
                // It is in one of the shards, or in both, or has lapsed in the second.
                for shard in (0..2).filter(|shard| shard != placement).map(usize::from) {
                    feeds[shard].insert(since, &lease, &mut topics);
                    match (shard, placement) {
                        (1, 3) => feeds[shard].lapse(&mut rows, since).unwrap(),
                        _ => expected[shard].extend(key.starts_with(prefix).then_some(since)),
                    }
                }
            }
            for shard in [0, 1, 0] {
                assert_eq!(feeds[shard].watchers(&topics, &key), expected[shard]);
            }
        }
    }
}
