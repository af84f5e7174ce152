//! `status`: the state of every server, as the servers report it.

mod builds;
mod exposure;
mod json;
mod load;
mod locks;
mod moves;
mod text;

use super::args::{Common, Status};
use super::{Failure, Io};
use builds::Builds;
use ctrler::report::Report;
use ctrler_client::config::GroupId;
use kv_admin::survey::{Group, Index, Server, Survey, Surveyor};
use kv_client::Client;
use raft::replica::ReplicaStatus;
use raft_api::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;

/// A survey as `status` shows it.
struct Picture {
    /// It has a server for each row of a table.
    survey: Survey,
    /// Whether `--ctrlers` still has the address of a former controller, and lacks a present one.
    outdated: bool,
    /// The members that have no vote yet, of the groups whose leader answers.
    learners: BTreeMap<GroupId, Vec<Member>>,
    builds: Builds,
    indexes: Vec<Index>,
}

pub(super) async fn status(
    client: &Client,
    common: &Common,
    args: &Status,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let Some(pause) = args.watch else {
        return once(client, common, args, io).await;
    };
    let is_terminal = std::io::stdout().is_terminal();
    loop {
        let mut page = Vec::new();
        let shown = {
            let (out, err) = (&mut page, &mut *io.err);
            let mut io = Io { out, err };
            once(client, common, args, &mut io).await
        };
        if is_terminal {
            // Cursor to the top left, then clear the screen.
            io.out.write_all(b"\x1b[H\x1b[2J")?;
        }
        io.out.write_all(&page)?;
        if let Err(failure) = shown
            && !failure.message.is_empty()
        {
            writeln!(io.out, "error: {}", failure.message)?;
        }
        io.out.flush()?;
        world::clock::sleep(pause).await;
    }
}

async fn once(
    client: &Client,
    common: &Common,
    args: &Status,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if args.shards || args.keys {
        return load::print(common, args, io).await;
    }
    let (given, decisions) = (&common.ctrlers.0, super::autopilot::RECENT);
    let survey = Surveyor::glance(client.ctrlers(), given, decisions, common.deadline()).await;
    let picture = Picture {
        indexes: survey.indexes(world::net::Hello::operator).await,
        ..Picture::of(survey, given)
    };
    let printed = match args.json.json {
        true => io.json(&json::to_json(&picture)),
        false => text::print(&picture, io),
    };
    if let Err(error) = printed
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        return Err(error.into());
    }
    match &picture.survey.config_error {
        None if picture.survey.not_served().is_empty() => Ok(()),
        // The headline, or the field `not_served`, has said so.
        None => Err(Failure::no("")),
        Some(error) => {
            let message = format!("the configuration cannot be read: {error}");
            Err(Failure {
                message,
                code: super::exit::UNAVAILABLE,
            })
        }
    }
}

impl Picture {
    /// `given`: the addresses in `--ctrlers`.
    fn of(mut survey: Survey, given: &[String]) -> Picture {
        let mut learners = BTreeMap::new();
        for group in &mut survey.groups {
            if group.leader().is_some() {
                let all = group.servers.iter().filter(|server| server.is_learner());
                learners.insert(group.id, all.filter_map(|s| s.member.clone()).collect());
            }
            group.servers = rows(group);
        }
        let ctrlers = || survey.group(0).into_iter().flat_map(|group| &group.servers);
        // `holdfast start` keeps the addresses of its machine up to date.
        let outdated = !survey.is_supervised()
            && ctrlers().any(|s| s.answer.is_ok() && !given.contains(&s.address))
            && given.iter().any(|at| ctrlers().all(|s| s.address != *at));
        Picture {
            builds: Builds::of(&survey),
            survey,
            outdated,
            learners,
            indexes: Vec::new(),
        }
    }

    /// The controllers.
    fn ctrlers(&self) -> &[Server] {
        self.survey.group(0).map_or(&[], |group| &group.servers)
    }

    /// The replica groups.
    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.survey.groups.iter().filter(|group| group.id > 0)
    }
}

/// A server for each address of a voter, or of any controller. A member that is being replaced may
/// have the address of its successor: then the one that answers.
fn rows(group: &Group) -> Vec<Server> {
    let mut seen = BTreeSet::new();
    let listed = group.servers.iter();
    let listed = listed.filter(|s| (group.id == 0 || !s.is_learner()) && seen.insert(&s.address));
    let shown = |server: &Server| {
        let mut there = group.servers.iter().filter(|s| s.address == server.address);
        there.find(|s| s.answer.is_ok()).unwrap_or(server).clone()
    };
    listed.map(shown).collect()
}

/// The report of the member that speaks for a group.
fn report(group: &Group) -> Option<&Report> {
    group.speaker()?.report.as_ref()
}

/// "leader", "follower" and so on.
fn role(page: &ReplicaStatus) -> String {
    format!("{:?}", page.role).to_lowercase()
}
