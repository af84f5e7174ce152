//! `transfer`: another member leads a group, or the leaders of all groups are spread over the
//! machines.

use super::args::Transfer;
use super::members::{Group, Joined, RECENT_MS};
use super::{Failure, Io, exit, unexpected};
use ctrler_client::config::GroupId;
use kv_client::Client;
use kv_client::api::{Request, Response};
use raft_api::{Member, MemberKind, Members};
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) async fn transfer(
    client: &Client,
    deadline: Duration,
    args: &Transfer,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let Some(group) = args.group else {
        return balance(client, deadline, args, io).await;
    };
    let leader = hand_over(client, group, args.to, deadline).await?;
    match args.json.json {
        true => io.done(json!({ "group": group, "leader": leader })),
        false if group == 0 => io.done(format_args!("controller {leader} leads now")),
        false => io.done(format_args!("node {leader} leads group {group} now")),
    }
    Ok(())
}

/// Asks the leader of a group to hand over. Returns the new one.
async fn hand_over(
    client: &Client,
    group: GroupId,
    to: Option<u64>,
    deadline: Duration,
) -> Result<u64, Failure> {
    if group == 0 {
        return Ok(client.ctrlers().transfer(to, deadline).await?);
    }
    let joined = Joined::find(client, group, deadline).await?;
    match joined.ask_leader(&Request::Transfer { to }).await? {
        Response::Leader(leader) => Ok(leader),
        other => Err(Failure::no(unexpected(&other))),
    }
}

/// Spreads the leaders. A group without a leader, or whose transfer fails, stays as it is: the
/// others are moved, and then the command fails.
async fn balance(
    client: &Client,
    deadline: Duration,
    args: &Transfer,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let config = client.ctrlers().query(None, deadline).await?;
    let (mut led, mut failures) = (BTreeMap::new(), Vec::new());
    for group in config.groups.into_keys() {
        let of = Group {
            client,
            group,
            deadline,
        };
        match of.members().await.map(|members| Led::of(&members)) {
            Ok(Some(found)) => {
                led.insert(group, found);
            }
            Ok(None) => failures.push(format!("group {group} has no leader")),
            Err(failure) => failures.push(failure.message),
        }
    }
    let mut moved = Vec::new();
    for (group, node) in plan(&led) {
        match hand_over(client, group, Some(node), deadline).await {
            Ok(leader) => moved.push((group, leader)),
            Err(failure) => failures.push(format!("group {group}: {}", failure.message)),
        }
    }
    let leader = |(group, leader): &(GroupId, u64)| json!({ "group": group, "leader": leader });
    match args.json.json {
        true => io.done(json!(moved.iter().map(leader).collect::<Vec<_>>())),
        false if moved.is_empty() => io.done("no group has a new leader"),
        false => {
            for (group, leader) in moved {
                io.done(format_args!("node {leader} leads group {group} now"));
            }
        }
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Failure {
            message: failures.join("; "),
            code: exit::UNAVAILABLE,
        }),
    }
}

/// Who leads a group, and who could.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Led {
    /// The leader.
    pub leader: u64,
    /// The machines of the leader and of all members that can take over.
    pub hosts: BTreeMap<u64, String>,
}

impl Led {
    /// `None`: there is no leader, or it has no known address.
    fn of(members: &Members) -> Option<Led> {
        let leader = members.leader.filter(|leader| *leader == members.node)?;
        let is_able = |member: &&Member| {
            let heard = member.silent_ms.is_some_and(|silent| silent < RECENT_MS);
            member.node == leader || member.kind == MemberKind::Voter && heard
        };
        let host = |member: &Member| {
            let (host, _) = member.address.as_deref()?.rsplit_once(':')?;
            Some((member.node, host.to_owned()))
        };
        let able = members.members.iter().filter(is_able);
        let hosts: BTreeMap<u64, String> = able.filter_map(host).collect();
        hosts.contains_key(&leader).then_some(Led { leader, hosts })
    }
}

/// The new leaders with which no machine leads more groups than necessary.
///
/// While some machine leads at least two groups more than another one that can be reached, the
/// groups on the way from the one to the other each get a new leader. Without such a way no choice
/// of leaders is more even (Harvey et al., Semi-matchings for Bipartite Graphs, 2003).
pub fn plan(led: &BTreeMap<GroupId, Led>) -> Vec<(GroupId, u64)> {
    let mut leaders: BTreeMap<GroupId, u64> = led.iter().map(|(g, led)| (*g, led.leader)).collect();
    while let Some(way) = way(led, &leaders) {
        leaders.extend(way);
    }
    leaders.retain(|group, leader| led[group].leader != *leader);
    leaders.into_iter().collect()
}

/// The new leaders on the shortest way from a machine that leads too many groups.
fn way(
    led: &BTreeMap<GroupId, Led>,
    leaders: &BTreeMap<GroupId, u64>,
) -> Option<Vec<(GroupId, u64)>> {
    let hosts = led.values().flat_map(|led| led.hosts.values());
    let mut load: BTreeMap<&str, usize> = hosts.map(|host| (host.as_str(), 0)).collect();
    let at = |group: &GroupId| led[group].hosts[&leaders[group]].as_str();
    for group in led.keys() {
        *load.entry(at(group)).or_default() += 1;
    }
    for (start, most) in &load {
        // Machine -> the group that gets a leader there, and which member that is.
        let mut reached: BTreeMap<&str, Option<(GroupId, u64)>> = BTreeMap::from([(*start, None)]);
        let mut next = VecDeque::from([*start]);
        while let Some(host) = next.pop_front() {
            if load[host] + 2 <= *most {
                let mut steps = Vec::new();
                let mut host = host;
                while let Some((group, node)) = reached[host] {
                    steps.push((group, node));
                    host = at(&group);
                }
                return Some(steps);
            }
            for (group, led) in led.iter().filter(|(group, _)| at(group) == host) {
                for (node, other) in &led.hosts {
                    if !reached.contains_key(other.as_str()) {
                        reached.insert(other, Some((*group, *node)));
                        next.push_back(other);
                    }
                }
            }
        }
    }
    None
}
