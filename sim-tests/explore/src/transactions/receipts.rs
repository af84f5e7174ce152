//! Two servers each send a job to its batch leader, on the real machines of two groups, while the
//! shard moves.
//!
//! Each job appends its letter to one key. At any time a leader, old or new, may run any of the
//! requests that were ever sent as a batch, or propose an empty step for one. Such an entry may
//! arrive at either group at any later time. A server whose job was not carried out sends it again
//! under the next number. In every state:
//!
//! - the key has each letter at most once;
//! - a server that has a reply has that of the run which counts;
//! - the letter of a server that has heard "not carried out" for all its numbers is missing.

use super::groups::{Groups, Message, SHARDS, Seen, StateId, key};
use super::letter;
use crate::search::{self, Limits, Model, Report, Spent};
use kv_client::api::{Op, Outcome, Response};
use kv_machine::command::Command;
use kv_machine::query::{Answer, Query};
use kv_wire::step::{BatchCommit, Step, StepReply};
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use kv_wire::txn_batch::{self, JobOutcome, Receipt};
use raft::session::Seq;
use std::collections::BTreeSet;

const HOME: u32 = 0;
const LEVEL: u32 = 5;
/// The numbers that a server uses at most.
const NUMBERS: u64 = 2;

/// What is explored.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// How many transaction batches are run.
    pub rounds: usize,
    /// The shard of the batch leader moves to the other group.
    pub moves: bool,
}

/// Visits every state within a bound. Also returns the values that the key has had.
pub fn explore(bound: Bound, limits: Limits) -> (Report, BTreeSet<String>) {
    let mut model = Receipts {
        bound,
        groups: Groups::default(),
        values: BTreeSet::new(),
    };
    let report = search::breadth_first(&mut model, limits, |_| {});
    (report, model.values)
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Server {
    Waits,
    /// The length of the value behind its letter.
    Done(u64),
    GaveUp,
}

#[derive(Clone, PartialEq, Hash)]
struct World {
    groups: [StateId; 2],
    /// Each with its last number.
    servers: [(Server, u64); 2],
    rounds: BTreeSet<Message>,
}

struct Receipts {
    bound: Bound,
    groups: Groups,
    values: BTreeSet<String>,
}

fn seq(server: usize, seq: u64) -> Seq {
    Seq {
        session: server as u64 + 1,
        seq,
        acked: seq - 1,
    }
}

fn append(server: usize) -> [Op; 1] {
    let (key, value) = (key(HOME), vec![letter(server)].into());
    [Op::Append { key, value }]
}

/// The reply to its `APPEND`, or 0, which is wrong.
fn length_in(report: &txn_batch::JobsReport) -> u64 {
    let length = |len| [JobOutcome::Done(vec![Outcome::Written { len }])];
    (1..=2)
        .find(|len| report.outcomes == length(*len))
        .unwrap_or(0)
}

impl Receipts {
    fn propose(&mut self, seq: Option<Seq>, step: Step) -> Message {
        let (shard, step) = (HOME, step.into());
        self.groups.message(Command::Step { shard, seq, step })
    }

    /// The entry of a batch on a state. A request with the number 0 is not in it.
    fn round(&mut self, state: StateId, numbers: [u64; 2]) -> Option<Message> {
        let claim = claims(&append(0), SHARDS)[&HOME].clone();
        let query = Query::ReadKeys {
            shard: HOME,
            holder: None,
            claim: claim.clone().into(),
            room: 16,
        };
        let Answer::Timed(_, Response::StepReply(StepReply::KeysRead(look))) =
            self.groups.states[state as usize].answer(&query)
        else {
            return None;
        };
        let mut keys = Workspace::new(LEVEL);
        keys.add(HOME, &claim, look);
        let run = |(server, number)| Receipt {
            seq: seq(server, number),
            report: txn_batch::JobsReport {
                outcomes: vec![JobOutcome::Done(keys.run_write(&append(server)))],
                ..Default::default()
            },
        };
        let sent = numbers
            .into_iter()
            .enumerate()
            .filter(|(_, number)| *number > 0);
        let receipts = sent.map(run).collect();
        Some(self.propose(
            None,
            Step::CommitBatch(receipts, BatchCommit::Effects(keys.into_effects().into())),
        ))
    }

    fn judge(&mut self, world: World) -> Result<World, String> {
        for state in world.groups {
            let Seen::Value(value) = &self.groups.states[state as usize].seen[HOME as usize] else {
                continue;
            };
            for (n, (server, _)) in world.servers.iter().enumerate() {
                let ends = (1..).zip(value).filter(|(_, own)| **own == letter(n));
                match (server, &Vec::from_iter(ends.map(|(end, _)| end))[..]) {
                    (Server::Waits, [] | [_]) | (Server::GaveUp, []) => {}
                    (Server::Done(told), [end]) if told == end => {}
                    _ => {
                        return Err(format!(
                            "the key has {value:?}, against what server {n} has heard"
                        ));
                    }
                }
            }
            self.values.insert(String::from_utf8_lossy(value).into());
        }
        Ok(world)
    }
}

impl Model for Receipts {
    type State = World;

    fn spent(&self, _: &World) -> Spent {
        Spent::default()
    }

    fn start(&mut self) -> World {
        let moving = self.bound.moves.then_some(HOME);
        World {
            groups: [1, 2].map(|group| self.groups.start(group, moving, LEVEL)),
            servers: [(Server::Waits, 1); 2],
            rounds: BTreeSet::new(),
        }
    }

    fn next(&mut self, world: &World, into: &mut Vec<Result<World, String>>) {
        let mut all = Vec::new();
        if self.bound.moves
            && let Some(groups) = self.groups.move_on(world.groups, HOME, LEVEL)
        {
            all.push(World {
                groups,
                ..world.clone()
            });
        }
        let [(_, a), (_, b)] = world.servers;
        let has_room = world.rounds.len() < self.bound.rounds;
        for (group, state) in world.groups.into_iter().enumerate() {
            let each = (0..=a).flat_map(|a| (0..=b).map(move |b| [a, b])).skip(1);
            for numbers in each.filter(|_| has_room) {
                let mut next = world.clone();
                next.rounds.extend(self.round(state, numbers));
                all.push(next);
            }
            for round in &world.rounds {
                let mut next = world.clone();
                next.groups[group] = self.groups.apply(state, *round).0;
                all.push(next);
            }
            for (n, (server, number)) in world.servers.into_iter().enumerate() {
                let (empty, mut next) = (
                    self.propose(Some(seq(n, number)), Step::Nothing),
                    world.clone(),
                );
                let (after, response) = self.groups.apply(state, empty);
                next.groups[group] = after;
                // The answer is heard only from a repeat, so anything may happen in between.
                if after == state && server == Server::Waits {
                    next.servers[n] = match &*response {
                        Response::StepReply(StepReply::Nothing) if number < NUMBERS => {
                            (server, number + 1)
                        }
                        Response::StepReply(StepReply::Nothing) => (Server::GaveUp, number),
                        Response::StepReply(StepReply::Report(report)) => {
                            (Server::Done(length_in(report)), number)
                        }
                        _ => (server, number),
                    };
                }
                all.push(next);
            }
        }
        into.extend(
            all.into_iter()
                .filter(|next| next != world)
                .map(|next| self.judge(next)),
        );
    }
}
