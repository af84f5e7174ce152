//! Makes spans of what members show of locks and lock queues.

use super::describe::{names, notice, priority};
use super::log::Log;
use crate::campaign::span::{Kind, Span};
use bytes::Bytes;
use kv_wire::activity::{AppliedNotice, QueueEvent};
use kv_wire::txn::{Fact, TxnId};
use madsim::task::NodeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Locks {
    /// The last entry that any member of each group has begun to apply.
    applied: BTreeMap<u64, u64>,
    /// The group whose entry is being applied, if this member is the first to do so.
    group: Option<u64>,
    /// The span in which each key is locked.
    held: BTreeMap<Bytes, u64>,
    /// The span of each place, by its member and the number of its arrival.
    places: BTreeMap<(NodeId, u64), u64>,
}

impl Locks {
    /// A span of the present entry, unless another member has applied that before.
    fn of_entry(&self, log: &Log, kind: Kind, id: TxnId, text: String) -> Option<Span> {
        Some(Span {
            kind,
            from_us: log.now,
            machine: format!("group {}", self.group?),
            owner: Some(id.secret),
            text,
            ..Span::default()
        })
    }

    pub(super) fn fact(&mut self, log: &mut Log, fact: &Fact) {
        match fact {
            Fact::Entry(group, index) => {
                let last = self.applied.entry(*group).or_default();
                self.group = (*index > *last).then_some(*group);
                *last = (*index).max(*last);
            }
            Fact::Locked(id, keys) => self.lock(log, *id, keys),
            Fact::Unlocked(_, keys) if self.group.is_some() => self.unlock(log, keys),
            Fact::Decided(id) => {
                if let Some(span) = self.of_entry(log, Kind::Entry, *id, "the commit".into()) {
                    log.moment(span);
                }
            }
            Fact::OutcomeReported(id, has_committed) => {
                for (_, span) in log.open_of(Kind::Coordinator, id.secret) {
                    span.outcome =
                        ["it has aborted", "it has committed"][*has_committed as usize].into();
                }
            }
            _ => {}
        }
    }

    fn lock(&mut self, log: &mut Log, id: TxnId, keys: &[Bytes]) {
        let text = format!("its record belongs in shard {}", id.primary);
        let Some(span) = self.of_entry(log, Kind::Lock, id, text) else {
            return;
        };
        let new = Vec::from_iter(keys.iter().filter(|key| !self.held.contains_key(*key)));
        if !new.is_empty() {
            let keys = names(new.iter().copied());
            let number = log.begin(Span { keys, ..span });
            (self.held).extend(new.into_iter().map(|key| (key.clone(), number)));
        }
    }

    /// Ends the spans of these keys. Their other keys stay locked.
    fn unlock(&mut self, log: &mut Log, keys: &[Bytes]) {
        let mut freed = BTreeMap::<u64, BTreeSet<String>>::new();
        for key in keys {
            if let Some(number) = self.held.remove(key) {
                freed.entry(number).or_default().extend(names([key]));
            }
        }
        for (number, freed) in freed {
            let Some(span) = log.open(number) else {
                continue;
            };
            span.keys.retain(|key| !freed.contains(key));
            if span.keys.is_empty() {
                span.keys.extend(freed);
                log.end(number, "");
            } else {
                let others = std::mem::take(&mut span.keys);
                let keys = freed.into_iter().collect();
                let part = Span {
                    keys,
                    ..span.clone()
                };
                span.keys = others;
                log.keep(number, part);
            }
        }
    }

    pub(super) fn noticed(&self, log: &mut Log, AppliedNotice(shard, id, what): &AppliedNotice) {
        let text = format!("{} in shard {shard}", notice(what));
        if let Some(span) = self.of_entry(log, Kind::Entry, *id, text) {
            log.moment(span);
        }
    }

    pub(super) fn queued(&mut self, log: &mut Log, queued: &QueueEvent) {
        let member = madsim::plugin::node();
        match queued {
            QueueEvent::Joined { keys, .. } if keys.is_empty() => {}
            QueueEvent::Joined {
                place,
                ticket,
                intent,
                keys,
            } => {
                let span = Span {
                    owner: (ticket.name != 0).then_some(ticket.name),
                    priority: Some(priority(log, ticket.time)),
                    keys: names(keys),
                    ..log.here(Kind::Place, intent.clone())
                };
                // Each poll replaces the place of the poll before it.
                let is_same = |last: &Span| {
                    (last.kind, &last.machine, last.owner, &last.keys, &last.text)
                        == (span.kind, &span.machine, span.owner, &span.keys, &span.text)
                        && last.owner.is_some()
                        && last.outcome.is_empty()
                };
                let number = log.reopen(is_same).unwrap_or_else(|| log.begin(span));
                self.places.insert((member, *place), number);
            }
            QueueEvent::Lapsed(place) => self.leave(log, (member, *place), "it lapses"),
            QueueEvent::Left(place) => self.leave(log, (member, *place), ""),
            QueueEvent::Unnumbered(_)
            | QueueEvent::KeyLocked(..)
            | QueueEvent::Stuck(..)
            | QueueEvent::Passed(..) => {}
        }
    }

    fn leave(&mut self, log: &mut Log, place: (NodeId, u64), outcome: &str) {
        if let Some(number) = self.places.remove(&place) {
            log.end(number, outcome);
        }
    }
}
