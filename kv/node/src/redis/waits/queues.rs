//! The blocked commands of a server, in a wait queue for each key. Pure.
//!
//! A key with elements gives a turn to as many of its oldest waiters. Nothing here decides who gets
//! an element: that is the try, an ordinary write.

use bytes::Bytes;
use kv_redis::Kind;
use kv_wire::txn::Presence;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;

/// No key is like this, so the first request is answered at once.
pub(super) const UNSEEN: Presence = Some((0, Kind::String));

/// The kind, and the name of the rivals or else the ticket of a waiter that has none.
pub(super) type Rivalry = (u8, Result<Bytes, u64>);

/// What the keys of a waiter were like when it got its turn, up to the one that gave it.
pub(in crate::redis) type Turn = Vec<Presence>;

struct Awaited {
    seen: Presence,
    /// Its elements then, less those that this server's waiters have taken since.
    elements: u64,
    queues: BTreeMap<Rivalry, WaitQueue>,
}

struct WaitQueue {
    wanted: Kind,
    /// The key was like this before a try that found nothing.
    exhausted: Presence,
    members: usize,
    /// The tickets of the members that have no turn.
    idle: BTreeSet<u64>,
    /// Number of the members that have their turn from this key, and are not slow.
    trying: u64,
}

struct Waiter {
    keys: Vec<Bytes>,
    rivalry: Rivalry,
    woken: Arc<Notify>,
    turn: Option<Turn>,
    /// It counts as trying at the last key of its turn.
    counts: bool,
}

#[derive(Default)]
pub(super) struct WaitQueues {
    keys: BTreeMap<Bytes, Awaited>,
    waiters: BTreeMap<u64, Waiter>,
    /// The keys without a waiter. They stay for a moment, because the next may come.
    unwanted: BTreeSet<Bytes>,
}

impl WaitQueues {
    /// Adds a waiter. Returns the keys that nobody follows yet.
    pub(super) fn join(
        &mut self,
        ticket: u64,
        keys: Vec<Bytes>,
        wanted: Kind,
        rivalry: Rivalry,
        woken: Arc<Notify>,
    ) -> Vec<Bytes> {
        let mut new = Vec::new();
        for key in &keys {
            self.unwanted.remove(key);
            let awaited = self.keys.entry(key.clone()).or_insert_with(|| {
                new.push(key.clone());
                let queues = BTreeMap::new();
                Awaited {
                    seen: UNSEEN,
                    elements: 0,
                    queues,
                }
            });
            let queue = awaited.queues.entry(rivalry.clone()).or_insert(WaitQueue {
                wanted,
                exhausted: UNSEEN,
                members: 0,
                idle: BTreeSet::new(),
                trying: 0,
            });
            queue.members += 1;
        }
        let (turn, counts) = (None, false);
        self.waiters.insert(
            ticket,
            Waiter {
                keys,
                rivalry,
                woken,
                turn,
                counts,
            },
        );
        self.rest(ticket);
        new
    }

    fn each_queue(&mut self, ticket: u64, mut visit: impl FnMut(usize, &mut WaitQueue)) {
        let Some(waiter) = self.waiters.get(&ticket) else {
            return;
        };
        for (place, key) in waiter.keys.iter().enumerate() {
            let awaited = self.keys.get_mut(key);
            if let Some(queue) = awaited.and_then(|of| of.queues.get_mut(&waiter.rivalry)) {
                visit(place, queue);
            }
        }
    }

    /// Takes in what a key is like.
    pub(super) fn saw(&mut self, key: &Bytes, seen: Presence, elements: u64) {
        if let Some(awaited) = self.keys.get_mut(key) {
            (awaited.seen, awaited.elements) = (seen, elements);
            let rivalries = Vec::from_iter(awaited.queues.keys().cloned());
            rivalries.iter().for_each(|rivalry| self.wake(key, rivalry));
        }
        self.check();
    }

    fn check(&self) {
        world::check!(
            self.all_queues()
                .all(|(key, rivalry, _)| self.next_due(key, rivalry).is_none()),
            "no waiter sleeps on a key that its server has seen filled"
        );
        world::check!(
            self.all_queues()
                .all(|(key, rivalry, queue)| self.is_counted(key, rivalry, queue)),
            "a line knows its waiters, and which of them have a turn"
        );
    }

    fn all_queues(&self) -> impl Iterator<Item = (&Bytes, &Rivalry, &WaitQueue)> {
        let all = self.keys.iter();
        all.flat_map(|(key, of)| {
            of.queues
                .iter()
                .map(move |(name, queue)| (key, name, queue))
        })
    }

    fn is_counted(&self, key: &Bytes, rivalry: &Rivalry, queue: &WaitQueue) -> bool {
        let is_member = |it: &Waiter| it.rivalry == *rivalry && it.keys.contains(key);
        let members = || self.waiters.iter().filter(|(_, it)| is_member(it));
        let idle = members().filter(|(_, it)| it.turn.is_none());
        let is_here = |it: &Waiter| it.turn.iter().any(|turn| it.keys[turn.len() - 1] == key);
        members().count() == queue.members
            && idle.map(|(ticket, _)| ticket).eq(&queue.idle)
            && members().filter(|(_, it)| it.counts && is_here(it)).count() as u64 == queue.trying
    }

    /// Gives as many turns as the key may have elements for.
    fn wake(&mut self, key: &Bytes, rivalry: &Rivalry) {
        while let Some(ticket) = self.next_due(key, rivalry) {
            let waiter = &self.waiters[&ticket];
            let before = waiter.keys.iter().take_while(|other| *other != key);
            let turn: Turn = before.chain([key]).map(|key| self.keys[key].seen).collect();
            self.each_queue(ticket, |place, queue| {
                queue.idle.remove(&ticket);
                queue.trying += u64::from(place + 1 == turn.len());
            });
            self.waiters.entry(ticket).and_modify(|waiter| {
                (waiter.turn, waiter.counts) = (Some(turn), true);
                waiter.woken.notify_one();
            });
        }
    }

    fn next_due(&self, key: &Bytes, rivalry: &Rivalry) -> Option<u64> {
        let Awaited {
            seen,
            elements,
            queues,
        } = self.keys.get(key)?;
        let queue = queues.get(rivalry)?;
        let turns = match queue.wanted {
            // The readers of a group are told when their stream is gone. They take any number.
            Kind::Stream => 1,
            // One even if all seem taken: a pop may have been counted that the key knew already.
            wanted if seen.is_some_and(|(_, kind)| kind == wanted) => (*elements).max(1),
            _ => 0,
        };
        let is_due = *seen != queue.exhausted && *seen != UNSEEN && queue.trying < turns;
        queue.idle.first().copied().filter(|_| is_due)
    }

    fn wake_all_of(&mut self, keys: &[Bytes], rivalry: &Rivalry) {
        keys.iter().for_each(|key| self.wake(key, rivalry));
        self.check();
    }

    /// The turn of a waiter, if it has one.
    pub(super) fn turn(&self, ticket: u64) -> Option<Turn> {
        self.waiters.get(&ticket)?.turn.clone()
    }

    /// A waiter no longer counts as trying. Returns its keys and its rivalry.
    fn stop_counting(&mut self, ticket: u64) -> Option<(Vec<Bytes>, Rivalry)> {
        let waiter = self.waiters.get_mut(&ticket)?;
        let counted = waiter.turn.as_ref().map(Vec::len).filter(|_| waiter.counts);
        waiter.counts = false;
        let keys_and_rivalry = (waiter.keys.clone(), waiter.rivalry.clone());
        self.each_queue(ticket, |place, queue| {
            queue.trying -= u64::from(Some(place + 1) == counted)
        });
        Some(keys_and_rivalry)
    }

    /// The try of a waiter takes long, and the next does not wait for that.
    pub(super) fn let_pass(&mut self, ticket: u64) {
        if let Some((keys, rivalry)) = self.stop_counting(ticket) {
            self.wake_all_of(&keys, &rivalry);
        }
    }

    /// The try of a waiter has found nothing at the keys of its turn.
    pub(super) fn found_nothing(&mut self, ticket: u64) {
        let turn = self.turn(ticket).unwrap_or_default();
        self.each_queue(ticket, |place, queue| {
            queue.exhausted = turn.get(place).copied().unwrap_or(queue.exhausted);
        });
    }

    /// A waiter has no turn, and waits for the next in the place of its ticket.
    pub(super) fn rest(&mut self, ticket: u64) {
        if let Some((keys, rivalry)) = self.stop_counting(ticket) {
            self.waiters
                .entry(ticket)
                .and_modify(|waiter| waiter.turn = None);
            self.each_queue(ticket, |_, queue| _ = queue.idle.insert(ticket));
            self.wake_all_of(&keys, &rivalry);
        }
    }

    /// Removes a waiter. If it has a turn, it has probably taken an element.
    pub(super) fn leave(&mut self, ticket: u64) {
        let Some((keys, rivalry)) = self.stop_counting(ticket) else {
            return;
        };
        let turn = self.waiters.remove(&ticket).and_then(|waiter| waiter.turn);
        let taken = turn.and_then(|turn| Some((turn.len() - 1, *turn.last()?)));
        for (place, key) in keys.iter().enumerate() {
            let Some(awaited) = self.keys.get_mut(key) else {
                continue;
            };
            if taken == Some((place, awaited.seen)) {
                awaited.elements = awaited.elements.saturating_sub(1);
            }
            if let Some(queue) = awaited.queues.get_mut(&rivalry) {
                queue.idle.remove(&ticket);
                queue.members -= 1;
                if queue.members == 0 {
                    awaited.queues.remove(&rivalry);
                }
            }
            if awaited.queues.is_empty() {
                self.unwanted.insert(key.clone());
            }
        }
        self.wake_all_of(&keys, &rivalry);
    }

    /// Forgets a key if nobody waits for it. Only its follower may. Returns whether it has.
    pub(super) fn forget(&mut self, key: &Bytes) -> bool {
        self.unwanted.remove(key) && self.keys.remove(key).is_some()
    }

    /// The number of keys that have waiters, and of those that have readers of a consumer group.
    pub(super) fn awaited_keys(&self) -> (usize, usize) {
        let is_group = |(kind, rivals): &Rivalry| *kind == Kind::Stream as u8 && rivals.is_ok();
        let by_groups = self
            .keys
            .values()
            .filter(|of| of.queues.keys().any(is_group));
        (self.keys.len() - self.unwanted.len(), by_groups.count())
    }

    /// The keys that nobody waits for.
    pub(super) fn unwanted(&self) -> impl Iterator<Item = &Bytes> {
        self.unwanted.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: Kind = Kind::List;

    fn workers(count: u64, keys: &[&'static str]) -> WaitQueues {
        let mut queues = WaitQueues::default();
        for ticket in 0..count {
            let keys = keys.iter().map(|key| Bytes::from(*key)).collect();
            queues.join(ticket, keys, LIST, (0, Ok(Bytes::new())), Arc::default());
        }
        queues
    }

    fn woken(queues: &WaitQueues) -> Vec<u64> {
        let all = queues.waiters.keys().copied();
        all.filter(|ticket| queues.turn(*ticket).is_some())
            .collect()
    }

    #[test]
    fn a_push_wakes_as_many_of_the_oldest_waiters_as_it_has_elements() {
        let mut queues = workers(6, &["high", "low"]);
        queues.saw(&"high".into(), None, 0);
        queues.saw(&"low".into(), Some((5, LIST)), 3);
        assert_eq!(woken(&queues), [0, 1, 2]);
        assert_eq!(queues.turn(0), Some(vec![None, Some((5, LIST))]));
        queues.saw(&"high".into(), Some((6, LIST)), 1);
        assert_eq!(woken(&queues), [0, 1, 2, 3]);
        queues.leave(0);
        assert_eq!(woken(&queues), [1, 2, 3], "its element is gone");
    }

    #[test]
    fn a_key_counts_as_awaited_until_its_last_waiter_leaves() {
        let mut queues = workers(2, &["a", "b"]);
        let group = (Kind::Stream as u8, Ok("group".into()));
        queues.join(2, vec!["a".into()], Kind::Stream, group, Arc::default());
        let counts = [0, 1, 2].map(|ticket| {
            queues.leave(ticket);
            queues.awaited_keys()
        });
        assert_eq!(counts, [(2, 1), (1, 1), (0, 0)]);
    }

    #[test]
    fn a_try_that_finds_nothing_waits_for_the_next_change_and_keeps_its_place() {
        let mut queues = workers(2, &["k"]);
        queues.saw(&"k".into(), Some((5, LIST)), 1);
        queues.found_nothing(0);
        queues.rest(0);
        assert!(woken(&queues).is_empty());
        queues.saw(&"k".into(), Some((6, LIST)), 1);
        assert_eq!(woken(&queues), [0]);
        queues.let_pass(0);
        assert_eq!(woken(&queues), [0, 1]);
        (0..2).for_each(|ticket| queues.leave(ticket));
        assert!(queues.forget(&"k".into()) && queues.keys.is_empty());
    }
}
