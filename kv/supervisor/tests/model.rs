//! Machines with their directories and servers, and the steps that change them.
//!
//! One server stands for both of a machine. As in `raft/src/replica/members/bootstrap.rs`, it votes
//! only after it has met all other initial members, and refuses a second disk under a number. The
//! id of a cluster takes a majority of such servers. Two servers meet each other in one step.

use crate::rules::{Effect, Id, MACHINES, Rules, Said, Variant, address, place};
use kv_supervisor::founding::{Answer, ClusterId, FOUNDERS, Stage};
use std::ops::Range;

/// A cluster is named by the directories that founded it, each at its place.
type Cluster = [Id; MACHINES];

fn cluster_id(cluster: Cluster) -> ClusterId {
    u32::from_be_bytes(cluster).into()
}

fn has_one_founder(cluster: ClusterId) -> bool {
    cluster.to_be_bytes().iter().filter(|id| **id != 0).count() == 1
}

/// A property that a step violates, or the end of a continuation without faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// A cluster opens while a listed machine has a copy of another that has served.
    SecondCluster,
    /// A directory is set aside whose cluster has served, or serves later.
    AbandonedAndServed,
    /// Listed machines open a cluster of which fewer than three have had a copy.
    FewCopies,
    /// The first wipe takes the majority of a cluster that listed machines have opened.
    LostWrites,
    /// All machines are members of one open cluster with three copies.
    Whole,
    /// Machines have exited, and at most one cluster serves.
    Exited,
    /// All machines are members of a cluster of one, whose directory was wiped before it grew.
    OnlyCopyLost,
    /// All machines are members of any other cluster that has no majority.
    NoMajority,
    /// Machines remain members of different clusters.
    TwoClusters,
    /// Any other end, or none.
    Stuck,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    /// The directory that it has met at each place, its own included, or 0.
    met: Cluster,
    /// The cluster of which it has a copy.
    cluster: Option<Cluster>,
    voters: u8,
    is_open: bool,
    /// It was founded by a machine without a list, and has not grown.
    is_alone: bool,
    /// For the properties: a directory that it has met was set aside.
    misses_abandoned: bool,
    /// For the properties: a directory that it has met is gone, and never had a copy.
    misses_copy: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    pub said: Said,
    server: Server,
}

/// How often each step has been taken that draws a new id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Counts {
    pub wipes: u8,
    /// Only those of empty machines. Any other restart changes nothing but one answer.
    pub restarts: u8,
    pub abandons: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    pub machines: [Machine; MACHINES],
    pub counts: Counts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The supervisor acts on a round.
    Act(Effect),
    /// The server meets the one at this place.
    Meet(usize),
    /// The server learns the cluster's id with the one at this place, and a new round reads it.
    Learn(usize),
    /// The autopilot gives this spare a copy, and in a cluster of one also another spare.
    Copy,
    /// The operator restarts the machine with the list.
    List,
    /// The machine restarts with an empty directory.
    Empty,
}

pub struct Model {
    pub rules: Rules,
    size: usize,
    /// So many machines begin without a list.
    alone: usize,
    /// What the steps have violated since this was last emptied.
    pub violated: Vec<Finding>,
}

impl Model {
    pub fn new(variant: Variant, size: usize, alone: usize) -> Model {
        Model {
            rules: Rules::new(variant),
            size,
            alone,
            violated: Vec::new(),
        }
    }

    pub fn places(&self) -> Range<usize> {
        0..self.size
    }

    pub fn start(&mut self) -> State {
        let mut state = State::default();
        for at in self.places() {
            state.machines[at].said = self.rules.number(Answer {
                machine: at as u128 + 1,
                start: at as u64,
                list: Vec::from_iter(self.places().filter(|_| at >= self.alone).map(address)),
                stage: Stage::Empty,
                bootstrapped: None,
            });
        }
        state
    }

    pub fn answer(&self, state: &State, at: usize) -> &Answer {
        self.rules.answer(state.machines[at].said)
    }

    /// A machine without a list neither asks nor answers.
    pub fn has_list(&self, state: &State, at: usize) -> bool {
        !self.answer(state, at).list.is_empty()
    }

    /// Whether a machine has nothing left to decide or to open.
    pub fn is_done(&self, state: &State, at: usize) -> bool {
        matches!(
            &self.answer(state, at).stage,
            Stage::Member { founders, has_peers: true, .. }
                if founders.is_empty() || state.machines[at].server.is_open
        )
    }

    fn id(&self, state: &State, at: usize) -> Id {
        self.answer(state, at).machine as Id
    }

    /// The places of the copies of a cluster.
    fn copies(&self, state: &State, cluster: Option<ClusterId>) -> Vec<usize> {
        let has_copy = |at: &usize| state.machines[*at].server.cluster.map(cluster_id) == cluster;
        (self.places().filter(|_| cluster.is_some()).filter(has_copy)).collect()
    }

    /// A server of the cluster, if that has a majority.
    fn leader(&self, state: &State, cluster: Option<ClusterId>) -> Option<Server> {
        let copies = self.copies(state, cluster);
        let server = state.machines[*copies.first()?].server;
        (2 * copies.len() > server.voters.into()).then_some(server)
    }

    /// The steps that a machine's server may try.
    pub fn server_steps(&self) -> impl Iterator<Item = Step> + use<> {
        let meetings = self.places().map(Step::Meet);
        (meetings.chain(self.places().map(Step::Learn))).chain([Step::Copy])
    }

    /// The state after a step of the machine at `at`, if that is possible and changes anything.
    pub fn step(&mut self, state: &State, at: usize, step: Step) -> Option<State> {
        let (mut next, said) = (*state, state.machines[at].said);
        match step {
            Step::Act(Effect::Enter(said)) => self.enter(&mut next, at, said),
            Step::Act(Effect::Abandon) => self.abandon(&mut next, at),
            // An exit is a silence that a restart ends, and both are possible at any time.
            Step::Act(Effect::Exit) => return None,
            Step::Act(Effect::Open) => self.open(&mut next, at)?,
            Step::Meet(other) => self.meet(&mut next, at, other)?,
            Step::Learn(other) => self.learn(&mut next, at, other)?,
            Step::Copy => self.copy(&mut next, at)?,
            Step::List if self.has_list(state, at) => return None,
            Step::List => {
                let list = self.places().map(address).collect();
                next.machines[at].said = self.rules.changed(said, |it| it.list = list);
            }
            Step::Empty => self.wipe(&mut next, at),
        }
        Some(next)
    }

    fn enter(&self, state: &mut State, at: usize, said: Said) {
        let (machine, answer) = (&mut state.machines[at], self.rules.answer(said));
        machine.said = said;
        if let Stage::Founding(founders) = &answer.stage {
            machine.server.met[at] = answer.machine as Id;
            machine.server.voters = founders.len() as u8;
            machine.server.is_alone = answer.list.is_empty();
        }
    }

    fn meet(&self, state: &mut State, one: usize, other: usize) -> Option<()> {
        let accepts = |own: usize, peer: usize| {
            let mut founders = self.answer(state, own).stage.founders().iter();
            state.machines[own].server.met[peer] == 0
                && founders.any(|founder| place(founder.machine as Id) == peer)
        };
        (one < other && accepts(one, other) && accepts(other, one)).then_some(())?;
        state.machines[one].server.met[other] = self.id(state, other);
        state.machines[other].server.met[one] = self.id(state, one);
        Some(())
    }

    fn learn(&mut self, state: &mut State, at: usize, other: usize) -> Option<()> {
        let answer = self.answer(state, at);
        (matches!(answer.stage, Stage::Founding(_)) && answer.bootstrapped.is_none())
            .then_some(())?;
        let [own, peer] = [at, other].map(|at| state.machines[at].server);
        let votes =
            |it: Server| it.met.iter().filter(|id| **id != 0).count() == usize::from(it.voters);
        let needs_no_peer = own.cluster.is_some() || own.voters == 1;
        let have_met = own.met[other] == self.id(state, other) && peer.met[at] == own.met[at];
        (votes(own) && votes(peer) && have_met && needs_no_peer == (at == other)).then_some(())?;
        let cluster = Some(peer.cluster.unwrap_or(own.met));
        state.machines[other].server.cluster = cluster;
        let machine = &mut state.machines[at];
        (machine.server.cluster, machine.server.is_open) = (cluster, peer.is_open);
        let read = |answer: &mut Answer| answer.bootstrapped = cluster.map(cluster_id);
        machine.said = self.rules.changed(machine.said, read);
        Some(())
    }

    fn copy(&self, state: &mut State, at: usize) -> Option<()> {
        let cluster = self.answer(state, at).stage.cluster();
        let is_spare = |at: &usize| {
            state.machines[*at].server.voters == 0
                && self.answer(state, *at).stage.cluster() == cluster
        };
        (cluster.is_some() && is_spare(&at)).then_some(())?;
        let leader = self.leader(state, cluster).filter(|it| it.is_open)?;
        let mut voters = self.copies(state, cluster);
        let spares = (at..self.size).filter(is_spare);
        let missing = FOUNDERS - voters.len();
        voters.extend(spares.take(missing));
        (missing > 0 && voters.len() == FOUNDERS).then_some(())?;
        for voter in voters {
            let server = &mut state.machines[voter].server;
            (server.cluster, server.voters) = (leader.cluster, FOUNDERS as u8);
            (server.is_open, server.is_alone) = (true, false);
        }
        Some(())
    }

    fn open(&mut self, state: &mut State, at: usize) -> Option<()> {
        let cluster = self.answer(state, at).stage.cluster();
        let leader = self.leader(state, cluster).filter(|it| !it.is_open)?;
        let servers = state.machines.map(|machine| machine.server);
        // Machines that have never had a list cannot know of each other.
        let is_excused = leader.is_alone && self.alone > 1;
        if !is_excused && servers.iter().any(|server| server.is_open) {
            self.violated.push(Finding::SecondCluster);
        }
        let copies = self.copies(state, cluster);
        if copies.iter().any(|at| servers[*at].misses_abandoned) {
            self.violated.push(Finding::AbandonedAndServed);
        }
        let founders = leader.cluster?.into_iter().filter(|id| *id != 0);
        let has_had_copy = |id: &Id| match self.id(state, place(*id)) == *id {
            true => copies.contains(&place(*id)),
            false => copies.iter().all(|at| !servers[*at].misses_copy),
        };
        if !leader.is_alone && founders.filter(has_had_copy).count() < FOUNDERS {
            self.violated.push(Finding::FewCopies);
        }
        for at in copies {
            state.machines[at].server.is_open = true;
        }
        Some(())
    }

    fn abandon(&mut self, state: &mut State, at: usize) {
        state.counts.abandons += 1;
        let id = self.id(state, at);
        for Machine { server, .. } in &mut state.machines {
            if server.met[at] == id {
                server.misses_abandoned = true;
                (self.violated).extend(server.is_open.then_some(Finding::AbandonedAndServed));
            }
        }
        self.empty(state, at);
    }

    fn wipe(&mut self, state: &mut State, at: usize) {
        match self.answer(state, at).stage {
            Stage::Empty => state.counts.restarts += 1,
            _ => state.counts.wipes += 1,
        }
        let server = state.machines[at].server;
        self.empty(state, at);
        let is_first = state.counts.wipes == 1 && server.is_open && !server.is_alone;
        if is_first && self.leader(state, server.cluster.map(cluster_id)).is_none() {
            self.violated.push(Finding::LostWrites);
        }
        if self.rules.variant == Variant::OldLine && at < self.alone {
            let said = &mut state.machines[at].said;
            *said = self.rules.changed(*said, |it| it.list.clear());
        }
    }

    fn empty(&mut self, state: &mut State, at: usize) {
        let (id, before) = (self.id(state, at), state.machines[at]);
        for Machine { server, .. } in &mut state.machines {
            server.misses_copy |= server.met[at] == id && before.server.cluster.is_none();
        }
        let said = self.rules.changed(before.said, |answer| {
            answer.machine += MACHINES as u128;
            (answer.stage, answer.bootstrapped) = (Stage::Empty, None);
        });
        let server = Server::default();
        state.machines[at] = Machine { said, server };
    }

    /// Names the end of a continuation, in which only the machines of `running` have not exited.
    pub fn end(&self, state: &State, running: &[usize]) -> Finding {
        let cluster = |at: &usize| self.answer(state, *at).stage.cluster();
        let mut clusters = Vec::from_iter(running.iter().map(cluster));
        clusters.sort();
        clusters.dedup();
        let serves = |at: &&usize| state.machines[**at].server.is_open;
        match clusters[..] {
            _ if running.len() < self.size => {
                let mut serving = running.iter().filter(serves).map(cluster);
                let first = serving.next();
                match serving.all(|other| Some(other) == first) {
                    true => Finding::Exited,
                    false => Finding::TwoClusters,
                }
            }
            [None, ..] | [] => Finding::Stuck,
            [one @ Some(id)] => match self.leader(state, one) {
                Some(it) if it.is_open && self.copies(state, one).len() == FOUNDERS => {
                    Finding::Whole
                }
                Some(_) => Finding::Stuck,
                None if self.copies(state, one).is_empty() && has_one_founder(id) => {
                    Finding::OnlyCopyLost
                }
                None => Finding::NoMajority,
            },
            _ => Finding::TwoClusters,
        }
    }
}
