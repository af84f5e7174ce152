//! Carries out the events of a plan, each in a task of its own, from its beginning to its end.
//!
//! One submodule per kind of fault does the work; `aim` says whom a fault hits.

mod aimed;
mod backups;
mod disks;
mod links;
mod members;
mod moments;
mod processes;
mod shards;
mod upgrades;

use super::machines::Machines;
use super::newest::Newest;
use super::orders::Orders;
use super::view;
use crate::campaign::fault::{Down, Fault, Target};
use crate::campaign::plan::Plan;
use crate::campaign::record::Band;
use crate::sim::archives::Vault;
use crate::sim::conditions::{AFTER_A_CRASH, AFTER_SILENCE, Trouble, clocks};
use crate::sim::nodes::Key;
use crate::sim::recorder::Recorder;
use crate::sim::trace::now_us;
use ctrler_client::config::{GroupId, ShardId};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::sync::lock;

/// What carries out a plan. Cheap to clone.
#[derive(Clone)]
pub struct Nemesis {
    pub(super) machines: Machines,
    plan: Arc<Plan>,
    bands: Arc<Mutex<Vec<Band>>>,
    /// Groups that were shut down after they had handed off everything.
    shut: Arc<Mutex<BTreeSet<GroupId>>>,
    /// Shards that no order moves.
    spared: Arc<BTreeSet<ShardId>>,
    /// Is notified of the configurations that orders make.
    newest: Newest,
    /// The orders that the controllers were given.
    pub(super) orders: Orders,
    /// Attempts to finish the upgrade that were not refused. After one, no server goes back.
    finishing: Arc<AtomicU32>,
    /// Judges the backups.
    recorder: Recorder,
    /// The archive that all archivers write.
    pub(super) vault: Vault,
}

/// A fault while it is carried out.
struct Running<'a> {
    /// Its index in the plan's list of events.
    number: usize,
    fault: &'a Fault,
    /// How long it lasts.
    long: Duration,
    /// The machines that it hits.
    hit: Vec<Key>,
    /// The index of its band in the timeline.
    band: usize,
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Nemesis {
    /// Carries out `plan` on these machines and records in `bands` what was done. No order moves
    /// the shards in `spared`.
    pub fn new(
        machines: Machines,
        plan: Arc<Plan>,
        bands: Arc<Mutex<Vec<Band>>>,
        spared: BTreeSet<ShardId>,
        newest: Newest,
        recorder: Recorder,
    ) -> Nemesis {
        Nemesis {
            recorder,
            vault: Vault::default(),
            newest,
            orders: Orders::default(),
            spared: Arc::new(spared),
            machines,
            plan,
            bands,
            shut: Arc::default(),
            finishing: Arc::default(),
        }
    }

    /// Runs one event of the plan: waits for its time, does it, and undoes it. Dropping the future
    /// leaves the fault as it is.
    pub async fn event(self, number: usize) {
        let event = self.plan.events[number].clone();
        sleep(ms(event.at_ms)).await;
        let hit = self.hit(&event.fault);
        let running = Running {
            number,
            fault: &event.fault,
            long: ms(event.for_ms),
            band: self.begin_band(number, &event.fault, &hit),
            hit,
        };
        let _trouble = self.trouble(&running);
        match event.fault.family() {
            "partition" => self.partition(&running).await,
            "messages" => self.messages(&running).await,
            "process" => self.process(&running).await,
            "moment" => self.moment(&running).await,
            "damage" => self.damage(&running).await,
            "disk" => self.disk(&running).await,
            "clock" => self.clock(&running).await,
            "members" => self.membership(&running).await,
            "upgrade" => self.upgrade(&running).await,
            "backup" if matches!(event.fault, Fault::Archive { .. }) => {
                self.archive(&running).await
            }
            "backup" => self.backups(&running).await,
            _ => self.configuration(&running).await,
        }
        lock(&self.bands)[running.band].to_us = now_us();
        if event.fault.family() == "shards" {
            self.machines.cluster.until_settled().await;
        }
    }

    /// What clients may feel of a fault while it is carried out.
    fn trouble(&self, running: &Running<'_>) -> Option<Trouble> {
        let hit = &running.hit;
        Some(match running.fault {
            Fault::AtMark { .. } | Fault::Barrage(_) | Fault::Backups { .. } => return None,
            Fault::Lag { .. } | Fault::Order(_) | Fault::Archive { .. } => return None,
            Fault::Leases { .. } => return None,
            Fault::Messages { .. } | Fault::Latency { .. } => {
                Trouble::new(&self.machines.all(), AFTER_SILENCE)
            }
            Fault::Down { how, .. } if *how != Down::Silent => Trouble::new(hit, AFTER_A_CRASH),
            // Other servers close their connections when they alone miss a group.
            Fault::CutFromClients { .. } => Trouble::new(hit, AFTER_SILENCE).everywhere(),
            // The server's requests to all other groups wait too.
            Fault::RateLimit { peer: None, .. } => Trouble::new(hit, AFTER_SILENCE).everywhere(),
            Fault::DiskHang { by_ms, .. } => Trouble::new(hit, ms(*by_ms) + AFTER_SILENCE),
            Fault::HandOver { .. } => Trouble::new(&[], ms(500)),
            moves if moves.family() == "shards" => Trouble::new(&[], ms(500)),
            _ => Trouble::new(hit, AFTER_SILENCE),
        })
    }

    fn begin_band(&self, number: usize, fault: &Fault, hit: &[Key]) -> usize {
        let from_us = now_us();
        let mut bands = lock(&self.bands);
        bands.push(Band {
            from_us,
            to_us: from_us,
            family: fault.family().into(),
            servers: hit.iter().map(|key| self.machines.site(*key)).collect(),
            text: format!("{fault:?}"),
            event: number,
            effective: false,
        });
        bands.len() - 1
    }

    /// Notes whether the fault had an effect. One effect is enough.
    fn works(&self, running: &Running<'_>, it_does: bool) {
        lock(&self.bands)[running.band].effective |= it_does;
    }

    fn any_up(&self, hit: &[Key]) -> bool {
        let nodes = &self.machines.cluster.nodes;
        hit.iter().any(|key| nodes.is_up(*key))
    }

    pub(super) fn members(&self, group: GroupId) -> Vec<Key> {
        self.machines.cluster.group(group)
    }

    /// The machine of a target; `None`: the plan names one that does not exist.
    pub(super) fn key(&self, who: Target) -> Option<Key> {
        let members = self.members(who.group);
        let node = view::node(who, members.len() as u64);
        members.get(node.checked_sub(1)? as usize).copied()
    }

    /// Clocks that run fast or slow until the event ends, or that jump ahead.
    async fn clock(&self, running: &Running<'_>) {
        self.works(running, !running.hit.is_empty());
        let nodes = &self.machines.cluster.nodes;
        let hit = running.hit.iter();
        match running.fault {
            Fault::ClockRate { ppm, .. } => {
                clocks::drifts(*ppm, running.long);
                hit.clone().for_each(|key| nodes.clock_rate(*key, *ppm));
                sleep(running.long).await;
                hit.for_each(|key| nodes.clock_rate(*key, 0));
            }
            Fault::ClockJump { by_ms, .. } => hit.for_each(|key| {
                clocks::jumps(ms(*by_ms));
                nodes.clock_rate(*key, 0);
                nodes.clock_jump(*key, ms(*by_ms));
            }),
            other => unreachable!("no fault of clocks: {other:?}"),
        }
    }
}
