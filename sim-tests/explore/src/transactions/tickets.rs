//! Three transactions in the real lock queues of two groups, each of which has one key.
//!
//! No time passes, so nothing here is saved by a timeout. A turn may be outdated when its step
//! comes, a new leader may have an empty queue, and a copy of a poll may come at any later time. In
//! every state:
//!
//! - somebody can go on, unless all have committed;
//! - nobody starts over more often than others have disturbed it;
//! - one that holds no locks gets no key before an older one that has its place there;
//! - one that has committed has no place.

use super::groups::key;
use crate::search::{self, Limits, Model, Report, Spent};
use kv_engine::locking::{LockingAction, LockingState};
use kv_machine::lock_queue::{Intent, Places, WaitRequest};
use kv_wire::lock_queue::Ticket;
use kv_wire::txn::{Claim, TxnId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How a transaction begins.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// It asks for its locks, and waits only after a refusal.
    Attempt,
    /// It waits in all lock queues first.
    Round,
    /// It locks in order, as a large write does.
    InOrder,
    /// It has no ticket, and locks in order.
    Released,
}

/// What is explored.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The transactions in the order of their tickets, each with its groups: 0, 1 or both.
    pub all: [(Kind, &'static [u32]); 3],
    /// How often a lock queue is lost.
    pub losses: u8,
    /// How often the first poll of a transaction in a group arrives once more.
    pub copies: u8,
}

/// Visits every state within a bound. Also returns the orders of commits that were reached.
pub fn explore(bound: Bound, limits: Limits) -> (Report, BTreeSet<Vec<usize>>) {
    let mut model = Tickets {
        bound,
        orders: BTreeSet::new(),
    };
    let report = search::breadth_first(&mut model, limits, |_| {});
    (report, model.orders)
}

#[derive(Clone, Default, PartialEq, Hash)]
struct Coordinator {
    locking: LockingState,
    /// The groups in which it has had the turn, during its present wait.
    turns: BTreeSet<u32>,
    /// Those whose keys it has yet to free.
    releases: BTreeSet<u32>,
    restarts: u8,
    /// The number of its last poll that has changed a place.
    requests: u32,
    /// Its first poll in each group, while a copy of one may come.
    first_polls: [Option<(u32, Intent)>; 2],
}

#[derive(Clone, Default, PartialEq, Hash)]
struct World {
    lines: [Places; 2],
    holders: [Option<usize>; 2],
    all: [Coordinator; 3],
    order: Vec<usize>,
    losses: u8,
    copies_left: u8,
}

struct Tickets {
    bound: Bound,
    orders: BTreeSet<Vec<usize>>,
}

fn id(n: usize) -> TxnId {
    TxnId {
        primary: 0,
        version: 0,
        secret: n as u64 + 1,
    }
}

fn ticket(n: usize) -> Ticket {
    let name = id(n).secret;
    let time = 100 * name;
    Ticket { time, name }
}

fn wish(group: u32, intent: Intent) -> WaitRequest {
    let (keys, shards) = ([key(group)].into(), [group].into());
    WaitRequest {
        intent,
        keys,
        shards,
    }
}

impl World {
    fn poll(&mut self, n: usize, group: u32, kind: Kind, awaited: &[u32]) {
        let (own, line, name) = (
            &mut self.all[n],
            &mut self.lines[group as usize],
            id(n).secret,
        );
        let intent = match (kind, own.locking.is_in_order()) {
            (Kind::Released, _) => Intent::Lock,
            (_, true) => Intent::LockNext,
            (_, false) => Intent::LockAll,
        };
        let place = match line.named(name) {
            Some((place, _)) => place,
            None if kind == Kind::Released => line.join(Some(name), None, wish(group, intent)),
            None => {
                own.requests += 1;
                if self.copies_left > 0 {
                    own.first_polls[group as usize].get_or_insert((own.requests, intent));
                }
                let place = line.poll(ticket(n), own.requests, wish(group, intent));
                place.expect("its newest poll gets a place")
            }
        };
        let standing = line.queue_status(place, Duration::ZERO).expect("its place");
        if standing.is_overtaken {
            own.turns.clear();
            own.locking.keep_order();
            own.requests += 1;
            for line in &mut self.lines {
                let mut nothing = wish(group, intent);
                nothing.keys.clear();
                line.poll(ticket(n), own.requests, nothing);
            }
        } else if standing.is_turn && own.turns.insert(group) && own.turns.len() == awaited.len() {
            own.turns.clear();
            own.locking.waited();
        }
    }

    fn lock(&mut self, n: usize, group: u32) -> Result<(), String> {
        let (line, holder) = (
            &mut self.lines[group as usize],
            &mut self.holders[group as usize],
        );
        let last = |line: &mut Places| (line.join(None, None, wish(group, Intent::LockAll)), None);
        let named = line
            .named(id(n).secret)
            .map(|(place, intent)| (place, Some(intent)));
        let (place, intent) = named.unwrap_or_else(|| last(line));
        let claim = Claim {
            keys: [(key(group), false)].into(),
            ..Claim::default()
        };
        if line
            .blocked_shard(place, [(group, &claim)].into_iter())
            .is_some()
            || holder.is_some()
        {
            self.all[n].locking.refused(group);
        } else {
            let mut older = (0..n).filter(|other| line.named(id(*other).secret).is_some());
            if let Some(other) = older.next().filter(|_| !self.all[n].locking.is_in_order()) {
                return Err(format!("{n} overtakes {other} in group {group}"));
            }
            *holder = Some(n);
            line.lock(id(n), [&key(group)].into_iter());
            self.all[n].locking.granted(group, id(n));
        }
        if matches!(intent, None | Some(Intent::Lock)) {
            line.leave(place);
        }
        Ok(())
    }

    /// Ends the attempt of a transaction.
    fn end(&mut self, n: usize, commits: bool) -> Result<(), String> {
        let own = &mut self.all[n];
        own.releases = own.locking.restart().expect("it has begun").1;
        own.restarts += u8::from(!commits);
        self.order.extend(commits.then_some(n));
        // Each of the two others may come with an attempt and with a wait, and again after a loss.
        match own.restarts <= 4 * (1 + self.losses) {
            true => Ok(()),
            false => Err(format!("{n} starts over and over")),
        }
    }
}

impl Tickets {
    /// All that a transaction can do next.
    fn steps(&self, world: &World, n: usize, into: &mut Vec<Result<World, String>>) {
        let mut step = |change: &dyn Fn(&mut World) -> Result<(), String>| {
            let mut next = world.clone();
            let changed = change(&mut next);
            next.lines.iter_mut().for_each(|line| line.woken.clear());
            if next != *world || changed.is_err() {
                into.push(changed.map(|()| next));
            }
        };
        for &group in &world.all[n].releases {
            step(&|world| {
                world.all[n].releases.remove(&group);
                world.holders[group as usize] = None;
                world.lines[group as usize].unlock([&key(group)].into_iter());
                Ok(())
            });
        }
        if !world.all[n].releases.is_empty() || world.order.contains(&n) {
            return;
        }
        match world.all[n].locking.next() {
            LockingAction::Begin(group) => step(&|world| world.lock(n, group)),
            LockingAction::Lock(_, groups) => step(&|world| world.lock(n, groups[0])),
            LockingAction::Wait(groups) => {
                for &group in &groups {
                    step(&|world| {
                        world.poll(n, group, self.bound.all[n].0, &groups);
                        Ok(())
                    });
                }
            }
            LockingAction::Abort => step(&|world| world.end(n, false)),
            LockingAction::Compute(_) => step(&|world| world.end(n, true)),
        }
    }
}

impl Model for Tickets {
    type State = World;

    fn spent(&self, _: &World) -> Spent {
        Spent::default()
    }

    fn start(&mut self) -> World {
        let mut world = World::default();
        for (own, (kind, groups)) in world.all.iter_mut().zip(self.bound.all) {
            own.locking = LockingState::new(groups.iter().copied());
            match kind {
                Kind::Attempt => {}
                Kind::Round => own.locking.refused(groups[0]),
                Kind::InOrder | Kind::Released => own.locking.keep_order(),
            }
        }
        world.copies_left = self.bound.copies;
        world
    }

    fn next(&mut self, world: &World, into: &mut Vec<Result<World, String>>) {
        let before = into.len();
        (0..3).for_each(|n| self.steps(world, n, into));
        if world.order.len() == 3 {
            self.orders.insert(world.order.clone());
        } else if into.len() == before {
            into.push(Err("they wait for each other".into()));
        }
        let has_place = |n: &&usize| {
            world
                .lines
                .iter()
                .any(|it| it.named(id(**n).secret).is_some())
        };
        if let Some(n) = world.order.iter().find(has_place) {
            into.push(Err(format!("a place outlives {n}")));
        }
        for (n, group) in (0..3).flat_map(|n| [(n, 0), (n, 1)]) {
            let first = world.all[n].first_polls[group as usize];
            if let Some((request, intent)) = first.filter(|_| world.copies_left > 0) {
                let mut next = world.clone();
                next.lines[group as usize].poll(ticket(n), request, wish(group, intent));
                next.copies_left -= 1;
                into.push(Ok(next));
            }
        }
        for group in (0..2).filter(|_| world.losses < self.bound.losses) {
            let (mut next, mut line) = (world.clone(), Places::default());
            world.holders[group].inspect(|n| line.lock(id(*n), [&key(group as u32)].into_iter()));
            (next.lines[group], next.losses) = (line, world.losses + 1);
            into.push(Ok(next));
        }
    }
}
