//! Who has which slots, and where its Redis ports are: the controllers know the groups, their
//! members know the rest.

mod moving;
mod proxies;
mod stranded;

pub(super) use proxies::{Candidate, Reach};

use crate::server::service::{KvService, PortAddresses};
use ctrler_client::config::{Config, GroupId, Record, ShardId};
use ctrler_client::directory::Location;
use kv_wire::api::{CHANNEL, Request, Response};
use kv_wire::slot;
use raft::protocol::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now, timeout};
use world::codec::encode;
use world::net::{Hello, HelloSource, Limits, Link};
use world::sync::lock;

/// A view is looked up again when it is older.
const FRESH: Duration = Duration::from_millis(300);
/// Time for an answer of the controllers, or of a member.
const ANSWER: Duration = Duration::from_millis(500);

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) group: GroupId,
    /// Where it is reached by other servers.
    pub(super) server: String,
    pub(super) node: NodeId,
    /// The address of the cluster port, if there is one.
    pub(super) redis: Option<String>,
    /// The address of the proxy port, if there is one.
    pub(super) proxy: Option<String>,
    /// It says so itself, and no member knows a leader of a later term.
    pub(super) leads: bool,
    /// It answered the last time.
    pub(super) answers: bool,
}

/// The cluster as it was a moment ago.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// Number of the configuration.
    pub(super) num: u64,
    /// The group that serves each shard, else its owner.
    shards: Vec<Option<GroupId>>,
    /// The owners of the shards that another group still serves.
    heirs: BTreeMap<ShardId, GroupId>,
    /// Sorted by group, then by node.
    members: Vec<Member>,
    /// When its look-up began.
    began: Option<Instant>,
}

impl View {
    /// The group that serves a shard, else its owner.
    pub(super) fn owner(&self, shard: ShardId) -> Option<GroupId> {
        self.shards.get(shard as usize).copied().flatten()
    }

    /// Whether the controllers have said that no group has ever joined.
    pub(super) fn is_before_first_join(&self) -> bool {
        self.num == 0 && self.began.is_some()
    }

    /// All members of a group.
    fn of(&self, group: GroupId) -> impl Iterator<Item = &Member> {
        let first = self.members.partition_point(|member| member.group < group);
        let from_there = self.members[first..].iter();
        from_there.take_while(move |member| member.group == group)
    }

    pub(super) fn leader(&self, group: GroupId) -> Option<&Member> {
        self.of(group).find(|member| member.leads)
    }

    pub(super) fn member(&self, group: GroupId, node: NodeId) -> Option<&Member> {
        self.of(group).find(|member| member.node == node)
    }

    /// The leader of a group, if clients of the cluster port can reach it.
    pub(super) fn serving(&self, group: GroupId) -> Option<&Member> {
        self.leader(group).filter(|leader| leader.redis.is_some())
    }

    /// The members of a group that have a cluster port. The first one is what Redis calls the
    /// master: the leader, or without one a member that is silent, if any is.
    pub(super) fn members(&self, group: GroupId) -> Vec<&Member> {
        let mut members: Vec<&Member> = self.of(group).filter(|m| m.redis.is_some()).collect();
        let led = self.serving(group).is_some();
        members.sort_by_key(|member| (!member.leads, !led && member.answers, member.node));
        members
    }

    /// All of them, by group.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = self.members.iter().map(|m| m.group).collect();
        groups.dedup();
        groups
    }

    /// Number of the slots whose owner has a leader, without those of the `stranded` shards.
    pub(super) fn served_slots(&self, stranded: &BTreeSet<ShardId>) -> u32 {
        let mut led = self.groups();
        led.retain(|group| self.serving(*group).is_some());
        let served = (0..).zip(&self.shards).filter(|(shard, owner)| {
            owner.is_some_and(|owner| led.binary_search(&owner).is_ok())
                && !stranded.contains(shard)
        });
        let slots = served.map(|(shard, _)| slot::slots(shard, self.shards.len() as u32));
        slots.map(|(first, last)| last - first + 1).sum()
    }

    /// Slots with the same owner in a row: the first, the last, the owner.
    pub(super) fn ranges(&self) -> Vec<(u32, u32, GroupId)> {
        let total = self.shards.len() as u32;
        let mut ranges: Vec<(u32, u32, GroupId)> = Vec::new();
        for (shard, owner) in (0..).zip(&self.shards) {
            let Some(owner) = *owner else { continue };
            let (first, last) = slot::slots(shard, total);
            match ranges.last_mut() {
                Some((_, end, before)) if *before == owner && *end + 1 == first => *end = last,
                _ => ranges.push((first, last, owner)),
            }
        }
        ranges
    }
}

/// Where a member of a group is reached, and what it says. `None`: it does not answer.
type MemberReport = ((GroupId, String), Option<MemberClaims>);

impl View {
    /// The view after this one. A member that does not answer is as it was, without leadership.
    fn next(&self, config: &Config, heard: Vec<MemberReport>) -> View {
        let mut leaders: BTreeMap<GroupId, (Term, NodeId)> = BTreeMap::new();
        for ((group, _), said) in &heard {
            let Some(said) = said else { continue };
            let Some(leader) = said.leader else { continue };
            let known = leaders.entry(*group).or_insert((said.term, leader));
            if said.term > known.0 {
                *known = (said.term, leader);
            }
        }
        let member = |((group, server), said): MemberReport| match said {
            Some(said) => Some(Member {
                group,
                server,
                node: said.node,
                redis: said.ports.redis,
                proxy: said.ports.proxy,
                // Its followers still name a leader that has stepped down.
                leads: said.leader == Some(said.node)
                    && leaders.get(&group).is_some_and(|l| l.0 == said.term),
                answers: true,
            }),
            None => {
                let before = self.of(group).find(|m| m.server == server)?.clone();
                Some(Member {
                    leads: false,
                    answers: false,
                    ..before
                })
            }
        };
        let mut members: Vec<Member> = heard.into_iter().filter_map(member).collect();
        members.sort_by_key(|member| (member.group, member.node));
        View {
            num: config.num,
            shards: config.shards.clone(),
            members,
            ..View::default()
        }
    }
}

/// Keeps a [`View`] up to date while somebody asks for it.
pub(crate) struct Topology {
    service: KvService,
    ctrlers: ctrler_client::Client,
    limits: Limits,
    state: Mutex<State>,
    /// One look-up at a time.
    asking: tokio::sync::Mutex<()>,
    stranded: tokio::sync::Mutex<stranded::Stranded>,
}

#[derive(Default)]
struct State {
    view: Arc<View>,
    looked_up: Option<Instant>,
    controller_report: Option<Arc<ControllerReport>>,
    /// Each look-up drops those to servers that it does not ask.
    links: BTreeMap<(GroupId, String), Link>,
}

impl State {
    fn keep_links_to(&mut self, servers: &[(GroupId, String)]) {
        let servers: BTreeSet<_> = servers.iter().collect();
        self.links.retain(|server, _| servers.contains(server));
    }
}

/// The last answer of the controllers.
struct ControllerReport {
    config: Config,
    /// Has the present addresses of the groups. Those in the configuration are of their join.
    records: BTreeMap<GroupId, Record>,
    at: Instant,
}

/// What a member says of itself and its group.
struct MemberClaims {
    node: NodeId,
    leader: Option<NodeId>,
    term: Term,
    ports: PortAddresses,
}

impl ControllerReport {
    /// The servers of all groups that have joined, or have left and still hold shards. The
    /// controllers limit their number. `located`: where a group is, if that is known better.
    fn servers(&self, located: impl Fn(GroupId) -> Option<Location>) -> Vec<(GroupId, String)> {
        let records = self.records.iter();
        let leaving =
            records.filter(|(id, r)| !self.config.groups.contains_key(id) && !r.has_left());
        let leaving = leaving.map(|(id, record)| (id, &record.group));
        let groups = self.config.groups.iter().chain(leaving);
        let servers = groups.flat_map(|(id, joined)| {
            let present = self.records.get(id).map_or(joined, |record| &record.group);
            let present = located(*id).map_or_else(|| present.servers.clone(), |at| at.addresses());
            present.into_iter().map(|server| (*id, server))
        });
        servers.collect()
    }
}

impl Topology {
    pub(crate) fn new(
        service: KvService,
        ctrlers: ctrler_client::Client,
        limits: Limits,
    ) -> Arc<Topology> {
        Arc::new(Topology {
            service,
            ctrlers,
            limits,
            state: Mutex::default(),
            asking: tokio::sync::Mutex::new(()),
            stranded: tokio::sync::Mutex::new(None),
        })
    }

    /// This server's group.
    pub(super) fn group(&self) -> GroupId {
        self.service.group
    }

    /// This server's number in its group.
    pub(super) fn node(&self) -> NodeId {
        self.service.replica.identity().node
    }

    /// Members of this group besides the leader.
    pub(super) fn followers(&self) -> usize {
        self.service.replica.addresses().len().saturating_sub(1)
    }

    /// The cluster as it was at most [`FRESH`] ago. The owners of shards may be older: they are as
    /// they were when the controllers last answered.
    pub(super) async fn view(&self) -> Arc<View> {
        if let Some(view) = self.fresh() {
            return view;
        }
        let _asking = self.asking.lock().await;
        if let Some(view) = self.fresh() {
            return view;
        }
        let view = self.look_up().await;
        let mut state = lock(&self.state);
        state.looked_up = Some(now());
        state.view = view.clone();
        view
    }

    /// The links to those members of all groups that `is_wanted` selects.
    pub(super) async fn links(&self, is_wanted: impl Fn(GroupId, NodeId) -> bool) -> Vec<Link> {
        let view = self.view().await;
        let members = view
            .members
            .iter()
            .filter(|of| is_wanted(of.group, of.node));
        members.map(|of| self.link(of.group, &of.server)).collect()
    }

    fn fresh(&self) -> Option<Arc<View>> {
        let state = lock(&self.state);
        let at = state.looked_up?;
        (at.elapsed() < FRESH).then(|| state.view.clone())
    }

    /// The present view.
    async fn look_up(&self) -> Arc<View> {
        let (before, began) = (lock(&self.state).view.clone(), now());
        let Some(report) = self.ask_controllers().await else {
            return before;
        };
        // The directory follows replacements while no controller answers.
        let finder = (report.at < began).then_some(&self.service.finder);
        let servers = report.servers(|group| finder?.location(group));
        lock(&self.state).keep_links_to(&servers);
        let asked = servers
            .iter()
            .map(|(group, server)| self.ask(*group, server));
        let said = futures_util::future::join_all(asked).await;
        let heard = servers.into_iter().zip(said).collect();
        let mut view = before.next(&report.config, heard);
        view.began = Some(began);
        self.follow_moves(&report, &mut view).await;
        Arc::new(view)
    }

    /// What the controllers say, or said when they answered last. Leaders change while they do not
    /// answer, and are looked up all the same.
    async fn ask_controllers(&self) -> Option<Arc<ControllerReport>> {
        let config = self.ctrlers.query(None, ANSWER);
        let records = self.ctrlers.records(ANSWER);
        let report = futures_util::future::join(config, records).await;
        let mut state = lock(&self.state);
        if let (Ok(config), Ok(records)) = report {
            let at = now();
            state.controller_report = Some(Arc::new(ControllerReport {
                config,
                records,
                at,
            }));
        }
        state.controller_report.clone()
    }

    fn link(&self, group: GroupId, server: &str) -> Link {
        let replica = self.service.replica.clone();
        let hello: HelloSource = Arc::new(move || Hello {
            cluster: replica.identity().cluster,
            ..Hello::server()
        });
        let link = || ctrler_client::group::link(server, group, self.limits.clone(), hello);
        let links = &mut lock(&self.state).links;
        links
            .entry((group, server.to_owned()))
            .or_insert_with(link)
            .clone()
    }

    /// The answer of a member, if it comes in time.
    async fn call(&self, group: GroupId, server: &str, request: &Request) -> Option<Response> {
        let link = self.link(group, server);
        let asked = link.call(CHANNEL, encode(request), ANSWER);
        let answer = timeout(ANSWER, asked).await.ok()?.ok()?;
        world::codec::decode(&answer)
    }

    async fn ask(&self, group: GroupId, server: &str) -> Option<MemberClaims> {
        match self.call(group, server, &Request::RedisPorts).await? {
            Response::RedisPorts {
                node,
                leader,
                term,
                redis,
                proxy,
                ..
            } => Some(MemberClaims {
                node,
                leader,
                term,
                ports: PortAddresses { redis, proxy },
            }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::config::{Group, MAX_GROUPS};

    fn heard(server: &str, node: NodeId, leader: NodeId, term: Term) -> MemberReport {
        let said = MemberClaims {
            node,
            leader: Some(leader),
            term,
            ports: PortAddresses {
                redis: Some(format!("redis-{server}")),
                proxy: None,
            },
        };
        ((1, server.to_owned()), Some(said))
    }

    fn silent(server: &str) -> MemberReport {
        ((1, server.to_owned()), None)
    }

    fn shown(view: &View) -> Vec<(NodeId, &str, bool, bool)> {
        let members = view.members.iter();
        members
            .map(|m| (m.node, &m.server[..], m.leads, m.answers))
            .collect()
    }

    #[test]
    fn a_silent_member_is_where_it_was_and_one_that_was_replaced_is_gone() {
        let config = Config::default();
        let all = vec![
            heard("a", 1, 1, 4),
            heard("b", 2, 1, 4),
            heard("c", 3, 3, 3),
        ];
        let view = View::default().next(&config, all);
        let (a, b, c) = (
            (1, "a", true, true),
            (2, "b", false, true),
            (3, "c", false, true),
        );
        assert_eq!(shown(&view), [a, b, c]);

        // The leader is silent, and the next one is known from its term.
        let later = vec![silent("a"), heard("b", 2, 2, 5), heard("c", 3, 1, 4)];
        let view = view.next(&config, later);
        let (a, b) = ((1, "a", false, false), (2, "b", true, true));
        assert_eq!(shown(&view), [a, b, c]);

        // Node 4 replaces node 1 elsewhere, and node 5 replaces node 3 at its address.
        let later = vec![silent("d"), heard("b", 2, 2, 5), heard("c", 5, 2, 5)];
        let view = view.next(&config, later);
        assert_eq!(shown(&view), [b, (5, "c", false, true)]);
    }

    #[test]
    fn a_leader_that_has_stepped_down_does_not_lead_although_a_follower_names_it() {
        let (place, said) = heard("a", 1, 1, 4);
        let said = said.map(|said| MemberClaims {
            leader: None,
            ..said
        });
        let all = vec![(place, said), heard("b", 2, 1, 4)];
        let view = View::default().next(&Config::default(), all);
        assert_eq!(view.leader(1), None);
    }

    #[test]
    fn the_leader_of_every_group_of_the_largest_cluster_is_found() {
        let ids = 1..=MAX_GROUPS as GroupId;
        let group = |id| Group {
            servers: (1..=3).map(|node| format!("{id}-{node}")).collect(),
            uid: 0,
        };
        let config = Config {
            groups: ids.clone().map(|id| (id, group(id))).collect(),
            ..Config::default()
        };
        let (records, at) = (BTreeMap::new(), now());
        let report = ControllerReport {
            config,
            records,
            at,
        };
        let asked = report.servers(|_| None).into_iter().zip((1..=3).cycle());
        let answers = asked.map(|(place, node)| {
            let (_, said) = heard(&place.1, node, 2, 1);
            (place, said)
        });
        let view = View::default().next(&report.config, answers.collect());
        for id in ids {
            let port = view.serving(id).and_then(|leader| leader.redis.clone());
            assert_eq!(port, Some(format!("redis-{id}-2")));
            let nodes: Vec<_> = view.members(id).iter().map(|m| (m.group, m.node)).collect();
            assert_eq!(nodes, [(id, 2), (id, 1), (id, 3)]);
        }
    }

    #[test]
    fn only_the_links_to_servers_that_are_gone_are_dropped() {
        let place = |group, server: &str| (group, server.to_owned());
        let mut state = State::default();
        for (group, server) in [(1, "a:1"), (1, "b:1"), (2, "c:1")] {
            let (hello, check) = (Arc::new(Hello::server), Arc::new(|_: &Hello| Ok(())));
            let link = Link::new(server, Limits::default(), hello, check);
            state.links.insert(place(group, server), link);
        }
        state.keep_links_to(&[place(1, "a:1"), place(3, "c:1")]);
        assert!(state.links.keys().eq([&place(1, "a:1")]));
    }
}
