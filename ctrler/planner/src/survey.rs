//! The cluster as one round of questions has found it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of a group.
pub type GroupId = u64;
/// The number of a member in its group.
pub type NodeId = u64;
/// The identity of a data directory.
pub type DiskId = u128;
/// The number of a shard.
pub type ShardId = u32;

/// The group of the controllers.
pub const CONTROLLERS: GroupId = 0;

/// The answers of one round.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The log time of the controllers.
    pub now: Duration,
    /// The controllers, and the groups that have joined or are being formed.
    pub groups: BTreeMap<GroupId, Group>,
    /// The servers that answer, and are no members.
    pub spares: Vec<Spare>,
    /// The shards that have an owner.
    pub shards: BTreeMap<ShardId, Shard>,
    /// An upgrade is under way.
    pub builds_differ: bool,
    /// The members whose disk is full, hangs or is slow, each with that in words.
    pub sick: BTreeMap<DiskId, &'static str>,
    /// The free bytes that data may take on each server that tells them.
    pub rooms: BTreeMap<DiskId, u64>,
    /// The followers in the preferred zone that would refuse to lead, because their disk is short.
    pub short: BTreeSet<DiskId>,
    /// For each member that lacks committed entries, numbers that change while it advances.
    pub copied: BTreeMap<DiskId, (u64, u64)>,
}

/// What a server has registered. It stays known when the server is dead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Its data directory.
    pub disk: DiskId,
    /// Where it is reached.
    pub address: String,
    /// Servers of one zone may fail together.
    pub zone: String,
    /// So may those of one machine.
    pub machine: String,
    /// Bytes of its disk.
    pub capacity: u64,
}

/// A server that waits to become a member.
#[derive(Clone, Debug)]
pub struct Spare {
    /// Which one.
    pub server: Server,
    /// It runs the program of the controllers.
    pub is_controller: bool,
}

/// A replica group, or the controllers.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// By its leader's account, or else the last one known.
    pub members: Vec<Member>,
    /// Differs for each of its memberships: an era, and an index of the log.
    pub membership: (u64, u64),
    /// The member that has answered as its leader.
    pub leader: Option<NodeId>,
    /// Its bootstrap id is the recorded one. Otherwise emptied servers have formed another group.
    pub is_genuine: bool,
    /// A change of its members is not committed, or the controllers lack its new addresses.
    pub is_changing: bool,
    /// Its leader sends a snapshot, or holds for a backup.
    pub is_busy: bool,
    /// It is in the newest configuration, and has finished its moves.
    pub is_settled: bool,
    /// The controllers have a record of it.
    pub has_joined: bool,
    /// Bytes that it may store. 0: it takes no shards, since it has not joined or is leaving.
    pub quota: u64,
    /// Bytes that a copy of its data takes.
    pub data_bytes: u64,
}

/// A member of a group.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its number.
    pub node: NodeId,
    /// Its server.
    pub server: Server,
    /// Whether it votes.
    pub role: Role,
    /// Whether it is heard.
    pub contact: Contact,
}

/// What a member is to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It votes.
    Voter,
    /// It gets a vote when it has caught up.
    Joining,
    /// It stays without one.
    Learner,
}

/// What is heard of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contact {
    /// Its leader hears it, it has the log, and it is not sick.
    InStep,
    /// Its leader or the surveyor hears it.
    Heard,
    /// Neither does.
    Lost,
    /// Neither does, and this server with an empty disk answers at its address.
    Emptied(Server),
}

/// A shard.
#[derive(Clone, Copy, Debug)]
pub struct Shard {
    /// Its group in the newest configuration.
    pub owner: GroupId,
    /// An operator has put it there.
    pub is_pinned: bool,
    /// Its size.
    pub bytes: u64,
    /// Its requests of the last five minutes, at all members and at its former owner.
    pub requests: u64,
}

impl Member {
    pub(crate) fn is_heard(&self) -> bool {
        matches!(self.contact, Contact::InStep | Contact::Heard)
    }
}

impl Group {
    /// Its members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|one| one.role == Role::Voter)
    }

    pub(crate) fn with_disk(&self, disk: DiskId) -> Option<&Member> {
        self.members.iter().find(|one| one.server.disk == disk)
    }

    pub(crate) fn leading(&self) -> Option<&Member> {
        self.voters().find(|one| Some(one.node) == self.leader)
    }

    /// Whether it can admit a learner.
    pub(crate) fn can_admit(&self) -> bool {
        self.leader.is_some() && self.is_genuine && !self.is_changing
    }

    /// Whether it can begin a change of its members.
    pub(crate) fn is_at_rest(&self) -> bool {
        let is_joining = |one: &Member| one.role == Role::Joining;
        self.can_admit() && !self.members.iter().any(is_joining)
    }

    /// How many more of its voters may fail.
    pub(crate) fn margin(&self) -> isize {
        let heard = self.voters().filter(|one| one.is_heard()).count();
        heard as isize - (self.voters().count() / 2 + 1) as isize
    }
}

impl Survey {
    /// Whether a server has room for a copy of so many bytes, as far as that is known.
    pub fn has_room(&self, disk: DiskId, bytes: u64) -> bool {
        self.rooms.get(&disk).is_none_or(|room| *room > bytes)
    }

    /// Whether the server with this disk answers, and is no member.
    pub(crate) fn has_spare(&self, disk: DiskId) -> bool {
        self.spares.iter().any(|spare| spare.server.disk == disk)
    }

    /// Whether a voter is sick beside a majority that is well. What ails most of a group would ail
    /// a new member too.
    pub(crate) fn is_odd_one_out(&self, group: &Group, member: &Member) -> bool {
        let is_sick = |one: &Member| self.sick.contains_key(&one.server.disk);
        let well = group.voters().filter(|one| one.is_heard() && !is_sick(one));
        member.role == Role::Voter && is_sick(member) && 2 * well.count() > group.voters().count()
    }

    /// Whether over a third of the voters are not heard. The network has failed then, not they.
    pub(crate) fn is_outage(&self) -> bool {
        let voters = || self.groups.values().flat_map(Group::voters);
        3 * voters().filter(|one| !one.is_heard()).count() > voters().count()
    }
}
