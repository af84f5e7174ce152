//! A cluster without data or logs, which checks every decision and every change of its members.

use ctrler_planner::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const ZONES: [&str; 3] = ["a", "b", "c"];
pub const QUOTA: u64 = 1 << 40;
/// Surveys that make a minute, and a bit more.
pub const MINUTE: u32 = 32;
/// Surveys that a learner needs to catch up.
const COPYING: u32 = 3;

#[derive(Clone)]
pub struct Model {
    /// The truth, but for who is heard.
    pub cluster: Survey,
    pub down: BTreeSet<DiskId>,
    /// The empty disks that run in place of these.
    pub emptied: BTreeMap<DiskId, Server>,
    /// The planner reaches no group but its own.
    pub is_cut_off: bool,
    /// Requests are put here, and not carried out.
    pub late: Option<Vec<(GroupId, Request)>>,
    pub watch: Watch,
    pub record: Record,
    pub settings: Settings,
    pub log: Vec<Decision>,
    pub waits: BTreeMap<GroupId, Wait>,
    /// What each learner replaces, and for how many surveys it has copied.
    learners: BTreeMap<DiskId, (Option<NodeId>, u32)>,
    /// The number of voters to which each learner of a growth completes its group.
    completes: BTreeMap<DiskId, u32>,
    last: u64,
}

/// The most voters in one zone.
pub fn crowding(group: &Group) -> usize {
    let within = |zone: &&str| {
        group
            .voters()
            .filter(|one| one.server.zone == *zone)
            .count()
    };
    ZONES.iter().map(within).max().unwrap_or(0)
}

impl Model {
    /// Three controllers and some groups, each with a voter in every zone. All are steady.
    pub fn new(groups: u64, spares: &[&str], controllers: &[&str]) -> Model {
        let replace_after = Duration::from_secs(10);
        let mut model = Model {
            cluster: Survey::default(),
            down: BTreeSet::new(),
            emptied: BTreeMap::new(),
            is_cut_off: false,
            late: None,
            watch: Watch::default(),
            record: Record::default(),
            settings: Settings {
                replace_after,
                replicas: 3,
                grows: false,
                keeps: None,
            },
            log: Vec::new(),
            waits: BTreeMap::new(),
            learners: BTreeMap::new(),
            completes: BTreeMap::new(),
            last: 0,
        };
        model.record.last_group = groups;
        for id in 0..=groups {
            let servers = ZONES.map(|zone| model.server(zone));
            model.found(id, &servers).quota = if id == CONTROLLERS { 0 } else { QUOTA };
        }
        spares.iter().for_each(|zone| _ = model.spare(zone, false));
        controllers
            .iter()
            .for_each(|zone| _ = model.spare(zone, true));
        model.run(MINUTE);
        model
    }

    /// A new one, on a machine of its own.
    fn server(&mut self, zone: &str) -> Server {
        self.last += 1;
        let (disk, name) = (self.last.into(), self.last.to_string());
        Server {
            disk,
            address: name.clone(),
            zone: zone.into(),
            machine: name,
            capacity: 100,
        }
    }

    pub fn spare(&mut self, zone: &str, is_controller: bool) -> &mut Server {
        let server = self.server(zone);
        self.cluster.spares.push(Spare {
            server,
            is_controller,
        });
        &mut self.cluster.spares.last_mut().expect("just added").server
    }

    fn found(&mut self, id: GroupId, servers: &[Server]) -> &mut Group {
        let members = servers
            .iter()
            .map(|server| member(server, Role::Voter))
            .collect();
        let group = Group {
            members,
            is_genuine: true,
            is_settled: true,
            ..Group::default()
        };
        self.cluster.groups.entry(id).or_insert(group)
    }

    pub fn group(&mut self, id: GroupId) -> &mut Group {
        self.cluster.groups.get_mut(&id).expect("a group")
    }

    /// The server of the voter with this rank.
    pub fn voter(&self, group: GroupId, rank: usize) -> Server {
        let voter = self.cluster.groups[&group].voters().nth(rank);
        voter.expect("a voter").server.clone()
    }

    pub fn kill(&mut self, group: GroupId, rank: usize) {
        self.down.insert(self.voter(group, rank).disk);
    }

    pub fn kill_copies(&mut self) {
        self.down
            .extend(self.record.newcomers().map(|(_, new)| new.disk));
    }

    pub fn empty(&mut self, group: GroupId, rank: usize) {
        self.empty_server(self.voter(group, rank));
    }

    pub fn empty_server(&mut self, old: Server) {
        let disk = self.server("").disk;
        self.down.insert(old.disk);
        self.emptied.insert(old.disk, Server { disk, ..old });
    }

    /// Starts all that are down and have their disks.
    pub fn revive(&mut self) {
        self.down.retain(|disk| self.emptied.contains_key(disk));
    }

    /// Lets so much log time pass that every rest is over.
    pub fn skip_an_hour(&mut self) {
        self.cluster.now += Duration::from_secs(3600);
    }

    pub fn copies(&self) -> usize {
        self.log
            .iter()
            .filter(|one| matches!(one.action, Action::Begin(_)))
            .count()
    }

    pub fn is_whole(&self, id: GroupId) -> bool {
        let works = |one: &Member| one.role == Role::Voter && !self.down.contains(&one.server.disk);
        self.cluster.groups[&id].members.iter().all(works)
    }

    pub fn run(&mut self, surveys: u32) {
        (0..surveys).for_each(|_| self.step(INTERVAL));
    }

    /// Surveys of a dry run.
    pub fn run_dry(&mut self, surveys: u32) {
        for _ in 0..surveys {
            self.cluster.now += INTERVAL;
            self.watch.observe(&self.survey(), None, INTERVAL);
        }
    }

    pub fn survey(&self) -> Survey {
        let mut survey = self.cluster.clone();
        survey
            .spares
            .retain(|spare| !self.down.contains(&spare.server.disk) && !self.is_cut_off);
        for (id, group) in &mut survey.groups {
            let is_far = self.is_cut_off && *id != CONTROLLERS;
            group.leader.take_if(|_| is_far);
            for Member {
                server,
                role,
                contact,
                ..
            } in &mut group.members
            {
                let empty = self.emptied.get(&server.disk);
                *contact = match empty.filter(|empty| !self.down.contains(&empty.disk)) {
                    _ if is_far => Contact::Lost,
                    Some(empty) => Contact::Emptied(empty.clone()),
                    None if self.down.contains(&server.disk) => Contact::Lost,
                    None if *role == Role::Joining => Contact::Heard,
                    None if self.cluster.sick.contains_key(&server.disk) => Contact::Heard,
                    None => Contact::InStep,
                };
            }
        }
        survey
    }

    /// One survey, with all that follows from it.
    pub fn step(&mut self, elapsed: Duration) {
        self.cluster.now += elapsed;
        self.elect_and_promote();
        self.complete();
        if self.cluster.groups[&CONTROLLERS].leader.is_none() {
            self.watch = Watch::default();
            return;
        }
        let survey = self.survey();
        self.watch.observe(&survey, Some(&self.record), elapsed);
        let Plan { decisions, waits } = plan(&survey, &self.watch, &self.record, self.settings);
        assert!(decisions.len() <= 3, "{decisions:?}");
        self.waits = waits;
        for decision in decisions {
            self.watch.note(&survey, &decision);
            assert!(self.commit(decision), "it is the only planner");
        }
        for (id, request) in requests(&survey, &self.record) {
            match &mut self.late {
                Some(late) => late.push((id, request)),
                None => self.carry_out(id, request),
            }
        }
    }

    pub fn commit(&mut self, decision: Decision) -> bool {
        let (id, had_copy) = (
            decision.group,
            self.record.copies().contains_key(&decision.group),
        );
        if !self.record.apply(&decision) {
            return false;
        }
        assert!(self.record.copies().len() <= 3, "too many copies");
        for disk in assigned(&decision) {
            assert!(!had_copy, "two changes in group {id}");
            let is_new = self
                .log
                .iter()
                .all(|other| !assigned(other).contains(&disk));
            assert!(is_new, "disk {disk} is assigned twice");
        }
        match &decision.action {
            Action::Found(server) => {
                self.cluster.spares.retain(|spare| spare.server != *server);
                self.found(id, std::slice::from_ref(server));
            }
            Action::Join => self.group(id).quota = QUOTA,
            Action::Discard => drop(self.cluster.groups.remove(&id)),
            Action::Transfer(to) => self.group(id).leader = Some(*to),
            Action::Place(shards) => {
                for shard in shards {
                    self.cluster.shards.get_mut(shard).expect("a shard").owner = id;
                }
            }
            Action::Begin(_) | Action::Finish | Action::Abandon => {}
            Action::Grow(_) | Action::Release(_) => {}
        }
        self.log.push(decision);
        true
    }

    /// Does what the leader of a group does with a request.
    pub fn carry_out(&mut self, id: GroupId, request: Request) {
        let Some(group) = self
            .cluster
            .groups
            .get_mut(&id)
            .filter(|it| it.leader.is_some())
        else {
            return;
        };
        match request {
            Request::Add(Copy { server, replaces }, seen) => {
                let is_decided = self
                    .log
                    .iter()
                    .any(|one| assigned(one).contains(&server.disk));
                assert!(is_decided, "a request without a decision");
                if seen != group.membership || self.down.contains(&server.disk) {
                    return;
                }
                group.members.push(member(&server, Role::Joining));
                self.cluster.spares.retain(|spare| spare.server != server);
                self.learners.insert(server.disk, (replaces, 0));
            }
            Request::Grow(server, voters, seen) => {
                if seen != group.membership || self.down.contains(&server.disk) {
                    return;
                }
                group.members.push(member(&server, Role::Joining));
                self.cluster.spares.retain(|spare| spare.server != server);
                self.completes.insert(server.disk, voters);
            }
            Request::RemoveLearner(node) => {
                // The empty disk at its address is no longer hidden by a member.
                let learner = group.members.iter().find(|one| one.node == node);
                let learner = learner.filter(|one| self.completes.contains_key(&one.server.disk));
                if let Some(server) = learner.and_then(|one| self.emptied.get(&one.server.disk)) {
                    self.cluster.spares.push(Spare {
                        server: server.clone(),
                        is_controller: id == CONTROLLERS,
                    });
                }
                group
                    .members
                    .retain(|one| one.node != node || one.role == Role::Voter);
            }
        }
        group.membership.1 += 1;
    }

    /// Promotes the learners of a growth, when all that are missing are in step.
    fn complete(&mut self) {
        let (down, copied) = (&self.down, &self.cluster.copied);
        for group in self.cluster.groups.values_mut() {
            let (voters, is_led) = (group.voters().count(), group.leader.is_some());
            let in_step = Vec::from_iter(group.members.iter_mut().filter(|one| {
                let disk = &one.server.disk;
                let works = !down.contains(disk) && !copied.contains_key(disk);
                one.role == Role::Joining && self.completes.contains_key(disk) && works
            }));
            let size = in_step.first().map(|one| self.completes[&one.server.disk]);
            if is_led && size == Some((voters + in_step.len()) as u32) {
                in_step.into_iter().for_each(|one| one.role = Role::Voter);
                group.membership.1 += 1;
            }
        }
    }

    fn elect_and_promote(&mut self) {
        let is_up = |one: &&Member| !self.down.contains(&one.server.disk);
        for group in self.cluster.groups.values_mut() {
            let (voters, spread) = (group.voters().count(), crowding(group));
            let up = Vec::from_iter(group.voters().filter(is_up).map(|one| one.node));
            let stays = group.leader.filter(|leader| up.contains(leader));
            group.leader = stays
                .or(up.first().copied())
                .filter(|_| 2 * up.len() > voters);
            let joining = group
                .members
                .iter()
                .filter(is_up)
                .filter(|one| self.learners.contains_key(&one.server.disk))
                .find(|one| one.role == Role::Joining);
            let Some(Member { node, server, .. }) =
                joining.filter(|_| group.leader.is_some()).cloned()
            else {
                continue;
            };
            let (replaces, copied) = self.learners.get_mut(&server.disk).expect("a learner");
            *copied += 1;
            if *copied >= COPYING && !self.cluster.copied.contains_key(&server.disk) {
                group
                    .members
                    .retain(|one| Some(one.node) != *replaces && one.node != node);
                group.members.push(member(&server, Role::Voter));
                group.leader = group
                    .leader
                    .filter(|old| Some(*old) != *replaces)
                    .or(Some(node));
                group.membership.1 += 1;
                let is_as_good = group.voters().count() == voters && crowding(group) <= spread;
                assert!(replaces.is_none() || is_as_good, "{group:?}");
            }
        }
    }
}

fn member(server: &Server, role: Role) -> Member {
    Member {
        node: server.disk as NodeId,
        server: server.clone(),
        role,
        contact: Contact::InStep,
    }
}

fn assigned(decision: &Decision) -> Vec<DiskId> {
    match &decision.action {
        Action::Begin(Copy { server, .. }) | Action::Found(server) => vec![server.disk],
        Action::Grow(growth) => growth.servers.iter().map(|one| one.disk).collect(),
        _ => Vec::new(),
    }
}
