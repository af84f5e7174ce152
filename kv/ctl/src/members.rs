//! `member`: who belongs to a group, and changes of that.

mod report;
mod requests;

pub(super) use requests::Joined;

use super::args::{MemberCommand, Wait, With};
use super::groups::{MEMBER_DEADLINE, POLL};
use super::progress::Progress;
use super::table::Table;
use super::{Failure, Io, exit, unexpected};
use ctrler_client::config::GroupId;
use kv_client::Client;
use kv_client::api::{Request, Response};
use raft_api::{Goal, Member, MemberChange, MemberKind, Members};
use report::Report;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use world::clock::now;

/// A follower that was silent for longer is shown with the time.
pub(super) const RECENT_MS: u64 = 1000;
/// The least time between two lines about the progress of a transfer.
const PROGRESS_PAUSE: Duration = Duration::from_secs(5);

pub(super) async fn run(
    client: &Client,
    deadline: Duration,
    command: &MemberCommand,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let of = |group| Group {
        client,
        group,
        deadline,
    };
    match command {
        MemberCommand::List(With { own, .. }) => {
            let group = of(own.group);
            let members = group.members().await?;
            match own.json.json {
                true => Ok(io.json(&as_json(&members))?),
                false => Ok(print(&members, io)?),
            }
        }
        MemberCommand::Add(With { own, .. }) => {
            let change = MemberChange::Add {
                address: Some(own.address.clone()),
                goal: (!own.learner).then_some(Goal::Vote),
            };
            of(own.group).change(change, own.wait, io).await
        }
        MemberCommand::Promote(With { own, .. }) => {
            let change = MemberChange::Promote(own.node);
            of(own.group).change(change, own.wait, io).await
        }
        MemberCommand::Remove(With { own, .. }) => {
            let change = MemberChange::Remove(own.node);
            of(own.group).change(change, own.wait, io).await
        }
        MemberCommand::Replace(With { own, .. }) => {
            let change = MemberChange::Add {
                address: own.with.clone(),
                goal: Some(Goal::Replace(own.node)),
            };
            of(own.group).change(change, own.wait, io).await
        }
    }
}

/// A group of the cluster; 0 is that of the controllers.
pub(super) struct Group<'a> {
    pub(super) client: &'a Client,
    pub(super) group: GroupId,
    /// Time limit of one request.
    pub(super) deadline: Duration,
}

impl Group<'_> {
    async fn joined(&self) -> Result<Joined, Failure> {
        Joined::find(self.client, self.group, self.deadline).await
    }

    /// The members, as the leader knows them, or else one that answers.
    pub(super) async fn members(&self) -> Result<Members, Failure> {
        if self.group == 0 {
            let limit = MEMBER_DEADLINE.min(self.deadline);
            return Ok(self.client.ctrlers().members(limit).await?);
        }
        let joined = self.joined().await?;
        let servers = &joined.recorded;
        let asked = servers.iter().map(|at| joined.ask(at, &Request::Members));
        let answers = futures_util::future::join_all(asked).await;
        let answers = answers.into_iter().filter_map(|answer| match answer {
            Some(Response::Members(members)) => Some(members),
            _ => None,
        });
        Members::best(answers).ok_or_else(|| Failure {
            message: format!(
                "no member of group {} answers ({})",
                self.group,
                servers.join(", ")
            ),
            code: exit::UNAVAILABLE,
        })
    }

    /// Makes a change, and waits until nothing of it is left to do.
    async fn change(
        &self,
        change: MemberChange,
        wait: Wait,
        io: &mut Io<'_>,
    ) -> Result<(), Failure> {
        // If nobody answers, the change says why.
        let before = self.members().await.ok();
        let asked = as_seen(&change, before.as_ref());
        let before = before.filter(|before| before.committed);
        let node = if self.group == 0 {
            let ctrlers = self.client.ctrlers();
            ctrlers.change_members(asked, self.deadline).await?
        } else {
            let request = Request::ChangeMembers(asked);
            match self.joined().await?.ask_leader(&request).await? {
                Response::Member(node) => node,
                other => return Err(Failure::no(unexpected(&other))),
            }
        };
        if !wait.no_wait {
            self.wait(node, io).await?;
        }
        let report = Report {
            group: self.group,
            node,
            change,
            before: before.map(|before| before.members),
            waited: !wait.no_wait,
        };
        report.print(wait.json.json, io);
        Ok(())
    }

    /// Waits until the change that concerns a member has ended, and prints what it waits for.
    async fn wait(&self, node: u64, io: &mut Io<'_>) -> Result<(), Failure> {
        let (mut said, mut goal, mut next_progress) = (String::new(), None, now());
        loop {
            let members = self.members().await;
            if let Ok(members) = &members
                && let Some(progress) = self.progress(members, node).await
            {
                if now() >= next_progress {
                    io.note(format_args!("node {node} receives the data: {progress}"));
                    next_progress = now() + PROGRESS_PAUSE;
                }
                tokio::time::sleep(POLL).await;
                continue;
            }
            let step = match members {
                Ok(members) => match step(&members, node) {
                    None => match self.unrecorded(&members).await {
                        None => self.unapplied(&members, node, &mut goal).await,
                        step => step,
                    },
                    step => step,
                },
                Err(failure) if failure.code == exit::UNAVAILABLE => Some(failure.message),
                Err(failure) => return Err(failure),
            };
            let Some(step) = step else {
                return Ok(());
            };
            if step != said {
                io.note(&step);
                said = step;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// How far the leader is with sending its state to a learner that is to get a vote.
    async fn progress(&self, members: &Members, node: u64) -> Option<Progress> {
        let find = |node| members.members.iter().find(|member| member.node == node);
        find(node).filter(|member| matches!(member.kind, MemberKind::Learner(Some(_))))?;
        let leader = find(members.leader.filter(|_| self.group > 0)?)?
            .address
            .as_ref()?;
        let transfers = self.joined().await.ok()?.transfers(leader).await?;
        let transfer = transfers.iter().find(|transfer| transfer.node == node)?;
        Some(Progress {
            done: transfer.sent,
            bytes: transfer.bytes,
            bytes_per_second: transfer.bytes_per_second,
        })
    }

    /// Waits until a new member has applied what was committed at the first poll, its `goal`. If
    /// the next change made it the leader before, the group would wait for that.
    async fn unapplied(
        &self,
        members: &Members,
        node: u64,
        goal: &mut Option<u64>,
    ) -> Option<String> {
        let member = members
            .members
            .iter()
            .find(|member| member.node == node && self.group > 0)?;
        let (joined, address) = (self.joined().await.ok()?, member.address.as_ref()?);
        let Response::Status(status) = joined.ask(address, &Request::Status).await? else {
            return None;
        };
        let goal = *goal.get_or_insert(status.replica.commit);
        (status.replica.applied < goal)
            .then(|| format!("node {node} applies the data that it has received"))
    }

    /// Waits for the controllers' record: clients and other groups find the group by it, so who
    /// leaves must not be stopped before.
    async fn unrecorded(&self, members: &Members) -> Option<String> {
        if self.group == 0 {
            return None;
        }
        let recorded: BTreeSet<String> = match self.joined().await.map(|joined| joined.recorded) {
            Ok(recorded) => recorded.into_iter().collect(),
            Err(failure) => {
                return Some(format!("waiting for the controllers: {}", failure.message));
            }
        };
        let voters = members
            .members
            .iter()
            .filter(|m| m.kind == MemberKind::Voter);
        let voters: BTreeSet<String> = voters.filter_map(|m| m.address.clone()).collect();
        (recorded != voters)
            .then(|| "waiting until the controllers have recorded the new addresses".to_owned())
    }
}

/// The removal of a learner must not remove the voter that it becomes meanwhile.
fn as_seen(change: &MemberChange, members: Option<&Members>) -> MemberChange {
    let mut all = members.into_iter().flat_map(|members| &members.members);
    match *change {
        MemberChange::Remove(node)
            if all.any(|one| one.node == node && matches!(one.kind, MemberKind::Learner(_))) =>
        {
            MemberChange::RemoveLearner(node)
        }
        _ => change.clone(),
    }
}

/// What a change still has to do. `None`: nothing.
fn step(members: &Members, node: u64) -> Option<String> {
    let member = members.members.iter().find(|member| member.node == node);
    let leader = members.leader.filter(|leader| *leader == members.node);
    let changing = members
        .members
        .iter()
        .any(|m| m.kind == MemberKind::Leaving);
    if leader.is_none() {
        return Some("waiting for a leader".to_owned());
    }
    match member.map(|member| (member.kind, member)) {
        Some((MemberKind::Learner(Some(_)), member)) => {
            Some(match (member.silent_ms, member.behind) {
                (None, _) => format!(
                    "waiting for node {node} at {} to start as a member",
                    member.address.as_deref().unwrap_or("an unknown address")
                ),
                (_, Some(behind)) if behind > 0 => {
                    format!("node {node} receives the data: {behind} log entries to go")
                }
                _ => format!("node {node} has the data and gets a vote"),
            })
        }
        _ if changing || !members.committed => Some("the members agree on the change".to_owned()),
        _ => None,
    }
}

fn role(members: &Members, member: &Member) -> String {
    match member.kind {
        _ if members.leader == Some(member.node) => "leader".to_owned(),
        MemberKind::Voter => "voter".to_owned(),
        MemberKind::Leaving => "leaving".to_owned(),
        MemberKind::Learner(None) => "learner".to_owned(),
        MemberKind::Learner(Some(Goal::Vote | Goal::Complete(_))) => {
            "learner, gets a vote".to_owned()
        }
        MemberKind::Learner(Some(Goal::Replace(old))) => format!("learner, replaces {old}"),
    }
}

fn print(members: &Members, io: &mut Io<'_>) -> std::io::Result<()> {
    let mut table = Table::new(&["NODE", "ADDRESS", "DISK", "ROLE", "BEHIND", "HEARD"]);
    for member in &members.members {
        let leads = members.leader == Some(member.node);
        let known = members.leader == Some(members.node) && !leads;
        let behind = member.behind.filter(|_| member.silent_ms.is_some());
        let heard = match member.silent_ms {
            None => "never".to_owned(),
            Some(ms) if ms < RECENT_MS => "now".to_owned(),
            Some(ms) => format!("{} s ago", ms / 1000),
        };
        table.row(vec![
            member.node.to_string(),
            member.address.clone().unwrap_or_else(|| "?".to_owned()),
            format!("{:08x}…", member.disk >> 96),
            role(members, member),
            match behind {
                Some(behind) if known => behind.to_string(),
                _ if leads => "-".to_owned(),
                _ => "?".to_owned(),
            },
            match known {
                true => heard,
                false if leads => "-".to_owned(),
                false => "?".to_owned(),
            },
        ]);
    }
    table.print(io.out, "")?;
    if !members.committed {
        io.note("a change of the members is under way");
    }
    Ok(())
}

fn as_json(members: &Members) -> serde_json::Value {
    let member = |member: &Member| {
        json!({
            "node": member.node,
            "address": member.address,
            "disk": format!("{:032x}", member.disk),
            "role": role(members, member),
            "behind": member.behind,
            "silent_ms": member.silent_ms,
        })
    };
    json!({
        "leader": members.leader,
        "index": members.index,
        "committed": members.committed,
        "members": members.members.iter().map(member).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_was_seen_as_a_learner_is_removed_only_as_one() {
        let member = |node, kind| Member {
            node,
            disk: 0,
            address: None,
            kind,
            behind: None,
            silent_ms: None,
        };
        let members = Members {
            node: 1,
            leader: None,
            index: 0,
            committed: true,
            members: vec![
                member(1, MemberKind::Voter),
                member(2, MemberKind::Learner(None)),
            ],
        };
        let asked = [1, 2].map(|node| as_seen(&MemberChange::Remove(node), Some(&members)));
        assert_eq!(
            asked,
            [MemberChange::Remove(1), MemberChange::RemoveLearner(2)]
        );
    }
}
