//! The machines of a supervised run, and what the harness knows of them.

use crate::campaign::fault::Down;
use crate::campaign::plan::Options;
use crate::campaign::supervised::{LISTED, Naming, Supervised};
use crate::sim::activity;
use crate::sim::nodes::{self, Key, Nodes};
use crate::sim::trace::now_us;
use ctrler_client::Client;
use kv_supervisor::founding::{ClusterId, Stage};
use kv_supervisor::record::Record;
use kv_supervisor::{Program, Status};
use madsim::net::NetSim;
use raft::identity::{self, Identity, SPARE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;
use world::Site;
use world::disk::{SimDisk, SimDiskOptions};
use world::net::Hello;
use world::observe::Members;
use world::random::random_u64;
use world::sync::lock;

/// The Redis proxy port of every machine.
pub(super) const REDIS_PORT: u16 = 6379;
/// Time limit for a clean stop of a machine.
const STOP: Duration = Duration::from_secs(60);

/// All machines. Nobody holds two of its locks at once, or one while it reports a violation.
pub(super) struct Fleet {
    pub(super) nodes: Nodes,
    pub(super) options: Options,
    pub(super) supervised: Supervised,
    /// The machines of the plan, in the order of their numbers.
    pub(super) machines: Vec<Arc<Machine>>,
    /// The further machine on which copies of data directories are started.
    pub(super) copy: Arc<Machine>,
    pub(super) known: Mutex<Known>,
}

/// What holds for the whole cluster.
#[derive(Default)]
pub(super) struct Known {
    /// The cluster that has acknowledged the first write.
    pub(super) served: Option<ClusterId>,
    /// The newest committed change of each group's members, with its index.
    pub(super) committed: BTreeMap<u64, (u64, Members)>,
    /// The present partitions, by the numbers of their events.
    pub(super) partitions: BTreeMap<usize, u64>,
    /// When a machine was last lost to its groups (µs).
    pub(super) lost_us: Option<u64>,
    /// The machine that has died, or is drained.
    pub(super) retired: Option<usize>,
    pub(super) wants_group: bool,
    pub(super) is_healed: bool,
    /// The writers are to stop.
    pub(super) is_over: bool,
}

/// A machine. Its disk in [`Nodes`] is the supervisor's.
pub(super) struct Machine {
    pub(super) number: usize,
    pub(super) name: String,
    pub(super) naming: Naming,
    pub(super) key: Key,
    /// The disks of the controller, of the member and of the supervisor.
    pub(super) disks: [SimDisk; 3],
    pub(super) state: Mutex<State>,
}

/// What changes about a machine.
#[derive(Clone, Default)]
pub(super) struct State {
    /// How often its IP address has changed.
    pub(super) moves: u8,
    /// It is started with `--join`.
    pub(super) has_list: bool,
    /// A step is busy with it, and others leave it alone.
    pub(super) is_held: bool,
    pub(super) is_dead: bool,
    pub(super) was_wiped: bool,
    pub(super) has_set_aside: bool,
    /// What its supervisor has last published in this start.
    pub(super) status: Status,
    /// The error with which one of its programs has last ended.
    pub(super) error: Option<String>,
    /// For each server: who it is, and the members in force by its log.
    pub(super) views: [Option<(Site, Members)>; 2],
}

fn ip(number: usize, moves: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, moves, number as u8)
}

impl Machine {
    fn new(nodes: &Nodes, number: usize, name: String, naming: Naming) -> Arc<Machine> {
        // Each start installs the program with the flags of that moment.
        let idle: nodes::Program = Arc::new(|_, _| Box::pin(async { Ok(()) }));
        let key = nodes.add(&name, ip(number, 0), SimDiskOptions::default(), idle);
        let [controller, member] = Program::ALL.map(|program| {
            let path = format!("{name}/{}", program.name());
            SimDisk::new(&path, random_u64(), SimDiskOptions::default())
        });
        let machine = Machine {
            number,
            name,
            naming,
            key,
            disks: [controller, member, nodes.disk(key)],
            state: Mutex::default(),
        };
        machine.register_name();
        Arc::new(machine)
    }

    fn register_name(&self) {
        if self.naming != Naming::Ip {
            NetSim::current().add_dns_record(&self.name, self.ip().into());
        }
    }

    pub(super) fn state(&self) -> State {
        lock(&self.state).clone()
    }

    pub(super) fn ip(&self) -> Ipv4Addr {
        ip(self.number, lock(&self.state).moves)
    }

    pub(super) fn disk(&self, program: Program) -> &SimDisk {
        &self.disks[program as usize]
    }

    /// The identity of a server's directory, if the directory has a group.
    pub(super) fn identity(&self, program: Program) -> Option<Identity> {
        let identity = identity::read(&self.disk(program).disk()).ok();
        identity.filter(|identity| identity.group != SPARE)
    }

    /// The groups and numbers of its servers.
    pub(super) fn sites(&self) -> Vec<(u64, u64)> {
        let identities = Program::ALL.into_iter().filter_map(|it| self.identity(it));
        identities.map(|it| (it.group, it.node)).collect()
    }

    /// What its supervisor has decided.
    pub(super) fn record(&self) -> Option<Record> {
        Record::load(&self.disks[2].disk()).ok().flatten()
    }

    /// The cluster of which its supervisor is a member.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.record()?.stage.cluster()
    }

    /// Reserves the machine for one step. False: another step has it, or it is dead.
    pub(super) fn hold(&self) -> bool {
        let mut state = lock(&self.state);
        !state.is_dead && !std::mem::replace(&mut state.is_held, true)
    }

    pub(super) fn release(&self) {
        lock(&self.state).is_held = false;
    }

    fn describe(&self, nodes: &Nodes) -> String {
        let state = self.state();
        let life = match (state.is_dead, nodes.is_up(self.key), state.has_list) {
            (true, ..) => "dead",
            (_, false, _) => "down",
            (_, true, true) => "up",
            (_, true, false) => "up without --join",
        };
        let stage = match self.record().map(|record| record.stage) {
            None | Some(Stage::Empty) => "empty".to_owned(),
            Some(Stage::Founding(founders) | Stage::Checked { founders, .. }) => {
                format!("one of {} founders", founders.len())
            }
            Some(Stage::Member { cluster, .. }) => format!("in cluster {cluster:032x}"),
        };
        let (name, ip, status) = (&self.name, self.ip(), &state.status);
        let mut text = format!("\n{name} at {ip}: {life}, {stage}; {status:?}");
        for program in Program::ALL {
            let own = self.identity(program).map_or("no group".into(), |it| {
                format!("node {} of group {}", it.node, it.group)
            });
            let view = state.views[program as usize].as_ref();
            let view = view.map_or(String::new(), |(_, members)| format!(", {members:?}"));
            text += &format!("\n  {}: {own}{view}", program.name());
        }
        text.extend(state.error.map(|why| format!("\n  last error: {why}")));
        text
    }
}

impl Fleet {
    /// Makes all machines, and starts none.
    pub(super) fn new(options: Options, supervised: Supervised) -> Fleet {
        let nodes = Nodes::new();
        let later = supervised.later.iter().copied();
        let namings = [Naming::HostName; LISTED].into_iter().chain(later);
        let add = |(n, naming): (usize, Naming)| Machine::new(&nodes, n, format!("db{n}"), naming);
        let machines = Vec::from_iter((1..).zip(namings).map(add));
        let copy = Machine::new(&nodes, machines.len() + 1, "copy".into(), Naming::HostName);
        Fleet {
            nodes,
            options,
            supervised,
            machines,
            copy,
            known: Mutex::default(),
        }
    }

    /// The machines that are not dead for good.
    pub(super) fn living(&self) -> Vec<Arc<Machine>> {
        let living = self.machines.iter().filter(|it| !lock(&it.state).is_dead);
        living.cloned().collect()
    }

    /// The groups and numbers of all servers whose directories exist on living machines.
    pub(super) fn directories(&self) -> BTreeSet<(u64, u64)> {
        self.living().iter().flat_map(|it| it.sites()).collect()
    }

    /// The members in force at each server of a living machine that has any.
    pub(super) fn views(&self) -> Vec<(Site, Members)> {
        let views = self.living().into_iter().flat_map(|it| it.state().views);
        views.flatten().collect()
    }

    pub(super) fn has_served(&self) -> bool {
        lock(&self.known).served.is_some()
    }

    /// A client of the controllers that the supervisors name, once other machines reach those.
    pub(super) fn controllers(&self) -> Option<Client> {
        let states = self.living().into_iter().map(|it| it.state());
        let open = states.filter(|state| state.has_list && state.status.is_open);
        let seeds = BTreeSet::from_iter(open.flat_map(|state| state.status.controllers));
        let seeds = Vec::from_iter(seeds.into_iter().filter(|at| !at.starts_with("127.")));
        (!seeds.is_empty()).then(|| Client::new(seeds, Arc::new(Hello::client)))
    }

    /// Takes a running machine down.
    pub(super) async fn down(&self, machine: &Machine, how: Down) {
        let (nodes, key) = (&self.nodes, machine.key);
        if how == Down::Graceful && timeout(STOP, nodes.stop(key)).await.is_err() {
            let name = &machine.name;
            self.fail(format!("I74: {name} does not stop within {STOP:?}"));
        }
        // The disks fail first, so that nothing the dying servers still do reaches them.
        for program in Program::ALL {
            match how {
                Down::Power | Down::Silent => machine.disk(program).power_fail(),
                Down::Process | Down::Graceful => machine.disk(program).process_kill(),
            }
        }
        match how {
            Down::Power => nodes.kill(key),
            Down::Silent => nodes.vanish(key),
            Down::Process => nodes.crash(key),
            Down::Graceful => {}
        }
    }

    /// Gives a machine that is down an IP address that none has had.
    pub(super) fn change_ip(&self, machine: &Machine) {
        lock(&machine.state).moves += 1;
        let node = self.nodes.sim(machine.key);
        NetSim::current().set_ip(node, machine.ip().into());
        activity::name(node, &machine.name, machine.ip());
        machine.register_name();
    }

    /// Ends the run with a violation, and says how each machine is.
    pub(super) fn fail(&self, violation: String) -> ! {
        let all = String::from_iter(self.machines.iter().map(|it| it.describe(&self.nodes)));
        let seconds = now_us() as f64 / 1e6;
        panic!("{violation}\nThe machines at {seconds:.3} s:{all}")
    }
}
