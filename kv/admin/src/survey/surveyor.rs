//! Takes surveys, and remembers between them what a single one cannot tell.

use super::ask::{self, Heard};
use super::moves::{self, Phase};
use super::{Group, Server, Survey, Timeline};
use ctrler_client::Client;
use ctrler_client::config::{Config, GroupId, ShardId};
use futures_util::future::join_all;
use raft_api::{Member, Members};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use world::clock::{Instant, now, unix_ms};
use world::net::{Hello, HelloSource};

/// Most servers that are asked at once; the others wait. The connections of a server's page must
/// not take the open files that its log needs.
const MAX_ASKED: usize = 32;
/// Entries of the autopilot's log that a survey has.
const DECISIONS: u32 = 8;

/// The answers of a group's servers, by address.
type Answers = BTreeMap<String, Result<Heard, String>>;

/// Takes one survey after the other.
pub struct Surveyor {
    ctrlers: Client,
    hello: fn() -> Hello,
    /// Time limit of a request to the controllers.
    deadline: Duration,
    /// What the controllers last said. The groups are found with it while they are down.
    config: Option<Config>,
    cluster: Option<u128>,
    known: BTreeMap<GroupId, Known>,
    /// How far the moves were, and since when.
    progress: (Vec<(ShardId, GroupId, Phase, u64)>, Instant),
    /// `None`: no samples are asked for.
    timeline: Option<Timeline>,
}

/// Where a group is looked for.
#[derive(Clone, Default)]
struct Known {
    addresses: BTreeSet<String>,
    left: bool,
}

impl Surveyor {
    /// A surveyor of the cluster with these controllers.
    pub fn new(ctrlers: Vec<String>, hello: fn() -> Hello, deadline: Duration) -> Surveyor {
        let surveyor = Surveyor {
            ctrlers: Client::new(ctrlers.clone(), Arc::new(hello)),
            hello,
            deadline,
            config: None,
            cluster: None,
            known: BTreeMap::new(),
            progress: (Vec::new(), now()),
            timeline: None,
        };
        surveyor.knowing(0, ctrlers)
    }

    /// Lets it find a group before the controllers have answered.
    pub fn knowing(mut self, group: GroupId, addresses: Vec<String>) -> Surveyor {
        let known = self.known.entry(group).or_default();
        known.addresses.extend(addresses);
        self
    }

    /// Lets it gather the servers' samples too.
    pub fn with_timeline(mut self) -> Surveyor {
        self.timeline = Some(Timeline::default());
        self
    }

    /// The recent activity of the cluster, if it is collected.
    pub fn timeline(&self) -> Option<&Timeline> {
        self.timeline.as_ref()
    }

    /// Asks the controllers, and then every server.
    pub async fn take(&mut self) -> Survey {
        let (ctrlers, deadline) = (self.ctrlers.clone(), self.deadline);
        let (read, level, autopilot) = tokio::join!(
            self.read_controllers(),
            ctrlers.level(deadline),
            ctrler::autopilot::overview(&ctrlers, DECISIONS, deadline)
        );
        for (id, known) in &mut self.known {
            known.addresses.extend(ctrlers.finder().addresses(*id, &[]));
        }
        let unix_ms = unix_ms();
        if let Some(timeline) = &mut self.timeline {
            timeline.advance(unix_ms);
        }
        let turns = Semaphore::new(MAX_ASKED);
        let asked = self.known.iter();
        let asked = asked.map(|(group, known)| self.ask_group(*group, &known.addresses, &turns));
        let answers = join_all(asked).await;
        let ids: Vec<GroupId> = self.known.keys().copied().collect();
        let groups = ids.into_iter().zip(answers);
        let groups: Vec<Group> = groups.map(|(id, all)| self.take_in(id, all)).collect();

        let moves = moves::moves(self.config.as_ref(), &groups);
        let progress = moves::progress(&moves);
        if progress.is_empty() || progress != self.progress.0 {
            self.progress = (progress, now());
        }
        Survey {
            unix_ms,
            config: self.config.clone(),
            config_error: read.err(),
            level: level.ok().flatten(),
            groups,
            moves,
            autopilot: autopilot.ok().flatten(),
            moves_still: now().saturating_duration_since(self.progress.1),
        }
    }

    /// Reads the configuration, and which groups there are.
    async fn read_controllers(&mut self) -> Result<(), String> {
        let (ctrlers, deadline) = (&self.ctrlers, self.deadline);
        let (cluster, config, records) = tokio::join!(
            ctrlers.cluster(deadline),
            ctrlers.query(None, deadline),
            ctrlers.records(deadline)
        );
        let config = config.map_err(|error| error.to_string())?;
        let mut records = records.map_err(|error| error.to_string())?;
        records.retain(|_, record| !record.has_left());
        self.known
            .retain(|id, _| *id == 0 || records.contains_key(id));
        for (id, record) in records {
            let known = self.known.entry(id).or_default();
            known.addresses.extend(record.group.servers);
            known.left = record.left.is_some();
        }
        self.cluster = cluster.ok().map(|(id, ..)| id).or(self.cluster);
        self.config = Some(config);
        Ok(())
    }

    /// Asks the servers at the known addresses, and then the other members that they name.
    async fn ask_group(&self, id: GroupId, known: &BTreeSet<String>, turns: &Semaphore) -> Answers {
        let (cluster, hello) = (self.cluster, self.hello);
        let hello: HelloSource = Arc::new(move || Hello { cluster, ..hello() });
        let ask = |address: String| {
            let history = self.timeline.as_ref().map(|all| all.missing(&address));
            let hello = hello.clone();
            async move {
                let _turn = turns.acquire().await;
                let heard = ask::ask(id, &address, hello, history.unwrap_or_default()).await;
                (address, heard)
            }
        };
        let mut answers = Answers::from_iter(join_all(known.iter().cloned().map(ask)).await);
        let mut others = BTreeSet::new();
        for member in members(&answers) {
            // The surveyor may reach a member at another address than its group does.
            if own_answer(&answers, &member).is_none() {
                others.extend(member.address.filter(|at| !answers.contains_key(at)));
            }
        }
        answers.extend(join_all(others.into_iter().map(ask)).await);
        answers
    }

    /// Makes a group of its servers' answers, and notes where they are and what they did.
    fn take_in(&mut self, id: GroupId, answers: Answers) -> Group {
        let mut servers = servers(&answers);
        for server in &mut servers {
            if let (Some(timeline), Ok(said)) = (&mut self.timeline, &mut server.answer)
                && let Some(report) = &mut said.report
            {
                // A clock is taken for right unless it is certainly wrong.
                let ahead = said.clock.map_or(0, |(least, most)| most.min(least.max(0)));
                let made = report.unix_ms.saturating_sub(ahead);
                let samples = std::mem::take(&mut report.samples);
                timeline.take_in((id, &server.address), made, &samples);
            }
        }
        let known = self.known.entry(id).or_default();
        known.addresses = servers.iter().map(|s| s.address.clone()).collect();
        let left = known.left;
        Group { id, left, servers }
    }
}

/// The members by the best account among the answers.
fn members(answers: &Answers) -> Vec<Member> {
    let accounts = answers.values().flatten();
    let best = Members::best(accounts.filter_map(|heard| heard.members.clone()));
    best.map(|best| best.members).unwrap_or_default()
}

/// The address at which a member has answered under its own number, if possible its own.
fn own_answer<'a>(answers: &'a Answers, member: &Member) -> Option<&'a String> {
    let is_own = |heard: &Heard| heard.answer.status.node == member.node;
    let own = answers.iter().filter(|(_, h)| h.as_ref().is_ok_and(is_own));
    own.map(|(at, _)| at)
        .max_by_key(|at| member.address.as_ref() == Some(at))
}

/// A server for each member; for each address, if nobody has named the members.
fn servers(answers: &Answers) -> Vec<Server> {
    let answer_at = |address: &str| match answers.get(address) {
        Some(Ok(heard)) => Ok(heard.answer.clone()),
        Some(Err(why)) => Err(why.clone()),
        None => Err("it became a member while the others were asked".to_owned()),
    };
    let members = members(answers);
    if members.is_empty() {
        let server = |address: &String| Server {
            address: address.clone(),
            member: None,
            answer: answer_at(address),
        };
        return answers.keys().map(server).collect();
    }
    let server = |member: &Member| {
        let address = own_answer(answers, member).or(member.address.as_ref());
        let address = address.cloned().unwrap_or_default();
        let answer = answer_at(&address).and_then(|mut answer| {
            let node = answer.status.node;
            if node != member.node && members.iter().any(|other| other.node == node) {
                return Err(format!("node {node} answers there"));
            }
            crate::advise(&address, &mut answer.status, &members);
            Ok(answer)
        });
        Server {
            address,
            member: Some(member.clone()),
            answer,
        }
    };
    members.iter().map(server).collect()
}
