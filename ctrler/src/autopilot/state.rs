//! What the controllers store for the autopilot, and how orders change it. The order of variants
//! and fields is a format.

use bytes::Bytes;
use ctrler_client::config::{GroupId, MAX_GROUPS};
use ctrler_planner::{DiskId, Drain, Record, Server, Supervision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use world::codec::{decode, encode};

/// Orders whose numbers are kept, so that a repeated one has no effect.
const ORDERS: usize = 64;
/// Most voters that can be wanted for a group.
const MAX_VOTERS: u32 = 7;
/// Most machines or zones that an error names.
const NAMED: usize = 12;

/// What the autopilot may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Nothing.
    #[default]
    Off,
    /// It logs what it would do.
    Dry,
    /// It acts.
    On,
}

/// What an operator has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// What it may do.
    pub mode: Mode,
    /// For how long a member may be absent.
    pub replace_after: Duration,
    /// Spares form a group when the quotas are nearly used up.
    pub grows: bool,
    /// Spares beyond this number form groups.
    pub keeps: Option<u32>,
}

/// A change of the [`Settings`]. What is `None` stays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tuning {
    /// See [`Settings::mode`].
    pub mode: Mode,
    /// See [`Settings::replace_after`].
    pub replace_after: Option<Duration>,
    /// See [`Settings::grows`].
    pub grows: Option<bool>,
    /// See [`Settings::keeps`].
    pub keeps: Option<Option<u32>>,
    /// It has no effect if there was an order before.
    pub if_unset: bool,
}

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Other settings.
    Tune(Tuning),
    /// Drains a machine for so long, or for good.
    Drain(String, Option<Duration>),
    /// Ends the drain of a machine.
    Undrain(String),
    /// So many more groups.
    AddGroups(u32),
    /// None of those that are not begun.
    NoGroups,
    /// Servers and clients have been given the present addresses of the controllers.
    Confirm,
    /// The machines run supervisors, and every group is to have so many voters: groups and the
    /// controllers grow to that number, and nobody has to confirm the controllers' addresses. An
    /// autopilot that has never had an order is turned on, with [`Settings::grows`]. A repetition
    /// has no effect.
    Supervise(u32),
    /// Keeps the leaders in this zone, or in none.
    PreferZone(Option<String>),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) settings: Settings,
    pub(super) record: Record,
    /// What the members of each group have said of themselves. The dead cannot tell their zone.
    pub(super) servers: BTreeMap<GroupId, Vec<Server>>,
    /// The spares that are steady, by address. A new leader need not watch them for another minute.
    pub(super) steady: BTreeMap<String, DiskId>,
    /// The first member of the last new group.
    pub(super) founder: Option<DiskId>,
    orders: VecDeque<u64>,
}

/// A [`State`] as it is stored. The first byte is the version.
#[derive(Serialize, Deserialize)]
enum Versioned<S> {
    V1(S),
    /// From [`SUPERVISION_LEVEL`](super::SUPERVISION_LEVEL) on.
    V2(S, Supervision),
    /// With a preferred zone, from [`PREFERENCE_LEVEL`](super::PREFERENCE_LEVEL) on.
    V3(S, Option<Supervision>, String),
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            mode: Mode::Off,
            replace_after: Duration::from_secs(600),
            grows: false,
            keeps: None,
        }
    }
}

impl Mode {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Off => "off",
            Mode::Dry => "dry",
            Mode::On => "on",
        }
    }
}

impl State {
    pub(super) fn to_bytes(&self) -> Bytes {
        let zone = self.record.preferred_zone.clone();
        encode(&match (self.record.supervision.clone(), zone) {
            (None, None) => Versioned::V1(self),
            (Some(supervision), None) => Versioned::V2(self, supervision),
            (supervision, Some(zone)) => Versioned::V3(self, supervision, zone),
        })
    }

    /// `None`: a newer build has stored it.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<State> {
        Some(match decode::<Versioned<State>>(bytes)? {
            Versioned::V1(state) => state,
            Versioned::V2(mut state, supervision) => {
                state.record.supervision = Some(supervision);
                state
            }
            Versioned::V3(mut state, supervision, zone) => {
                state.record.supervision = supervision;
                state.record.preferred_zone = Some(zone);
                state
            }
        })
    }

    /// Carries out an order at a log time. False: there is nothing to store.
    pub(super) fn obey(
        &mut self,
        number: u64,
        order: &Order,
        now: Duration,
        spares: &[Server],
    ) -> Result<bool, String> {
        let is_set = !self.orders.is_empty();
        let holds_already = match order {
            Order::Tune(tuning) => is_set && tuning.if_unset,
            Order::Supervise(voters) => self.record.wanted_voters() == Some(*voters),
            Order::PreferZone(None) => self.record.preferred_zone.is_none(),
            _ => false,
        };
        if holds_already || self.orders.contains(&number) {
            return Ok(false);
        }
        let (settings, record) = (&mut self.settings, &mut self.record);
        (record.drains).retain(|_, drain| !matches!(drain, Drain::Until(end) if *end <= now));
        match order {
            Order::Tune(new) => {
                // Nobody watches them from now on.
                self.steady.retain(|_, _| new.mode != Mode::Off);
                if settings.mode == Mode::Off {
                    record.end_rests();
                }
                *settings = Settings {
                    mode: new.mode,
                    replace_after: new.replace_after.unwrap_or(settings.replace_after),
                    grows: new.grows.unwrap_or(settings.grows),
                    keeps: new.keeps.unwrap_or(settings.keeps),
                }
            }
            Order::Drain(..) | Order::AddGroups(_) | Order::PreferZone(Some(_))
                if settings.mode == Mode::Off =>
            {
                return Err("the autopilot is off: first run `kvctl autopilot on`".into());
            }
            Order::Drain(machine, time) => {
                let servers = self.servers.values().flatten().chain(spares);
                let mut known = Vec::from_iter(servers.map(|one| &one.machine));
                known.sort();
                known.dedup();
                if !known.contains(&machine) && !record.drains.contains_key(machine) {
                    return Err(match known.is_empty() {
                        true => "the autopilot has not looked at the servers yet: try again".into(),
                        false => format!(
                            "no server runs on {machine:?}: expected a machine such as {:?}",
                            &known[..known.len().min(NAMED)]
                        ),
                    });
                }
                let until = |time| Drain::Until(now.saturating_add(time));
                (record.drains).insert(machine.clone(), time.map_or(Drain::ForGood, until));
            }
            Order::Undrain(machine) => {
                let ended = record.drains.remove(machine);
                ended.ok_or_else(|| format!("the machine {machine:?} is not drained"))?;
            }
            Order::AddGroups(count) => {
                let wanted = record.wanted_groups.saturating_add(*count);
                if wanted as usize > MAX_GROUPS {
                    return Err(format!("{wanted} new groups: the limit is {MAX_GROUPS}"));
                }
                record.wanted_groups = wanted;
            }
            Order::NoGroups => record.wanted_groups = 0,
            Order::Confirm => record.unconfirmed = 0,
            Order::Supervise(voters) if voters.is_multiple_of(2) || *voters > MAX_VOTERS => {
                return Err(format!(
                    "{voters} voters: expected an odd number up to {MAX_VOTERS}"
                ));
            }
            Order::Supervise(voters) => {
                record.supervise(*voters);
                if !is_set {
                    (settings.mode, settings.grows) = (Mode::On, true);
                }
            }
            Order::PreferZone(zone) => {
                if let Some(zone) = zone {
                    check_zone(zone, self.servers.values().flatten().chain(spares))?;
                }
                record.preferred_zone.clone_from(zone);
            }
        }
        if self.orders.len() == ORDERS {
            self.orders.pop_front();
        }
        self.orders.push_back(number);
        Ok(true)
    }
}

/// Checks that one of the servers is in a zone.
fn check_zone<'a>(zone: &str, servers: impl Iterator<Item = &'a Server>) -> Result<(), String> {
    let mut zones = BTreeSet::from_iter(servers.map(|one| one.zone.as_str()));
    zones.remove("");
    if zones.contains(zone) {
        return Ok(());
    }
    let named = Vec::from_iter(zones.into_iter().take(NAMED));
    Err(match named.is_empty() {
        true => "no server has a zone: start the servers with --zone".into(),
        false => format!("no server is in the zone {zone:?}: expected a zone such as {named:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tune(mode: Mode, if_unset: bool) -> Order {
        Order::Tune(Tuning {
            mode,
            if_unset,
            ..Tuning::default()
        })
    }

    #[test]
    fn an_order_counts_once_and_a_script_does_not_undo_an_operator() {
        let mut state = State::default();
        let mut obey = |number, order| state.obey(number, &order, Duration::ZERO, &[]);
        assert!(obey(1, Order::AddGroups(1)).is_err());
        assert_eq!(obey(2, tune(Mode::On, true)), Ok(true));
        assert_eq!(obey(3, Order::AddGroups(2)), Ok(true));
        assert_eq!(obey(3, Order::AddGroups(2)), Ok(false));
        assert!(obey(4, Order::Drain("typo".into(), None)).is_err());
        assert_eq!(obey(5, tune(Mode::Off, false)), Ok(true));
        assert_eq!(obey(6, tune(Mode::On, true)), Ok(false));
        let (mode, wanted) = (state.settings.mode, state.record.wanted_groups);
        assert_eq!((mode, wanted), (Mode::Off, 2));
    }

    #[test]
    fn the_state_stops_growing_with_assigned_disks_and_discarded_groups() {
        use ctrler_planner::{Action, Decision, Reason};
        let (mut state, mut after, mut sizes) = (State::default(), 0, Vec::new());
        for group in 1..=3000 {
            let server = Server {
                disk: u128::MAX - u128::from(group),
                ..Server::default()
            };
            let failures = vec![Action::Abandon; 1 + group as usize % 2];
            for action in [vec![Action::Found(server)], failures, vec![Action::Discard]].concat() {
                let (at, reason) = (Duration::ZERO, Reason::Stuck);
                assert!(state.record.apply(&Decision {
                    after,
                    at,
                    group,
                    action,
                    reason
                }));
                after += 1;
            }
            if group % 1500 == 0 {
                sizes.push(state.to_bytes().len());
            }
        }
        assert_eq!(sizes[0], sizes[1]);
    }

    #[test]
    fn the_state_keeps_its_bytes() {
        let server = Server {
            disk: 5,
            address: "a".into(),
            zone: "z".into(),
            machine: "m".into(),
            capacity: 6,
        };
        let mut state = State::default();
        state.servers.insert(1, vec![server]);
        let orders = [
            tune(Mode::On, false),
            Order::Drain("m".into(), None),
            Order::AddGroups(7),
        ];
        for (number, order) in (1..).zip(&orders) {
            assert_eq!(state.obey(number, order, Duration::ZERO, &[]), Ok(true));
        }
        state.steady.insert("s".into(), 8);
        let parts: [&[u8]; 4] = [
            &[0, 2, 216, 4, 0, 0, 0],
            &[1, 1, b'm', 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[1, 1, 1, 5, 1, b'a', 1, b'z', 1, b'm', 6],
            &[1, 1, b's', 8, 0, 3, 1, 2, 3],
        ];
        assert_eq!(state.to_bytes(), parts.concat());

        let supervised = state.obey(4, &Order::Supervise(3), Duration::ZERO, &[]);
        assert_eq!(supervised, Ok(true));
        let bytes = state.to_bytes();
        assert_eq!(bytes[0], 1);
        assert!(bytes.ends_with(&[4, 1, 2, 3, 4, 3, 0]));
        let read = State::from_bytes(&bytes).expect("it is known");
        assert_eq!(read.record.wanted_voters(), Some(3));
    }

    #[test]
    fn a_preferred_zone_must_exist_and_is_stored_only_while_it_is_set() {
        let obey = |state: &mut State, number: u64, order: Order| {
            state.obey(number, &order, Duration::ZERO, &[])
        };
        let prefer = |zone: &str| Order::PreferZone(Some(zone.into()));
        let mut state = State::default();
        let refusal = obey(&mut state, 1, prefer("a")).unwrap_err();
        assert!(refusal.contains("kvctl autopilot on"), "{refusal}");
        assert_eq!(obey(&mut state, 2, Order::PreferZone(None)), Ok(false));
        assert_eq!(obey(&mut state, 3, tune(Mode::On, true)), Ok(true));
        state.servers.insert(1, vec![Server::default()]);
        let refusal = obey(&mut state, 4, prefer("")).unwrap_err();
        assert!(refusal.contains("--zone"), "{refusal}");
        let servers = ["b", "a"].map(|zone| Server {
            zone: zone.into(),
            ..Server::default()
        });
        state.servers.insert(2, servers.into());
        let refusal = obey(&mut state, 5, prefer("A")).unwrap_err();
        assert!(refusal.ends_with(r#"["a", "b"]"#), "{refusal}");

        assert_eq!(obey(&mut state, 6, prefer("a")), Ok(true));
        let bytes = state.to_bytes();
        assert!(bytes[0] == 2 && bytes.ends_with(&[2, 3, 6, 0, 1, b'a']));
        assert_eq!(obey(&mut state, 7, Order::PreferZone(None)), Ok(true));
        assert_eq!(state.to_bytes()[0], 0);

        assert_eq!(obey(&mut state, 8, Order::Supervise(3)), Ok(true));
        assert_eq!(obey(&mut state, 9, prefer("b")), Ok(true));
        let read = State::from_bytes(&state.to_bytes()).expect("it is known");
        assert_eq!(read.record.wanted_voters(), Some(3));
        assert_eq!(read.record.preferred_zone.as_deref(), Some("b"));
    }

    #[test]
    fn supervisors_turn_the_autopilot_on_once_and_do_not_undo_an_operator() {
        let obey = |state: &mut State, number: u64, order: Order| {
            state.obey(number, &order, Duration::ZERO, &[])
        };
        let mut state = State::default();
        assert!(obey(&mut state, 1, Order::Supervise(2)).is_err());
        assert_eq!(obey(&mut state, 2, Order::Supervise(3)), Ok(true));
        assert!(state.settings.mode == Mode::On && state.settings.grows);
        assert_eq!(obey(&mut state, 3, tune(Mode::Off, false)), Ok(true));
        assert_eq!(obey(&mut state, 4, Order::Supervise(3)), Ok(false));
        assert_eq!(obey(&mut state, 5, Order::Supervise(5)), Ok(true));
        assert_eq!(state.settings.mode, Mode::Off);
    }
}
