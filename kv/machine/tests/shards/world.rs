//! The model: several groups, a controller that is a list of configurations, and a network that
//! loses, repeats and delays messages.

use super::group::Group;
use bytes::Bytes;
use ctrler_client::config::{Config, GroupId, Record, ShardId};
use kv_machine::command::{Ack, Command};
use kv_machine::plan::{self, Step};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use kv_wire::api::{Request, Response, ShardStatus};
use std::collections::BTreeMap;
use world::rng::Rng;

/// A message that is not delivered yet.
#[derive(Clone, Debug)]
pub enum Msg {
    /// To `ask.to.group`.
    MoveCall(MoveCall),
    /// To `ask.from.group`.
    MoveReply(MoveCall, MoveReply),
    /// A command that a leader of the group proposes.
    Command(GroupId, Command),
    /// A report to the controllers: group, completed configuration, whether it has data of a shard.
    Report(GroupId, u64, bool),
    /// A client's request: client, group, request, and the client's acknowledged writes at that
    /// time.
    Request(usize, GroupId, Request, u64),
    /// The response to a [`Msg::Request`].
    Reply(usize, Request, Response, u64),
}

/// The state of the model.
pub struct World {
    pub rng: Rng,
    pub groups: BTreeMap<GroupId, Group>,
    /// The controllers' configurations, by number.
    pub configs: Vec<Config>,
    /// The controllers' records of the groups.
    pub records: BTreeMap<GroupId, Record>,
    /// Messages that are not delivered yet.
    pub flying: Vec<Msg>,
    /// What happened, for the message of a failed test.
    pub events: Vec<String>,
}

impl World {
    pub fn new(seed: u64, groups: u64, shards: usize) -> World {
        let mut rng = Rng::new(seed);
        let configs = vec![Config {
            shards: vec![None; shards],
            holders: vec![None; shards],
            ..Config::default()
        }];
        // The log times of groups are unrelated.
        let groups = (1..=groups)
            .map(|id| {
                (
                    id,
                    Group::new(id, u128::from(id) << 64, rng.next_u64() % 10_000_000),
                )
            })
            .collect();
        World {
            rng,
            groups,
            configs,
            records: BTreeMap::new(),
            flying: Vec::new(),
            events: Vec::new(),
        }
    }

    pub fn note(&mut self, event: String) {
        self.events.push(event);
    }

    pub fn latest(&self) -> u64 {
        self.configs.len() as u64 - 1
    }

    /// Adds a configuration with these owners. Its groups are the owners and `also`.
    pub fn configure(&mut self, owners: &[Option<GroupId>], also: &[GroupId]) {
        let last = self.configs.last().expect("never empty").clone();
        let num = last.num + 1;
        let mut config = Config {
            num,
            shards: owners.to_vec(),
            ..Config::default()
        };
        let holders = owners.iter().zip(&last.holders);
        config.holders = holders.map(|(owner, before)| owner.or(*before)).collect();
        for id in owners.iter().flatten().chain(also) {
            let info = ctrler_client::config::Group {
                servers: vec![format!("group-{id}:1")],
                uid: self.groups[id].uid,
            };
            config.groups.insert(*id, info.clone());
            let record = Record {
                group: info,
                settled: 0,
                holds: false,
                left: None,
            };
            self.records.entry(*id).or_insert(record).left = None;
        }
        for (id, record) in &mut self.records {
            if !config.groups.contains_key(id) && record.left.is_none() {
                record.left = Some(num);
            }
        }
        self.note(format!(
            "config {num}: {owners:?}, members {:?}",
            config.groups.keys()
        ));
        self.configs.push(config);
    }

    /// Sends a request from one group to another.
    pub fn call(&mut self, from: GroupId, to: GroupId, num: u64, request: MoveRequest) {
        let identity = |group| GroupRef {
            group,
            uid: self.records[&group].group.uid,
        };
        let call = MoveCall {
            from: identity(from),
            to: identity(to),
            num,
            request,
        };
        self.flying.push(Msg::MoveCall(call));
    }

    pub fn group(&mut self, id: GroupId) -> &mut Group {
        self.groups.get_mut(&id).expect("a group of the model")
    }

    /// Commits a command in a group, unless it is down.
    pub fn commit(&mut self, id: GroupId, command: &Command) -> Option<Bytes> {
        let elapsed = self.rng.next_u64() % 50;
        let group = self.group(id);
        if group.down {
            return None;
        }
        let reply = group.commit(command, elapsed);
        if !matches!(command, Command::Write { .. } | Command::Open { .. }) {
            let ack = Ack::from_bytes(&reply);
            self.note(format!("group {id}: {} -> {ack:?}", name(command)));
        }
        // With the last rows, the new owner notifies the old one.
        if let Command::Install { shard, num, .. } | Command::Update { shard, num, .. } = command
            && let Some(request) = plan::arrival_notice(command)
            && Ack::from_bytes(&reply) == Ack::Done
        {
            let before = &self.configs[*num as usize - 1];
            if let Some(old) = before.holders[*shard as usize] {
                self.call(id, old, *num, request);
            }
        }
        Some(reply)
    }

    /// A group answers a request of another.
    fn asked(&mut self, ask: MoveCall) {
        let id = ask.to.group;
        let group = &self.groups[&id];
        if group.down {
            return;
        }
        let me = group
            .pending_work()
            .uid
            .map(|uid| GroupRef { group: id, uid });
        let query = match plan::judge(&ask, me) {
            Step::MoveReply(answer) => return self.flying.push(Msg::MoveReply(ask, answer)),
            Step::Query(query) => query,
        };
        let answer = match &ask.request {
            MoveRequest::Installed { .. } => MoveReply::Installed(group.ask(&query)),
            // The old owner will ask the new one, as it does without this message.
            MoveRequest::Arrived { .. } => MoveReply::Noted,
            MoveRequest::Size { .. } => MoveReply::Size(group.ask(&query)),
            MoveRequest::Pull { shard, .. }
            | MoveRequest::PullAt { shard, .. }
            | MoveRequest::Copy { shard, .. }
            | MoveRequest::CopyAt { shard, .. }
            | MoveRequest::CopyOn { shard, .. } => {
                match plan::pulled(group.ask(&query), *shard, ask.num) {
                    Ok(answer) => answer,
                    Err(freeze) => {
                        self.flying.push(Msg::Command(id, freeze));
                        MoveReply::Busy
                    }
                }
            }
        };
        self.flying.push(Msg::MoveReply(ask, answer));
    }

    /// A group receives the answer to its request.
    fn answered(&mut self, ask: MoveCall, answer: MoveReply) {
        for command in plan::answered(&ask.request, ask.num, answer) {
            self.flying.push(Msg::Command(ask.from.group, command));
        }
    }

    /// Delivers all messages that were sent until now. Responses to clients are dropped.
    pub fn deliver_all(&mut self) {
        for msg in std::mem::take(&mut self.flying) {
            self.deliver(msg);
        }
    }

    /// Delivers a message. Returns it if it is a response to a client.
    pub fn deliver(&mut self, msg: Msg) -> Option<Msg> {
        match msg {
            Msg::MoveCall(ask) => self.asked(ask),
            Msg::MoveReply(ask, answer) => self.answered(ask, answer),
            Msg::Command(id, command) => {
                self.commit(id, &command);
            }
            Msg::Report(id, through, holds) => {
                let record = self
                    .records
                    .get_mut(&id)
                    .expect("only recorded groups report");
                // Reports may arrive late.
                if through > record.settled {
                    record.settled = through;
                    record.holds = holds;
                    self.note(format!("group {id} settled {through}, holds {holds}"));
                }
            }
            Msg::Request(client, id, request, known) => {
                if !self.groups[&id].down {
                    let elapsed = self.rng.next_u64() % 50;
                    let response = self.group(id).serve(request.clone(), elapsed);
                    self.note(format!(
                        "group {id}: client {client} {} -> {response:?}",
                        ask(&request)
                    ));
                    self.flying
                        .push(Msg::Reply(client, request, response, known));
                }
            }
            reply @ Msg::Reply(..) => return Some(reply),
        }
        None
    }

    /// Whether a group has left the cluster and handed off all its data.
    pub fn may_shut_down(&self, id: GroupId) -> bool {
        let complete = |r: &Record| r.left.is_some_and(|left| r.settled >= left) && !r.holds;
        self.records.get(&id).is_some_and(complete) && !self.groups[&id].down
    }

    /// Checks that no two groups accept operations on the same shard.
    pub fn check_owners(&self) -> Result<(), String> {
        let mut owners: BTreeMap<ShardId, GroupId> = BTreeMap::new();
        for (id, group) in &self.groups {
            for shard in group.accepts() {
                if let Some(other) = owners.insert(shard, *id) {
                    return Err(format!(
                        "shard {shard} is served by groups {other} and {id}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Number of rows that belong to no shard of the group.
    pub fn stray_rows(&self, id: GroupId) -> usize {
        let group = &self.groups[&id];
        let copies = group.page().shards.into_iter();
        let numbers = |s: ShardStatus| {
            [s.incarnation, group.row(s.shard).generation()].map(|number| (s.shard, number))
        };
        let live: Vec<_> = copies.flat_map(numbers).collect();
        let all = group.members[0]
            .rows
            .range(&[0x04], &[], usize::MAX, usize::MAX);
        let all = all.expect("rows in memory");
        let copy = |key: &[u8]| {
            let shard = u32::from_be_bytes(key[1..5].try_into().expect("four bytes"));
            (
                shard,
                u64::from_be_bytes(key[5..13].try_into().expect("eight bytes")),
            )
        };
        all.iter()
            .filter(|(key, _)| key[0] == 4 || !live.contains(&copy(key)))
            .count()
    }
}

/// A short description of a command.
pub fn name(command: &Command) -> String {
    match command {
        Command::Enter(enter) => format!("Enter {}", enter.num),
        Command::Skip(skip) => format!("Skip {}..={}", skip.from + 1, skip.to),
        Command::Install {
            shard, num, chunk, ..
        } => {
            format!(
                "Install {shard}@{num} {} rows, last {}",
                chunk.rows.len(),
                chunk.next.is_none()
            )
        }
        Command::Update { shard, num, delta } => {
            let rows = delta.rows.len();
            format!("Update {shard}@{num} {:?}, {rows} rows", delta.from)
        }
        other => format!("{other:?}"),
    }
}

fn ask(request: &Request) -> String {
    match request {
        Request::Write { shard, seq, .. } => format!("write {shard} {seq:?}"),
        Request::Get { shard, .. } => format!("get {shard}"),
        other => format!("{other:?}"),
    }
}
