//! Makes the planner's survey of what the servers have said. Pure.

use super::state::State;
use crate::change::Records;
use crate::report::{Ailment, Rate, Sight};
use ctrler_client::config::{Config, GroupId, ShardId};
use ctrler_planner::{CONTROLLERS, Contact, Group, Member, Role, Server, Shard, Spare, Survey};
use raft_api::MemberKind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A leader hears a member that has answered within so many milliseconds.
const HEARD_MS: u64 = 2000;
/// One that lacks more entries is not in step.
const BEHIND: u64 = 10_000;
/// The quota of a group whose disks have no limit. That of all groups still fits a number.
const UNLIMITED: u64 = 1 << 50;
/// The time over which the load of a shard counts.
const WINDOW: Duration = Duration::from_secs(300);

/// One round of questions.
pub(super) struct Round {
    pub(super) config: Config,
    pub(super) records: Records,
    /// The answers, by the address at which each was asked.
    pub(super) sights: BTreeMap<String, Sight>,
}

/// The requests per minute of each shard, averaged over the surveys of one leader. They stay with
/// the shard when it moves.
#[derive(Default)]
pub(super) struct Loads {
    means: BTreeMap<ShardId, f64>,
    watched: Duration,
}

impl Loads {
    /// Takes in a round that has come `elapsed` after the last one.
    pub(super) fn observe(&mut self, round: &Round, elapsed: Duration) {
        self.watched = (self.watched + elapsed).min(WINDOW / 2);
        let weight = elapsed.div_duration_f64(self.watched).min(1.0);
        let mut rates = BTreeMap::<ShardId, Rate>::new();
        for sight in round.sights.values() {
            for (shard, rate) in sight.store.iter().flat_map(|store| &store.rates) {
                (rates.entry(*shard).or_default()).add(*rate, sight.leads.is_some());
            }
        }
        for shard in 0..round.config.shards.len() as ShardId {
            let mean = self.means.entry(shard).or_default();
            *mean += weight * (rates.get(&shard).map_or(0, |rate| rate.all()) as f64 - *mean);
        }
    }
}

/// A server that was gone before anybody asked where it runs.
fn unknown(disk: u128, address: &str) -> Server {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Server {
        disk,
        address: address.to_owned(),
        zone: String::new(),
        machine: host.to_owned(),
        capacity: u64::MAX,
    }
}

impl Round {
    /// The controllers, the groups that may not be shut down, and the one that is being formed.
    pub(super) fn groups(&self, state: &State) -> BTreeSet<GroupId> {
        let joined = self.records.iter().filter(|(_, record)| !record.has_left());
        let others = state.record.forming().into_iter().chain([CONTROLLERS]);
        joined.map(|(id, _)| *id).chain(others).collect()
    }

    /// Where the members of a group were last known to be.
    pub(super) fn addresses(&self, state: &State, id: GroupId) -> BTreeSet<String> {
        let registered = state.servers.get(&id).into_iter().flatten();
        let newcomers = state.record.newcomers_of(id);
        let recorded = self
            .records
            .get(&id)
            .into_iter()
            .flat_map(|of| &of.group.servers);
        let known = registered.chain(newcomers).map(|server| &server.address);
        known.chain(recorded).cloned().collect()
    }

    /// The leader of a group, and where it was asked. Emptied servers may have formed another group
    /// with its number.
    pub(super) fn leader(&self, id: GroupId) -> Option<(&String, &Sight)> {
        let recorded = self.records.get(&id).map(|record| record.group.uid);
        let leaders = self.sights.iter().filter(|(_, sight)| {
            let uid = sight.store.as_ref().and_then(|store| store.uid);
            let is_genuine = id == CONTROLLERS || uid.is_some() && recorded.or(uid) == uid;
            sight.group == Some(id) && sight.leads.is_some() && is_genuine
        });
        leaders.max_by_key(|(_, sight)| sight.leads.as_ref().map(|(term, _)| *term))
    }

    pub(super) fn survey(&self, state: &State, loads: &Loads, now: Duration) -> Survey {
        let ids = self.groups(state).into_iter();
        let groups = BTreeMap::from_iter(ids.map(|id| (id, self.group(state, id))));
        let members = groups.values().flat_map(|group| &group.members);
        let taken = BTreeSet::from_iter(members.map(|member| &member.server.address));
        let spares = self.sights.iter().filter(|(address, sight)| {
            // One that has its group may wait for a long time until that can admit it.
            let mut newcomers = state.record.newcomers();
            let waits =
                sight.group.is_none() || newcomers.any(|(_, new)| new.disk == sight.server.disk);
            waits && sight.server.address == **address && !taken.contains(address)
        });
        let spares = spares.map(|(_, sight)| Spare {
            server: sight.server.clone(),
            is_controller: sight.is_controller,
        });
        let store = |id: &GroupId| Some((*id, self.leader(*id)?.1.store.as_ref()?));
        let stores = BTreeMap::from_iter(groups.keys().filter_map(store));
        let shards = (0..).zip(&self.config.shards).filter_map(|(id, owner)| {
            let bytes = stores
                .get(&(*owner)?)
                .and_then(|store| store.bytes.get(&id));
            let mean = loads.means.get(&id).copied().unwrap_or(0.0);
            let shard = Shard {
                owner: (*owner)?,
                is_pinned: self.config.pins.contains(&id),
                bytes: bytes.copied().unwrap_or(0),
                requests: (mean * WINDOW.as_secs_f64() / 60.0) as u64,
            };
            Some((id, shard))
        });
        let members = self.sights.values().filter(|sight| !sight.is_empty);
        let room = |sight: &Sight| Some((sight.server.disk, sight.health.as_ref()?.room));
        let mut survey = Survey {
            now,
            spares: spares.collect(),
            shards: shards.collect(),
            builds_differ: BTreeSet::from_iter(members.map(|sight| &sight.build)).len() > 1,
            groups,
            rooms: self.sights.values().filter_map(room).collect(),
            ..Survey::default()
        };
        self.add_health(&mut survey);
        survey
    }

    /// Adds who is sick, by its own word or its leader's, and how far those are that lag.
    fn add_health(&self, survey: &mut Survey) {
        for (id, group) in &mut survey.groups {
            let led = self
                .leader(*id)
                .and_then(|(_, sight)| sight.health.as_ref());
            group.data_bytes = led.map_or(0, |health| health.data_bytes);
            for member in &mut group.members {
                let (disk, there) = (member.server.disk, self.sights.get(&member.server.address));
                let own = there.filter(|sight| sight.server.disk == disk);
                let own = own.and_then(|sight| sight.health.as_ref()?.ailment);
                let ailment = own.or_else(|| led?.others.get(&member.node).copied());
                survey.sick.extend(ailment.map(|it| (disk, it.predicate())));
                if ailment.is_some() && member.contact == Contact::InStep {
                    member.contact = Contact::Heard;
                }
                // A snapshot that does not fit begins again and again.
                let copied = led.and_then(|health| health.copied.get(&member.node));
                survey.copied.extend(copied.map(|copied| match ailment {
                    Some(Ailment::Full) => (disk, (copied.0, 0)),
                    _ => (disk, *copied),
                }));
            }
        }
    }

    fn group(&self, state: &State, id: GroupId) -> Group {
        let (record, leader) = (self.records.get(&id), self.leader(id));
        let led = leader.and_then(|(_, sight)| Some((sight, &sight.leads.as_ref()?.1)));
        let Some((sight, known)) = led else {
            return Group {
                members: self.last_known(state, id),
                has_joined: record.is_some(),
                ..Group::default()
            };
        };
        let members = known.members.iter();
        let members = members.map(|one| self.member(state, id, one, one.node == known.node));
        let mut group = Group {
            members: members.collect(),
            membership: (sight.era, known.index),
            leader: Some(known.node),
            is_genuine: true,
            is_busy: sight.is_busy,
            has_joined: record.is_some(),
            ..Group::default()
        };
        let voters = BTreeSet::from_iter(group.voters().map(|one| &one.server.address));
        group.is_changing = !known.committed
            || known
                .members
                .iter()
                .any(|one| one.kind == MemberKind::Leaving)
            || record.is_some_and(|of| BTreeSet::from_iter(&of.group.servers) != voters);
        if let (Some(record), Some(store)) = (record, &sight.store) {
            group.is_settled = record.settled.min(store.config) == self.config.num;
            let unlimited = (sight.server.capacity == u64::MAX).then_some(UNLIMITED);
            let quota = store.quota.or(unlimited).filter(|_| record.left.is_none());
            group.quota = quota.unwrap_or(0).min(UNLIMITED);
        }
        group
    }

    fn member(&self, state: &State, id: GroupId, of: &raft_api::Member, leads: bool) -> Member {
        let address = of.address.as_deref().unwrap_or_default();
        let there = self.sights.get(address);
        let own = there.filter(|sight| sight.server.disk == of.disk);
        let registered = state.servers.get(&id).into_iter().flatten();
        let mut known = registered.chain(state.record.newcomers_of(id));
        let known = known.find(|server| server.disk == of.disk);
        let mut server = (own.map(|sight| &sight.server).or(known).cloned())
            .unwrap_or_else(|| unknown(of.disk, address));
        server.address = address.to_owned();
        // The size of some file systems varies with what they hold.
        let is_near = |old: &u64| old.abs_diff(server.capacity) <= old / 64;
        let capacity = known.map(|known| known.capacity).filter(is_near);
        server.capacity = capacity.unwrap_or(server.capacity);

        let is_heard = leads || of.silent_ms.is_some_and(|ms| ms < HEARD_MS);
        let is_sound = own.is_none_or(|sight| sight.is_sound) && of.behind <= Some(BEHIND);
        let fits = |empty: &&Sight| {
            let is_of_kind = empty.is_controller == (id == CONTROLLERS);
            empty.is_empty && is_of_kind && empty.group.is_none_or(|group| group == id)
        };
        let contact = match there.filter(fits) {
            _ if is_heard && is_sound => Contact::InStep,
            _ if is_heard || own.is_some() => Contact::Heard,
            Some(empty) => Contact::Emptied(Server {
                address: address.to_owned(),
                ..empty.server.clone()
            }),
            None => Contact::Lost,
        };
        let role = match of.kind {
            MemberKind::Voter | MemberKind::Leaving => Role::Voter,
            MemberKind::Learner(Some(_)) => Role::Joining,
            MemberKind::Learner(None) => Role::Learner,
        };
        Member {
            node: of.node,
            server,
            role,
            contact,
        }
    }

    /// The voters of a group without a leader. Nothing is decided about them, so they need no
    /// numbers.
    fn last_known(&self, state: &State, id: GroupId) -> Vec<Member> {
        let known = state.servers.get(&id).map_or(&[][..], Vec::as_slice);
        let addresses = match self.records.get(&id) {
            Some(record) => record.group.servers.clone(),
            None => known.iter().map(|one| one.address.clone()).collect(),
        };
        let member = |address: &String| {
            let server = known.iter().find(|one| one.address == *address).cloned();
            let there = self.sights.get(address);
            let is_heard = there.is_some_and(|sight| sight.group == Some(id) && !sight.is_empty);
            Member {
                node: 0,
                server: server.unwrap_or_else(|| unknown(0, address)),
                role: Role::Voter,
                contact: if is_heard {
                    Contact::Heard
                } else {
                    Contact::Lost
                },
            }
        };
        addresses.iter().map(member).collect()
    }
}

/// What is to be stored of the servers after a survey.
pub(super) fn registry(survey: &Survey, state: &State) -> BTreeMap<GroupId, Vec<Server>> {
    let servers = |(id, group): (&GroupId, &Group)| match group.leader {
        Some(_) => Some((
            *id,
            group.members.iter().map(|one| one.server.clone()).collect(),
        )),
        None => Some((*id, state.servers.get(id)?.clone())),
    };
    survey.groups.iter().filter_map(servers).collect()
}
