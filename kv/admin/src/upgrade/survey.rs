//! What every server of a cluster runs, and what keeps the cluster from a level.

use crate::ask;
use ctrler_client::config::GroupId;
use ctrler_client::level::{self, Build};
use ctrler_client::{Client, ClientError};
use futures_util::future::{join, join_all};
use kv_client::api::{Request, Response};
use raft_api::{Member, Members};
use std::sync::Arc;
use std::time::Duration;
use world::net::Hello;

/// Time limit for one server's answer.
const MEMBER_DEADLINE: Duration = Duration::from_secs(2);

/// The answers of all servers to one round of requests.
pub(super) struct Survey {
    /// The level of the cluster. `None`: its controllers are too old to say.
    pub(super) level: Option<u32>,
    /// The controllers, then the groups that have joined and may not be shut down.
    groups: Vec<Group>,
}

struct Group {
    /// 0: the controllers.
    group: GroupId,
    /// Its leader has named its members. Otherwise there may be more.
    is_complete: bool,
    servers: Vec<Server>,
}

struct Server {
    node: Option<u64>,
    address: String,
    /// What it runs, or why that is not known.
    build: Result<Build, String>,
}

impl Survey {
    /// Asks all servers, at the same time.
    pub(super) async fn take(ctrlers: &Client, deadline: Duration) -> Result<Survey, ClientError> {
        let (cluster, ..) = ctrlers.cluster(deadline).await?;
        let level = ctrlers.level(deadline).await?;
        let records = ctrlers.records(deadline).await?;
        let asker = Asker {
            cluster,
            deadline: deadline.min(MEMBER_DEADLINE),
        };
        let present = records.into_iter().filter(|(_, record)| !record.has_left());
        let groups = present.map(|(group, record)| asker.group(group, record.group.servers));
        let (first, mut groups) = join(asker.controllers(ctrlers), join_all(groups)).await;
        groups.insert(0, first);
        Ok(Survey { level, groups })
    }

    /// The highest level that some server reads.
    pub(super) fn newest(&self) -> u32 {
        let builds = self.groups.iter().flat_map(Group::builds);
        builds.map(|build| build.reads).max().unwrap_or(0)
    }

    /// All that keeps the cluster from being raised to level `to`, a line each.
    pub(super) fn obstacles(&self, to: u32) -> Vec<String> {
        let of_group = |group: &Group| {
            let mut lines = group.lines(|build| match build {
                Err(why) => Some(format!("cannot be reached; start or remove it ({why})")),
                Ok(build) => too_old(build, to).or_else(|| unready(group.group, build)),
            });
            if lines.is_empty() && !group.is_complete {
                let name = group.name();
                lines.push(format!("{name}: no leader says who the members are"));
            }
            lines
        };
        self.groups.iter().flat_map(of_group).collect()
    }

    /// Whether a group is at level 1, and has a leader and the builds to convert its data.
    pub(super) fn converts(&self) -> bool {
        let converts = |group: &Group| {
            let is_new = |server: &Server| server.build.as_ref().is_ok_and(|b| b.version.is_some());
            let is_at_1 = group.builds().any(|build| build.level == Some(1));
            is_at_1 && group.is_complete && group.servers.iter().all(is_new)
        };
        self.groups.iter().skip(1).any(converts)
    }

    /// The servers whose build does not read level `to`, a line each.
    pub(super) fn older(&self, to: u32) -> Vec<String> {
        let of_group = |group: &Group| group.lines(|build| too_old(build.as_ref().ok()?, to));
        self.groups.iter().flat_map(of_group).collect()
    }

    /// The groups that are not known to be at level `to`, a line for each or for its servers. A
    /// group is there when all members that answer are, and at least one does.
    pub(super) fn behind(&self, to: u32) -> Vec<String> {
        let of_group = |group: &Group| {
            let is_below = |build: &Build| build.level.is_some_and(|level| level < to);
            if group.builds().any(|b| b.level >= Some(to)) && !group.builds().any(is_below) {
                return Vec::new();
            }
            group.lines(|build| match build {
                Err(why) => Some(format!("cannot be reached ({why})")),
                Ok(build) => match build.level {
                    Some(level) => (level < to).then(|| format!("is at level {level}")),
                    None => Some("does not say its level".to_owned()),
                },
            })
        };
        self.groups.iter().skip(1).flat_map(of_group).collect()
    }
}

fn too_old(build: &Build, to: u32) -> Option<String> {
    let reads = build.reads;
    let line = || format!("runs an older build, which reads levels up to {reads}; upgrade it");
    (reads < to).then(line)
}

/// Why a server whose build is new enough is an obstacle.
fn unready(group: GroupId, build: &Build) -> Option<String> {
    (group > 0 && build.level == Some(1))
        .then(|| "is still at level 1; wait until its group has converted its data".to_owned())
}

impl Group {
    fn name(&self) -> String {
        match self.group {
            0 => "the controllers".to_owned(),
            group => format!("group {group}"),
        }
    }

    fn builds(&self) -> impl Iterator<Item = &Build> {
        self.servers.iter().filter_map(|s| s.build.as_ref().ok())
    }

    /// A line for each server of which `say` says something, with its name in front.
    fn lines(&self, say: impl Fn(&Result<Build, String>) -> Option<String>) -> Vec<String> {
        let line = |server: &Server| {
            let name = match (self.group, server.node) {
                (0, Some(node)) => format!("controller {node}"),
                (0, None) => "the controller".to_owned(),
                (group, Some(node)) => format!("node {node} of group {group}"),
                (group, None) => format!("the member of group {group}"),
            };
            let said = say(&server.build)?;
            Some(format!("{name} at {} {said}", server.address))
        };
        self.servers.iter().filter_map(line).collect()
    }
}

/// Asks the servers of one cluster.
struct Asker {
    cluster: u128,
    deadline: Duration,
}

impl Asker {
    async fn controllers(&self, ctrlers: &Client) -> Group {
        let members = ctrlers.members(self.deadline).await.ok();
        let known = match members {
            Some(_) => Vec::new(),
            None => ctrlers.status(self.deadline).await,
        };
        let known = known.into_iter().map(|(address, _)| address).collect();
        self.members(0, members, known).await
    }

    /// `recorded`: the addresses that the controllers know. They lack learners, and may be old.
    async fn group(&self, group: GroupId, recorded: Vec<String>) -> Group {
        let mut members = self.members_of(&recorded).await;
        if let Some(found) = members.as_ref().filter(|found| !leads(found)) {
            let named = found.members.iter().filter_map(|m| m.address.clone());
            let others: Vec<String> = named.filter(|at| !recorded.contains(at)).collect();
            members = Members::best(self.members_of(&others).await.into_iter().chain(members));
        }
        self.members(group, members, recorded).await
    }

    async fn members_of(&self, servers: &[String]) -> Option<Members> {
        let asked = servers.iter().map(|server| async move {
            match ask(server, &Request::Members, Some(self.cluster), self.deadline).await {
                Ok(Response::Members(found)) if !found.members.is_empty() => Some(found),
                _ => None,
            }
        });
        Members::best(join_all(asked).await.into_iter().flatten())
    }

    /// Asks the members of a group. If nobody has named them, those at the `known` addresses.
    async fn members(&self, group: GroupId, found: Option<Members>, known: Vec<String>) -> Group {
        let is_complete = found.as_ref().is_some_and(leads);
        let asked: Vec<(Option<String>, Option<&Member>)> = match &found {
            Some(found) => {
                let members = found.members.iter();
                members.map(|m| (m.address.clone(), Some(m))).collect()
            }
            None => known.into_iter().map(|at| (Some(at), None)).collect(),
        };
        let servers = asked.into_iter().map(|(at, m)| self.server(group, at, m));
        Group {
            group,
            is_complete,
            servers: join_all(servers).await,
        }
    }

    async fn server(&self, group: GroupId, at: Option<String>, member: Option<&Member>) -> Server {
        let mut node = member.map(|member| member.node);
        let Some(address) = at else {
            return Server {
                node,
                address: "an unknown address".to_owned(),
                build: Err("its leader does not know where it is".to_owned()),
            };
        };
        let cluster = Some(self.cluster);
        let hello = Arc::new(move || Hello {
            cluster,
            ..Hello::operator()
        });
        let answer = level::build(&address, hello, self.deadline).await;
        let build = answer.and_then(|(peer, build)| {
            if peer.group != Some(group) || member.is_some_and(|m| m.disk != peer.disk) {
                return Err("another server answers there".to_owned());
            }
            node.get_or_insert(peer.node);
            Ok(build)
        });
        Server {
            node,
            address,
            build,
        }
    }
}

fn leads(members: &Members) -> bool {
    members.leader == Some(members.node)
}
