//! The SUBSCRIBEs that a server has read, and that are not in its registry yet.

use kv_redis::channels::{Filter, Message, matching};
use std::collections::{BTreeMap, BTreeSet};
use world::clock::{Duration, Instant, now};

/// How the names of the channels of keyspace notifications begin.
pub(super) const NOTIFICATIONS: &[u8] = b"__key";

struct Announcement {
    since: Instant,
    filters: BTreeMap<Filter, ()>,
    is_about_keys: bool,
}

/// Each has a number. A command waits only for those before it, so nobody waits in a circle.
#[derive(Default)]
pub(in crate::redis) struct Announcements {
    all: BTreeMap<u64, Announcement>,
    /// The numbers of the announced SUBSCRIBEs that wait only for the cluster, and so end within
    /// the time of a command.
    begun: BTreeSet<u64>,
    last: u64,
}

impl Announcements {
    pub(super) fn add(&mut self, filters: impl Iterator<Item = Filter>) -> u64 {
        let filters: BTreeMap<_, _> = filters.map(|filter| (filter, ())).collect();
        let announcement = Announcement {
            since: now(),
            is_about_keys: filters.keys().any(|of| of.name.starts_with(NOTIFICATIONS)),
            filters,
        };
        self.last += 1;
        self.all.insert(self.last, announcement);
        self.last
    }

    pub(super) fn begin(&mut self, number: u64) {
        self.begun.insert(number);
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.begun.remove(&number);
        self.all.remove(&number);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The number of the newest.
    pub(in crate::redis) fn last(&self) -> u64 {
        self.last
    }

    fn recent(&self, last: u64, max_age: Duration) -> impl Iterator<Item = &Announcement> {
        let newest = self.all.range(..=last).rev().map(|(_, one)| one);
        newest.take_while(move |one| one.since.elapsed() < max_age)
    }

    /// Whether an announced SUBSCRIBE is for this message. Only those count that are numbered up to
    /// `last`, and have begun or are younger than `max_age`.
    pub(in crate::redis) fn want(&self, last: u64, max_age: Duration, message: &Message) -> bool {
        let begun = self.begun.range(..=last).map(|number| &self.all[number]);
        let name = message.name();
        self.recent(last, max_age).chain(begun).any(|one| {
            let mut filters = matching(&one.filters, &name, message.sharded);
            filters.next().is_some()
        })
    }

    /// Whether a SUBSCRIBE is announced that is numbered up to `last`, and younger than `max_age`.
    /// Unless `any` is set, only those for keyspace notifications count.
    pub(in crate::redis) fn want_some(&self, last: u64, max_age: Duration, any: bool) -> bool {
        self.recent(last, max_age)
            .any(|one| any || one.is_about_keys)
    }
}
