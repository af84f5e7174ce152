//! No lock and no place in a lock queue outlives its owner (I64). Pure.
//!
//! Freeing them takes a round trip. A leader's timeouts free them after a second or two in any
//! case, and are meant for dead servers. So what is still there after [`GRACE`] was left to those.

use bytes::Bytes;
use kv_wire::txn::{Fact, TxnId};
use std::collections::{BTreeMap, BTreeSet};

/// Half of the shortest of those timeouts (µs).
const GRACE: u64 = 500_000;

/// A lock or a place that has outlived its owner.
#[derive(Debug)]
pub(super) struct Orphan {
    /// When its owner has ended (µs). Any fault since then may excuse it.
    pub(super) since: u64,
    pub(super) what: String,
}

/// The locks of a transaction that has not committed.
#[derive(Default)]
struct Holding {
    keys: BTreeSet<Bytes>,
    /// When it has last locked or freed keys, or deleted a slice (µs). Many take many log entries.
    changed: u64,
}

#[derive(Default)]
pub(super) struct Owners {
    holdings: BTreeMap<TxnId, Holding>,
    committed: BTreeSet<TxnId>,
    /// When attempts were given up (µs).
    given_up: BTreeMap<TxnId, u64>,
    /// When the coordinators with these secrets have ended (µs).
    coordinators: BTreeMap<u64, u64>,
    /// When the owners of the places with these names have ended (µs).
    waiters: BTreeMap<u64, u64>,
    /// The names of places whose requests have no numbers, as those to a leader of 0.5.0. A late
    /// copy of such a request does leave a place behind.
    pub(super) unnumbered: BTreeSet<u64>,
}

impl Owners {
    pub(super) fn take(&mut self, fact: &Fact, now: u64) {
        match fact {
            Fact::Locked(id, keys) if !self.committed.contains(id) && !keys.is_empty() => {
                let holding = self.holdings.entry(*id).or_default();
                holding.keys.extend(keys.iter().cloned());
                holding.changed = now;
            }
            Fact::Unlocked(id, keys) => {
                if let Some(holding) = self.holdings.get_mut(id) {
                    keys.iter().for_each(|key| _ = holding.keys.remove(key));
                    holding.changed = now;
                    if holding.keys.is_empty() {
                        self.holdings.remove(id);
                    }
                }
            }
            Fact::Staged(id) => _ = (self.holdings.entry(*id)).and_modify(|it| it.changed = now),
            Fact::Decided(id) => {
                self.holdings.remove(id);
                self.committed.insert(*id);
            }
            Fact::OutcomeReported(id, false) => _ = self.given_up.insert(*id, now),
            Fact::CoordinatorEnded(secret) => _ = self.coordinators.insert(*secret, now),
            Fact::WaiterEnded(name) => _ = self.waiters.insert(*name, now),
            _ => {}
        }
    }

    /// The transactions that hold locks without an owner.
    pub(super) fn orphaned_locks(&self, now: u64) -> impl Iterator<Item = Orphan> {
        self.holdings.iter().filter_map(move |(id, holding)| {
            let ended = self.given_up.get(id).or(self.coordinators.get(&id.secret));
            let since = *ended.filter(|ended| now > GRACE + holding.changed.max(**ended))?;
            let (keys, ms) = (first_of(&holding.keys), (now - since) / 1000);
            let what = format!(
                "transaction {} still has the locks of {keys}, {ms} ms after its coordinator has \
                 given it up or ended",
                id.secret
            );
            Some(Orphan { since, what })
        })
    }

    /// Judges a place that lapses, because nobody has polled it or left it.
    pub(super) fn lapses(&self, name: u64, keys: &BTreeSet<Bytes>, now: u64) -> Option<Orphan> {
        let ended = self.waiters.get(&name).filter(|at| now > GRACE + **at);
        let since = *ended.filter(|_| !self.unnumbered.contains(&name))?;
        let (keys, ms) = (first_of(keys), (now - since) / 1000);
        let what = format!(
            "the place of transaction {name} in the lock queue of {keys} lapses, {ms} ms after \
             its owner has ended"
        );
        Some(Orphan { since, what })
    }
}

fn first_of(keys: &BTreeSet<Bytes>) -> String {
    let first = Vec::from_iter(keys.iter().take(3).map(|key| format!("{key:?}")));
    let more = if keys.len() > first.len() {
        ", …"
    } else {
        ""
    };
    format!("{}{more}", first.join(", "))
}

#[test]
fn i64_a_lock_or_a_place_is_an_orphan_a_while_after_its_owner_has_ended() {
    let id = TxnId {
        primary: 0,
        version: 1,
        secret: 7,
    };
    let fact = |word| match word {
        "lock" => Fact::Locked(id, vec!["a".into(), "b".into()]),
        "free" => Fact::Unlocked(id, vec!["a".into(), "b".into()]),
        "free-a" => Fact::Unlocked(id, vec!["a".into()]),
        "commit" => Fact::Decided(id),
        "give-up" => Fact::OutcomeReported(id, false),
        "end" => Fact::CoordinatorEnded(7),
        _ => Fact::WaiterEnded(7),
    };
    // Each word takes 0.3 s.
    for (story, locks, places) in [
        ("lock . . .", 0, 0),
        ("lock end", 0, 0),
        ("lock end .", 1, 0),
        ("lock give-up .", 1, 0),
        ("end . . lock", 0, 0),
        ("end . . lock .", 1, 0),
        ("lock end free .", 0, 0),
        ("lock end free-a", 0, 0),
        ("lock end free-a .", 1, 0),
        ("lock end commit .", 0, 0),
        ("leave", 0, 0),
        ("leave .", 0, 1),
    ] {
        let (mut owners, mut now) = (Owners::default(), 0);
        for word in story.split(' ') {
            if word != "." {
                owners.take(&fact(word), now);
            }
            now += 300_000;
        }
        let lapses = owners.lapses(7, &BTreeSet::new(), now);
        let found = (owners.orphaned_locks(now).count(), lapses.iter().count());
        assert_eq!(found, (locks, places), "{story}");
    }
}
