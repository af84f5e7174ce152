//! The rules by which a machine founds or joins a cluster. Pure: `tests/founding.rs` searches them
//! exhaustively.
//!
//! ```text
//!          all listed machines      all founders' servers have      two founders have checked,
//!              are empty            met, or a founder is lost       and one has found all
//!   Empty ───────────────▶ Founding ───────────────────▶ Checked ───────────────────▶ Member
//!    │ ▲                      │                             │                           ▲
//!    │ └── a founder is lost, ┴─ and no other can become a member                       │
//!    └──────────────────────────── a listed machine is a member ────────────────────────┘
//! ```
//!
//! A cluster serves clients only after all its founders are members ([`may_open`]). So a machine
//! that is no member yet has no client's write, and may begin anew.

use crate::address::{Address, listed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The machines that found a cluster together, and the voters of each of its groups.
pub const FOUNDERS: usize = 3;

/// A random number that identifies the data directory of a machine.
pub type MachineId = u128;
/// The id that a cluster's controllers draw when they first have a leader.
pub type ClusterId = u128;

/// A machine whose servers are initial members of the controllers and of group 1.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Founder {
    /// Its address at the time of the founding.
    pub address: Address,
    /// Its data directory.
    pub machine: MachineId,
}

/// What a machine has decided. The order of variants and fields is a format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// It has decided nothing, and runs no server.
    Empty,
    /// It founds a cluster with these machines, of which it is one.
    Founding(Vec<Founder>),
    /// It belongs to a cluster, for good.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// The founders of the cluster, if this machine is one of them.
        founders: Vec<Founder>,
        /// The cluster has, or has had, another machine.
        has_peers: bool,
    },
    /// Its servers have met those of the other founders, and it has heard how far those have come.
    /// Any answer may be out of date, so the founders compare their results before one acts.
    Checked {
        /// The cluster that its controller knows.
        cluster: ClusterId,
        /// The founders, as in [`Stage::Founding`].
        founders: Vec<Founder>,
        /// All founders' servers had met. Otherwise a founder had lost its directory.
        is_complete: bool,
    },
}

/// What a machine says of itself. The order of fields is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// Its data directory. An empty machine draws a new id at each start.
    pub machine: MachineId,
    /// A random number of this start, by which a machine recognizes its own answer.
    pub start: u64,
    /// The machines that its `--join` names.
    pub list: Vec<Address>,
    /// What it has decided.
    pub stage: Stage,
    /// While it founds: the cluster that its controller knows, once both of its servers have met
    /// all other initial members.
    pub bootstrapped: Option<ClusterId>,
}

/// The answers of one round of questions, by the address at which each was asked.
pub type Heard = BTreeMap<Address, Answer>;

/// What a machine does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is a member, and stays as it is.
    Stay,
    /// It asks again.
    Wait(Obstacle),
    /// It syncs this stage, and then acts on it.
    Enter(Stage),
    /// It sets the directories of its servers aside, and becomes an empty machine with a new id.
    Abandon,
    /// It stops its servers, and ends.
    Exit(Obstacle),
}

/// Why a machine waits or ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// These machines have not answered.
    Silent(Vec<Address>),
    /// No machine is a member, and the list is too short to found a cluster.
    ShortList,
    /// No machine is a member, and this one is not among the first of its list.
    NoFounder,
    /// Two entries of the list lead to one machine.
    SameMachine(Address, Address),
    /// This machine has another list.
    OtherList(Address, Vec<Address>),
    /// This machine founds a cluster with other founders.
    OtherFounding(Address),
    /// The servers of these founders have not met all others yet.
    Bootstrapping(Vec<Address>),
    /// These machines are members of different clusters.
    TwoClusters([(Address, ClusterId); 2]),
    /// These machines have another cluster than the deciding one.
    OtherCluster(Vec<Address>),
    /// The deciding machine has had peers, and has no list.
    NeedsList,
}

impl Stage {
    /// The cluster of a member.
    pub fn cluster(&self) -> Option<ClusterId> {
        match self {
            Stage::Member { cluster, .. } => Some(*cluster),
            Stage::Empty | Stage::Founding(_) | Stage::Checked { .. } => None,
        }
    }

    /// The founders of the machine's cluster, if it is one of them.
    pub fn founders(&self) -> &[Founder] {
        match self {
            Stage::Empty => &[],
            Stage::Founding(founders)
            | Stage::Checked { founders, .. }
            | Stage::Member { founders, .. } => founders,
        }
    }
}

impl Answer {
    /// The cluster of a founder that is no member yet, once its servers have met all others.
    fn founded(&self) -> Option<ClusterId> {
        match self.stage {
            Stage::Founding(_) => self.bootstrapped,
            Stage::Checked { cluster, .. } => Some(cluster),
            Stage::Empty | Stage::Member { .. } => None,
        }
    }

    /// Whether the machine has begun to found or has joined, other than with these founders.
    fn is_elsewhere(&self, founders: &[Founder]) -> bool {
        self.stage != Stage::Empty
            && (self.stage.cluster().is_some() || self.stage.founders() != founders)
    }
}

/// Decides from a machine's own answer, and from those of its list and of its founders.
pub fn decide(own: &Answer, heard: &Heard) -> Decision {
    match &own.stage {
        Stage::Empty => as_empty(own, heard),
        Stage::Founding(founders) | Stage::Checked { founders, .. } => {
            match founders.len() > 1 && own.list.is_empty() {
                true => Decision::Exit(Obstacle::NeedsList),
                false => as_founder(own, founders, heard),
            }
        }
        Stage::Member {
            has_peers: true, ..
        } if own.list.is_empty() => Decision::Exit(Obstacle::NeedsList),
        Stage::Member {
            has_peers: true, ..
        } => Decision::Stay,
        Stage::Member { cluster, .. } => as_sole_member(own, *cluster, heard),
    }
}

/// Whether a machine may let group 1 join, after which the cluster serves clients.
pub fn may_open(own: &Answer, heard: &Heard) -> bool {
    let cluster = own.stage.cluster();
    let is_member = |founder: &Founder| {
        let answer = heard.get(&founder.address);
        founder.machine == own.machine || answer.is_some_and(|it| it.stage.cluster() == cluster)
    };
    let founders = own.stage.founders();
    cluster.is_some() && !founders.is_empty() && founders.iter().all(is_member)
}

/// The answers of the other machines in the list.
pub(crate) fn others<'a>(
    own: &'a Answer,
    heard: &'a Heard,
) -> impl Iterator<Item = (&'a Address, &'a Answer)> {
    let answers = own.list.iter().filter_map(|at| heard.get_key_value(at));
    answers.filter(|(_, answer)| answer.start != own.start)
}

fn as_empty(own: &Answer, heard: &Heard) -> Decision {
    if own.list.is_empty() {
        let (address, machine) = (Address::new("127.0.0.1", 0), own.machine);
        return Decision::Enter(Stage::Founding(vec![Founder { address, machine }]));
    }
    let members = others(own, heard);
    let mut members = members.filter_map(|(at, it)| Some((at.clone(), it.stage.cluster()?)));
    let Some(first) = members.next() else {
        return founders(own, heard).map_or_else(Decision::Wait, |founders| {
            Decision::Enter(Stage::Founding(founders))
        });
    };
    match members.find(|(_, cluster)| *cluster != first.1) {
        Some(second) => Decision::Wait(Obstacle::TwoClusters([first, second])),
        None => Decision::Enter(Stage::Member {
            cluster: first.1,
            founders: Vec::new(),
            has_peers: true,
        }),
    }
}

/// The founders with which an empty machine may found, when no machine has answered as a member.
fn founders(own: &Answer, heard: &Heard) -> Result<Vec<Founder>, Obstacle> {
    // Neither a timeout nor a majority will do: the silent machine may have the last copy.
    let silent = own.list.iter().filter(|at| !heard.contains_key(at));
    let silent = Vec::from_iter(silent.cloned());
    if !silent.is_empty() {
        return Err(Obstacle::Silent(silent));
    }
    if own.list.len() < FOUNDERS {
        return Err(Obstacle::ShortList);
    }
    let founder = |address: &Address| Founder {
        address: address.clone(),
        machine: heard[address].machine,
    };
    let founders = Vec::from_iter(own.list[..FOUNDERS].iter().map(founder));
    let mut seen = BTreeMap::new();
    for address in &own.list {
        let answer = &heard[address];
        if let Some(first) = seen.insert(answer.machine, address) {
            return Err(Obstacle::SameMachine(first.clone(), address.clone()));
        }
        if answer.list != own.list {
            return Err(Obstacle::OtherList(address.clone(), answer.list.clone()));
        }
        if answer.is_elsewhere(&founders) {
            return Err(Obstacle::OtherFounding(address.clone()));
        }
    }
    let is_founder = founders.iter().any(|it| it.machine == own.machine);
    is_founder.then_some(founders).ok_or(Obstacle::NoFounder)
}

fn as_founder(own: &Answer, founders: &[Founder], heard: &Heard) -> Decision {
    // The other founders are silent, or still found with this machine, or are lost.
    let (mut silent, mut present, mut has_lost) = (Vec::new(), Vec::new(), false);
    for Founder { address, machine } in founders.iter().filter(|it| it.machine != own.machine) {
        match heard.get(address) {
            None => silent.push(address.clone()),
            Some(it) if it.machine != *machine || it.is_elsewhere(founders) => has_lost = true,
            Some(answer) => present.push((address, answer)),
        }
    }
    let wait_for = |is_late: &dyn Fn(&Answer) -> bool| {
        let late = present.iter().filter(|(_, answer)| is_late(answer));
        let late = Vec::from_iter(late.map(|(address, _)| (*address).clone()));
        match silent.is_empty() {
            true => (!late.is_empty()).then_some(Decision::Wait(Obstacle::Bootstrapping(late))),
            false => Some(Decision::Wait(Obstacle::Silent(silent.clone()))),
        }
    };
    let Some(cluster) = own.founded() else {
        // No founder has found all complete, because this one has never said that it is.
        let unmet = founders.iter().map(|founder| founder.address.clone());
        return wait_for(&|_| false).unwrap_or(match has_lost {
            true => Decision::Abandon,
            false => Decision::Wait(Obstacle::Bootstrapping(unmet.collect())),
        });
    };
    let result = |answer: &Answer| match answer.stage {
        Stage::Checked { is_complete, .. } => Some(is_complete),
        _ => None,
    };
    // Two founders that have checked are a majority, and neither abandons while the other is there.
    let mut results = present.iter().filter_map(|(_, answer)| result(answer));
    let is_agreed = result(own).is_some_and(|own| results.any(|theirs| own || theirs));
    let has_member = heard.values().any(|it| it.stage.cluster() == Some(cluster));
    if founders.len() == 1 || is_agreed || has_member {
        return Decision::Enter(Stage::Member {
            cluster,
            founders: founders.to_vec(),
            has_peers: founders.len() > 1,
        });
    }
    if result(own).is_some() {
        // A founder that has not checked yet may still find all complete, by earlier answers.
        return wait_for(&|answer| result(answer).is_none()).unwrap_or(Decision::Abandon);
    }
    let checked = Stage::Checked {
        cluster,
        founders: founders.to_vec(),
        is_complete: !has_lost,
    };
    wait_for(&|answer| !has_lost && answer.founded() != Some(cluster))
        .unwrap_or(Decision::Enter(checked))
}

fn as_sole_member(own: &Answer, cluster: ClusterId, heard: &Heard) -> Decision {
    let decided = others(own, heard).filter(|(_, answer)| answer.stage != Stage::Empty);
    let (peers, strangers): (Vec<_>, Vec<_>) = decided
        .map(|(address, _)| address.clone())
        .partition(|address| heard[address].stage.cluster() == Some(cluster));
    match (&peers[..], &strangers[..]) {
        (_, [_, ..]) => Decision::Exit(Obstacle::OtherCluster(strangers)),
        ([], []) => Decision::Stay,
        (_, []) => Decision::Enter(Stage::Member {
            cluster,
            founders: own.stage.founders().to_vec(),
            has_peers: true,
        }),
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Silent(machines) => write!(
                f,
                "{} must answer: a cluster is founded only when all machines in --join run, \
                 because a silent one may have the data of an earlier cluster",
                listed(machines)
            ),
            Obstacle::ShortList => write!(
                f,
                "no machine in --join has a cluster, and it takes {FOUNDERS} machines to found \
                 one: name at least {FOUNDERS}"
            ),
            Obstacle::NoFounder => write!(
                f,
                "no machine in --join has a cluster yet: the first {FOUNDERS} of them found it, \
                 and this machine is none of those"
            ),
            Obstacle::SameMachine(one, other) => write!(
                f,
                "{one} and {other} are the same machine: expected each machine once in --join"
            ),
            Obstacle::OtherList(machine, list) => write!(
                f,
                "{machine} has --join {}: to found a cluster, all machines need the same list, in \
                 the same order",
                listed(list)
            ),
            Obstacle::OtherFounding(machine) => {
                write!(
                    f,
                    "{machine} has begun to found a cluster without this machine"
                )
            }
            Obstacle::Bootstrapping(machines) => write!(
                f,
                "the servers of {} have yet to meet those of all other founders, at the ports of \
                 --peer-port and 11 above",
                listed(machines)
            ),
            Obstacle::TwoClusters([(one, first), (other, second)]) => write!(
                f,
                "{one} belongs to cluster {first:032x}, and {other} to cluster {second:032x}. \
                 Clusters never merge: stop all machines of the one whose data you do not need, \
                 and empty their data directories"
            ),
            Obstacle::OtherCluster(machines) => write!(
                f,
                "this machine has a cluster with its own data, there is another on {}, and \
                 clusters never merge. Decide whose data you need. Stop all machines of the other \
                 cluster, and empty all their data directories before you start any of them again",
                listed(machines)
            ),
            Obstacle::NeedsList => f.write_str(
                "this directory belongs to a cluster of several machines, so it starts only with \
                 --join. Put --join into whatever starts it: without that, an emptied machine \
                 would found a second cluster",
            ),
        }
    }
}
