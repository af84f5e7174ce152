//! The steps of a random walk: see `tests/walk.rs`.

use super::{Cluster, Node, Parcel, settings, show};
use raft_protocol::*;
use world::rng::Rng;

/// The probabilities of a walk, in percent, and its sizes. Each seed draws its own.
#[derive(Debug)]
struct Rates {
    nodes: u64,
    drop: u64,
    duplicate: u64,
    in_order: u64,
    crash: u64,
    damage: u64,
    compact: u64,
    evict: u64,
    cut: u64,
    persist: u64,
    storm: u64,
    append_bytes: u64,
    change: u64,
}

impl Rates {
    fn draw(rng: &mut Rng) -> Rates {
        let mut of = |values: &[u64]| values[rng.index(values.len())];
        Rates {
            nodes: of(&[3, 3, 3, 5, 2, 4]),
            drop: of(&[0, 2, 10, 30]),
            duplicate: of(&[0, 5, 20]),
            in_order: of(&[0, 50, 95]),
            crash: of(&[0, 2, 8]),
            damage: of(&[0, 0, 50]),
            compact: of(&[0, 5, 20]),
            evict: of(&[0, 20, 80]),
            cut: of(&[0, 1, 4]),
            persist: of(&[10, 40, 80]),
            storm: of(&[0, 10, 30, 60]),
            append_bytes: of(&[1, 100, 400]),
            change: 0,
        }
    }
}

/// A random walk of a group: the group, and what the seed decides.
pub struct Walk {
    pub cluster: Cluster,
    rng: Rng,
    rates: Rates,
    /// Nodes that are cut off from all others.
    cut: Vec<NodeId>,
    /// The number of reads so far.
    reads: u64,
    /// The number of disks so far.
    disks: DiskId,
}

impl Walk {
    pub fn new(seed: u64, explain: bool) -> Walk {
        let mut rng = Rng::new(seed);
        let rates = Rates::draw(&mut rng);
        let max_append_bytes = rates.append_bytes as usize;
        let settings = Settings {
            explain,
            max_append_bytes,
            ..settings()
        };
        let mut cluster = Cluster::new(rates.nodes, settings, seed);
        cluster.note(format!("# seed {seed}: {rates:?}"));
        Walk {
            cluster,
            rng,
            rates,
            cut: Vec::new(),
            reads: 0,
            disks: 100,
        }
    }

    /// A walk on which members come and go. No disk loses anything: a group that has shrunk to two
    /// would not survive it.
    pub fn with_changes(seed: u64, explain: bool) -> Walk {
        let mut walk = Walk::new(seed, explain);
        walk.rates.damage = 0;
        walk.rates.change = [1, 4, 8][walk.rng.index(3)];
        walk
    }

    /// One of these nodes, at random.
    fn any(&mut self, of: &[NodeId]) -> Option<NodeId> {
        (!of.is_empty()).then(|| of[self.rng.index(of.len())])
    }

    /// Does one random thing.
    pub fn step(&mut self) {
        if self.rates.change > 0 {
            self.cluster.start_new_members();
            if self.rng.percent(self.rates.change) {
                self.calm();
                return self.change();
            }
        }
        let up = self.cluster.up();
        let Some(id) = self.any(&up) else {
            return self.restart();
        };
        match self.rng.index(100) {
            0..45 => self.mail(),
            45..60 => {
                self.cluster.note(format!("> tick {id}"));
                self.cluster.tick(id, 1);
            }
            60..75 => self.disk(id),
            75..82 => self.propose(id),
            82..87 => self.read(id),
            87..89 => self.compact(id),
            89 if self.rng.percent(self.rates.evict) => {
                // All applied entries leave the memory, or all but the last few.
                let most = self.cluster.core(id).facts().applied;
                let index = most.saturating_sub(self.rng.index(6) as Index);
                self.cluster.note(format!("> evict {id} {index}"));
                self.cluster.step(id, Input::Evict(index));
            }
            89..92 if self.rng.percent(self.rates.storm) => self.storm(up),
            91 if self.rng.percent(50) => self.close(),
            89..92 => self.transfer(),
            92..95 => self.restart(),
            95..98 if self.rng.percent(self.rates.crash * 5) => {
                // Leaders crash most often: figure 8 needs a chain of such crashes.
                let leader = self.cluster.leader().filter(|_| self.rng.percent(60));
                self.crash(leader.unwrap_or(id));
            }
            98 if self.rng.percent(self.rates.cut * 20) => {
                let all: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
                self.cut = self.any(&all).into_iter().collect();
                self.cluster.note(format!("> cut {:?}", self.cut));
            }
            99 => self.cut.clear(),
            _ => {}
        }
    }

    /// Lets all clocks run while nothing is delivered, so that leaders lose their quorum.
    fn storm(&mut self, up: Vec<NodeId>) {
        for id in up {
            let ticks = self.rng.index(25) as u32;
            self.cluster.note(format!("> tick {id} {ticks}"));
            self.cluster.tick(id, ticks);
        }
    }

    /// Delivers, repeats or drops one message.
    fn mail(&mut self) {
        let count = self.cluster.mail.len();
        if count == 0 {
            return;
        }
        let at = if self.rng.percent(self.rates.in_order) {
            0
        } else {
            self.rng.index(count)
        };
        let duplicate = self.rng.percent(self.rates.duplicate) && count < 500;
        let dropped = self.rng.percent(self.rates.drop);
        let mail = if duplicate {
            self.cluster.mail[at].clone()
        } else {
            self.cluster.mail.remove(at)
        };
        let cut = self.cut.contains(&mail.from) || self.cut.contains(&mail.to);
        if let Parcel::Message(m) = &mail.parcel {
            let verb = if dropped || cut { "drop" } else { "deliver" };
            let line = format!("> {verb} {}->{}: {}", mail.from, mail.to, show::message(m));
            self.cluster.note(line);
            if dropped || cut {
                return;
            }
        } else {
            self.cluster.note(format!(
                "> deliver {}->{}: {:?}",
                mail.from, mail.to, mail.parcel
            ));
        }
        self.cluster.deliver(mail);
    }

    /// Completes some writes of a node, and mostly reports them.
    fn disk(&mut self, id: NodeId) {
        if !self.rng.percent(self.rates.persist) {
            return;
        }
        let count = 1 + self.rng.index(4);
        self.cluster.note(format!("> write {id} {count}"));
        self.cluster.write(id, count);
        if self.rng.percent(70) {
            self.cluster.note(format!("> report {id}"));
            self.cluster.report(id);
        }
    }

    fn propose(&mut self, id: NodeId) {
        let id = if self.rng.percent(80) {
            self.cluster.leader().unwrap_or(id)
        } else {
            id
        };
        let count = 1 + self.rng.index(3);
        let text = |n: usize| Payload::from("x".repeat(n * 40));
        let payloads: Vec<Payload> = (0..count).map(text).collect();
        self.cluster.note(format!("> propose {id} {count}"));
        self.cluster.step(id, Input::Propose(payloads));
    }

    fn read(&mut self, id: NodeId) {
        // Ids repeat after a restart of the node, as they do with a real driver.
        self.reads += 1;
        let starts = self.cluster.node(id).starts;
        let read = self.reads - 1000 * (self.reads / 1000).min(starts);
        self.cluster.note(format!("> read {id} {read}"));
        self.cluster.checker.read_asked(id, read);
        self.cluster.step(id, Input::Read(read));
    }

    /// The leader hands over, to a node that may be down, cut off or behind.
    fn transfer(&mut self) {
        let nodes: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        let to = self.any(&nodes).filter(|_| self.rng.percent(50));
        if let Some(leader) = self.cluster.leader() {
            self.cluster.note(format!("> transfer {leader} {to:?}"));
            self.cluster.step(leader, Input::Transfer(to));
        }
    }

    /// Any nodes lose the connection of the leader, which may well be alive.
    fn close(&mut self) {
        let Some(leader) = self.cluster.leader() else {
            return;
        };
        for id in self.cluster.up() {
            if self.rng.percent(70) {
                self.cluster.note(format!("> closed {id} {leader}"));
                self.cluster.step(id, Input::Closed(leader));
            }
        }
    }

    /// For some rounds all that is up works. So a change is met in each of its steps.
    fn calm(&mut self) {
        let rounds = self.rng.index(20);
        self.cluster.note(format!("> calm {rounds}"));
        for _ in 0..rounds {
            for id in self.cluster.up() {
                self.cluster.tick(id, 1);
                self.cluster.persist(id);
            }
            self.cluster.deliver_all();
        }
    }

    /// Adds, promotes or removes a member.
    fn change(&mut self) {
        let Some(leader) = self.cluster.leader() else {
            return;
        };
        let membership = self.cluster.core(leader).membership().clone();
        let members: Vec<NodeId> = membership.members().into_iter().collect();
        let member = self.any(&members).expect("a leader has a membership");
        let goal = match self.rng.index(4) {
            0 => None,
            1 => Some(Goal::Replace(member)),
            _ => Some(Goal::Vote),
        };
        let learners: Vec<NodeId> = membership.learners.keys().copied().collect();
        let change = match (self.rng.index(4), self.any(&learners)) {
            (0 | 1, _) if members.len() < 6 && self.disks < 106 => {
                self.disks += 1;
                Change::Add {
                    disk: self.disks,
                    address: String::new(),
                    goal,
                }
            }
            (2, Some(learner)) => Change::SetGoal { learner, goal },
            _ => Change::Remove(member),
        };
        self.cluster.note(format!("> change {leader} {change:?}"));
        let changed = self.cluster.step(leader, Input::Change(change)).changed;
        self.cluster.checker.changes += u64::from(matches!(changed, Some(Ok(_))));
    }

    fn compact(&mut self, id: NodeId) {
        if !self.rng.percent(self.rates.compact * 4) {
            return;
        }
        let node = self.cluster.nodes.get_mut(&id).expect("node exists");
        let core = node.core.as_ref().expect("node is up");
        // This moves the base on disk and in the core together, so they must be equal before.
        if core.base().index != node.disk.base.index || node.disk.state_lost {
            return;
        }
        let index = node.flush();
        if index <= node.disk.base.index || node.disk.term(index).is_none() {
            return;
        }
        node.disk.compact(index);
        self.cluster.note(format!("> compact {id} {index}"));
        self.cluster.step(id, Input::Compact(index));
    }

    fn restart(&mut self) {
        let down = |(id, n): (&NodeId, &Node)| n.core.is_none().then_some(*id);
        let down: Vec<NodeId> = self.cluster.nodes.iter().filter_map(down).collect();
        if let Some(id) = self.any(&down) {
            self.cluster.note(format!("> restart {id}"));
            self.cluster.restart(id);
        }
    }

    fn crash(&mut self, id: NodeId) {
        // Some more writes reach the disk, in order. The others are lost.
        let count = self.rng.index(4);
        self.cluster.write(id, count);
        self.cluster
            .note(format!("> crash {id}, {count} more writes on disk"));
        self.cluster.crash(id);
        // Raft survives damage to a minority only. So one node at a time is damaged, and none in a
        // group of two.
        let damaged = |n: &Node| n.disk.hard.abstain.is_some() || n.disk.state_lost;
        let one_is_damaged = self.cluster.nodes.values().any(damaged);
        if one_is_damaged || self.rates.nodes < 3 || !self.rng.percent(self.rates.damage) {
            return;
        }
        let at = self.rng.index(64);
        let node = self.cluster.nodes.get_mut(&id).expect("node exists");
        if self.rng.percent(30) {
            node.disk.state_lost = true;
            node.disk.applied = node.disk.base.index;
            return self.cluster.note(format!("> {id} loses its state"));
        }
        let (term, index) = (node.disk.hard.term, node.disk.last());
        let keep = (node.disk.applied - node.disk.base.index) as usize;
        if node.disk.entries.len() > keep {
            let keep = keep + at % (node.disk.entries.len() - keep);
            node.disk.entries.truncate(keep);
            node.disk.hard.abstain = Some(Abstain { term, index });
            let last = node.disk.last();
            let line = format!("> {id} loses its log after {last}");
            self.cluster.note(line);
        }
    }

    /// One leader after the other, each of which reaches a few nodes and crashes after a few
    /// messages. Figure 8 is such a history. Independent random steps rarely produce one.
    pub fn crash_chain(&mut self) {
        let all: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        for _ in 0..30 {
            for id in &all {
                if self.cluster.node(*id).core.is_none() && self.rng.percent(70) {
                    self.cluster.note(format!("> restart {id}"));
                    self.cluster.restart(*id);
                }
            }
            let up = self.cluster.up();
            let Some(next) = self.any(&up) else {
                continue;
            };
            for id in &up {
                self.cluster.tick(*id, 9);
            }
            self.cluster.mail.clear();
            self.cluster.note(format!("> campaign {next}"));
            self.cluster.campaign(next);
            for _ in 0..3 + self.rng.index(12) {
                if self.cluster.leader() == Some(next) && self.rng.percent(20) {
                    self.propose(next);
                }
                for id in self.cluster.up() {
                    if self.rng.percent(70) {
                        self.cluster.persist(id);
                    }
                }
                // This also asks deposed leaders that do not know it.
                if let Some(id) = self
                    .any(&up)
                    .filter(|id| self.cluster.node(*id).core.is_some())
                {
                    self.read(id);
                }
                for mail in std::mem::take(&mut self.cluster.mail) {
                    let concerns = mail.from == next || mail.to == next;
                    if concerns && self.rng.percent(80) {
                        self.cluster.deliver(mail);
                    }
                }
            }
            if self.rng.percent(60) {
                self.cluster.note(format!("> crash {next}"));
                self.cluster.crash(next);
            }
            self.cluster.checker.log_matching(&self.cluster.nodes);
        }
    }

    /// Repairs everything. A leader must be elected, a proposal committed and applied on all
    /// members, and every change of the members must end.
    pub fn heal(&mut self) {
        self.cluster.note("# heal");
        self.cut.clear();
        let mut healed = false;
        for round in 0..400 {
            self.cluster.start_new_members();
            let all: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
            for id in &all {
                if self.cluster.node(*id).core.is_none() {
                    self.cluster.restart(*id);
                }
                self.cluster.note(format!("> tick {id}"));
                self.cluster.tick(*id, 1);
            }
            self.cluster.settle();
            let Some(leader) = self.cluster.leader() else {
                continue;
            };
            if round % 10 == 5 {
                self.cluster.note(format!("> propose {leader}"));
                let proposed = self.cluster.propose(leader, "healed");
                healed |= matches!(proposed, Some(Proposed::Accepted { .. }));
                self.cluster.settle();
            }
            if !healed || round % 10 != 9 {
                continue;
            }
            let last = self.cluster.core(leader).status().last_index;
            let membership = self.cluster.core(leader).membership();
            let is_whole = |id: &NodeId| {
                let node = self.cluster.nodes.get(id);
                let core = node.and_then(|node| node.core.as_ref());
                let abstains = core.is_none_or(|core| core.status().abstain.is_some());
                node.is_some_and(|node| node.applied == last) && !abstains
            };
            let changes = membership.is_joint() || !membership.goals.is_empty();
            if !changes && membership.members().iter().all(is_whole) {
                return;
            }
        }
        panic!("the healed cluster makes no progress");
    }
}
