//! `status`: the state of every server, as the servers report it.

mod builds;
mod ctrlers;
mod exposure;
mod json;
mod load;
mod locks;
mod moves;
mod text;

use super::args::{Common, Status};
use super::members::Group;
use super::served::not_served;
use super::{Failure, Io, ask, unexpected};
use builds::Builds;
use ctrler::autopilot::{Overview, overview};
use ctrler_client::config::{Config, GroupId, Record, ShardId};
use exposure::Exposure;
use futures_util::future::join_all;
use kv_client::Client;
use kv_client::api::{KvStatus, Request, Response};
use kv_machine::level_1::LEVEL_1;
use raft::replica::ReplicaStatus;
use raft_api::{Member, MemberKind};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

/// Time limit for one member's answer.
const MEMBER_DEADLINE: Duration = Duration::from_secs(2);

/// An address, and the status page of the member there or why there is none.
type Said<T> = (String, Result<T, String>);

/// The answers of controllers and members to one round of requests.
struct Picture {
    ctrlers: Vec<Said<ReplicaStatus>>,
    /// Whether `--ctrlers` still has the address of a former controller, and lacks a present one.
    outdated: bool,
    /// The latest configuration, or why it is not known.
    config: Result<Config, String>,
    records: BTreeMap<GroupId, Record>,
    /// The members of the groups in the configuration, and of those that left and still hold data.
    groups: BTreeMap<GroupId, Vec<Said<KvStatus>>>,
    /// The members of these groups that have no vote yet. The controllers do not know them.
    learners: BTreeMap<GroupId, Vec<Member>>,
    builds: Builds,
    exposure: Exposure,
    autopilot: Option<Overview>,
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
    let picture = look(client, common).await;
    let printed = match args.json.json {
        true => io.json(&json::to_json(&picture)),
        false => text::print(&picture, io),
    };
    if let Err(error) = printed
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        return Err(error.into());
    }
    match &picture.config {
        Ok(_) if picture.not_served().is_empty() => Ok(()),
        // The headline, or the field `not_served`, has said so.
        Ok(_) => Err(Failure::no("")),
        Err(error) => {
            let message = format!("the configuration cannot be read: {error}");
            Err(Failure {
                message,
                code: super::exit::UNAVAILABLE,
            })
        }
    }
}

impl Picture {
    /// The report of the member that speaks for a group.
    fn report(&self, group: GroupId) -> Option<&ctrler::report::Report> {
        let members = self.groups.get(&group).map_or(&[][..], Vec::as_slice);
        let node = speaker(members).map(|page| page.replica.node);
        let mut speakers = members.iter();
        let said = speakers.find(|(_, page)| page.as_ref().ok().map(|p| p.replica.node) == node);
        said.and_then(|(address, _)| self.exposure.report(address))
    }

    fn not_served(&self) -> BTreeMap<String, Vec<ShardId>> {
        let Ok(config) = &self.config else {
            return BTreeMap::new();
        };
        let leaders = self.groups.iter().filter_map(|(group, members)| {
            let page = speaker(members)?;
            leads(page).then_some((*group, page.shards.as_slice()))
        });
        not_served(config, &leaders.collect(), &self.builds.converting)
    }
}

fn leads(page: &KvStatus) -> bool {
    page.replica.leader == Some(page.replica.node)
}

async fn look(client: &Client, common: &Common) -> Picture {
    let deadline = common.deadline();
    let short = MEMBER_DEADLINE.min(deadline);
    let ((ctrlers, outdated), config, records, level, autopilot) = tokio::join!(
        ctrlers::look(client.ctrlers(), &common.ctrlers.0, short),
        client.ctrlers().query(None, deadline),
        client.ctrlers().records(deadline),
        client.ctrlers().level(deadline),
        overview(client.ctrlers(), super::autopilot::RECENT, short),
    );
    let config = config.map_err(|error| error.to_string());
    let records = records.unwrap_or_default();
    let mut asked: BTreeMap<GroupId, Vec<String>> = BTreeMap::new();
    for group in config.iter().flat_map(|config| config.groups.keys()) {
        // The newest record has the present addresses: members may have moved since the group
        // joined.
        let info = match records.get(group) {
            Some(record) => Some(&record.group),
            None => config.as_ref().ok().and_then(|c| c.groups.get(group)),
        };
        let servers = info.map(|info| info.servers.clone());
        asked.insert(*group, servers.unwrap_or_default());
    }
    // Groups that left are shown until they may be shut down.
    for (group, record) in &records {
        if record.left.is_some() && !super::groups::complete(record) {
            asked
                .entry(*group)
                .or_insert_with(|| record.group.servers.clone());
        }
    }
    let mut groups = ask_all(asked, short).await;
    // If no member answers there, the addresses of the configuration may still be right.
    let mut elsewhere: BTreeMap<GroupId, Vec<String>> = BTreeMap::new();
    for (group, info) in config.iter().flat_map(|config| &config.groups) {
        let said = groups.get(group).map(Vec::as_slice).unwrap_or_default();
        let new = |at: &&String| said.iter().all(|(asked, _)| asked != *at);
        let others: Vec<String> = info.servers.iter().filter(new).cloned().collect();
        if said.iter().all(|(_, page)| page.is_err()) && !others.is_empty() {
            elsewhere.insert(*group, others);
        }
    }
    for (group, said) in ask_all(elsewhere, short).await {
        if said.iter().any(|(_, page)| page.is_ok()) {
            groups.entry(group).or_default().extend(said);
        }
    }
    for (group, said) in &mut groups {
        advise_group(client, *group, said, short).await;
    }
    let members = groups
        .values()
        .flatten()
        .map(|(at, page)| (at, page.is_ok()));
    let servers = ctrlers.iter().map(|(at, page)| (at, page.is_ok()));
    let servers: Vec<_> = servers.chain(members).collect();
    let answering = servers.iter().filter(|(_, answers)| *answers);
    let answering = answering.map(|(at, _)| at.to_string()).collect();
    let (mut builds, exposure, learners) = tokio::join!(
        Builds::look(level.ok().flatten(), servers, short),
        Exposure::look(answering, short),
        learners(&groups, short),
    );
    for (group, members) in &groups {
        let mut leaders = members
            .iter()
            .filter(|(_, page)| page.as_ref().is_ok_and(leads));
        if leaders.any(|(at, _)| builds.of(at).is_some_and(|b| b.level == Some(LEVEL_1))) {
            builds.converting.insert(*group);
        }
    }
    Picture {
        builds,
        exposure,
        learners,
        autopilot: autopilot.ok().flatten(),
        ctrlers,
        outdated,
        config,
        records,
        groups,
    }
}

/// Asks the leader of each group for its learners.
async fn learners(
    groups: &BTreeMap<GroupId, Vec<Said<KvStatus>>>,
    deadline: Duration,
) -> BTreeMap<GroupId, Vec<Member>> {
    let asked = groups.iter().map(|(group, said)| async move {
        let (leader, _) = said
            .iter()
            .find(|(_, page)| page.as_ref().is_ok_and(leads))?;
        let Ok(Response::Members(mut all)) = ask(leader, &Request::Members, None, deadline).await
        else {
            return None;
        };
        all.members
            .retain(|m| matches!(m.kind, MemberKind::Learner(_)));
        Some((*group, all.members))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Applies [`advise`] to the servers of a group that have no number.
async fn advise_group(
    client: &Client,
    group: GroupId,
    said: &mut [Said<KvStatus>],
    deadline: Duration,
) {
    for (at, page) in said {
        let Some(page) = page.as_mut().ok().filter(|page| page.replica.node == 0) else {
            continue;
        };
        let group = Group {
            client,
            group,
            deadline,
        };
        if let Ok(members) = group.members().await {
            kv_admin::advise(at, &mut page.replica, &members.members);
        }
    }
}

/// Asks members for their status pages, all at the same time: unreachable ones cost one deadline
/// together.
async fn ask_all(
    asked: BTreeMap<GroupId, Vec<String>>,
    deadline: Duration,
) -> BTreeMap<GroupId, Vec<Said<KvStatus>>> {
    let mut questions = Vec::new();
    for (group, servers) in asked {
        for server in servers {
            let question = world::sync::spawn(async move {
                match ask(&server, &Request::Status, None, deadline).await {
                    Ok(Response::Status(status)) if status.replica.group != group => {
                        let error = format!("a member of group {}", status.replica.group);
                        (server, Err(error))
                    }
                    Ok(Response::Status(status)) => (server, Ok(*status)),
                    Ok(other) => (server, Err(unexpected(&other))),
                    Err(error) => (server, Err(error)),
                }
            });
            questions.push((group, question));
        }
    }
    let mut groups: BTreeMap<GroupId, Vec<Said<KvStatus>>> = BTreeMap::new();
    for (group, question) in questions {
        if let Ok(said) = question.await {
            groups.entry(group).or_default().push(said);
        }
    }
    groups
}

/// The page that is shown for a group: its leader's, else that of the member that has applied most.
fn speaker(members: &[Said<KvStatus>]) -> Option<&KvStatus> {
    let pages = || members.iter().filter_map(|(_, page)| page.as_ref().ok());
    pages()
        .filter(|page| leads(page))
        .max_by_key(|p| p.replica.term)
        .or(pages().max_by_key(|p| p.replica.applied))
}

/// "leader", "follower" and so on.
fn role(page: &ReplicaStatus) -> String {
    format!("{:?}", page.role).to_lowercase()
}
