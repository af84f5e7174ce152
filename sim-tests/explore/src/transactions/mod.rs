//! Two transactions on the real machines of two groups, while a shard moves.
//!
//! Each appends its letter to a key in each of its shards. A message that was once sent may arrive
//! at either group at any later time, any number of times, and its answer may be lost. Every
//! timeout may end at once. In every state:
//!
//! - a key that can be read has the letters of the committed transactions, in their order;
//! - a transaction commits once, and its coordinator is told the truth;
//! - the coordinators do not wait for each other;
//! - if nothing can happen without a coordinator, no lock, record or slice is left.

mod groups;
pub mod receipts;
pub mod tickets;

use crate::search::{self, Limits, Model, Report, Spent};
use groups::{Groups, Message, SHARDS, Seen, StateId, key};
use kv_client::api::{Op, Response};
use kv_engine::locking::{LockingAction, LockingState};
use kv_machine::command::Command;
use kv_machine::query::Query;
use kv_machine::txn::Chore;
use kv_thresholds::Threshold;
use kv_wire::step::{Obstacle, Step, StepReply};
use kv_wire::txn::slices::Slice;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn::{Change, Claims, Notice, Part, Parts, TxnId, claims};
use raft::session::Seq;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use world::codec::{decode, encode};

/// What is explored.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The shards of each transaction, of 0 to 2. Group 2 has shard 1.
    pub shards: [&'static [u32]; 2],
    /// The shard that moves to the other group.
    pub moving: Option<u32>,
    /// How often a transaction may begin anew, both together.
    pub restarts: u8,
    /// The first transaction stages its changes, each in two slices.
    pub is_staged: bool,
    /// Which of them lock in order.
    pub in_order: [bool; 2],
}

impl Bound {
    fn level(&self) -> u32 {
        3 + u32::from(self.is_staged)
    }
}

/// The steps that stage and commit changes. The first slice of each is not for anybody to see.
fn staged(id: TxnId, parts: Parts) -> VecDeque<(u32, Step)> {
    // So the commit leaves the slices to later entries.
    Threshold::SliceBytes.lower(64);
    let mut steps = VecDeque::new();
    for (shard, part) in &parts {
        let (changes, notes) = (
            vec![(key(*shard), Change::Set("half".repeat(64).into(), None))],
            Vec::new(),
        );
        for (part, is_cut) in [
            (
                Part {
                    changes: changes.into(),
                    notes,
                },
                true,
            ),
            (Part::clone(part), false),
        ] {
            let (slices, adds) = (vec![(*shard, Slice { part, is_cut })], true);
            steps.push_back((*shard, Step::Stage { id, slices, adds }));
        }
    }
    let empty = parts.into_keys().map(|shard| (shard, Default::default()));
    steps.push_back((id.primary, Step::Commit(id, empty.collect())));
    steps
}

/// Visits every state within a bound. Also returns the orders of commits that were reached.
pub fn explore(bound: Bound, limits: Limits) -> (Report, BTreeSet<String>) {
    let ops = |n: usize| {
        let append = |shard: &u32| Op::Append {
            key: key(*shard),
            value: vec![letter(n)].into(),
        };
        let ops: Vec<Op> = bound.shards[n].iter().map(append).collect();
        (claims(&ops, SHARDS), ops)
    };
    let mut model = Transactions {
        bound,
        ops: [0, 1].map(ops),
        groups: Groups::default(),
        orders: BTreeSet::new(),
    };
    (
        search::breadth_first(&mut model, limits, |_| {}),
        model.orders,
    )
}

fn letter(coordinator: usize) -> u8 {
    b'a' + coordinator as u8
}

#[derive(Clone, Default, PartialEq, Hash)]
struct Coordinator {
    locking: LockingState,
    /// The last number of its session in each shard.
    numbers: [u64; SHARDS as usize],
    unanswered: BTreeSet<Message>,
    /// Encoded, by shard.
    looks: BTreeMap<u32, bytes::Bytes>,
    /// The steps that it has yet to send, encoded, each with its shard.
    steps: VecDeque<(u32, bytes::Bytes)>,
    ended: bool,
}

#[derive(Clone, Default, PartialEq, Hash)]
struct World {
    groups: [StateId; 2],
    coordinators: [Coordinator; 2],
    sent: BTreeSet<Message>,
    /// Commits and finishes that a group has confirmed.
    confirmed: BTreeSet<Message>,
    /// The coordinators in the order of their commits.
    order: Vec<usize>,
    restarts: u8,
}

struct Transactions {
    bound: Bound,
    ops: [(Claims, Vec<Op>); 2],
    groups: Groups,
    orders: BTreeSet<String>,
}

impl Transactions {
    fn send(&mut self, world: &mut World, n: usize, shard: u32, step: Step) {
        let number = &mut world.coordinators[n].numbers[shard as usize];
        let seq = Some(Seq {
            session: n as u64 + 1,
            seq: *number + 1,
            acked: *number,
        });
        *number += 1;
        let message = self.groups.message(Command::Step {
            shard,
            seq,
            step: step.into(),
        });
        world.sent.insert(message);
        world.coordinators[n].unanswered.insert(message);
    }

    fn tell(&mut self, world: &mut World, shard: u32, id: TxnId, notice: Notice) -> Message {
        let message = self.groups.message(Command::Notice { shard, id, notice });
        world.sent.insert(message);
        message
    }

    fn seen<'a>(&'a self, world: &World, shard: u32) -> [&'a Seen; 2] {
        world
            .groups
            .map(|state| &self.groups.states[state as usize].seen[shard as usize])
    }

    /// Lets a coordinator go on until it waits for something.
    fn drive(&mut self, world: &mut World, n: usize) {
        while !world.coordinators[n].ended && world.coordinators[n].unanswered.is_empty() {
            if let Some((shard, step)) = world.coordinators[n].steps.pop_front() {
                return self.send(world, n, shard, decode(&step).expect("a step"));
            }
            let (claims, ops) = self.ops[n].clone();
            match world.coordinators[n].locking.next() {
                LockingAction::Begin(home) => {
                    self.send(world, n, home, Step::Begin(0, claims[&home].clone()))
                }
                LockingAction::Lock(id, shards) => {
                    for shard in shards {
                        self.send(world, n, shard, Step::Lock(id, claims[&shard].clone()));
                    }
                }
                LockingAction::Wait(shards) => {
                    let is_free = |seen: &&Seen| matches!(seen, Seen::Value(_));
                    if !shards
                        .iter()
                        .all(|shard| self.seen(world, *shard).iter().any(is_free))
                    {
                        return;
                    }
                    world.coordinators[n].locking.waited();
                }
                LockingAction::Abort => self.restart(world, n),
                LockingAction::Compute(id) => {
                    let mut scratch = Workspace::new(3);
                    for (shard, look) in std::mem::take(&mut world.coordinators[n].looks) {
                        scratch.add(shard, &claims[&shard], decode(&look).expect("a look"));
                    }
                    let steps = match scratch.execute(&ops).1 {
                        parts if self.bound.is_staged && n == 0 => staged(id, parts),
                        parts => [(id.primary, Step::Commit(id, parts))].into(),
                    };
                    let steps = steps.iter().map(|(shard, step)| (*shard, encode(step)));
                    world.coordinators[n].steps = steps.collect();
                }
            }
        }
    }

    fn restart(&mut self, world: &mut World, n: usize) {
        let own = &mut world.coordinators[n];
        let (id, held) = own.locking.restart().expect("it has begun");
        own.looks.clear();
        own.steps.clear();
        own.ended = world.restarts == self.bound.restarts;
        world.restarts += u8::from(!own.ended);
        for shard in held {
            self.tell(
                world,
                shard,
                id,
                if shard == id.primary {
                    Notice::Abort
                } else {
                    Notice::Release
                },
            );
        }
    }

    /// Sends all that the leaders may send by now.
    fn do_chores(&mut self, world: &mut World) {
        for state in world.groups {
            for chore in self.groups.states[state as usize].chores.clone() {
                match chore {
                    Chore::Abort(id) => _ = self.tell(world, id.primary, id, Notice::Abort),
                    Chore::Proceed(id, shard) => _ = self.tell(world, shard, id, Notice::Proceed),
                    Chore::Ask(id, shard) => {
                        let ask = |state: StateId| {
                            self.groups.states[state as usize].ask(&Query::Record(id))
                        };
                        if world
                            .groups
                            .map(ask)
                            .contains(&Response::StepReply(StepReply::Over))
                        {
                            self.tell(world, shard, id, Notice::Release);
                        }
                    }
                    Chore::Finish(id) => {
                        let parts: Option<Parts> =
                            self.groups.states[state as usize].ask(&Query::Parts(id));
                        let finish =
                            |(shard, part)| self.tell(world, shard, id, Notice::Finish(part));
                        let finishes: BTreeSet<_> =
                            parts.into_iter().flatten().map(finish).collect();
                        if finishes.is_subset(&world.confirmed) {
                            self.tell(world, id.primary, id, Notice::Forget);
                        }
                    }
                }
            }
        }
    }

    /// Takes in that a group has answered a message with `Done`.
    fn confirm(&self, world: &mut World, message: Message) {
        match &self.groups.commands[message as usize] {
            Command::Notice {
                notice: Notice::Finish(_),
                ..
            } => _ = world.confirmed.insert(message),
            Command::Step {
                seq: Some(seq),
                step,
                ..
            } if matches!(**step, Step::Commit(..)) && world.confirmed.insert(message) => {
                world.order.push(seq.session as usize - 1);
            }
            _ => {}
        }
    }

    /// A coordinator hears the answer to a step.
    fn hear(
        &mut self,
        mut world: World,
        n: usize,
        message: Message,
        answer: &StepReply,
    ) -> Result<World, String> {
        let own = &mut world.coordinators[n];
        own.unanswered.remove(&message);
        match (answer, &self.groups.commands[message as usize]) {
            (StepReply::Granted(id, look), Command::Step { shard, .. }) => {
                own.locking.granted(*shard, *id);
                own.looks.insert(*shard, encode(look));
            }
            (StepReply::Stopped(Obstacle::Locked(shard)), _) => own.locking.refused(*shard),
            (StepReply::Done, _) => own.ended = own.steps.is_empty(),
            (StepReply::Over, _) if !world.order.contains(&n) => self.restart(&mut world, n),
            (_, command) => return Err(format!("{command:?} is answered {answer:?}")),
        }
        self.settle(world)
    }

    /// Lets everybody send what follows from a step, and judges the state.
    fn settle(&mut self, mut world: World) -> Result<World, String> {
        (0..2).for_each(|n| self.drive(&mut world, n));
        self.do_chores(&mut world);
        for shard in 0..SHARDS {
            let writers = world
                .order
                .iter()
                .filter(|n| self.bound.shards[**n].contains(&shard));
            let expected: Vec<u8> = writers.copied().map(letter).collect();
            let is_wrong = |seen: &&Seen| matches!(seen, Seen::Value(value) if *value != expected);
            if let Some(seen) = self.seen(&world, shard).into_iter().find(is_wrong) {
                return Err(format!(
                    "shard {shard} has {seen:?} after the commits {:?}",
                    world.order
                ));
            }
        }
        let awaits = |own: &Coordinator, other: &Coordinator| {
            own.unanswered.is_empty()
                && matches!(own.locking.next(), LockingAction::Wait(all) if all.iter().any(|one| other.looks.contains_key(one)))
        };
        let [a, b] = &world.coordinators;
        if awaits(a, b) && awaits(b, a) {
            return Err("the coordinators wait for each other".into());
        }
        self.orders
            .insert(world.order.iter().map(|n| char::from(letter(*n))).collect());
        Ok(world)
    }
}

impl Model for Transactions {
    type State = World;

    fn spent(&self, _: &World) -> Spent {
        Spent::default()
    }

    fn start(&mut self) -> World {
        let mut world = World::default();
        for n in 0..2 {
            world.groups[n] =
                self.groups
                    .start(n as u64 + 1, self.bound.moving, self.bound.level());
            world.coordinators[n].locking = LockingState::new(self.ops[n].0.keys().copied());
            if self.bound.in_order[n] {
                world.coordinators[n].locking.keep_order();
            }
        }
        self.settle(world).expect("nothing has happened")
    }

    fn next(&mut self, world: &World, into: &mut Vec<Result<World, String>>) {
        let moved = self
            .bound
            .moving
            .and_then(|shard| self.groups.move_on(world.groups, shard, self.bound.level()));
        let mut goes_on = moved.is_some_and(|groups| groups != world.groups);
        into.extend(moved.map(|groups| {
            self.settle(World {
                groups,
                ..world.clone()
            })
        }));
        for (group, message) in world
            .sent
            .iter()
            .flat_map(|message| [(0, *message), (1, *message)])
        {
            let (state, response) = self.groups.apply(world.groups[group], message);
            let Response::StepReply(answer) = &*response else {
                continue;
            };
            let mut next = world.clone();
            next.groups[group] = state;
            if *answer == StepReply::Done {
                self.confirm(&mut next, message);
            }
            // The answer is heard only from a repeat, so anything may happen in between.
            if next != *world {
                goes_on |= matches!(
                    self.groups.commands[message as usize],
                    Command::Notice { .. }
                );
                into.push(self.settle(next));
            } else if let Some(n) = world
                .coordinators
                .iter()
                .position(|own| own.unanswered.contains(&message))
            {
                into.push(self.hear(next, n, message, answer));
            }
        }
        let states = world
            .groups
            .map(|state| &self.groups.states[state as usize]);
        if !goes_on
            && states
                .iter()
                .any(|state| !state.chores.is_empty() || state.seen.contains(&Seen::Locked))
        {
            into.push(Err(
                "a lock or a record stays if the coordinators die here".into()
            ));
        }
    }
}
