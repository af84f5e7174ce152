//! Who listens to what on this server, and what the shards know of that.
//!
//! Each change has a number. A shard puts that number among its messages, so a subscriber gets
//! exactly those that `PUBLISH` has counted it for.

use super::announcements::{Announcements, NOTIFICATIONS};
use super::mailbox::{Delivery, Mailbox, SharedMessage};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::{Filter, Kind, Message, matching, ordered};
use kv_wire::feed::{Call, Entry, HOLD, sources};
use kv_wire::slot;
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;
use world::account::{Account, Charge, Use};
use world::clock::{Duration, Instant, now};

/// Most [weight](Registry::weight) of one subscription. The least that a server takes of all.
const ONE_CHANGE: usize = 8 << 20;
/// The most that a server takes of all, whatever its memory.
const MAX_WEIGHT: u64 = 256 << 20;
/// The weight of a change, and of those that one call carries. Other writes have to wait for a
/// call.
const CALL: usize = 128 << 10;
const FOREVER: u64 = u64::MAX;

/// Resolves when all shards have a change. The error says why they never will.
pub(in crate::redis) type Registered = oneshot::Receiver<Result<(), String>>;

/// About the bytes of memory that a connection takes for these.
fn held(filters: &[Filter]) -> usize {
    filters.iter().map(|filter| filter.name.len() + 256).sum()
}

/// The second filter that the shards get for a channel: its messages come under either name.
fn twin(filter: &Filter) -> Option<Filter> {
    let name = (filter.kind == Kind::Channel).then(|| ordered(&filter.name))??;
    Some(Filter { name, ..*filter })
}

/// The subscribers of one filter.
#[derive(Default)]
struct Members {
    /// In the order of their mailboxes' numbers, each with the changes between which it listens.
    /// Most filters have one, for which a tree would take ten times the memory.
    all: Vec<(Arc<Mailbox>, Range<u64>)>,
    /// Number of the subscribers that are not leaving.
    count: u64,
    /// The last changes with which one has joined, and has left.
    joined: u64,
    left: u64,
}

impl Members {
    /// The place of a mailbox. The error is where it belongs.
    fn find(&self, mailbox: u64) -> Result<usize, usize> {
        self.all
            .binary_search_by_key(&mailbox, |(member, _)| member.id)
    }

    fn insert(&mut self, mailbox: &Arc<Mailbox>, span: Range<u64>) {
        self.all.reserve_exact(usize::from(self.all.is_empty()));
        match self.find(mailbox.id) {
            Ok(place) => self.all[place].1 = span,
            Err(place) => self.all.insert(place, (mailbox.clone(), span)),
        }
    }

    fn remove(&mut self, place: usize) {
        self.all.remove(place);
        if self.all.len() <= self.all.capacity() / 4 {
            self.all.shrink_to_fit();
        }
    }
}

/// A change that some shards lack.
struct Change {
    mailbox: u64,
    filters: Vec<Filter>,
    shards: BTreeSet<ShardId>,
    done: oneshot::Sender<Result<(), String>>,
}

#[derive(Default)]
pub(in crate::redis) struct Registry {
    filters: BTreeMap<Filter, Members>,
    changes: BTreeMap<u64, Change>,
    /// The weights of both.
    weights: (usize, usize),
    /// The changes that add subscribers: when each began, and whether it is about keyspace
    /// notifications.
    joins: BTreeMap<u64, (Instant, bool)>,
    pub(in crate::redis) announced: Announcements,
    /// The bytes of the filters of all its connections, and their charge.
    held: usize,
    memory: Option<Charge>,
    /// Most weight of its filters, and again of its changes, if that is above [`ONE_CHANGE`].
    max_weight: usize,
    /// The weight and the bytes of each mailbox that has filters.
    shares: BTreeMap<u64, (usize, usize)>,
    /// Set when a call could not take all changes, so that a further call has to follow.
    is_behind: bool,
    /// The last number of a change or of a mailbox.
    last: u64,
    changed: Option<Instant>,
    /// Shards that must be sent a change.
    pub(super) unsent: BTreeSet<ShardId>,
    /// The last change among the messages that were read of each shard.
    heard: BTreeMap<ShardId, u64>,
    /// The number of shards of the cluster.
    shards: u32,
    account: Account,
    /// Its subscribers get only the events of this server.
    is_local: bool,
}

impl Registry {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(memory: u64, account: &Account) -> Registry {
        Registry {
            account: account.clone(),
            max_weight: (memory / 32).min(MAX_WEIGHT) as usize,
            ..Registry::default()
        }
    }

    /// One for the events of this server, which charges the same account.
    pub(super) fn of_events(&self) -> Registry {
        Registry {
            account: self.account.clone(),
            is_local: true,
            ..Registry::default()
        }
    }

    pub(in crate::redis) fn mailbox(&mut self) -> Arc<Mailbox> {
        self.last += 1;
        Arc::new(Mailbox::new(self.last, &self.account))
    }

    fn hold(&mut self, bytes: usize) {
        let new = || self.account.charge(Use::Messages);
        self.memory.get_or_insert_with(new).set(bytes);
        self.held = bytes;
    }

    /// Its bytes. One that is in all shards counts once for each 16 of them.
    fn weight(&self, filter: &Filter) -> usize {
        let times = sources(filter, self.shards).map_or(self.shards.div_ceil(16), |_| 1);
        (filter.name.len() + 32) * times as usize
    }

    fn weights_of(&self, filters: &[Filter]) -> usize {
        filters.iter().map(|filter| self.weight(filter)).sum()
    }

    /// Adds filters that a mailbox does not have. The error names the limit.
    pub(in crate::redis) fn join(
        &mut self,
        mailbox: &Arc<Mailbox>,
        filters: Vec<Filter>,
        shards: u32,
    ) -> Result<Registered, String> {
        self.shards = shards;
        let new = filters
            .iter()
            .filter(|filter| !self.filters.contains_key(filter));
        let weight = self.weights.0 + new.map(|filter| self.weight(filter)).sum::<usize>();
        let (max_weight, more) = (self.max_weight.max(ONE_CHANGE), self.weights_of(&filters));
        let share = self.shares.get(&mailbox.id).copied().unwrap_or_default();
        let share = (share.0 + more, share.1 + held(&filters));
        // Subscriptions stay, so they leave a quarter of the share of messages to the messages.
        let most_held = self.account.limit() / 2 / 4 * 3;
        // One connection leaves a quarter of each limit to the others.
        for (whose, seen, most) in [
            ("one subscription", more, ONE_CHANGE),
            ("a connection", share.0, max_weight / 4 * 3),
            ("a connection", share.1, most_held / 4 * 3),
            ("a server", weight.max(self.weights.1), max_weight),
        ] {
            if seen > most {
                return Err(format!(
                    "the channels and patterns of {whose} may have {most} bytes, not {seen}"
                ));
            }
        }
        if self.held + held(&filters) > most_held {
            return Err(format!(
                "the subscribers of a server may hold {most_held} bytes, not {}",
                self.held + held(&filters)
            ));
        }
        self.shares.insert(mailbox.id, share);
        self.weights.0 = weight;
        self.hold(self.held + held(&filters));
        Ok(self.in_parts(mailbox, filters, Registry::join_some))
    }

    /// Takes those of these filters from a mailbox that it has.
    pub(in crate::redis) fn leave(
        &mut self,
        mailbox: &Mailbox,
        filters: Vec<Filter>,
    ) -> Registered {
        self.in_parts(mailbox, filters, Registry::leave_some)
    }

    /// Makes changes that each fit into a call. The shards get them in their order, and the last
    /// one goes to the shards of all. `apply` returns the filters that it has changed.
    fn in_parts<M: Borrow<Mailbox>>(
        &mut self,
        mailbox: &M,
        mut filters: Vec<Filter>,
        apply: fn(&mut Registry, &M, Vec<Filter>) -> Vec<Filter>,
    ) -> Registered {
        let mut earlier = BTreeSet::new();
        loop {
            let mut weight = 0;
            let fits = |filter: &&Filter| {
                weight += self.weight(filter);
                weight <= CALL
            };
            let count = filters.iter().rev().take_while(fits).count().max(1);
            let part = filters.split_off(filters.len().saturating_sub(count));
            let part = apply(self, mailbox, part);
            let shards = self.shards_of(&part);
            earlier.extend(&shards);
            if filters.is_empty() {
                return self.begin(mailbox.borrow(), part, earlier);
            }
            drop(self.begin(mailbox.borrow(), part, shards));
        }
    }

    fn join_some(&mut self, mailbox: &Arc<Mailbox>, filters: Vec<Filter>) -> Vec<Filter> {
        for filter in &filters {
            let members = self.filters.entry(filter.clone()).or_default();
            members.insert(mailbox, self.last + 1..FOREVER);
            (members.count, members.joined) = (members.count + 1, self.last + 1);
        }
        let notifies = |filter: &Filter| filter.name.starts_with(NOTIFICATIONS);
        let join = (now(), filters.iter().any(notifies));
        self.joins.insert(self.last + 1, join);
        filters
    }

    fn leave_some(&mut self, mailbox: &Mailbox, mut filters: Vec<Filter>) -> Vec<Filter> {
        let mut leave = |filter: &Filter| {
            let members = self.filters.get_mut(filter)?;
            let place = members.find(mailbox.id).ok()?;
            let (_, span) = &mut members.all[place];
            (span.end == FOREVER).then(|| {
                members.count -= 1;
                (span.end, members.left) = (self.last + 1, self.last + 1);
            })
        };
        filters.retain(|filter| leave(filter).is_some());
        self.hold(self.held - held(&filters));
        let share = self.shares.remove(&mailbox.id).unwrap_or_default();
        let share = (
            share.0 - self.weights_of(&filters),
            share.1 - held(&filters),
        );
        self.shares
            .extend((share.1 > 0).then_some((mailbox.id, share)));
        filters
    }

    fn shards_of(&self, filters: &[Filter]) -> BTreeSet<ShardId> {
        let each: Option<Vec<_>> = filters
            .iter()
            .map(|filter| sources(filter, self.shards))
            .collect();
        match each {
            _ if self.is_local => BTreeSet::new(),
            Some(each) => {
                let ordered = filters
                    .iter()
                    .find_map(twin)
                    .map(|twin| slot::shard(&twin.name, self.shards));
                each.into_iter().flatten().chain(ordered).collect()
            }
            None => (0..self.shards).collect(),
        }
    }

    fn begin(
        &mut self,
        mailbox: &Mailbox,
        filters: Vec<Filter>,
        shards: BTreeSet<ShardId>,
    ) -> Registered {
        self.weights.1 += self.weights_of(&filters);
        self.unsent.extend(&shards);
        (self.last, self.changed) = (self.last + 1, Some(now()));
        let (mailbox, (done, registered)) = (mailbox.id, oneshot::channel());
        let change = Change {
            mailbox,
            filters,
            shards,
            done,
        };
        match change.shards.is_empty() {
            true => self.end(self.last, change),
            false => drop(self.changes.insert(self.last, change)),
        }
        registered
    }

    fn end(&mut self, number: u64, change: Change) {
        for filter in &change.filters {
            let weight = self.weight(filter);
            self.weights.1 -= weight;
            if let Some(members) = self.filters.get_mut(filter)
                && let Ok(place) = members.find(change.mailbox)
                && members.all[place].1.end == number
            {
                members.remove(place);
                if members.all.is_empty() {
                    self.filters.remove(filter);
                    self.weights.0 -= weight;
                }
            }
        }
        self.joins.remove(&number);
        let _ = change.done.send(Ok(()));
    }

    /// The oldest change that a shard lacks, if they are more than one call carries.
    pub(in crate::redis) fn backlog(&self) -> Option<u64> {
        let oldest = self.changes.keys().next().copied();
        oldest.filter(|_| self.weights.1 > CALL)
    }

    /// Whether the shards know all that this server knows of its subscribers.
    pub(in crate::redis) fn is_settled(&self) -> bool {
        self.announced.is_empty() && self.changes.is_empty()
    }

    /// The last changes that add a subscriber to a message, and take one from it.
    pub(in crate::redis) fn last_changes(&self, message: &Message) -> [u64; 2] {
        let name = message.name();
        let all = matching(&self.filters, &name, message.sharded);
        all.fold([0, 0], |[joined, left], (_, of)| {
            [joined.max(of.joined), left.max(of.left)]
        })
    }

    /// Whether the shard of a message lacks a change.
    pub(in crate::redis) fn lacks(&self, message: &Message, number: u64) -> bool {
        let shard = || slot::shard(&message.channel, self.shards);
        (self.changes.get(&number)).is_some_and(|change| change.shards.contains(&shard()))
    }

    /// Whether a shard lacks subscribers that began to join by a `moment`, and within the last
    /// `time`. Unless `any` count, only those of keyspace notifications do.
    pub(in crate::redis) fn is_joining(&self, moment: Instant, time: Duration, any: bool) -> bool {
        let newest = self.joins.values().rev();
        let mut recent = newest.take_while(|(since, _)| since.elapsed() < time);
        recent.any(|(since, notifies)| *since <= moment && (any || *notifies))
    }

    /// The call that brings these shards up to date, or as far as one call can.
    pub(super) fn listen(&mut self, server: u64, shards: &BTreeSet<ShardId>) -> Call {
        let (mut filters, mut weight, mut number) = (BTreeSet::new(), 0, self.last);
        let lacks = |(_, change): &(&u64, &Change)| !change.shards.is_disjoint(shards);
        for (next, change) in self.changes.iter().filter(lacks) {
            let more = self.weights_of(&change.filters);
            if weight > 0 && weight + more > CALL {
                (number, self.is_behind) = (next - 1, true);
                break;
            }
            weight += more;
            filters.extend(&change.filters);
        }
        let count = |filter: &Filter| {
            let count = self.filters.get(filter).map_or(0, |of| of.count);
            twin(filter)
                .into_iter()
                .chain([filter.clone()])
                .map(move |filter| (filter, count))
        };
        Call::Listen {
            server,
            number,
            counts: filters.into_iter().flat_map(count).collect(),
        }
    }

    pub(super) fn take_in(&mut self, entries: Vec<(ShardId, u64, Entry)>) {
        for (shard, _, entry) in entries {
            match entry {
                Entry::Published(message, subject) => self.deliver(shard, message, subject),
                Entry::Listening(number) => {
                    self.heard.insert(shard, number);
                    let ends = |_: &u64, change: &mut Change| {
                        change.shards.remove(&shard) && change.shards.is_empty()
                    };
                    let ended: Vec<_> = self.changes.extract_if(..=number, ends).collect();
                    ended
                        .into_iter()
                        .for_each(|(number, change)| self.end(number, change));
                    self.is_behind &= !self.changes.is_empty();
                    let lacks = |change: &Change| change.shards.contains(&shard);
                    if self.is_behind && self.changes.values().any(lacks) {
                        self.unsent.insert(shard);
                    }
                }
                Entry::Changed(_) | Entry::Touched(_) => {}
            }
        }
    }

    fn deliver(&self, shard: ShardId, mut message: Message, mut subject: Bytes) {
        if subject == message.channel {
            subject = message.name();
        }
        message.channel = message.name();
        let heard = self.heard.get(&shard).copied().unwrap_or(0);
        let (channel, sharded) = (message.channel.clone(), message.sharded);
        let shared_message = SharedMessage::new(&self.account, message, Some(subject));
        for (filter, members) in matching(&self.filters, &channel, sharded) {
            let delivery = Delivery::new(filter, &shared_message);
            for (mailbox, _) in members.all.iter().filter(|(_, span)| span.contains(&heard)) {
                mailbox.put(delivery.clone());
            }
        }
    }

    /// The filters that get this server's events on a channel.
    fn listeners<'a>(
        &'a self,
        channel: &'a Bytes,
    ) -> impl Iterator<Item = (&'a Filter, &'a Members)> {
        matching(&self.filters, channel, false)
    }

    /// Whether any connection gets them.
    pub(in crate::redis) fn has_listeners(&self, channel: &'static [u8]) -> bool {
        self.listeners(&channel.into()).any(|(_, of)| of.count > 0)
    }

    /// Sends those an event, which every user may read.
    pub(in crate::redis) fn tell_listeners(&self, channel: &'static [u8], payload: Bytes) {
        let (channel, sharded) = (Bytes::from(channel), false);
        let shared_message = SharedMessage::new(
            &self.account,
            Message {
                channel,
                payload,
                sharded,
            },
            None,
        );
        for (filter, members) in self.listeners(&shared_message.message.channel) {
            let delivery = Delivery::new(filter, &shared_message);
            for (mailbox, _) in &members.all {
                mailbox.put(delivery.clone());
            }
        }
    }

    /// Forgets everybody. Those who were told that they listen are disconnected.
    pub(super) fn fail(&mut self, reason: &str) {
        let members = std::mem::take(&mut self.filters)
            .into_values()
            .flat_map(|of| of.all);
        members
            .filter(|(_, span)| !self.changes.contains_key(&span.start))
            .for_each(|(mailbox, _)| mailbox.close());
        for change in std::mem::take(&mut self.changes).into_values() {
            let _ = change.done.send(Err(reason.to_owned()));
        }
        (self.weights, self.unsent, self.joins) = Default::default();
        self.hold(0);
        self.shares.clear();
    }

    /// Whether nobody has listened for a while.
    pub(super) fn is_deserted(&self) -> bool {
        self.filters.is_empty()
            && self.changes.is_empty()
            && self.changed.is_none_or(|at| at.elapsed() > HOLD)
    }

    /// The names of a kind that have subscribers, and their numbers.
    pub(in crate::redis) fn counts(&self, kind: Kind) -> impl Iterator<Item = (Bytes, u64)> {
        let heard = self
            .filters
            .iter()
            .filter(move |(filter, of)| filter.kind == kind && of.count > 0);
        heard.map(|(filter, of)| (filter.name.clone(), of.count))
    }
}

#[cfg(test)]
mod tests;
