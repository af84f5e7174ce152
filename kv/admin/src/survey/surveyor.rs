//! Takes surveys, and remembers between them what a single one cannot tell.

use super::ask::{self, Heard, Questions};
use super::moves::{self, Phase};
use super::{Group, Server, Survey, Timeline};
use ctrler::leases::{self, Leases};
use ctrler_client::Client;
use ctrler_client::config::{Config, GroupId, Record, ShardId};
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
    records: BTreeMap<GroupId, Record>,
    /// Where each group is looked for.
    known: BTreeMap<GroupId, BTreeSet<String>>,
    /// How far the moves were, and since when.
    progress: (Vec<(ShardId, GroupId, Phase, u64)>, Instant),
    /// `None`: no samples are asked for.
    timeline: Option<Timeline>,
    /// `None`: it takes whole surveys.
    glance: Option<Glance>,
}

/// What is special to [`Surveyor::glance`].
struct Glance {
    /// The user's addresses of controllers.
    given: Vec<String>,
    decisions: u32,
}

impl Surveyor {
    /// A surveyor of the cluster with these controllers.
    pub fn new(ctrlers: Vec<String>, hello: fn() -> Hello, deadline: Duration) -> Surveyor {
        let client = Client::new(ctrlers.clone(), Arc::new(hello));
        Surveyor::with(client, hello, deadline).knowing(0, ctrlers)
    }

    /// One survey for an operator who waits for it. It measures neither clocks nor round trips,
    /// and has so many `decisions` of the autopilot. Servers are asked where clients reach them:
    /// controllers at the `given` addresses, members at the recorded ones.
    pub async fn glance(
        ctrlers: &Client,
        given: &[String],
        decisions: u32,
        deadline: Duration,
    ) -> Survey {
        let given = given.to_vec();
        let surveyor = Surveyor::with(ctrlers.clone(), Hello::operator, deadline);
        let mut surveyor = surveyor.knowing(0, given.clone());
        surveyor.glance = Some(Glance { given, decisions });
        surveyor.take().await
    }

    fn with(ctrlers: Client, hello: fn() -> Hello, deadline: Duration) -> Surveyor {
        Surveyor {
            ctrlers,
            hello,
            deadline,
            config: None,
            cluster: None,
            records: BTreeMap::new(),
            known: BTreeMap::new(),
            progress: (Vec::new(), now()),
            timeline: None,
            glance: None,
        }
    }

    /// Lets it find a group before the controllers have answered.
    pub fn knowing(mut self, group: GroupId, addresses: Vec<String>) -> Surveyor {
        self.known.entry(group).or_default().extend(addresses);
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
        let (decisions, patience, at_once) = match &self.glance {
            Some(glance) => (glance.decisions, self.patience(), Semaphore::MAX_PERMITS),
            None => (DECISIONS, deadline, MAX_ASKED),
        };
        let level_and_leases = async {
            let level = ctrlers.level(deadline).await.ok().flatten();
            let leases = match level {
                Some(leases::LEVEL..) => leases::get(&ctrlers, patience).await.ok(),
                lower => lower.map(|_| Leases::default()),
            };
            (level, leases.map(|it| it.is_on))
        };
        let (read, (level, leases), autopilot, is_supervised) = tokio::join!(
            self.read_controllers(),
            level_and_leases,
            ctrler::autopilot::overview_with_zone(&ctrlers, decisions, patience),
            ctrler::autopilot::is_supervised(&ctrlers, patience)
        );
        let autopilot = autopilot.map(|overview| ctrler::autopilot::Overview {
            is_supervised,
            ..overview
        });
        for (id, known) in &mut self.known {
            if *id == 0 || self.glance.is_none() {
                known.extend(ctrlers.finder().addresses(*id, &[]));
            }
        }
        let unix_ms = unix_ms();
        if let Some(timeline) = &mut self.timeline {
            timeline.advance(unix_ms);
        }
        let turns = Semaphore::new(at_once);
        let asked = self.known.iter();
        let asked = asked.map(|(group, known)| self.ask_group(*group, known, &turns));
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
            records: self.records.clone(),
            level,
            groups,
            moves,
            autopilot: autopilot.ok(),
            leases,
            moves_still: now().saturating_duration_since(self.progress.1),
        }
    }

    /// Time limit for one answer of a server.
    fn patience(&self) -> Duration {
        match self.glance {
            Some(_) => ask::DEADLINE.min(self.deadline),
            None => ask::DEADLINE,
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
        for (id, record) in &records {
            let known = self.known.entry(*id).or_default();
            known.extend(record.group.servers.iter().cloned());
        }
        self.records = records;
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
            let questions = Questions {
                deadline: self.patience(),
                measures: self.glance.is_none(),
                history: history.unwrap_or_default(),
            };
            let hello = hello.clone();
            async move {
                let _turn = turns.acquire().await;
                let heard = ask::ask(id, &address, hello, questions).await;
                (address, heard)
            }
        };
        let mut answers = Answers::from_iter(join_all(known.iter().cloned().map(ask)).await);
        // If no member answers there, the addresses of the configuration may still be right.
        if self.glance.is_some()
            && answers.values().all(Result::is_err)
            && let Some(joined) = self.config.as_ref().and_then(|c| c.groups.get(&id))
        {
            let mut others = joined.servers.clone();
            others.retain(|at| !known.contains(at));
            let mut heard = join_all(others.into_iter().map(ask)).await;
            heard.retain(|(_, heard)| heard.is_ok());
            answers.extend(heard);
        }
        let mut others = BTreeSet::new();
        for member in members(&answers) {
            // The surveyor may reach a member at another address than its group does.
            if own_answer(&answers, &member, &[]).is_none() {
                others.extend(member.address.filter(|at| !answers.contains_key(at)));
            }
        }
        answers.extend(join_all(others.into_iter().map(ask)).await);
        answers
    }

    /// Makes a group of its servers' answers, and notes where they are and what they did.
    fn take_in(&mut self, id: GroupId, answers: Answers) -> Group {
        let given = self.glance.as_ref().map_or(&[][..], |glance| &glance.given);
        let mut servers = servers(&answers, given);
        for server in &mut servers {
            if let (Some(timeline), Ok(said)) = (&mut self.timeline, &mut server.answer)
                && let Some(report) = &mut said.report
            {
                // A clock is taken for right unless it is certainly wrong.
                let ahead = said.clock.map_or(0, |(least, most)| most.min(least.max(0)));
                let made = report.unix_ms.saturating_sub(ahead);
                let samples = std::mem::take(&mut report.samples);
                timeline.take_in(id, &server.address, made, &samples);
            }
        }
        let addresses = servers.iter().map(|s| s.address.clone());
        self.known.insert(id, addresses.collect());
        let left = self.records.get(&id).is_some_and(|r| r.left.is_some());
        let mut accounts = answers
            .values()
            .flatten()
            .filter_map(|it| it.members.as_ref());
        let is_complete = accounts.any(|account| account.leader == Some(account.node));
        Group {
            id,
            left,
            servers,
            is_complete,
        }
    }
}

/// The members by the best account among the answers.
fn members(answers: &Answers) -> Vec<Member> {
    let accounts = answers.values().flatten();
    let best = Members::best(accounts.filter_map(|heard| heard.members.clone()));
    best.map(|best| best.members).unwrap_or_default()
}

/// The address at which a member has answered under its own number: if possible a `given` one, or
/// else its own.
fn own_answer<'a>(answers: &'a Answers, member: &Member, given: &[String]) -> Option<&'a String> {
    let is_own = |heard: &Heard| heard.answer.status.node == member.node;
    let own = answers.iter().filter(|(_, h)| h.as_ref().is_ok_and(is_own));
    own.map(|(at, _)| at)
        .max_by_key(|at| (given.contains(at), member.address.as_ref() == Some(at)))
}

/// A server for each member; for each address, if nobody has named the members.
fn servers(answers: &Answers, given: &[String]) -> Vec<Server> {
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
        let address = own_answer(answers, member, given).or(member.address.as_ref());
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
