//! For Holdfast's own programs: calls to the members of replica groups, and to their leaders.
//!
//! An address may have passed to another server, so every connection checks the group and the
//! cluster of the server that answers.

use crate::config::GroupId;
use crate::finder::Finder;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::{Hello, HelloSource, Limits, Link};
use world::sync::lock;

/// Most open links of a server's client. [`world::net::OTHER_FILES`] counts them.
const MAX_LINKS: usize = 64;
/// The first lookup of a member's name may take this many times as long as a request to it.
const LOOKUP_DEADLINES: u32 = 3;
/// What the error of a [`link`] calls a server that is in no group.
pub const NO_GROUP: &str = "a spare, or a server with an empty directory";

/// A link that accepts only a member of `group`, and none of another cluster than `hello` names.
/// The controllers are group 0.
pub fn link(server: &str, group: GroupId, limits: Limits, hello: HelloSource) -> Link {
    let own = hello.clone();
    let check = move |peer: &Hello| check_member(peer, own().cluster, group);
    Link::new(server, limits, hello, Arc::new(check))
}

fn check_member(peer: &Hello, cluster: Option<u128>, group: GroupId) -> Result<(), String> {
    let name = |group| match group {
        None => NO_GROUP.to_owned(),
        Some(0) => "a controller".to_owned(),
        Some(group) => format!("a member of group {group}"),
    };
    match (cluster, peer.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(format!(
            "expected a server of cluster {ours:032x}, found one of cluster {theirs:032x}"
        )),
        _ if peer.group == Some(group) => Ok(()),
        _ => Err(format!(
            "expected {}, found {}",
            name(Some(group)),
            name(peer.group)
        )),
    }
}

/// The connection that a call uses. Rows have their own, so that they delay no other call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// For short calls.
    Talk,
    /// For rows.
    Bulk,
}

/// An encoded request to a member.
pub struct Call {
    /// The channel of the member's port.
    pub channel: u8,
    /// The request.
    pub body: Bytes,
    /// Its connection.
    pub lane: Lane,
    /// Time limit for one member's answer.
    pub limit: Duration,
}

/// A member has not served a call that is meant for its leader.
pub struct Declined {
    /// Why not, in words that follow the member's address.
    pub reason: String,
    /// The address of the leader, if the member has named one.
    pub leader: Option<String>,
}

/// Keeps the links to the members of all groups, and remembers who leads each.
pub struct GroupClient {
    finder: Finder,
    limits: Limits,
    hello: HelloSource,
    is_operator: bool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The links, each with the value of `uses` at its last use.
    links: BTreeMap<(GroupId, String, Lane), (u64, Link)>,
    uses: u64,
    leaders: BTreeMap<GroupId, String>,
}

impl GroupClient {
    /// The client of a server. It also reaches members that have not learned their cluster yet, so
    /// its requests must name the bootstrap id of their group.
    pub fn of_server(finder: &Finder, limits: Limits, hello: HelloSource) -> GroupClient {
        GroupClient {
            finder: finder.clone(),
            limits,
            hello,
            is_operator: false,
            known: Mutex::default(),
        }
    }

    /// The client of an operator's tool. It reaches only servers that have joined `cluster`.
    pub fn of_operator(finder: &Finder, cluster: u128) -> GroupClient {
        let hello = move || Hello {
            cluster: Some(cluster),
            ..Hello::operator()
        };
        GroupClient {
            is_operator: true,
            ..GroupClient::of_server(finder, Limits::default(), Arc::new(hello))
        }
    }

    /// The addresses of a group's members: those of the directory, and the `recorded` ones of the
    /// controllers. That of its leader, if it is known, is the first.
    pub fn members(&self, group: GroupId, recorded: &[String]) -> Vec<String> {
        let (mut servers, leader) = (self.finder.addresses(group, recorded), self.leader(group));
        servers.sort_by_key(|server| leader.as_ref() != Some(server));
        servers
    }

    /// The member that has last answered as the leader of a group.
    pub fn leader(&self, group: GroupId) -> Option<String> {
        lock(&self.known).leaders.get(&group).cloned()
    }

    /// Takes in who leads a group, or that this is not known any more.
    pub fn set_leader(&self, group: GroupId, leader: Option<&str>) {
        let leaders = &mut lock(&self.known).leaders;
        match leader {
            Some(leader) => leaders.insert(group, leader.to_owned()),
            None => leaders.remove(&group),
        };
    }

    /// Sends a call to one member, once. The error names its address.
    pub async fn ask(&self, group: GroupId, server: &str, call: &Call) -> Result<Bytes, String> {
        let link = self.link(group, server, call.lane);
        if self.is_operator && !link.is_connected() {
            link.look_up(call.limit * LOOKUP_DEADLINES).await;
        }
        let reply = link.call(call.channel, call.body.clone(), call.limit).await;
        reply.map_err(|error| error.to_string())
    }

    /// Sends a call to each of `members` in turn, until `read` accepts a reply. A member that
    /// another one names as the leader is the next. The error is the reason of the last one.
    pub async fn ask_leader<T>(
        &self,
        group: GroupId,
        mut members: Vec<String>,
        call: &Call,
        read: impl Fn(&[u8]) -> Result<T, Declined>,
    ) -> Result<T, String> {
        let mut why = format!("group {group} has no servers");
        while !members.is_empty() {
            let server = members.remove(0);
            match self.ask(group, &server, call).await.map(|it| read(&it)) {
                Ok(Ok(answer)) => {
                    self.set_leader(group, Some(&server));
                    return Ok(answer);
                }
                Ok(Err(Declined { reason, leader })) => {
                    why = format!("{server} {reason}");
                    members.sort_by_key(|member| leader.as_ref() != Some(member));
                }
                Err(error) => why = error,
            }
        }
        self.set_leader(group, None);
        Err(why)
    }

    fn link(&self, group: GroupId, server: &str, lane: Lane) -> Link {
        let (mut known, key) = (lock(&self.known), (group, server.to_owned(), lane));
        if !self.is_operator && known.links.len() >= MAX_LINKS && !known.links.contains_key(&key) {
            let oldest = known.links.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                known.links.remove(&oldest);
            }
        }
        known.uses += 1;
        let uses = known.uses;
        let (used, link) = known.links.entry(key).or_insert_with(|| {
            let (own, is_operator) = (self.hello.clone(), self.is_operator);
            let check = move |peer: &Hello| {
                check_member(peer, own().cluster, group)?;
                // A server that has joined no cluster takes every caller.
                match is_operator && peer.cluster.is_none() {
                    true => Err(format!("its group {group} has not joined this cluster")),
                    false => Ok(()),
                }
            };
            let (limits, hello) = (self.limits.clone(), self.hello.clone());
            (uses, Link::new(server, limits, hello, Arc::new(check)))
        });
        *used = uses;
        link.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_without_a_group_is_called_a_spare() {
        let error = check_member(&Hello::server(), None, 1).expect_err("it is no member");
        assert!(error.contains("of group 1, found a spare"), "{error}");
    }
}
