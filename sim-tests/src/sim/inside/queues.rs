//! No later transaction overtakes one that waits (I65). Pure.
//!
//! It follows the places of one member, and judges each step that the member lets lock keys. One
//! that may hold locks goes before one that holds none, and a waiter at a lasting lock holds up
//! nobody. Reads and plain writes take no locks, and are not judged.

use bytes::Bytes;
use kv_wire::activity::QueueEvent;
use kv_wire::lock_queue::Ticket;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Place {
    pub(super) ticket: Ticket,
    pub(super) keys: BTreeSet<Bytes>,
    intent: String,
    is_stuck: bool,
}

impl Place {
    fn may_hold_locks(&self) -> bool {
        matches!(&self.intent[..], "Lock" | "LockNext")
    }
}

#[derive(Default)]
pub(super) struct LockQueue {
    pub(super) places: BTreeMap<u64, Place>,
    last_arrival: u64,
}

impl LockQueue {
    /// The error says who has overtaken whom.
    pub(super) fn take(&mut self, event: &QueueEvent) -> Result<(), String> {
        match event {
            QueueEvent::Joined {
                place,
                ticket,
                intent,
                keys,
            } => {
                // The member has started again.
                if std::mem::replace(&mut self.last_arrival, *place) >= *place {
                    self.places.clear();
                }
                let joined = Place {
                    ticket: *ticket,
                    keys: keys.iter().cloned().collect(),
                    intent: intent.clone(),
                    is_stuck: false,
                };
                self.places.insert(*place, joined);
            }
            QueueEvent::Left(place) => _ = self.places.remove(place),
            QueueEvent::KeyLocked(place, key) => {
                (self.places.entry(*place)).and_modify(|it| _ = it.keys.remove(key));
            }
            QueueEvent::Stuck(place, is_stuck) => {
                (self.places.entry(*place)).and_modify(|it| it.is_stuck = *is_stuck);
            }
            QueueEvent::Passed(place, keys) => return self.judge(*place, keys),
            QueueEvent::Lapsed(_) | QueueEvent::Unnumbered(_) => {}
        }
        Ok(())
    }

    fn judge(&self, number: u64, keys: &[Bytes]) -> Result<(), String> {
        let passing = &self.places[&number];
        for (other, waiter) in &self.places {
            let yields = waiter.is_stuck || waiter.intent == "LockAll" && passing.may_hold_locks();
            let is_shared =
                |key: &&Bytes| waiter.keys.contains(*key) && passing.keys.contains(*key);
            if (waiter.ticket, *other) < (passing.ticket, number)
                && !yields
                && let Some(key) = keys.iter().find(is_shared)
            {
                let (later, earlier) = (passing.ticket, waiter.ticket);
                return Err(format!(
                    "transaction {} may lock {key:?}, although {} waits for that key, and has \
                     begun {} µs earlier",
                    later.name,
                    earlier.name,
                    later.time - earlier.time
                ));
            }
        }
        Ok(())
    }
}

#[test]
fn i65_only_a_holder_of_locks_passes_an_earlier_waiter_unless_that_is_stuck() {
    let join = |place, intent: &str| QueueEvent::Joined {
        place,
        ticket: Ticket {
            time: place,
            name: place,
        },
        intent: intent.into(),
        keys: vec!["k".into()],
    };
    for (first, second, between, is_right) in [
        ("LockAll", "LockAll", None, false),
        ("Use", "LockAll", None, false),
        ("LockNext", "LockNext", None, false),
        ("LockAll", "LockNext", None, true),
        ("LockAll", "LockAll", Some(QueueEvent::Stuck(1, true)), true),
        ("LockAll", "LockAll", Some(QueueEvent::Left(1)), true),
    ] {
        let mut queue = LockQueue::default();
        let before = [join(1, first), join(2, second)].into_iter().chain(between);
        let mut all = before.chain([QueueEvent::Passed(2, vec!["k".into()])]);
        let verdict = all.try_for_each(|event| queue.take(&event));
        assert_eq!(verdict.is_ok(), is_right, "{first}, {second}: {verdict:?}");
    }
}
