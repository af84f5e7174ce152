//! The model: three groups, the controllers' records of them, one session per shard, and the
//! messages in flight. This module defines the steps from one state to the next.

use super::group::{Fixed, Groups, OrderId, StateId};
use super::message::{Duties, Messages, Msg, MsgId, NetId};
use super::scenario::{GROUPS, Scenario, Script, all, id, info};
use super::session::{Answer, Session};
use ctrler::change;
use ctrler::history::Version;
use ctrler_client::config::{Group, Record};
use kv_machine::command::{Command, Enter, Skip};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

/// The most shards of a scenario.
pub const SHARDS: usize = 2;

/// A state without the messages in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Core {
    pub groups: [StateId; GROUPS],
    /// The controllers' record of each group: the configuration that it has settled.
    pub settled: [u8; GROUPS],
    pub holds: [bool; GROUPS],
    pub down: [bool; GROUPS],
    /// The newest configuration.
    pub newest: u8,
    /// By configuration: the group that has kept shard 0, or 0. The controllers know it at once.
    pub keepers: [u8; 8],
    /// Writes of each session that took effect and were answered.
    pub executed: [u8; SHARDS],
    /// Writes of each session whose answer the client has received.
    pub acked: [u8; SHARDS],
}

/// A complete state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub core: Core,
    pub net: NetId,
}

/// What happens in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A group commits and applies a command.
    Apply(u8, OrderId),
    /// A report reaches the controllers.
    Report(MsgId),
    /// The client receives the answer to its next write.
    Ack(u8),
    /// The controllers create the next configuration.
    Configure,
    /// A group whose leave is complete is shut down.
    ShutDown(u8),
}

/// An action, and the state after it or the property that it violates.
pub type Step = (Action, Result<State, String>);

/// Which messages may arrive besides those that the present state sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// Every message ever sent: late, repeatedly, in any order, or never.
    Keeps,
    /// None: every message sent before is lost.
    Forgets,
}

/// The model of one scenario.
pub struct Model {
    pub scenario: Scenario,
    pub script: Script,
    pub groups: Groups,
    pub messages: Messages,
    enters: Vec<OrderId>,
    /// By group: its possible skips, each with the configuration that it leads to.
    skips: [Vec<(u8, OrderId)>; GROUPS],
    /// By shard and write number: the write with every possible `acked`, which is below the number.
    writes: Vec<Vec<Vec<OrderId>>>,
    /// By group state: what the group sends, computed when first needed.
    pub duties: Vec<Option<Rc<Duties>>>,
    pub answers: HashMap<(MsgId, StateId), Rc<[MsgId]>, Fixed>,
}

impl Model {
    /// The model and its first state: every participating group is in configuration 1, and the
    /// sessions are open.
    pub fn new(scenario: &Scenario) -> Result<(Model, State), String> {
        let script = Script::read(scenario)?;
        let shards = scenario.writes.len();
        if shards > SHARDS {
            return Err(format!("{shards} shards, the limit is {SHARDS}"));
        }
        let sessions = scenario.writes.iter().enumerate();
        let sessions = sessions.map(|(s, writes)| Session::new(s, shards, *writes));
        let mut groups = Groups::new(sessions.collect());
        let mut core = Core {
            groups: [0; GROUPS],
            settled: [0; GROUPS],
            holds: [false; GROUPS],
            down: [false; GROUPS],
            newest: match scenario.one_by_one {
                true => 1,
                false => script.last(),
            },
            keepers: [0; 8],
            executed: [0; SHARDS],
            acked: [0; SHARDS],
        };
        for group in all() {
            core.groups[group] = first_state(&mut groups, &script, group, scenario)?;
        }
        let enter = |config| Command::Enter(Enter::new(config));
        let enters = script.configs.iter().map(|c| groups.order(&enter(c)));
        let mut model = Model {
            enters: enters.collect(),
            skips: std::array::from_fn(|group| skips(&mut groups, &script, group)),
            writes: (0..shards).map(|s| writes(&mut groups, s)).collect(),
            scenario: scenario.clone(),
            script,
            groups,
            messages: Messages::new(),
            duties: Vec::new(),
            answers: HashMap::default(),
        };
        model.reports(&mut core)?;
        let net = model.send(&core, 0)?;
        Ok((model, State { core, net }))
    }

    /// The steps from a state if every message in flight is lost and none is late afterwards.
    pub fn forgetful(&mut self, core: &Core, out: &mut Vec<Step>) -> Result<(), String> {
        let net = self.send(core, 0)?;
        self.next(&State { core: *core, net }, Network::Forgets, out);
        Ok(())
    }

    pub fn up(&self, core: &Core, group: usize) -> bool {
        self.script.takes_part(group) && !core.down[group]
    }

    /// The controllers' record of a group.
    pub fn record(&self, core: &Core, group: usize) -> Record {
        Record {
            group: info(group),
            settled: core.settled[group].into(),
            holds: core.holds[group],
            left: self.script.left[usize::from(core.newest)][group],
        }
    }

    /// Appends every possible step, in an order that depends on the state alone.
    pub fn next(&mut self, state: &State, network: Network, out: &mut Vec<Step>) {
        let core = &state.core;
        let mut actions: Vec<Action> = Vec::new();
        for msg in self.messages.members(state.net).iter() {
            match self.messages.get(*msg) {
                Msg::Order { group, order } => actions.push(Action::Apply(*group as u8, *order)),
                Msg::Report { .. } => actions.push(Action::Report(*msg)),
                Msg::MoveCall(_) => {}
            }
        }
        for group in all() {
            // A leader with outdated information may propose any existing configuration.
            for enter in &self.enters[1..=usize::from(core.newest)] {
                actions.push(Action::Apply(group as u8, *enter));
            }
            for (last, skip) in &self.skips[group] {
                if *last <= core.newest {
                    actions.push(Action::Apply(group as u8, *skip));
                }
            }
            // Every write that the client may have sent by now, to any group, any number of times.
            for (shard, writes) in self.writes.iter().enumerate() {
                let acked = usize::from(core.acked[shard]);
                for write in writes {
                    let sent = write.iter().take(acked + 1);
                    actions.extend(sent.map(|order| Action::Apply(group as u8, *order)));
                }
            }
            let left = self.record(core, group).has_left();
            if left && self.up(core, group) {
                actions.push(Action::ShutDown(group as u8));
            }
        }
        for shard in 0..self.writes.len() {
            if core.acked[shard] < core.executed[shard] {
                actions.push(Action::Ack(shard as u8));
            }
        }
        if core.newest < self.script.last() {
            actions.push(Action::Configure);
        }
        for action in actions {
            if let Some(next) = self.act(state, action, network).transpose() {
                out.push((action, next));
            }
        }
    }

    /// The state after an action; `None` if it changes nothing. Errors: the violated property.
    pub fn act(
        &mut self,
        state: &State,
        action: Action,
        network: Network,
    ) -> Result<Option<State>, String> {
        let mut core = state.core;
        match action {
            Action::Apply(group, order) => {
                let group = usize::from(group);
                if !self.up(&core, group) {
                    return Ok(None);
                }
                let before = core.groups[group];
                let applied = self.groups.apply(before, order);
                self.judge(&mut core, group, order, applied.answer)?;
                if applied.next == before {
                    return Ok(None);
                }
                core.groups[group] = applied.next;
                if let Command::Cancel { num, keeper, .. } = *self.groups.command(order) {
                    core.keepers[num as usize] = keeper as u8;
                }
            }
            Action::Report(msg) => {
                if let Msg::Report {
                    group,
                    through,
                    holds,
                } = *self.messages.get(msg)
                {
                    self.settle(&mut core, group, through, holds)?;
                }
            }
            Action::Ack(shard) => core.acked[usize::from(shard)] += 1,
            Action::Configure => {
                core.newest += 1;
                // A group that joins again restarts with the contents of its disks.
                let next = &self.script.configs[usize::from(core.newest)];
                for group in all() {
                    core.down[group] &= !next.groups.contains_key(&id(group));
                }
            }
            Action::ShutDown(group) => {
                let group = usize::from(group);
                let facts = self.groups.facts(core.groups[group]);
                if facts.copies.iter().any(Option::is_some) {
                    return Err("a group is shut down while it holds a shard".to_owned());
                }
                core.down[group] = true;
            }
        }
        if core == state.core {
            return Ok(None);
        }
        self.reports(&mut core)?;
        let net = match network {
            Network::Keeps => self.send(&core, state.net)?,
            Network::Forgets => self.send(&core, 0)?,
        };
        Ok(Some(State { core, net }))
    }

    /// Checks the answer to a command, and counts the writes that took effect.
    fn judge(
        &self,
        core: &mut Core,
        group: usize,
        order: OrderId,
        answer: Answer,
    ) -> Result<(), String> {
        if let Answer::Broken(n) = answer {
            return Err(self.groups.broken[n as usize].clone());
        }
        let Command::Write { shard, seq, .. } = self.groups.command(order) else {
            return Ok(());
        };
        let facts = self.groups.facts(core.groups[group]);
        let copy = facts.copies[*shard as usize].as_ref();
        let accepts = copy.is_some_and(|copy| copy.accepts);
        if accepts != (answer != Answer::WrongGroup) {
            return Err(format!(
                "C06: accepts: {accepts}, and write {} is answered {answer:?}",
                seq.seq
            ));
        }
        let executed = &mut core.executed[*shard as usize];
        match answer {
            Answer::Written(n) if n == *executed + 1 => *executed = n,
            Answer::Written(n) if n > *executed => {
                return Err(format!(
                    "I9: write {n} took effect after only {executed} writes"
                ));
            }
            Answer::Gap(last) if last != *executed => {
                return Err(format!(
                    "I9: the session is at {last}, but {executed} writes took effect"
                ));
            }
            Answer::Stale(n) if n > core.acked[*shard as usize] => {
                return Err(format!("write {n} is stale, but was never acknowledged"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Delivers a report to the controllers, whose own code judges it.
    fn settle(
        &self,
        core: &mut Core,
        group: usize,
        through: u8,
        holds: bool,
    ) -> Result<(), String> {
        if (core.settled[group], core.holds[group]) == (through, holds) {
            return Ok(());
        }
        let latest = Version {
            num: core.newest.into(),
            ..Version::default()
        };
        let records = BTreeMap::from([(id(group), self.record(core, group))]);
        let report: &Group = &info(group);
        let effect = change::settled(&latest, &records, id(group), report, through.into(), holds)?;
        if let Some(record) = effect.records.get(&id(group)) {
            core.settled[group] = record.settled as u8;
            core.holds[group] = record.holds;
        }
        Ok(())
    }

    /// Delivers all reports at once, unless the scenario has late reports.
    fn reports(&mut self, core: &mut Core) -> Result<(), String> {
        if self.scenario.late_reports {
            return Ok(());
        }
        for group in all().filter(|g| self.up(core, *g)).collect::<Vec<_>>() {
            if let Some((through, holds)) = self.duties(core.groups[group])?.report {
                self.settle(core, group, through, holds)?;
            }
        }
        Ok(())
    }
}

/// The state of a group in configuration 1, with an open session for each shard that it owns.
fn first_state(
    groups: &mut Groups,
    script: &Script,
    group: usize,
    scenario: &Scenario,
) -> Result<StateId, String> {
    let mut commands = Vec::new();
    if scenario.rounds {
        let level = if scenario.cancels.is_empty() { 3 } else { 4 };
        commands.push(Command::Level { level });
    }
    if script.takes_part(group) {
        commands.push(Command::Enter(Enter::new(&script.configs[1])));
    }
    for (shard, session) in groups.sessions().iter().enumerate() {
        if script.configs[1].shards[shard] == Some(id(group)) {
            commands.extend(session.open(scenario.two_chunks && shard == 0));
        }
    }
    groups.start(group, &commands)
}

/// The possible skips of a group, each with the configuration that it leads to.
fn skips(groups: &mut Groups, script: &Script, group: usize) -> Vec<(u8, OrderId)> {
    let skips = script.skips(group).into_iter();
    let order = |skip: Skip| (skip.to as u8, groups.order(&Command::Skip(skip)));
    skips.map(order).collect()
}

/// The writes of a shard's session by number, from 0, each with every possible `acked`.
fn writes(groups: &mut Groups, shard: usize) -> Vec<Vec<OrderId>> {
    let mut writes = vec![Vec::new()];
    for n in 1..=groups.sessions()[shard].writes {
        let commands = (0..n).map(|acked| groups.sessions()[shard].write(n, acked));
        let commands: Vec<Command> = commands.collect();
        writes.push(commands.iter().map(|c| groups.order(c)).collect());
    }
    writes
}
