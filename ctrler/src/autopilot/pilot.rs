//! The loop of the controllers' leader: it asks all servers, plans, commits, and then acts.

use super::desk::{Desk, Found, Read};
use super::survey::{Loads, Round, registry};
use super::{CHANNEL, Change, Entry, Mode, Outlook, Request, words};
use crate::machine::Placement;
use crate::report::{self, Sight};
use crate::server::leading;
use ctrler_client::api;
use ctrler_client::config::{self, GroupId};
use ctrler_client::leader::{Refusal, Reply};
use ctrler_planner::{
    self as planner, Action, CONTROLLERS, Decision, DiskId, Drain, INTERVAL, Plan, Survey, Watch,
};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info};
use world::Boxed;
use world::clock::{Instant, now, sleep_until};
use world::codec::{decode_versioned, encode, encode_versioned};
use world::net::{Hello, Limits, Link};
use world::sync::lock;

/// Time limit for the answer of a server.
const ASK: Duration = Duration::from_secs(1);
/// The same for a change.
const CHANGE: Duration = Duration::from_secs(2);
/// The members of the first group.
const REPLICAS: usize = 3;

/// What one leader has seen in one term.
struct Pilot<'a> {
    desk: &'a Desk,
    term: u64,
    watch: Watch,
    loads: Loads,
    /// When it has last surveyed.
    last: Instant,
    /// They are kept: new ones would cost every server a handshake in each survey.
    links: BTreeMap<String, Link>,
    /// The members that the leaders have last named.
    named: Vec<String>,
    /// What the last dry run has found.
    dry: Vec<Entry>,
    /// The last refusal of each group, which is logged once.
    refusals: BTreeMap<GroupId, String>,
}

impl Desk {
    /// Runs the autopilot whenever this controller leads.
    pub(crate) fn run(&self) -> Boxed<'_, Infallible> {
        Box::pin(async move {
            let (mut pilot, mut began) = (None::<Pilot>, now());
            loop {
                sleep_until(began + INTERVAL).await;
                began = now();
                let (term, read) = (self.replica.leader().1, self.read(0).await);
                let is_off = matches!(&read, Ok(read) if read.state.settings.mode == Mode::Off);
                if is_off || pilot.as_ref().is_some_and(|pilot| pilot.term != term) {
                    (pilot, *lock(&self.found)) = (None, Found::default());
                }
                if let (false, Ok(read)) = (is_off, read) {
                    let pilot = pilot.get_or_insert_with(|| Pilot::new(self, term, &read));
                    if let Err(refusal) = pilot.round(read).await {
                        debug!(?refusal, "autopilot: the round has ended early");
                    }
                }
            }
        })
    }
}

impl<'a> Pilot<'a> {
    fn new(desk: &'a Desk, term: u64, read: &Read) -> Pilot<'a> {
        Pilot {
            desk,
            term,
            watch: Watch::trusting(read.state.steady.values().copied()),
            loads: Loads::default(),
            last: now(),
            links: BTreeMap::new(),
            named: Vec::new(),
            dry: Vec::new(),
            refusals: BTreeMap::new(),
        }
    }

    async fn round(&mut self, mut read: Read) -> Result<(), Refusal> {
        let round = self.ask_all(&read).await?;
        let elapsed = std::mem::replace(&mut self.last, now()).elapsed();
        self.loads.observe(&round, elapsed);
        let mut survey = round.survey(&read.state, &self.loads, read.now);
        survey.short = self.ask_short(&survey, &read.state.record).await;
        let members = survey.groups.values().flat_map(|group| &group.members);
        self.named = members.map(|one| one.server.address.clone()).collect();
        let acted_on = (read.state.settings.mode == Mode::On).then_some(&read.state.record);
        self.watch.observe(&survey, acted_on, elapsed);

        let spares = survey.spares.iter().map(|spare| &spare.server);
        let steady = spares.filter(|one| self.watch.is_steady(one.disk));
        let steady = steady.map(|one| (one.address.clone(), one.disk)).collect();
        let servers = registry(&survey, &read.state);
        if (&servers, &steady) != (&read.state.servers, &read.state.steady) {
            (read.state.servers, read.state.steady) = (servers, steady);
            self.desk.store(&mut read, &[], None).await?;
        }
        let (record, chosen) = (&mut read.state.record, read.state.settings);
        let used = round.records.keys().copied();
        record.last_group = used.fold(record.last_group, u64::max).min(u64::MAX - 2);
        let joined = survey
            .groups
            .values()
            .filter(|of| of.has_joined && !of.is_changing);
        let wanted = record.wanted_voters().map(|voters| voters as usize);
        let settings = planner::Settings {
            replace_after: chosen.replace_after,
            replicas: joined
                .map(|of| of.voters().count())
                .chain(wanted)
                .max()
                .unwrap_or(REPLICAS),
            grows: chosen.grows,
            keeps: chosen.keeps.map(|count| count as usize),
        };
        let plan = planner::plan(&survey, &self.watch, record, settings);
        *lock(&self.desk.found) = self.found(&survey, record, &plan);
        match chosen.mode {
            Mode::On => self.carry_out(read, &round, &survey, &plan).await,
            Mode::Dry | Mode::Off => self.log_only(read, &survey, &plan).await,
        }
    }

    async fn ask_all(&mut self, read: &Read) -> Result<Round, Refusal> {
        let (replica, state) = (&self.desk.replica, &read.state);
        let ask = |request: api::Request| leading::read(replica, encode(&request));
        let (api::Response::Config(config), api::Response::Records(records)) = (
            ask(api::Request::Query(None)).await?,
            ask(api::Request::Records).await?,
        ) else {
            return Err(Reply::Busy);
        };
        let mut round = Round {
            config,
            records,
            sights: BTreeMap::new(),
        };
        let mut addresses = BTreeSet::from_iter(self.named.iter().cloned());
        addresses.extend(replica.addresses().into_values());
        addresses.extend(self.desk.offers().into_iter().map(|(one, _)| one.address));
        addresses.extend(state.steady.keys().cloned());
        for id in round.groups(state) {
            addresses.append(&mut round.addresses(state, id));
        }
        addresses.remove(replica.own_address());
        self.links.retain(|address, _| addresses.contains(address));
        let cluster = replica.identity().cluster;
        for address in addresses {
            self.links.entry(address).or_insert_with_key(|address| {
                let hello = move || Hello {
                    cluster,
                    ..Hello::server()
                };
                let any = Arc::new(|_: &Hello| Ok(()));
                Link::new(address, Limits::default(), Arc::new(hello), any)
            });
        }
        let asked = self.links.values().map(|link| Sight::ask(link, ASK));
        let sights = self.links.keys().cloned().zip(join_all(asked).await);
        round
            .sights
            .extend(sights.filter_map(|(at, sight)| Some((at, sight?))));
        let own = Sight::of(replica);
        round.sights.insert(own.server.address.clone(), own);
        Ok(round)
    }

    /// Finds [`Survey::short`]. It asks only in groups that are led in another zone.
    async fn ask_short(&self, survey: &Survey, record: &planner::Record) -> BTreeSet<DiskId> {
        let mut asked = Vec::new();
        for group in survey.groups.values() {
            let preferred = Vec::from_iter(group.voters().filter(|it| record.prefers(&it.server)));
            if preferred.iter().any(|one| Some(one.node) == group.leader) {
                continue;
            }
            for member in preferred {
                let disk = member.server.disk;
                if self.watch.is_steady(disk)
                    && let Some(link) = self.links.get(&member.server.address)
                {
                    asked.push(async move {
                        (report::ask_is_short(link, ASK).await == Some(true)).then_some(disk)
                    });
                }
            }
        }
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Logs the decisions that the last dry run has not made.
    async fn log_only(
        &mut self,
        mut read: Read,
        survey: &Survey,
        plan: &Plan,
    ) -> Result<(), Refusal> {
        let entry = |decision| Entry {
            is_dry: true,
            ..words::decided(decision, survey, &read.state.record)
        };
        let all = Vec::from_iter(plan.decisions.iter().map(entry));
        let mut new = all.clone();
        // Which shards would move changes with every survey.
        let is_same = |a: &Entry, b: &Entry| {
            a.action == b.action && (a.group == b.group || a.action == "place")
        };
        new.retain(|entry| !self.dry.iter().any(|old| is_same(old, entry)));
        if !new.is_empty() {
            self.desk.store(&mut read, &new, None).await?;
        }
        self.dry = all;
        Ok(())
    }

    async fn carry_out(
        &mut self,
        mut read: Read,
        round: &Round,
        survey: &Survey,
        plan: &Plan,
    ) -> Result<(), Refusal> {
        self.dry.clear();
        let mut changes = Vec::new();
        for decision in &plan.decisions {
            let (before, id) = (read.state.clone(), decision.group);
            let entry = words::decided(decision, survey, &before.record);
            read.state.record.apply(decision);
            if let Action::Found(server) = &decision.action {
                read.state.founder = Some(server.disk);
                read.state.servers.insert(id, vec![server.clone()]);
            }
            let placement = placement(decision, round, survey);
            match self.desk.store(&mut read, &[entry], placement).await {
                Ok(()) => {}
                // The repairs that were decided before must go on.
                Err(Reply::Invalid(why)) => {
                    self.note_refusal(id, Some(why));
                    read.state = before;
                    break;
                }
                Err(refusal) => return Err(refusal),
            }
            self.watch.note(survey, decision);
            let leads = round.leader(id).and_then(|(_, sight)| sight.leads.as_ref());
            if let (Action::Transfer(to), Some((term, _))) = (&decision.action, leads) {
                changes.push((id, Change::Transfer(*to, *term)));
            }
        }
        for (id, request) in planner::requests(survey, &read.state.record) {
            changes.push(match request {
                planner::Request::Add(copy, seen) => (id, Change::Admit(copy, seen)),
                planner::Request::Grow(server, voters, seen) => {
                    (id, Change::Grow(server, voters, seen))
                }
                planner::Request::RemoveLearner(node) => (id, Change::RemoveLearner(node)),
            });
        }
        let made = changes
            .iter()
            .map(|(id, change)| self.change(round, *id, change.clone()));
        for ((id, _), refusal) in changes.iter().zip(join_all(made).await) {
            self.note_refusal(*id, refusal);
        }
        Ok(())
    }

    /// Asks the leader of a group once. Returns why that has refused.
    async fn change(&self, round: &Round, id: GroupId, change: Change) -> Option<String> {
        let reply = match self.links.get(round.leader(id)?.0) {
            None => world::clock::timeout(CHANGE, change.make(&self.desk.replica, id))
                .await
                .ok()?,
            Some(link) => {
                let request = encode_versioned(&Request::Change(id, change));
                decode_versioned(&link.call(CHANNEL, request, CHANGE).await.ok()?)?
            }
        };
        match reply {
            Reply::Invalid(why) => Some(why),
            _ => None,
        }
    }

    fn note_refusal(&mut self, group: GroupId, refusal: Option<String>) {
        let before = self.refusals.remove(&group);
        if let Some(why) = refusal {
            if before.as_ref() != Some(&why) {
                info!(group, why, "autopilot: not yet");
            }
            self.refusals.insert(group, why);
        }
    }

    fn found(&self, survey: &Survey, record: &planner::Record, plan: &Plan) -> Found {
        let mut missing = Vec::new();
        for (id, group) in &survey.groups {
            missing.extend(group.members.iter().filter_map(|one| {
                let absence = self.watch.absence(one.server.disk)?;
                Some((*id, one.server.address.clone(), absence))
            }));
        }
        let waits = plan.waits.iter();
        let waits = waits.map(|(group, wait)| words::waiting(survey, *group, *wait));
        let spares = survey.spares.iter().map(|spare| spare.server.disk);
        let is_full = |spare: &&planner::Spare| {
            let groups = survey.groups.iter();
            let of_kind = groups.filter(|(id, _)| spare.is_controller == (**id == CONTROLLERS));
            let least = of_kind.map(|(_, group)| group.data_bytes).min();
            !survey.has_room(spare.server.disk, least.unwrap_or(0))
        };
        let full = survey.spares.iter().filter(is_full);
        let drain = |(machine, drain): (&String, &Drain)| {
            let groups = survey.groups.iter().filter(|(_, group)| {
                let mut there = group
                    .members
                    .iter()
                    .filter(|one| one.server.machine == *machine);
                match drain {
                    Drain::ForGood => there.next().is_some() || group.is_changing,
                    Drain::Until(_) => there.any(|one| group.leader.is_none_or(|n| n == one.node)),
                }
            });
            (
                machine.clone(),
                (*drain, groups.map(|(id, _)| *id).collect()),
            )
        };
        let wanted = record.wanted_voters().unwrap_or(0) as usize;
        let led = (survey.groups.iter()).filter(|(_, group)| group.leader.is_some());
        let short = led.clone().filter(|(id, group)| {
            group.voters().count() < wanted && record.forming() != Some(**id)
        });
        Found {
            led: led.map(|(id, _)| *id).collect(),
            short: short.map(|(id, _)| *id).collect(),
            outlook: Outlook {
                missing,
                waits: waits.collect(),
            },
            spares: spares
                .map(|disk| (disk, self.watch.is_steady(disk)))
                .collect(),
            full: full.map(|spare| spare.server.disk).collect(),
            drains: record.drains.iter().map(drain).collect(),
        }
    }
}

/// The configuration that a decision makes.
fn placement(decision: &Decision, round: &Round, survey: &Survey) -> Option<Placement> {
    let id = decision.group;
    match &decision.action {
        Action::Place(shards) => Some(Placement::Place(shards.clone(), id, round.config.num)),
        Action::Join => {
            let voters = survey.groups.get(&id)?.voters();
            let group = config::Group {
                servers: voters.map(|one| one.server.address.clone()).collect(),
                uid: round.leader(id)?.1.store.as_ref()?.uid?,
            };
            Some(Placement::Join(id, group))
        }
        _ => None,
    }
}
