//! What was decided, and what operators have asked for.

use crate::survey::{CONTROLLERS, DiskId, GroupId, NodeId, Server, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// For how long a group, an address or a shard is left alone.
pub(crate) const REST: Duration = Duration::from_secs(3600);
/// Copies that fail in a row, after which a group rests.
const FAILURES: u32 = 2;
/// Most disks that are remembered as assigned. An older one has long been a member, or is no more.
const ASSIGNED: usize = 1024;

/// The replicated state of the planner. Its times are log times. The controllers store it, so the
/// order of its fields is a format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// The machines that an operator drains.
    pub drains: BTreeMap<String, Drain>,
    /// The new groups that an operator has asked for, and that were not begun yet.
    pub wanted_groups: u32,
    /// The highest number that a group has ever had.
    pub last_group: GroupId,
    /// Controllers that have got another address since an operator has confirmed them.
    pub unconfirmed: usize,
    /// Set in a cluster whose machines run supervisors. It is stored behind the other fields, and
    /// only if it is set.
    #[serde(skip)]
    pub supervision: Option<Supervision>,
    /// The zone in which the leaders are kept. It is stored like the supervision.
    #[serde(skip)]
    pub preferred_zone: Option<String>,
    pub(crate) decisions: u64,
    pub(crate) copies: BTreeMap<GroupId, Copy>,
    /// No disk is assigned twice.
    pub(crate) assigned: VecDeque<DiskId>,
    failures: BTreeMap<GroupId, u32>,
    /// When the rest of each group has begun.
    pub(crate) resting: BTreeMap<GroupId, Duration>,
    /// When an empty disk was last admitted at each address.
    pub(crate) readmitted: BTreeMap<String, Duration>,
    /// The group that has not joined yet, and when it has last come further.
    pub(crate) forming: Option<(GroupId, Duration)>,
    pub(crate) discarded: Option<Duration>,
    pub(crate) transferred: Option<Duration>,
    pub(crate) moved: BTreeMap<ShardId, Duration>,
}

/// What a cluster has whose machines run supervisors. The order of fields is a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervision {
    /// The number of voters to which every group grows.
    pub voters: u32,
    growths: BTreeMap<GroupId, Growth>,
}

/// Servers that get their votes in one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// The number of voters that their group has then.
    pub voters: u32,
    /// Which ones. There are too few while one that has failed has no successor.
    pub servers: Vec<Server>,
}

/// What is to become of the servers of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Drain {
    /// They are replaced.
    ForGood,
    /// Until then they do not lead, and are not replaced.
    Until(Duration),
}

/// A server on its way to a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// Which one.
    pub server: Server,
    /// The voter whose place it takes. `None`: the group grows.
    pub replaces: Option<NodeId>,
}

/// An entry for the log of the controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The number of decisions that its author has seen.
    pub after: u64,
    /// When it was made.
    pub at: Duration,
    /// The group that it concerns.
    pub group: GroupId,
    /// What is done.
    pub action: Action,
    /// Why.
    pub reason: Reason,
}

/// What is done to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A server becomes a learner, and then a voter.
    Begin(Copy),
    /// The group's copy or growth has succeeded.
    Finish,
    /// The group's copy is given up. [`requests`](crate::requests) removes the learner.
    Abandon,
    /// These servers become learners, beside those that its growth has already.
    Grow(Growth),
    /// This server of its growth is given up. [`requests`](crate::requests) removes the learner.
    Release(Server),
    /// This spare becomes its first member.
    Found(Server),
    /// It is complete, and joins.
    Join,
    /// It is given up before it has joined. Its number is not used again.
    Discard,
    /// Its leader hands over to this member.
    Transfer(NodeId),
    /// It gets these shards, without a pin.
    Place(Vec<ShardId>),
}

/// Why something is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A server was not heard for too long.
    Gone,
    /// A member has lost its directory.
    Emptied,
    /// Its machine is drained.
    Drained,
    /// An operator has asked for a group.
    Asked,
    /// The quotas are nearly used up.
    Full,
    /// There are more spares than are to be kept.
    Surplus,
    /// It is the next step of what was begun.
    Next,
    /// What was begun does not come further.
    Stuck,
    /// Machines or groups carry unequal shares.
    Uneven,
    /// A member's disk has been full, hanging or slow for too long.
    Sick,
    /// The group has fewer voters than are wanted.
    TooFew,
    /// The leader is outside of the preferred zone.
    Preferred,
}

impl Record {
    /// Takes in a committed decision. False: another one has come between, and it has no effect.
    pub fn apply(&mut self, decision: &Decision) -> bool {
        let Decision {
            after,
            at,
            group,
            ref action,
            reason,
        } = *decision;
        if after != self.decisions {
            return false;
        }
        self.decisions += 1;
        match action {
            Action::Begin(copy) => {
                self.assign(copy.server.disk);
                if reason == Reason::Emptied {
                    self.readmitted.retain(|_, since| at < *since + REST);
                    self.readmitted.insert(copy.server.address.clone(), at);
                } else if group == CONTROLLERS && self.supervision.is_none() {
                    // Also one that is abandoned: it may get its vote before it is removed.
                    self.unconfirmed += 1;
                }
                self.copies.insert(group, copy.clone());
            }
            Action::Finish => {
                self.copies.remove(&group);
                if let Some(supervision) = &mut self.supervision {
                    supervision.growths.remove(&group);
                }
                self.failures.remove(&group);
                if self.is_forming(group) {
                    self.forming = Some((group, at));
                }
            }
            Action::Abandon => {
                self.copies.remove(&group);
                self.count_failure(group, at);
            }
            Action::Grow(more) => {
                for server in &more.servers {
                    self.assign(server.disk);
                }
                if let Some(supervision) = &mut self.supervision {
                    let growth = supervision.growths.entry(group).or_default();
                    growth.voters = more.voters;
                    growth.servers.extend_from_slice(&more.servers);
                }
            }
            Action::Release(server) => {
                if let Some(supervision) = &mut self.supervision {
                    supervision.growths.retain(|_, growth| {
                        growth.servers.retain(|one| one.disk != server.disk);
                        !growth.servers.is_empty()
                    });
                }
                // A server that is lost says nothing about the next one, and the group has too few
                // copies to rest for that.
                if matches!(reason, Reason::Stuck | Reason::Sick) {
                    self.count_failure(group, at);
                }
            }
            Action::Found(server) => {
                self.assign(server.disk);
                self.wanted_groups = self.wanted_groups.saturating_sub(1);
                (self.last_group, self.forming) = (group, Some((group, at)));
            }
            Action::Join => self.forming = None,
            Action::Discard => {
                self.copies.remove(&group);
                self.failures.remove(&group);
                self.resting.remove(&group);
                (self.forming, self.discarded) = (None, Some(at));
            }
            Action::Transfer(_) => self.transferred = Some(at),
            Action::Place(shards) => {
                self.moved.retain(|_, since| at < *since + REST);
                self.moved.extend(shards.iter().map(|shard| (*shard, at)));
            }
        }
        true
    }

    fn count_failure(&mut self, group: GroupId, at: Duration) {
        let failures = self.failures.remove(&group).unwrap_or(0) + 1;
        if failures < FAILURES {
            self.failures.insert(group, failures);
        } else {
            self.resting.insert(group, at);
        }
    }

    fn assign(&mut self, disk: DiskId) {
        if self.assigned.len() == ASSIGNED {
            self.assigned.pop_front();
        }
        self.assigned.push_back(disk);
    }

    /// Makes every group grow to this number of voters. Supervisors tell their servers where the
    /// controllers are, so no operator has to confirm those.
    pub fn supervise(&mut self, voters: u32) {
        self.supervision.get_or_insert_default().voters = voters;
        self.unconfirmed = 0;
    }

    /// The number of voters to which every group grows.
    pub fn wanted_voters(&self) -> Option<u32> {
        self.supervision.as_ref().map(|it| it.voters)
    }

    /// Lets the groups whose copies have failed try again.
    pub fn end_rests(&mut self) {
        self.failures.clear();
        self.resting.clear();
    }

    /// Whether a disk has been given to a group.
    pub fn is_assigned(&self, disk: DiskId) -> bool {
        self.assigned.contains(&disk)
    }

    /// The new group that has not joined yet.
    pub fn forming(&self) -> Option<GroupId> {
        self.forming.map(|(group, _)| group)
    }

    /// The copies under way.
    pub fn copies(&self) -> &BTreeMap<GroupId, Copy> {
        &self.copies
    }

    /// The growth of a group, if one is under way.
    pub fn growth(&self, group: GroupId) -> Option<&Growth> {
        self.supervision.as_ref()?.growths.get(&group)
    }

    pub(crate) fn growths(&self) -> impl Iterator<Item = (&GroupId, &Growth)> {
        self.supervision.iter().flat_map(|it| &it.growths)
    }

    /// The servers of all copies and growths, each with its group.
    pub fn newcomers(&self) -> impl Iterator<Item = (GroupId, &Server)> {
        let copies = self.copies.iter().map(|(id, copy)| (*id, &copy.server));
        let growths = self.growths();
        copies.chain(growths.flat_map(|(id, it)| it.servers.iter().map(move |one| (*id, one))))
    }

    /// The servers that are on their way to a vote in one group.
    pub fn newcomers_of(&self, group: GroupId) -> impl Iterator<Item = &Server> {
        let all = self.newcomers();
        all.filter_map(move |(id, server)| (id == group).then_some(server))
    }

    /// Whether a copy or a growth of a group is under way.
    pub(crate) fn is_copying(&self, group: GroupId) -> bool {
        self.newcomers_of(group).next().is_some()
    }

    pub(crate) fn is_forming(&self, group: GroupId) -> bool {
        self.forming.is_some_and(|(forming, _)| forming == group)
    }

    /// Whether a server is in the zone in which the leaders are kept.
    pub fn prefers(&self, server: &Server) -> bool {
        self.preferred_zone.as_ref() == Some(&server.zone)
    }

    /// The drain of a server's machine, unless it is over.
    pub(crate) fn drain(&self, server: &Server, now: Duration) -> Option<Drain> {
        let drain = self.drains.get(&server.machine).copied();
        drain.filter(|drain| !matches!(drain, Drain::Until(end) if *end <= now))
    }
}
