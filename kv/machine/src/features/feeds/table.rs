//! The subscriptions of one shard, in memory and in their rows.

use super::queue::Queue;
use crate::formats::feed::{
    EXTENT, Extent, FILTER, LIMIT, Lease, Name, PAUSE, PIECE, Parsed, SETTING, parse,
};
use crate::formats::keys::{self, COPY_LEN, FEED};
use crate::formats::row::{Row, scan};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, ShardId};
use kv_client::feed::{Pause, Setting, Topic};
use kv_redis::channels::{Filter, matching};
use kv_redis::eviction::Limit;
use raft::store::{Rows, StoreError};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use world::codec::encode;

/// About the bytes of memory that a subscription takes.
pub(super) fn weight(topic: &Topic) -> usize {
    topic.name().len() + 512
}

pub(super) struct Subscription {
    name: Name,
    pub(super) lease: Lease,
    pub(super) queue: Queue,
    /// Of a server: what its subscribers listen to, and how many do.
    pub(super) filters: BTreeMap<Filter, u64>,
}

impl Subscription {
    pub(super) fn store_lease(&self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.put(&self.name.row(self.lease.kind(), &[]), &self.lease.to_row())
    }

    pub(super) fn listen(
        &mut self,
        rows: &mut Rows,
        filter: &Filter,
        count: u64,
    ) -> Result<(), StoreError> {
        let row = self.name.row(FILTER, &encode(filter));
        if count == 0 {
            self.filters.remove(filter);
            return rows.delete(&row).map(drop);
        }
        self.filters.insert(filter.clone(), count);
        rows.put(&row, &count.to_row())
    }

    /// Deletes the last rows of one that has neither entries nor filters.
    pub(super) fn delete(self, rows: &mut Rows) -> Result<(), StoreError> {
        rows.delete(&self.name.row(EXTENT, &[]))?;
        rows.delete(&self.name.row(self.lease.kind(), &[]))
            .map(drop)
    }
}

/// The feed of one copy of a shard.
#[derive(Default)]
pub(super) struct Feed {
    copy: [u8; COPY_LEN],
    pub(super) setting: Setting,
    pub(super) limits: BTreeMap<u8, Limit>,
    pub(super) pause: Pause,
    /// By the versions at which they began.
    pub(super) subscriptions: BTreeMap<u64, Subscription>,
    /// Those that are open, by their topics.
    pub(super) keys: BTreeMap<Bytes, u64>,
    pub(super) prefixes: BTreeMap<Bytes, u64>,
    pub(super) servers: BTreeMap<u64, u64>,
    pub(super) names: Option<u64>,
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
    ) -> Result<Option<Feed>, StoreError> {
        let mut feed = Feed::new(shard, incarnation);
        let mut found = scan(rows, &feed.row(LIMIT), &feed.row(PAUSE + 1))?;
        found.extend(scan(rows, &feed.row(SETTING), &feed.row(PIECE))?);
        for (key, value) in &found {
            let taken = parse(&key[COPY_LEN..], value).and_then(|row| feed.take_in(row));
            taken.ok_or_else(|| rows.damaged(format_args!("the row {key:02x?} of a feed")))?;
        }
        Ok((!found.is_empty()).then_some(feed))
    }

    fn take_in(&mut self, row: Parsed) -> Option<()> {
        match row {
            Parsed::Setting(setting) => self.setting = setting,
            Parsed::Limit(database, limit) => drop(self.limits.insert(database, limit)),
            Parsed::Pause(pause) => self.pause = pause,
            Parsed::Lease(since, lease) => self.insert(since, lease),
            Parsed::Extent(since, extent) => {
                self.subscriptions.get_mut(&since)?.queue.extent = extent
            }
            Parsed::Filter(since, filter, count) => {
                self.subscriptions
                    .get_mut(&since)?
                    .filters
                    .insert(filter, count);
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
        let own = self.limits.entry(database).or_default();
        *own = limit.max(*own);
        rows.put(
            &Name(self.copy, database.into()).row(LIMIT, &[]),
            &own.to_row(),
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

    /// Adds a subscription in memory.
    pub(super) fn insert(&mut self, since: u64, lease: Lease) {
        match &lease.topic {
            _ if lease.renewed_ms.is_none() => None,
            Topic::Key(key) => self.keys.insert(key.clone(), since),
            Topic::Prefix(prefix) => self.prefixes.insert(prefix.clone(), since),
            Topic::Messages(server) => self.servers.insert(*server, since),
            Topic::Names => self.names.replace(since),
        };
        let name = Name(self.copy, since);
        let queue = Queue {
            name,
            extent: Extent::default(),
        };
        let filters = BTreeMap::new();
        self.subscriptions.insert(
            since,
            Subscription {
                name,
                lease,
                queue,
                filters,
            },
        );
    }

    /// Ends a subscription, unless it has ended. Its rows are trimmed later.
    pub(super) fn lapse(&mut self, rows: &mut Rows, since: u64) -> Result<(), StoreError> {
        let found = self.subscriptions.get_mut(&since);
        let Some(open) = found.filter(|found| found.lease.renewed_ms.is_some()) else {
            return Ok(());
        };
        open.lease.renewed_ms = None;
        match &open.lease.topic {
            Topic::Key(key) => self.keys.remove(key),
            Topic::Prefix(prefix) => self.prefixes.remove(prefix),
            Topic::Messages(server) => self.servers.remove(server),
            Topic::Names => self.names.take(),
        };
        open.store_lease(rows)
    }

    /// The open subscription of a topic.
    pub(super) fn find(&self, topic: &Topic) -> Option<(u64, &Subscription)> {
        let since = match topic {
            Topic::Key(key) => self.keys.get(key),
            Topic::Prefix(prefix) => self.prefixes.get(prefix),
            Topic::Messages(server) => self.servers.get(server),
            Topic::Names => self.names.as_ref(),
        }?;
        Some((*since, &self.subscriptions[since]))
    }

    /// The subscriptions that take the changes of a key. Each step shortens what is looked up, so
    /// other prefixes cost little.
    pub(super) fn watchers(&self, key: &[u8]) -> Vec<u64> {
        if kv_redis::database::of(key) > 0 {
            return Vec::new();
        }
        let (mut found, mut rest) = (Vec::from_iter(self.keys.get(key).copied()), key);
        let before = |rest: &[u8]| {
            self.prefixes
                .range::<[u8], _>((Unbounded, Included(rest)))
                .next_back()
        };
        while let Some((prefix, since)) = before(rest) {
            let common = prefix.iter().zip(rest).take_while(|(a, b)| a == b).count();
            found.extend((common == prefix.len()).then_some(since));
            let Some(shorter) = prefix.len().checked_sub(1) else {
                break;
            };
            rest = &rest[..common.min(shorter)];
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
            let counts = matching(&self.subscriptions[since].filters, channel, sharded);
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
    use proptest::collection::{btree_set, vec};

    proptest::proptest! {
        #[test]
        fn a_key_finds_each_of_its_prefixes_once(
            prefixes in btree_set(vec(0..3u8, 0..5), 0..20),
            key in vec(0..3u8, 0..6),
        ) {
            let prefixes = prefixes.into_iter().map(Bytes::from).zip(0..).collect();
            let feed = Feed { prefixes, ..Feed::default() };
            let own = feed.prefixes.iter().rev().filter(|(prefix, _)| key.starts_with(prefix));
            assert_eq!(feed.watchers(&key), own.map(|(_, since)| *since).collect::<Vec<_>>());
        }
    }
}
