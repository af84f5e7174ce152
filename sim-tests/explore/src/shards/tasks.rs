//! The messages between groups and to the controllers: which messages a state sends, and which
//! commands they lead to on arrival.

use super::group::StateId;
use super::message::{Duties, Msg, MsgId, NetId};
use super::model::{Core, Model};
use super::scenario::{all, id, info, place};
use ctrler::cancel::{Cancel, fates};
use kv_machine::command::Command;
use kv_machine::copy_passes::{Position, Turn};
use kv_machine::plan::{self, MigrationTask, Step};
use kv_machine::query::PullReply;
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use std::rc::Rc;

fn party(group: usize) -> GroupRef {
    GroupRef {
        group: id(group),
        uid: info(group).uid,
    }
}

/// The ways in which a copy pass may end: as the old owner has decided, as the last one, and with a
/// freeze that drops the journal.
fn endings(turn: Turn) -> Vec<Command> {
    let Turn { shard, num, .. } = turn;
    let last = turn.pass > 0;
    vec![
        Command::Turn(turn),
        Command::Turn(Turn { last, ..turn }),
        Command::Freeze { shard, num },
    ]
}

impl Model {
    /// The messages in flight after those of `net`. The movers send everything that they could send
    /// in this state, and every question is answered in every state in which it could arrive. These
    /// are more messages than necessary, but none has to be delivered.
    pub fn send(&mut self, core: &Core, net: NetId) -> Result<NetId, String> {
        let old = self.messages.members(net);
        let mut new: Vec<MsgId> = Vec::new();
        let mut work: Vec<Rc<[MsgId]>> = Vec::new();
        for group in all() {
            if !self.up(core, group) {
                continue;
            }
            let duties = self.duties(core.groups[group])?;
            work.push(duties.messages.clone());
            if !self.scenario.cancels.is_empty() {
                work.push(self.cancellations(core, group)?.into());
            }
            for (to, num, releases) in &duties.by_record {
                if plan::recorded(&self.record(core, *to), *num) {
                    work.push(releases.clone());
                }
            }
        }
        for msg in old.iter() {
            work.extend(self.answered(core, *msg)?);
        }
        while let Some(messages) = work.pop() {
            for msg in messages.iter() {
                if old.binary_search(msg).is_err() && !new.contains(msg) {
                    new.push(*msg);
                    work.extend(self.answered(core, *msg)?);
                }
            }
        }
        if new.is_empty() {
            return Ok(net);
        }
        new.extend_from_slice(&old);
        Ok(self.messages.set(new))
    }

    /// The commands that follow for a group from what the controllers know of cancelled moves.
    fn cancellations(&mut self, core: &Core, group: usize) -> Result<Vec<MsgId>, String> {
        let facts = self.groups.facts(core.groups[group]);
        let cancel = |num: &u64| {
            let (keeper, is_kept) = match core.keepers[*num as usize] {
                0 => (id(group), false),
                keeper => (keeper.into(), true),
            };
            ((0, *num), Cancel { keeper, is_kept })
        };
        let cancels = self.scenario.cancels.iter().map(cancel).collect();
        let owner = |shard, num| Ok(self.script.configs[num as usize].shards[shard as usize]);
        let num = facts.pending_work.config;
        let fates = fates::<String>(&cancels, num, owner)?;
        let commands = plan::cancelling(id(group), num, &facts.statuses, &fates, false);
        commands.iter().map(|c| self.send_order(group, c)).collect()
    }

    /// The commands that a question leads to if it arrives in this state.
    fn answered(&mut self, core: &Core, msg: MsgId) -> Result<Option<Rc<[MsgId]>>, String> {
        let Msg::MoveCall(ask) = self.messages.get(msg) else {
            return Ok(None);
        };
        let group = place(ask.to.group);
        if !self.up(core, group) {
            return Ok(None);
        }
        let state = core.groups[group];
        if let Some(known) = self.answers.get(&(msg, state)) {
            return Ok(Some(known.clone()));
        }
        let ask = ask.clone();
        let answers: Rc<[MsgId]> = self.answer(state, &ask)?.into();
        self.answers.insert((msg, state), answers.clone());
        Ok(Some(answers))
    }

    fn answer(&mut self, state: StateId, ask: &MoveCall) -> Result<Vec<MsgId>, String> {
        let (asked, asks) = (place(ask.to.group), place(ask.from.group));
        let me = self
            .groups
            .facts(state)
            .pending_work
            .uid
            .map(|uid| GroupRef {
                group: ask.to.group,
                uid,
            });
        let query = match plan::judge(ask, me) {
            Step::MoveReply(_) => return Ok(Vec::new()),
            Step::Query(query) => query,
        };
        let (group, commands) = match &ask.request {
            MoveRequest::Installed { .. } => {
                let answer = MoveReply::Installed(self.groups.ask(state, &query)?);
                (asks, plan::answered(&ask.request, ask.num, answer))
            }
            // No group sends these here: the old owner asks by itself, disks have enough space,
            // and `rows` asks for the following rows early, as a stream does.
            MoveRequest::Arrived { .. } | MoveRequest::Size { .. } | MoveRequest::CopyOn { .. } => {
                return Ok(Vec::new());
            }
            MoveRequest::Pull { shard, .. }
            | MoveRequest::PullAt { shard, .. }
            | MoveRequest::Copy { shard, .. }
            | MoveRequest::CopyAt { shard, .. } => {
                let pulled: PullReply = self.groups.ask(state, &query)?;
                match plan::pulled(pulled, *shard, ask.num) {
                    Ok(answer) => return self.rows(asks, *shard, ask, answer),
                    Err(Command::Turn(turn)) => (asked, endings(turn)),
                    Err(freeze) => (asked, vec![freeze]),
                }
            }
        };
        commands.iter().map(|c| self.send_order(group, c)).collect()
    }

    /// The new owner stores rows, and meanwhile asks for the rows after them in their pass.
    fn rows(
        &mut self,
        group: usize,
        shard: u32,
        ask: &MoveCall,
        answer: MoveReply,
    ) -> Result<Vec<MsgId>, String> {
        let mut sent = Vec::new();
        for command in plan::answered(&ask.request, ask.num, answer) {
            if let Some(next) = plan::next_position(&command).filter(plan::may_ask_early) {
                let request = self.request(shard, &next);
                let ask = MoveCall {
                    request,
                    ..ask.clone()
                };
                sent.push(self.messages.id(Msg::MoveCall(ask))?);
            }
            sent.push(self.send_order(group, &command)?);
        }
        Ok(sent)
    }

    /// The request for rows. All groups have the same level.
    fn request(&self, shard: u32, from: &Position) -> MoveRequest {
        let level = if self.scenario.rounds { 3 } else { 2 };
        plan::request(shard, from.clone(), level)
    }

    fn send_order(&mut self, group: usize, command: &Command) -> Result<MsgId, String> {
        let order = self.groups.order(command);
        self.messages.id(Msg::Order { group, order })
    }

    pub fn duties(&mut self, state: StateId) -> Result<Rc<Duties>, String> {
        if let Some(Some(known)) = self.duties.get(state as usize) {
            return Ok(known.clone());
        }
        let duties = Rc::new(self.plan(state)?);
        if self.duties.len() <= state as usize {
            self.duties.resize(state as usize + 1, None);
        }
        self.duties[state as usize] = Some(duties.clone());
        Ok(duties)
    }

    /// One attempt at each migration task, as the mover makes it.
    fn plan(&mut self, state: StateId) -> Result<Duties, String> {
        let group = self.groups.group(state);
        let facts = self.groups.facts(state);
        let (pending_work, tasks) = (facts.pending_work.clone(), facts.tasks.clone());
        let (mut sent, mut report, mut by_record) = (Vec::new(), None, Vec::new());
        let ask = |to, num, request| {
            Msg::MoveCall(MoveCall {
                from: party(group),
                to: party(place(to)),
                num,
                request,
            })
        };
        for task in tasks {
            match task {
                MigrationTask::Bootstrap => {
                    return Err("a group that is not bootstrapped".to_owned());
                }
                // A group can always enter the next configuration here.
                MigrationTask::Next { .. } => {}
                MigrationTask::Report { through, holds } => {
                    let through = through as u8;
                    report = Some((through, holds));
                    if self.scenario.late_reports {
                        let report = Msg::Report {
                            group,
                            through,
                            holds,
                        };
                        sent.push(self.messages.id(report)?);
                    }
                }
                MigrationTask::Pull { shard, num, from } => {
                    if let Some(position) = plan::position(&pending_work, shard, num) {
                        let request = self.request(shard, &position);
                        sent.push(self.messages.id(ask(from, num, request))?);
                    }
                }
                MigrationTask::Confirm { to, num } => {
                    let given = plan::given(&pending_work, to, num).unwrap_or_default();
                    if given.is_empty() {
                        continue;
                    }
                    let shards = given.clone();
                    let request = MoveRequest::Installed { shards };
                    sent.push(self.messages.id(ask(to, num, request))?);
                    let releases = plan::releases(given, num);
                    let releases = releases.iter().map(|c| self.send_order(group, c));
                    let releases = releases.collect::<Result<Vec<_>, _>>()?;
                    by_record.push((place(to), num, releases.into()));
                }
                MigrationTask::Sweep { shard, incarnation } => {
                    let sweep = Command::Sweep { shard, incarnation };
                    sent.push(self.send_order(group, &sweep)?);
                }
            }
        }
        Ok(Duties {
            messages: sent.into(),
            report,
            by_record,
        })
    }
}
