//! The next decisions, the most urgent first.

mod balance;
mod growth;
mod leaders;
mod repair;
mod size;

use crate::record::{Action, Decision, Reason, Record};
use crate::survey::{CONTROLLERS, DiskId, GroupId, Server, Survey};
use crate::watch::Watch;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most decisions of one plan, and most copies under way in a cluster.
const MOST: usize = 3;
/// A spare is preferred if it has room for twice the data, and for so many bytes of log.
const AMPLE: u64 = 64 << 20;

/// What an operator has chosen.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// For how long a member may be absent.
    pub replace_after: Duration,
    /// The voters of a new group.
    pub replicas: usize,
    /// Spares form a group when the quotas are nearly used up.
    pub grows: bool,
    /// Spares beyond this number form groups.
    pub keeps: Option<usize>,
}

/// What is to be done, and what cannot be yet.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// In the order in which they must be committed.
    pub decisions: Vec<Decision>,
    /// The groups that need something, and what stands against it.
    pub waits: BTreeMap<GroupId, Wait>,
}

/// Why something is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Over a third of all voters are not heard.
    Outage,
    /// Too few voters of the group are heard to change its members.
    NoMajority,
    /// The group has no leader, is not the recorded one, or changes its members already.
    Unsettled,
    /// Enough copies are under way.
    Copies,
    /// The last attempts have failed, or the address was admitted within the hour.
    Resting,
    /// The machine is drained for a while.
    Maintenance,
    /// Clients may know too few of the controllers' addresses.
    Unconfirmed,
    /// Too few spares have been steady for a minute.
    NoSpare,
    /// Their disks are too small, and would lower the quota.
    SmallDisk,
    /// The spares would put two voters on one machine, or more into one zone than before.
    Crowded,
    /// Their disks have too little free space for the data.
    NoRoom,
    /// The group has fewer voters than are wanted, and lacks spares on so many further machines.
    Machines(usize),
}

/// A plan in the making.
struct Planning<'a> {
    survey: &'a Survey,
    watch: &'a Watch,
    settings: Settings,
    /// With the decisions so far.
    record: Record,
    plan: Plan,
    /// The spares that would repair a group if that could begin a copy now.
    promised: Vec<DiskId>,
}

/// Decides. `watch` has observed `survey`.
pub fn plan(survey: &Survey, watch: &Watch, record: &Record, settings: Settings) -> Plan {
    let (record, plan) = (record.clone(), Plan::default());
    let mut planning = Planning {
        survey,
        watch,
        settings,
        record,
        plan,
        promised: Vec::new(),
    };
    planning.end_copies();
    planning.repair();
    if !survey.is_outage() {
        planning.reach_size();
        planning.drain_leaders();
        if !survey.builds_differ {
            let was_growing = planning.is_growing();
            planning.grow();
            if !was_growing && !planning.is_growing() {
                planning.balance();
            }
            planning.prefer_zone();
            planning.spread_leaders();
        }
    }
    planning.plan
}

impl<'a> Planning<'a> {
    /// Without an effect if the plan is full, or concerns the group already: the survey does not
    /// show that yet.
    fn decide(&mut self, group: GroupId, action: Action, reason: Reason) {
        let decisions = &mut self.plan.decisions;
        if decisions.len() < MOST && decisions.iter().all(|other| other.group != group) {
            let (after, at) = (self.record.decisions, self.survey.now);
            let decision = Decision {
                after,
                at,
                group,
                action,
                reason,
            };
            self.record.apply(&decision);
            decisions.push(decision);
        }
    }

    fn is_within(&self, time: Duration, since: Option<Duration>) -> bool {
        since.is_some_and(|since| self.survey.now < since + time)
    }

    /// The spares that a group may get once they are steady.
    fn offered(&self, group: GroupId) -> Vec<&'a Server> {
        let all = self.survey.spares.iter();
        all.filter(|spare| spare.is_controller == (group == CONTROLLERS))
            .map(|spare| &spare.server)
            .filter(|server| {
                !self.record.assigned.contains(&server.disk)
                    && self.record.drain(server, self.survey.now).is_none()
            })
            .collect()
    }

    /// Those that it may get now.
    fn spares(&self, group: GroupId) -> Vec<&'a Server> {
        let mut all = self.offered(group);
        all.retain(|server| self.watch.is_steady(server.disk));
        all.retain(|server| self.survey.has_room(server.disk, 0));
        all
    }

    /// Whether a spare has room to spare for a group's data. One that the data just fit into would
    /// soon be sick itself.
    fn is_ample(&self, group: GroupId, spare: &Server) -> bool {
        let data = self.survey.groups.get(&group).map_or(0, |it| it.data_bytes);
        let bytes = data.saturating_mul(2).saturating_add(AMPLE);
        self.survey.has_room(spare.disk, bytes)
    }

    /// Whether a supervised machine has a member or a newcomer of the other program than a group's.
    /// A machine that keeps both of its spares can stand in for any other.
    fn is_half_used(&self, group: GroupId, machine: &str) -> bool {
        let is_other = |id: GroupId| (id == CONTROLLERS) != (group == CONTROLLERS);
        let has_member = (self.survey.groups.iter()).any(|(id, other)| {
            is_other(*id) && other.voters().any(|one| one.server.machine == machine)
        });
        let has_newcomer =
            (self.record.newcomers()).any(|(id, one)| is_other(id) && one.machine == machine);
        self.record.supervision.is_some() && (has_member || has_newcomer)
    }

    /// The best spare for a group with these voters, from the zone that has the fewest of them.
    /// Large disks are left for who needs them.
    fn best<'s>(
        &self,
        group: GroupId,
        spares: Vec<&'s Server>,
        voters: &[&Server],
    ) -> Option<&'s Server> {
        spares.into_iter().min_by_key(|spare| {
            (
                voters.iter().filter(|one| one.zone == spare.zone).count(),
                !self.is_ample(group, spare),
                is_smaller(spare, voters),
                !self.is_half_used(group, &spare.machine),
                spare.capacity,
                spare.disk,
            )
        })
    }
}

/// The most of these servers in one zone, and on one machine.
fn crowding<'a>(servers: impl Iterator<Item = &'a Server> + Clone) -> [usize; 2] {
    let places: [fn(&Server) -> &str; 2] = [|one| &one.zone, |one| &one.machine];
    places.map(|place| {
        let beside = |one| {
            servers
                .clone()
                .filter(|other| place(other) == place(one))
                .count()
        };
        servers.clone().map(beside).max().unwrap_or(0)
    })
}

/// Whether a server is on another machine than each of these.
fn is_apart(server: &Server, others: &[&Server]) -> bool {
    others.iter().all(|other| other.machine != server.machine)
}

/// The number of machines on which these servers run.
fn machines(servers: &[&Server]) -> usize {
    BTreeSet::from_iter(servers.iter().map(|one| &one.machine)).len()
}

/// Whether a server's disk would lower the quota of a group with these voters. Disks that are sold
/// as equal differ a little.
fn is_smaller(server: &Server, voters: &[&Server]) -> bool {
    let least = voters.iter().map(|one| one.capacity - one.capacity / 64);
    Some(server.capacity) < least.min()
}
