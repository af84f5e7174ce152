//! Who is ahead of whom at the locked keys of a group. Pure: the caller says what time it is.

use super::requests::{LastRequests, Name};
use crate::formats::locked::Lists;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_wire::activity::QueueEvent;
use kv_wire::lock_queue::{QueueStatus, Ticket};
use kv_wire::txn::{Claim, TxnId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A lock is *lasting* when somebody has waited at it for this long. A place whose owner is
/// silent lapses after as long.
pub const LASTING: Duration = Duration::from_secs(1);

/// What somebody wants to do with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Intent {
    /// Read or write them. It waits only for their locks.
    Use,
    /// Flush their shard. No lock is taken there meanwhile.
    Flush,
    /// Lock them, together with those of other groups. It holds none while it waits.
    LockAll,
    /// Lock them, and then those of higher shards. It may hold lower ones.
    LockNext,
    /// Lock them like [`Intent::LockNext`], for a caller that has no ticket.
    Lock,
}

impl Intent {
    fn may_hold_locks(self) -> bool {
        matches!(self, Intent::LockNext | Intent::Lock)
    }
}

/// A place: its ticket, and the number of its arrival.
pub type Number = (Ticket, u64);

/// What a waiter in the lock queue waits for.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct WaitRequest {
    /// What the waiter will do with the keys.
    pub intent: Intent,
    /// The keys that it waits for.
    pub keys: BTreeSet<Bytes>,
    /// The shards of those keys, if the waiter locks or flushes.
    pub shards: BTreeSet<ShardId>,
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct Waiter {
    request: WaitRequest,
    /// When it lapses, if its owner is away.
    lapses: Option<Duration>,
    /// A lasting lock stops it, so it holds up nobody.
    is_stuck: bool,
    lowest_conflict: Option<ShardId>,
}

impl Waiter {
    fn set_stuck(&mut self, place: Number, is_stuck: bool) {
        if std::mem::replace(&mut self.is_stuck, is_stuck) != is_stuck {
            world::show!(&QueueEvent::Stuck(place.1, is_stuck));
        }
    }
}

/// The locks of a group, and those who wait for them.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub struct Places {
    /// The locked keys of small transactions, each with the primary shard of its holder. The keys
    /// of large transactions are in `listed`.
    locked: BTreeMap<Bytes, ShardId>,
    listed: Lists<(ShardId, TxnId)>,
    /// When somebody has first waited at the present lock of a key.
    noticed: BTreeMap<Bytes, Duration>,
    waiters: BTreeMap<Number, Waiter>,
    queues: BTreeMap<Bytes, BTreeMap<Number, Intent>>,
    flushes: BTreeSet<Number>,
    /// The number of the waiters that may hold locks.
    lock_holders: usize,
    names: BTreeMap<Name, Number>,
    requests: LastRequests,
    lapses: BTreeSet<(Duration, Number)>,
    highest: u64,
    arrivals: u64,
    /// The places whose turn may have come. The caller takes them.
    pub woken: Vec<Number>,
}

impl Places {
    /// Takes in that a transaction has locked keys. Its place does not wait for those any more.
    pub fn lock<'a>(&mut self, id: TxnId, keys: impl Iterator<Item = &'a Bytes>) {
        for key in keys {
            self.locked.insert(key.clone(), id.primary);
            self.strike(id.secret, key);
        }
    }

    /// Records that a large transaction has locked keys in a shard. The keys must be sorted. The
    /// transaction's place does not wait for them any more.
    pub(super) fn list<'a>(&mut self, of: (ShardId, TxnId), keys: impl Iterator<Item = &'a Bytes>) {
        let keys = Vec::from_iter(keys);
        self.listed.list(of, keys.iter().copied());
        if self.names.contains_key(&of.1.secret) {
            keys.iter().for_each(|key| self.strike(of.1.secret, key));
        }
    }

    /// Records that a large transaction has freed the lowest `count` of its keys in a shard.
    pub(super) fn unlist(&mut self, of: (ShardId, TxnId), count: usize) {
        for key in self.listed.unlist(of, count) {
            self.free(&key);
        }
    }

    /// Takes in that a small transaction has freed keys.
    pub fn unlock<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>) {
        for key in keys {
            self.locked.remove(key);
            self.free(key);
        }
    }

    pub(super) fn is_locked(&self, key: &Bytes) -> bool {
        self.locked.contains_key(key) || self.listed.get(key).is_some()
    }

    pub(super) fn count_locked(&self) -> usize {
        self.locked.len() + self.listed.len()
    }

    /// Gives a place. One with a name replaces that of the same name. Without a time it is the
    /// last, unless it comes back for the same keys.
    pub fn join(&mut self, name: Option<Name>, time: Option<u64>, request: WaitRequest) -> Number {
        let before = name.and_then(|name| self.names.get(&name).copied());
        let same = before.filter(|place| self.waiters[place].request == request);
        let time = time.or(same.map(|(ticket, _)| ticket.time));
        let time = time.unwrap_or(self.highest.saturating_add(1));
        let woken = self.woken.len();
        before.inspect(|place| self.leave(*place));
        // A poll changes nothing for the others.
        if same.is_some_and(|(ticket, _)| ticket.time == time) {
            self.woken.truncate(woken);
        }
        self.lock_holders += usize::from(request.intent.may_hold_locks());
        (self.highest, self.arrivals) = (self.highest.max(time), self.arrivals + 1);
        let ticket = Ticket {
            time,
            name: name.unwrap_or(0),
        };
        let place = (ticket, self.arrivals);
        world::show!(&QueueEvent::Joined {
            place: place.1,
            ticket,
            intent: format!("{:?}", request.intent),
            keys: request.keys.iter().cloned().collect(),
        });
        for key in &request.keys {
            let queue = self.queues.entry(key.clone()).or_default();
            queue.insert(place, request.intent);
        }
        self.flushes
            .extend((request.intent == Intent::Flush).then_some(place));
        self.names.extend(name.map(|name| (name, place)));
        let waiter = Waiter {
            request,
            lapses: None,
            is_stuck: false,
            lowest_conflict: None,
        };
        self.waiters.insert(place, waiter);
        place
    }

    /// Gives the place that a numbered request asks for, or frees it if that has no keys. `None`:
    /// the request has no place.
    ///
    /// A request that is late, or a second copy of one whose place is gone, changes nothing: its
    /// owner may have locked or left, and would never free that place.
    pub fn poll(
        &mut self,
        ticket: Ticket,
        request_number: u32,
        request: WaitRequest,
    ) -> Option<Number> {
        let Ticket { time, name } = ticket;
        let before = self.names.get(&name).copied();
        match self.requests.note(name, request_number) {
            Ordering::Equal if before.is_some() => before,
            Ordering::Less | Ordering::Equal => {
                world::mark!("txn: a poll of a lock queue comes too late");
                None
            }
            Ordering::Greater if request.keys.is_empty() => {
                before.inspect(|place| self.leave(*place));
                None
            }
            Ordering::Greater => Some(self.join(Some(name), Some(time), request)),
        }
    }

    /// The place of a transaction.
    pub fn named(&self, name: Name) -> Option<(Number, Intent)> {
        let place = *self.names.get(&name)?;
        Some((place, self.waiters[&place].request.intent))
    }

    /// Lets a place lapse at some time, or never.
    pub fn keep(&mut self, place: Number, until: Option<Duration>) {
        if let Some(waiter) = self.waiters.get_mut(&place) {
            let before = std::mem::replace(&mut waiter.lapses, until);
            before.inspect(|end| _ = self.lapses.remove(&(*end, place)));
            self.lapses.extend(until.map(|end| (end, place)));
        }
    }

    /// Frees the places that have lapsed by now.
    pub fn lapse(&mut self, now: Duration) {
        while let Some(&(_, place)) = self.lapses.first().filter(|(end, _)| *end <= now) {
            world::show!(&QueueEvent::Lapsed(place.1));
            world::mark!("txn: a place in a lock queue lapses");
            self.leave(place);
        }
    }

    /// Frees a place, if it still exists.
    pub fn leave(&mut self, place: Number) {
        self.keep(place, None);
        let Some(waiter) = self.waiters.remove(&place) else {
            return;
        };
        world::show!(&QueueEvent::Left(place.1));
        self.lock_holders -= usize::from(waiter.request.intent.may_hold_locks());
        if self.flushes.remove(&place) {
            self.woken.extend(self.waiters.keys());
        }
        if self.names.get(&place.0.name) == Some(&place) {
            self.names.remove(&place.0.name);
        }
        for key in &waiter.request.keys {
            self.dequeue(key, place);
            self.wake(key);
        }
    }

    /// The queue status of a place: whether it is its turn, and what it waits for. `None`: the
    /// place is gone.
    pub fn queue_status(&mut self, place: Number, now: Duration) -> Option<QueueStatus> {
        let waiter = self.waiters.get_mut(&place)?;
        let (mut is_free, mut lasting) = (true, Vec::new());
        for key in &waiter.request.keys {
            let small = self.locked.get(key).copied();
            if small.is_some() || self.listed.get(key).is_some() {
                let since = *self.noticed.entry(key.clone()).or_insert(now);
                lasting.extend((now >= since + LASTING).then(|| key.clone()));
                waiter.lowest_conflict = waiter.lowest_conflict.into_iter().chain(small).min();
                is_free = false;
            }
        }
        waiter.set_stuck(place, !lasting.is_empty());
        let Waiter {
            request,
            lowest_conflict: met,
            ..
        } = &self.waiters[&place];
        let is_first = || {
            !request.shards.iter().any(|shard| self.is_flushed(*shard))
                && request
                    .keys
                    .iter()
                    .all(|key| self.ahead(key, place, request.intent).next().is_none())
        };
        let is_overtaken = |key| {
            self.ahead(key, place, request.intent)
                .any(|(other, intent)| intent == Intent::Lock || other > place)
        };
        Some(QueueStatus {
            is_turn: is_free
                && (matches!(request.intent, Intent::Use | Intent::Flush) || is_first()),
            highest_ticket_time: self.highest,
            lasting_keys: lasting,
            lowest_holder_primary: *met,
            is_overtaken: self.lock_holders > 0
                && request.intent == Intent::LockAll
                && request.keys.iter().any(is_overtaken),
        })
    }

    /// The keys of a place that are locked, or at which another waiter is ahead of it.
    pub fn blocked(&self, place: Number) -> Vec<Bytes> {
        let Some(Waiter { request, .. }) = self.waiters.get(&place) else {
            return Vec::new();
        };
        let is_flushed = request.shards.iter().any(|shard| self.is_flushed(*shard));
        let is_blocked = |key: &&Bytes| {
            is_flushed
                || self.is_locked(key)
                || self.ahead(key, place, request.intent).next().is_some()
        };
        request.keys.iter().filter(is_blocked).cloned().collect()
    }

    /// The lowest shard of a step in which somebody is ahead of its place. Only the keys of the
    /// place count: two that pass shard by shard might never have all their turns at once.
    pub fn blocked_shard<'a>(
        &self,
        place: Number,
        mut claims: impl Iterator<Item = (ShardId, &'a Claim)>,
    ) -> Option<ShardId> {
        let WaitRequest { intent, keys, .. } = &self.waiters.get(&place)?.request;
        let is_blocked =
            |key| keys.contains(key) && self.ahead(key, place, *intent).next().is_some();
        let found = claims
            .find(|(shard, claim)| self.is_flushed(*shard) || claim.keys.keys().any(is_blocked));
        found.map(|(shard, _)| shard)
    }

    /// Whether a place waits for any of these keys.
    pub(super) fn has_any<'a>(
        &self,
        place: Number,
        mut keys: impl Iterator<Item = &'a Bytes>,
    ) -> bool {
        keys.any(|key| self.waiters[&place].request.keys.contains(key))
    }

    /// The waiters that go before a place that is to lock a key, each with its intent. A waiter
    /// that may hold locks goes before one that holds none, because the latter may be waiting for
    /// those very locks.
    fn ahead(
        &self,
        key: &Bytes,
        place: Number,
        place_intent: Intent,
    ) -> impl Iterator<Item = (Number, Intent)> {
        let goes_first = move |(other, intent): &(&Number, &Intent)| {
            let is_ahead = match (**intent, place_intent) {
                (other, Intent::LockAll) if other.may_hold_locks() => true,
                (Intent::LockAll, place_intent) if place_intent.may_hold_locks() => false,
                _ => **other < place,
            };
            is_ahead && !self.waiters[other].is_stuck
        };
        let queue = self.queues.get(key).into_iter().flatten();
        queue
            .filter(goes_first)
            .map(|(other, intent)| (*other, *intent))
    }

    fn is_flushed(&self, shard: ShardId) -> bool {
        let mut flushes = self.flushes.iter().map(|place| &self.waiters[place]);
        flushes.any(|flush| !flush.is_stuck && flush.request.shards.contains(&shard))
    }

    fn strike(&mut self, name: Name, key: &Bytes) {
        if let Some(place) = self.names.get(&name).copied()
            && let Some(Waiter { request, .. }) = self.waiters.get_mut(&place)
            && request.keys.remove(key)
        {
            world::show!(&QueueEvent::KeyLocked(place.1, key.clone()));
            let is_served = request.keys.is_empty();
            self.dequeue(key, place);
            if is_served {
                self.leave(place);
            }
        }
    }

    fn dequeue(&mut self, key: &Bytes, place: Number) {
        if let Some(queue) = self.queues.get_mut(key)
            && queue.remove(&place).is_some()
            && queue.is_empty()
        {
            self.queues.remove(key);
        }
    }

    fn free(&mut self, key: &Bytes) {
        if self.noticed.remove(key).is_some() {
            for place in self.queues.get(key).into_iter().flat_map(BTreeMap::keys) {
                self.waiters
                    .entry(*place)
                    .and_modify(|waiter| waiter.set_stuck(*place, false));
            }
        }
        self.wake(key);
    }

    /// Wakes all who only use a key, and the first of each kind that locks it.
    fn wake(&mut self, key: &Bytes) {
        let Some(queue) = self.queues.get(key) else {
            return;
        };
        let mut is_woken = [false; 2];
        for (place, intent) in queue {
            let is_kind_woken = &mut is_woken[usize::from(intent.may_hold_locks())];
            let is_due = matches!(intent, Intent::Use | Intent::Flush)
                || !*is_kind_woken
                    && !self.waiters[place].is_stuck
                    && !std::mem::replace(is_kind_woken, true);
            self.woken.extend(is_due.then_some(*place));
        }
    }
}

#[cfg(test)]
mod tests;
