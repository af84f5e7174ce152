//! Looks inside the machines and the coordinators of a run.
//!
//! With it installed, every `world::check!` runs (I55), `locks` keeps a ledger of all transactions
//! (I56), and `copies` reads the rows of a member when a shard is frozen or has arrived (I57), and
//! when its machine was built anew (I14). `owners` and `queues` judge the waiting for locks
//! (I64, I65).
//!
//! An entry counts when the first member of its group has applied it.

mod copies;
mod locks;
mod owners;
mod queues;

use super::conditions;
use super::trace::{self, now_us};
use crate::campaign::sites::RELOAD;
use copies::Copies;
use kv_wire::activity::QueueEvent;
use kv_wire::txn::Fact;
use locks::Ledger;
use madsim::task::NodeId;
use owners::{Orphan, Owners};
use queues::LockQueue;
use raft::store::Rows;
use std::cell::RefCell;
use std::collections::BTreeMap;
use world::observe::{Event, Ownership, sink};

#[derive(Default)]
struct Inside {
    ledger: Ledger,
    copies: Copies,
    owners: Owners,
    queues: BTreeMap<NodeId, LockQueue>,
    /// The last entry that any member of each group has applied.
    applied: BTreeMap<u64, u64>,
    /// The group and the index of the entry that is being applied, and what it has done so far.
    entry: (u64, u64),
    facts: Vec<Fact>,
    shards: Vec<Ownership>,
    /// The group of the member whose rows are shown next.
    group: u64,
    reloads: u64,
}

thread_local! {
    static INSIDE: RefCell<Inside> = RefCell::default();
}

/// Installs the checks. `has_skew`: the clocks of the groups differ.
pub fn install(has_skew: bool) {
    INSIDE.take();
    trace::check(|site, event| match *event {
        Event::Ownership(shard) => INSIDE.with_borrow_mut(|it| it.shards.push(shard)),
        Event::Apply { index, .. } => INSIDE.with_borrow_mut(|it| it.applied(site.group, index)),
        _ => {}
    });
    sink::look(Some(Box::new(move |shown| {
        INSIDE.with_borrow_mut(|it| match (shown.downcast_ref(), shown.downcast_ref()) {
            (Some(Fact::AwaitsClocks(time)), _) if has_skew => conditions::must_wait(*time),
            (Some(fact), _) => it.take(fact),
            (_, Some(rows)) => it.read(rows),
            _ => (shown.downcast_ref().into_iter()).for_each(|event| it.queued(event)),
        })
    })));
}

/// When each transaction that still holds a key has taken its first (µs).
pub fn locked_since() -> Vec<u64> {
    INSIDE.with_borrow(|it| it.ledger.locked_since())
}

impl Inside {
    fn take(&mut self, fact: &Fact) {
        match *fact {
            Fact::Entry(group, index) => {
                (self.entry, self.facts, self.shards) = ((group, index), Vec::new(), Vec::new());
            }
            Fact::CoordinatorEnded(_) | Fact::WaiterEnded(_) => self.owners.take(fact, now_us()),
            Fact::Computed(..) | Fact::OutcomeReported(..) => {
                self.owners.take(fact, now_us());
                judge(self.ledger.take([fact.clone()], now_us()))
            }
            _ => self.facts.push(fact.clone()),
        }
    }

    fn applied(&mut self, group: u64, index: u64) {
        let last = self.applied.entry(group).or_default();
        self.group = group;
        if index > *last && self.entry == (group, index) {
            conditions::progress::take(&self.facts);
            let now = now_us();
            self.owners.orphaned_locks(now).for_each(judge_orphan);
            (self.facts.iter()).for_each(|fact| self.owners.take(fact, now));
            judge(self.ledger.take(self.facts.drain(..), now_us()));
        } else {
            self.shards.clear();
        }
        *last = index.max(*last);
    }

    fn queued(&mut self, event: &QueueEvent) {
        // A process that ends drops its places outside of any task.
        if madsim::runtime::Handle::try_current().is_err() {
            return;
        }
        if let QueueEvent::Joined { keys, .. } = event {
            conditions::progress::queued(keys);
        }
        let queue = self.queues.entry(madsim::plugin::node()).or_default();
        match event {
            QueueEvent::Unnumbered(name) => _ = self.owners.unnumbered.insert(*name),
            QueueEvent::Lapsed(place) => {
                let place = &queue.places[place];
                let orphan = self.owners.lapses(place.ticket.name, &place.keys, now_us());
                orphan.into_iter().for_each(judge_orphan);
            }
            _ => queue.take(event).unwrap_or_else(|why| panic!("I65: {why}")),
        }
    }

    fn read(&mut self, rows: &Rows) {
        let mut is_due = self.reloads < sink::hits(RELOAD);
        self.reloads = sink::hits(RELOAD);
        for shard in self.shards.drain(..) {
            is_due |= self.copies.changed(self.group, shard, rows);
        }
        if is_due && self.group > 0 {
            copies::belong_together(self.group, rows);
        }
    }
}

/// A fault may have killed the owner's process, or kept its requests from the leader.
fn judge_orphan(Orphan { since, what }: Orphan) {
    assert!(!conditions::was_calm(since, now_us()), "I64: {what}");
}

fn judge(verdict: Result<(), String>) {
    verdict.unwrap_or_else(|why| panic!("I56: {why}"));
}
