//! The autopilot's state as the leader of the controllers reads and stores it, and that leader's
//! answers to operators and spares.

use super::spare::Assignment;
use super::state::State;
use super::{
    Draining, Entry, Mode, Order, Outlook, Overview, PREFERENCE_LEVEL, Request, SUPERVISION_LEVEL,
    Spare, words,
};
use crate::machine::{CommandV1, Controller, Placement, Stored, Update, autopilot_query};
use crate::server::leading::{self, commit};
use bytes::Bytes;
use ctrler_client::config::GroupId;
use ctrler_client::leader::{Refusal, Reply};
use ctrler_planner::{CONTROLLERS, DiskId, Drain, Server};
use raft::Replica;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tracing::info;
use world::clock::{Instant, now};
use world::codec::{decode_versioned, encode_versioned};
use world::sync::lock;

/// For how long a spare counts after it has asked.
const OFFERED: Duration = Duration::from_secs(5);
/// Most spares.
const MAX_SPARES: usize = 1024;
/// Most bytes of the address, the zone and the machine of one.
const MAX_NAMES: usize = 1024;

/// What the pilot has found in its last survey.
#[derive(Default)]
pub(super) struct Found {
    pub(super) outlook: Outlook,
    /// Whether each spare that has answered is steady.
    pub(super) spares: BTreeMap<DiskId, bool>,
    /// Those of them that have room for the data of no group.
    pub(super) full: Vec<DiskId>,
    /// For each drain, the groups that are not done with it.
    pub(super) drains: BTreeMap<String, (Drain, Vec<GroupId>)>,
    /// The groups that have a leader.
    pub(super) led: Vec<GroupId>,
    /// The groups that have fewer voters than are wanted. They take spares that are not steady.
    pub(super) short: Vec<GroupId>,
}

/// The state, as it was read.
pub(super) struct Read {
    pub(super) state: State,
    /// The number of updates that have made it.
    pub(super) updates: u64,
    /// The log time.
    pub(super) now: Duration,
    log: Vec<Entry>,
}

/// The autopilot of one controller.
pub(crate) struct Desk {
    pub(super) replica: Replica<Controller>,
    /// By address: the spares, whether each is a controller, and when it has last asked.
    offers: Mutex<BTreeMap<String, (Server, bool, Instant)>>,
    pub(super) found: Mutex<Found>,
}

impl Desk {
    pub(crate) fn new(replica: Replica<Controller>) -> Desk {
        Desk {
            replica,
            offers: Mutex::default(),
            found: Mutex::default(),
        }
    }

    /// Answers a call of somebody who may send it, and whom `by` names.
    pub(crate) async fn answer(&self, request: Request, by: String) -> Bytes {
        match request {
            Request::Overview(entries) => leading::reply(self.overview(entries).await),
            Request::Order(number, order) => leading::reply(self.obey(number, &order, &by).await),
            Request::Offer(server, kind) => leading::reply(self.assign(server, kind).await),
            Request::Change(group, change) => change.make(&self.replica, group).await.to_bytes(),
            Request::IsSupervised => {
                leading::reply(self.overview(0).await.map(|it| it.is_supervised))
            }
            Request::PreferredZone => {
                leading::reply(self.read(0).await.map(|it| it.state.record.preferred_zone))
            }
        }
    }

    /// Linearizable, and only on the leader.
    pub(super) async fn read(&self, entries: u32) -> Result<Read, Refusal> {
        let query = autopilot_query(entries);
        let (stored, log): (Stored, Vec<Bytes>) = leading::read(&self.replica, query).await?;
        let newer = || Reply::Invalid("a newer build has stored the autopilot's state".into());
        let state = match stored.state.is_empty() {
            true => State::default(),
            false => State::from_bytes(&stored.state).ok_or_else(newer)?,
        };
        Ok(Read {
            state,
            updates: stored.updates,
            now: Duration::from_millis(self.replica.log_time().ok_or(Reply::Busy)?),
            log: log
                .iter()
                .filter_map(|entry| decode_versioned(entry))
                .collect(),
        })
    }

    /// Stores a state that was read and changed, unless another one was stored in between.
    pub(super) async fn store(
        &self,
        read: &mut Read,
        entries: &[Entry],
        placement: Option<Placement>,
    ) -> Result<(), Refusal> {
        let update = Update {
            after: read.updates,
            places: read.state.settings.mode == Mode::On,
            state: read.state.to_bytes(),
            entries: entries.iter().map(encode_versioned).collect(),
            placement,
        };
        commit(&self.replica, CommandV1::Autopilot(Box::new(update))).await?;
        read.updates += 1;
        for entry in entries {
            info!(dry = entry.is_dry, "autopilot: {}", entry.text);
        }
        Ok(())
    }

    /// The spares that have asked lately.
    pub(super) fn offers(&self) -> Vec<(Server, bool)> {
        let mut offers = lock(&self.offers);
        offers.retain(|_, (.., asked)| asked.elapsed() < OFFERED);
        let all = offers.values();
        all.map(|(server, kind, _)| (server.clone(), *kind))
            .collect()
    }

    async fn obey(&self, number: u64, order: &Order, by: &str) -> Result<(), Refusal> {
        let names_zone = matches!(order, Order::PreferZone(Some(_)));
        if matches!(order, Order::Supervise(_)) {
            leading::check_level(&self.replica, SUPERVISION_LEVEL, "supervised machines").await?;
        } else if names_zone {
            leading::check_level(&self.replica, PREFERENCE_LEVEL, "preferred zones").await?;
        }
        let has_surveyed = !lock(&self.found).led.is_empty();
        let mut read = self.read(0).await?;
        // The next survey stores the servers' zones, and the caller asks again.
        if names_zone && !has_surveyed && read.state.settings.mode != Mode::Off {
            return Err(Reply::Busy);
        }
        let spares = Vec::from_iter(self.offers().into_iter().map(|(spare, _)| spare));
        match read.state.obey(number, order, read.now, &spares) {
            Ok(true) => (self.store(&mut read, &[words::ordered(order, by)], None)).await,
            Ok(false) => Ok(()),
            Err(why) => Err(Reply::Invalid(why)),
        }
    }

    async fn assign(&self, server: Server, is_controller: bool) -> Result<Assignment, Refusal> {
        let State {
            record, founder, ..
        } = self.read(0).await?.state;
        let copy = record.newcomers().find(|(_, new)| new.disk == server.disk);
        let founded = record.forming().filter(|_| founder == Some(server.disk));
        let mut offers = lock(&self.offers);
        offers.remove(&server.address);
        let names = server.address.len() + server.zone.len() + server.machine.len();
        Ok(match (copy, founded) {
            (Some((group, _)), _) => Assignment::Member(group),
            (None, Some(group)) => Assignment::Founder(group),
            _ if record.is_assigned(server.disk) => Assignment::Spent,
            _ if offers.len() >= MAX_SPARES || names > MAX_NAMES => {
                let why = format!("at most {MAX_SPARES} spares, with names of {MAX_NAMES} bytes");
                return Err(Reply::Invalid(why));
            }
            _ => {
                offers.insert(server.address.clone(), (server, is_controller, now()));
                Assignment::Wait
            }
        })
    }

    pub(crate) async fn overview(&self, entries: u32) -> Result<Overview, Refusal> {
        let Read {
            state, now, log, ..
        } = self.read(entries).await?;
        let (record, offers, found) = (&state.record, self.offers(), lock(&self.found));
        let draining = |(machine, drain): (&String, &Drain)| {
            let seen = found.drains.get(machine).filter(|(seen, _)| seen == drain);
            Some(Draining {
                machine: machine.clone(),
                ends_in: match drain {
                    Drain::ForGood => None,
                    Drain::Until(end) => Some(end.checked_sub(now)?),
                },
                groups: seen.map(|(_, groups)| groups.clone()),
            })
        };
        let drains = Vec::from_iter(record.drains.iter().filter_map(draining));
        let spare = |(server, is_controller): (Server, bool)| {
            let mut members = state.servers.values().flatten();
            let is_needed = (found.short.iter()).any(|id| (*id == CONTROLLERS) == is_controller);
            let obstacle = match found.spares.get(&server.disk) {
                _ if state.settings.mode == Mode::Off => Some("the autopilot is off"),
                _ if drains.iter().any(|of| of.machine == server.machine) => Some("drained"),
                _ if members.any(|one| one.address == server.address) => Some("a member's address"),
                None => Some("not reached at its address"),
                _ if found.full.contains(&server.disk) => Some("too little free space"),
                Some(is_steady) => {
                    (!*is_steady && !is_needed).then_some("watched for less than a minute")
                }
            };
            Spare {
                server,
                is_controller,
                obstacle: obstacle.map(str::to_owned),
            }
        };
        // The first member of a new group has its assignment too, and is a member when it leads.
        let founder = record.forming().filter(|id| !found.led.contains(id));
        let founder = founder.and_then(|id| match state.servers.get(&id)?.as_slice() {
            [only] => Some((id, only)),
            _ => None,
        });
        let copies = record.newcomers().chain(founder);
        let copies = Vec::from_iter(copies.map(|(id, new)| (id, new.address.clone())));
        Ok(Overview {
            settings: state.settings,
            spares: offers.into_iter().map(spare).collect(),
            copies,
            drains,
            wanted_groups: record.wanted_groups,
            forming: record.forming(),
            unconfirmed: record.unconfirmed as u32,
            outlook: found.outlook.clone(),
            log,
            is_supervised: record.wanted_voters().is_some(),
            preferred_zone: record.preferred_zone.clone(),
        })
    }
}
