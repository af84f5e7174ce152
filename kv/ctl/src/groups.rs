//! `join`, `move`, `unpin`, and requests to the members of a group.

use super::args::{GroupSpec, Join, Move, Unpin};
use super::table::count;
use super::{Failure, Io, ask, unexpected};
use ctrler_client::config::{Group, GroupId, Record};
use kv_client::Client;
use kv_client::api::{KvStatus, Request, Response};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use world::clock::Retry;

/// Pause between two checks of an unfinished join or leave.
pub(super) const POLL: Duration = Duration::from_millis(500);
/// Time limit for one member's answer while others can be asked.
pub(super) const MEMBER_DEADLINE: Duration = Duration::from_secs(2);

pub(super) async fn join(
    client: &Client,
    deadline: Duration,
    args: &Join,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let records = client.ctrlers().records(deadline).await?;
    let mut wanted = args.groups.clone();
    if args.if_absent {
        wanted.retain(|spec| !records.contains_key(&spec.group));
        say_skipped(&args.groups, &records, io);
        if wanted.is_empty() {
            return Ok(());
        }
    }
    let mut groups = BTreeMap::new();
    let (cluster, ..) = client.ctrlers().cluster(deadline).await?;
    for spec in &wanted {
        let group = spec.group;
        if let Some(record) = records.get(&group).filter(|r| r.left.is_none()) {
            refresh(client, deadline, spec, record, cluster, io).await?;
            continue;
        }
        let found = find(spec, Some(cluster), deadline)
            .await
            .map_err(|failure| Failure {
                message: format!("group {group} cannot join: {}", failure.message),
                ..failure
            })?;
        found.check(spec, io)?;
        let joins = Group {
            servers: spec.servers.clone(),
            uid: found.uid,
        };
        if groups.insert(group, joins).is_some() {
            return Err(Failure::no(format!(
                "group {group} is given twice: expected each group once"
            )));
        }
    }
    let joined: Vec<GroupId> = groups.keys().copied().collect();
    if joined.is_empty() {
        return Ok(());
    }
    let num = client.ctrlers().join(groups, deadline).await?;
    match args.json.json {
        true => io.done(json!({ "joined": joined, "config": num })),
        false => io.done(format_args!(
            "{} joined in configuration {num}",
            named(&joined)
        )),
    }
    Ok(())
}

/// Says why `join --if-absent` skips groups: the controllers have a record of them.
fn say_skipped(groups: &[GroupSpec], records: &BTreeMap<GroupId, Record>, io: &mut Io<'_>) {
    for spec in groups {
        let group = spec.group;
        match records.get(&group) {
            None => {}
            Some(Record { left: None, .. }) => {
                io.done(format_args!("group {group} has joined already"));
            }
            Some(Record {
                left: Some(left), ..
            }) => io.done(format_args!(
                "group {group} left in configuration {left} and is not added again; to add it, run \
                 join without --if-absent"
            )),
        }
    }
}

/// Gives the controllers new addresses of a group that has joined already, since its members may
/// have moved. The addresses must lead to the same group, by its bootstrap id. No configuration is
/// made.
async fn refresh(
    client: &Client,
    deadline: Duration,
    spec: &GroupSpec,
    record: &Record,
    cluster: u128,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let group = spec.group;
    let known: BTreeSet<&String> = record.group.servers.iter().collect();
    let given: BTreeSet<&String> = spec.servers.iter().collect();
    if known == given {
        return Err(Failure::no(format!(
            "group {group} is a member already, with these addresses"
        )));
    }
    // One round of requests: the user need not wait to learn that these are not its members.
    let found = match find(spec, Some(cluster), MEMBER_DEADLINE.min(deadline)).await {
        Err(Failure { code, message }) if code == super::exit::UNAVAILABLE => {
            return Err(Failure::no(format!(
                "group {group} is a member already, and its new addresses cannot be confirmed: {message}"
            )));
        }
        found => found?,
    };
    if found.uid != record.group.uid {
        return Err(Failure::no(format!(
            "group {group} is a member already, and {} belong to a different group with the same number",
            spec.servers.join(",")
        )));
    }
    found.check(spec, io)?;
    let info = Group {
        servers: spec.servers.clone(),
        uid: found.uid,
    };
    let report = client.ctrlers().addresses(group, info, None, deadline);
    report.await?;
    io.done(format_args!(
        "group {group} is a member already; its addresses are now {}",
        spec.servers.join(",")
    ));
    Ok(())
}

/// Joins groups and retries until they have joined.
///
/// If the answer to a successful join is lost, the controllers refuse the retry. So every group
/// that they have a record of counts as joined, even if it has left since. `question` limits one
/// request; `say` gets the reasons for a delay.
///
/// Fails with [`exit::NO`](super::exit::NO) if the controllers refuse groups that never joined.
pub async fn join_surely(
    ctrlers: &ctrler_client::Client,
    mut groups: BTreeMap<GroupId, Group>,
    question: Duration,
    say: impl Fn(&str),
) -> Result<(), Failure> {
    while !groups.is_empty() {
        let Err(error) = ctrlers.join(groups.clone(), question).await else {
            break;
        };
        let records = loop {
            match ctrlers.records(question).await {
                Ok(records) => break records,
                Err(error) => say(&format!("waiting for the controllers: {error}")),
            }
        };
        let wanted = groups.len();
        groups.retain(|group, _| !records.contains_key(group));
        match error {
            ctrler_client::ClientError::Invalid(why) if groups.len() == wanted => {
                return Err(Failure::no(why));
            }
            ctrler_client::ClientError::Invalid(_) => {}
            error => say(&format!("waiting for the controllers: {error}")),
        }
    }
    Ok(())
}

/// A group as its members describe it.
pub struct Found {
    /// Its bootstrap id, which every member knows once the group's first entry is committed.
    pub uid: u128,
    /// The addresses at which its members reach each other.
    members: Vec<String>,
    /// Why each of the other given addresses does not confirm this.
    silent: Vec<String>,
}

/// Asks the servers that are said to form a group until one of them knows the group's bootstrap id,
/// or until the deadline.
///
/// Fails at once if one of them is a member of another group. With `cluster`, servers of another
/// cluster refuse to answer.
pub async fn find(
    spec: &GroupSpec,
    cluster: Option<u128>,
    deadline: Duration,
) -> Result<Found, Failure> {
    let retry = Retry::every(POLL).within(deadline);
    loop {
        let answers = identify(spec, cluster, MEMBER_DEADLINE.min(deadline)).await;
        let silent = match compare(spec, answers)? {
            Ok(found) => return Ok(found),
            Err(silent) => silent,
        };
        if !retry.again().await {
            return Err(Failure {
                message: format!(
                    "no member of group {} is ready:\n  {}",
                    spec.group,
                    silent.join("\n  ")
                ),
                code: super::exit::UNAVAILABLE,
            });
        }
    }
}

/// The answer of each address, or why it gave none. All are asked at the same time.
async fn identify(
    spec: &GroupSpec,
    cluster: Option<u128>,
    deadline: Duration,
) -> Vec<(String, Result<Response, String>)> {
    let ask = |server: String| async move {
        let said = ask(&server, &Request::Identify, cluster, deadline).await;
        (server, said)
    };
    futures_util::future::join_all(spec.servers.iter().cloned().map(ask)).await
}

/// The group that the answers describe, or why none of them does. Fails if they describe several
/// groups, or another one than `spec`.
fn compare(
    spec: &GroupSpec,
    answers: Vec<(String, Result<Response, String>)>,
) -> Result<Result<Found, Vec<String>>, Failure> {
    let (mut known, mut silent) = (None, Vec::new());
    for (server, answer) in answers {
        let (group, uid, servers) = match answer {
            Ok(Response::Identity {
                group,
                uid,
                servers,
                ..
            }) => (group, uid, servers),
            Ok(other) => {
                silent.push(format!("{server}: {}", unexpected(&other)));
                continue;
            }
            Err(error) => {
                silent.push(error);
                continue;
            }
        };
        if group != spec.group {
            return Err(Failure::no(format!(
                "{server} is a member of group {group}, not of group {}",
                spec.group
            )));
        }
        match (uid, &known) {
            (None, _) => silent.push(format!(
                "{server}: the group has not committed its first entry yet"
            )),
            (Some(uid), Some((other, _))) if *other != uid => {
                return Err(Failure::no(format!(
                    "{server} is a member of a different group with the number {}: expected the members \
                     of one group",
                    spec.group
                )));
            }
            (Some(uid), _) => known = Some((uid, servers)),
        }
    }
    Ok(match known {
        Some((uid, members)) => Ok(Found {
            uid,
            members,
            silent,
        }),
        None => Err(silent),
    })
}

impl Found {
    /// Checks that the given addresses are those of all members. Clients and other groups learn
    /// only these: with one of three, the shards would be out of reach as soon as that member is
    /// down.
    fn check(&self, spec: &GroupSpec, io: &mut Io<'_>) -> Result<(), Failure> {
        let (group, given) = (spec.group, spec.servers.len());
        let members = self.members.join(",");
        if given != self.members.len() {
            return Err(Failure::no(format!(
                "group {group} has {}, and {given} {} given: expected all of them, as in \
                 {group}={members}",
                count(self.members.len(), "member"),
                if given == 1 { "is" } else { "are" },
            )));
        }
        // This may be intended: clients can be in another network than the members.
        if spec.servers.iter().any(|at| !self.members.contains(at)) {
            io.note(format_args!(
                "warning: the members of group {group} reach each other at {members}; clients will use {}",
                spec.servers.join(",")
            ));
        }
        for why in &self.silent {
            io.note(format_args!("warning: no confirmation from {why}"));
        }
        if !self.silent.is_empty() {
            io.note(format_args!(
                "warning: group {group} takes the newest feature level only when its leader has \
                 heard all members: start or replace that member"
            ));
        }
        Ok(())
    }
}

pub(super) async fn move_shard(
    client: &Client,
    deadline: Duration,
    args: &Move,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let num = client
        .ctrlers()
        .move_shard(args.shard, args.group, deadline)
        .await?;
    match args.json.json {
        true => io.done(json!({ "shard": args.shard, "group": args.group, "config": num })),
        false => io.done(format_args!(
            "shard {} belongs to group {} from configuration {num} on, and is pinned there",
            args.shard, args.group
        )),
    }
    Ok(())
}

pub(super) async fn unpin(
    client: &Client,
    deadline: Duration,
    args: &Unpin,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let num = client.ctrlers().unpin(args.shard, deadline).await?;
    match args.json.json {
        true => io.done(json!({ "shard": args.shard, "config": num })),
        false => io.done(format_args!(
            "shard {} is no longer pinned (configuration {num}): rebalancing may move it, also at once",
            args.shard
        )),
    }
    Ok(())
}

/// "group 2", "groups 2, 5".
pub(super) fn named(groups: &[GroupId]) -> String {
    let names: Vec<String> = groups.iter().map(GroupId::to_string).collect();
    let s = if names.len() == 1 { "" } else { "s" };
    format!("group{s} {}", names.join(", "))
}

/// True if a group that left may be shut down: the controllers have committed that it has completed
/// its migrations for the configuration in which it left, or for a later one, and held no shard
/// then.
pub fn complete(record: &Record) -> bool {
    record.left.is_some_and(|left| record.settled >= left) && !record.holds
}

/// The status page of the group's leader. If the leader does not answer, that of the member that
/// has applied most; `None` if no member answers.
pub async fn leader_status(servers: &[String], deadline: Duration) -> Option<KvStatus> {
    let mut best: Option<KvStatus> = None;
    for server in servers {
        if let Ok(Response::Status(status)) = ask(server, &Request::Status, None, deadline).await {
            if status.replica.leader == Some(status.replica.node) {
                return Some(*status);
            }
            if best
                .as_ref()
                .is_none_or(|b| b.replica.applied < status.replica.applied)
            {
                best = Some(*status);
            }
        }
    }
    best
}
