//! Collects what a command does in one shard, as far as somebody has subscribed to it.

use super::queue::Grown;
use super::table::Feed;
use super::topics::Topics;
use crate::formats::keys::Due;
use crate::formats::value::Head;
use crate::shared::heat::Heat;
use bytes::Bytes;
use kv_redis::channels::{Classes, Message, Note};
use kv_redis::{Kind, Now, database};
use kv_wire::feed::{Entry, Event, TransactionId};
use kv_wire::txn::Audience;
use raft::store::Key;
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64;

/// The subscriptions that take an entry, the entry, and the value that was taken out of it.
pub(crate) type Addressed = (Vec<u64>, Entry, Option<Grown>);

/// The entries of a command in one shard. Without a feed there, every method returns at once.
#[derive(Default)]
pub struct Report<'a> {
    pub(crate) subscribers: Subscribers<'a>,
    /// Counts the keys that clients change.
    pub(crate) heat: Option<&'a Heat>,
    pub(crate) transaction: Option<TransactionId>,
    pub(crate) entries: Vec<Addressed>,
    /// The collections that have changed, for commands that block. Each with whether an index may
    /// have it, before or now.
    pub(crate) collections: SmallVec<(Key, bool), 1>,
    /// For expiry: the earliest new deadline, in log time and as a wall-clock time.
    pub(crate) earliest: [Option<u64>; 2],
    /// The changed keys of databases that evict, each with its size before and now. 0: it has no
    /// row.
    pub(crate) sizes: Vec<(Bytes, [u64; 2])>,
    /// Pages are to be deleted.
    pub(crate) has_graves: bool,
    /// The lowest number of a collection that has got a grave.
    pub(crate) lowest_grave: Option<u64>,
    /// The present change of a key goes on in a later entry, which has its event.
    pub(crate) is_cut: bool,
}

/// Who has subscribed in a shard.
#[derive(Clone, Copy, Default)]
pub(crate) struct Subscribers<'a>(Option<&'a Feed>, Option<&'a Topics>);

impl Subscribers<'_> {
    /// The keyspace notifications that somebody may listen to.
    pub(crate) fn classes(self) -> Classes {
        let heard = self.0.filter(|feed| !feed.servers.is_empty());
        heard.map(|feed| feed.setting.classes).unwrap_or_default()
    }

    /// Whether any subscription takes the messages of a channel.
    pub(crate) fn listen_to(self, channel: &Bytes, sharded: bool) -> bool {
        (self.0).is_some_and(|feed| feed.listeners(channel, sharded).next().is_some())
    }

    pub(crate) fn subscribers(self, channel: &Bytes, sharded: bool) -> u64 {
        let servers = self
            .0
            .iter()
            .flat_map(|feed| feed.listeners(channel, sharded));
        servers.map(|(_, count)| count).fold(0, u64::saturating_add)
    }

    fn watchers(self, key: &[u8]) -> Option<Vec<u64>> {
        Some(self.0?.watchers(self.1?, key))
    }

    pub(crate) fn of(self, key: &Bytes) -> Audience {
        Audience {
            watched: self.0.is_some_and(|feed| feed.names.is_some())
                || self.watchers(key).is_some_and(|all| !all.is_empty()),
            subscribers: [false, true].map(|sharded| self.subscribers(key, sharded)),
        }
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(feed: Option<&'a Feed>, topics: &'a Topics) -> Report<'a> {
        Report {
            subscribers: Subscribers(feed, Some(topics)),
            ..Report::default()
        }
    }

    /// A key, or a field of it, gets a deadline.
    pub(crate) fn expires(&mut self, at: Due) {
        for (earliest, new) in self.earliest.iter_mut().zip([at.log_ms, at.unix_ms]) {
            *earliest = new.into_iter().chain(*earliest).min();
        }
    }

    /// A collection has got a grave.
    pub(crate) fn dug(&mut self, collection: u64) {
        self.has_graves = true;
        self.lowest_grave = Some(
            self.lowest_grave
                .map_or(collection, |low| low.min(collection)),
        );
    }

    /// Whether anybody may want to know of a change.
    pub(crate) fn is_heard(&self) -> bool {
        let weighs = |feed: &Feed| feed.limits.values().any(|limit| limit.needs_size());
        self.subscribers
            .0
            .is_some_and(|feed| !feed.is_silent() || weighs(feed))
    }

    /// A key has these sizes, before its change and after.
    pub(crate) fn resized(&mut self, key: &[u8], sizes: impl FnOnce() -> [u64; 2]) {
        let limit = self
            .subscribers
            .0
            .and_then(|feed| feed.limits.get(&database::of(key)));
        if limit.is_some_and(|limit| limit.needs_size()) {
            self.sizes.push((Bytes::copy_from_slice(key), sizes()));
        }
    }

    /// Tells the servers whose clients cache of a name, or that any may have changed.
    pub(crate) fn touched(&mut self, name: Option<&[u8]>) {
        let reader = self.subscribers.0.and_then(|feed| feed.names);
        self.add(reader.map(|since| vec![since]), || {
            Entry::Touched(name.map(Bytes::copy_from_slice))
        });
    }

    /// A key has changed. `event` gets the key.
    pub(crate) fn changed(&mut self, key: &[u8], event: impl FnOnce(Bytes) -> Event) {
        let readers = self.subscribers.watchers(key);
        self.add(readers, || {
            Entry::Changed(event(Bytes::copy_from_slice(key)))
        });
        if let (..database::COUNT, name) = database::split(key) {
            self.touched(Some(name));
        }
    }

    /// Reports a put of a key, like [`Report::changed`]. If its value has `grown` from the former
    /// one, feeds store the value apart from the event.
    pub(crate) fn put(&mut self, key: &[u8], grown: bool, event: impl FnOnce(Bytes) -> Event) {
        let before = self.entries.len();
        self.changed(key, event);
        if let Some((_, Entry::Changed(Event::Put { value, .. }), apart)) =
            self.entries.get_mut(before)
            && let Some(value) = value.take_if(|_| grown)
        {
            let hash = xxh3_64(key);
            *apart = Some(Grown { hash, value });
        }
    }

    /// A key with this row has expired, or its last field has.
    pub(crate) fn ended(&mut self, key: &[u8], head: &Head, now: Now) {
        let version = head.change;
        self.resized(key, || [head.size(key), 0]);
        self.changed(key, |key| Event::Expire { key, version });
        if head.has_expired(now) || head.value.field_ttls().is_none() {
            self.happened(Classes::EXPIRED, "expired", key);
        } else {
            self.happened(Classes::of(Kind::Hash), "hexpired", key);
            self.happened(Classes::GENERIC, "del", key);
        }
    }

    pub(crate) fn flushed(&mut self, slots: RangeInclusive<u32>, version: u64) {
        let all = |feed: &Feed| {
            feed.keys
                .values()
                .chain(feed.prefixes.iter().map(|(_, since)| since))
                .copied()
                .collect()
        };
        self.add(self.subscribers.0.map(all), || {
            Entry::Changed(Event::Flush { slots, version })
        });
    }

    pub(crate) fn happened(&mut self, class: Classes, event: &str, key: &[u8]) {
        for message in self.subscribers.classes().messages(class, event, key) {
            self.published(&message, database::name(key));
        }
    }

    pub(crate) fn note(&mut self, note: &Note) {
        match note {
            Note::Published(message) => self.published(message, &message.channel),
            Note::Happened(class, event, key) => self.happened(*class, event, key),
            Note::Returns(..) => {}
        }
    }

    fn published(&mut self, message: &Message, subject: &[u8]) {
        let servers = self
            .subscribers
            .0
            .map(|feed| feed.listeners(&message.channel, message.sharded));
        let readers = servers.map(|servers| servers.map(|(since, _)| since).collect());
        self.add(readers, || {
            Entry::Published(message.clone(), Bytes::copy_from_slice(subject))
        });
    }

    fn add(&mut self, readers: Option<Vec<u64>>, entry: impl FnOnce() -> Entry) {
        if let Some(readers) = readers.filter(|readers| !readers.is_empty()) {
            self.entries.push((readers, entry(), None));
        }
    }
}
