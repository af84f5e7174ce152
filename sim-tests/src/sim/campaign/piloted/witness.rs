//! What really happens to the machines of a run. Times are milliseconds of the simulation.

use super::super::machines::Machines;
use crate::campaign::fault::Fault;
use crate::campaign::plan::Plan;
use crate::campaign::record::Band;
use crate::sim::nodes::Launch;
use crate::sim::trace::{self, leads};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{sleep, unix_ms};
use world::sync::lock;
use world::{Event, Site};

/// The group and the node at which a machine has begun.
pub(super) type Place = (u64, u64);
/// A beginning and an end.
pub(super) type Span = (i64, i64);

/// Time between two looks at the machines.
const LOOK: i64 = 200;
/// A server is heard again within this time after a fault.
const RETURN: i64 = 3000;

#[derive(Default)]
pub(super) struct Seen {
    /// When each machine was down.
    pub(super) down: BTreeMap<Place, Vec<Span>>,
    /// When the controllers have elected a leader.
    pub(super) elections: Vec<i64>,
    /// By group and number: when each learner was first written into a log.
    pub(super) learners: BTreeMap<u64, BTreeMap<u64, i64>>,
}

/// See the module.
pub(in super::super) struct Witness {
    pub(super) machines: Machines,
    pub(super) plan: Arc<Plan>,
    pub(super) seen: Arc<Mutex<Seen>>,
    /// The time of day at which the simulation began.
    pub(super) began_unix_ms: i64,
    bands: Arc<Mutex<Vec<Band>>>,
}

fn now_ms() -> i64 {
    trace::now_us() as i64 / 1000
}

impl Witness {
    /// Watches from now on, if the plan has spares.
    ///
    /// # Panics
    /// Later, when a group has fewer voters than it began with (I50).
    pub(in super::super) fn begin(
        machines: &Machines,
        plan: &Arc<Plan>,
        bands: &Arc<Mutex<Vec<Band>>>,
    ) -> Witness {
        let witness = Witness {
            machines: machines.clone(),
            plan: plan.clone(),
            seen: Arc::default(),
            began_unix_ms: unix_ms() - now_ms(),
            bands: bands.clone(),
        };
        if !plan.options.spares.is_empty() {
            witness.follow_events();
            let watching = watch(machines.clone(), witness.seen.clone());
            machines.cluster.nodes.client_node().launch(watching);
        }
        witness
    }

    fn follow_events(&self) {
        let (seen, cluster) = (self.seen.clone(), &self.machines.cluster);
        let sizes = Vec::from_iter((0..=cluster.groups()).map(|id| cluster.members(id).len()));
        trace::check(move |Site { group, node }, event| {
            if group == 0 && leads(event).is_some() {
                lock(&seen).elections.push(now_ms());
            } else if let Event::Membership { members, .. } = event {
                assert!(
                    sizes
                        .get(group as usize)
                        .is_none_or(|size| members.voters.len() == *size),
                    "I50: {group}/{node} has the members {members:?}"
                );
                let learners = &mut lock(&seen).learners;
                for learner in &members.learners {
                    let own = learners.entry(group).or_default();
                    own.entry(*learner).or_insert_with(now_ms);
                }
            }
        });
    }

    /// The faults that have begun, each with its machines and its time so far.
    pub(super) fn faults(&self) -> Vec<(&Fault, Band, Span)> {
        let each = |band: &Band| {
            let event = self.plan.events.get(band.event)?;
            let (from, to) = (band.from_us as i64 / 1000, band.to_us as i64 / 1000);
            let to = to.max(from + event.for_ms as i64);
            Some((&event.fault, band.clone(), (from, to)))
        };
        lock(&self.bands).iter().filter_map(each).collect()
    }

    /// The times at which a machine may not have been heard.
    pub(super) fn troubles(&self, place: Place) -> Vec<Span> {
        let mut all = lock(&self.seen)
            .down
            .get(&place)
            .cloned()
            .unwrap_or_default();
        for (fault, band, (from, to)) in self.faults() {
            let to = match fault {
                Fault::EmptyDisk(_) => now_ms(),
                // It was down, which is noted.
                Fault::PowerOffWhen { .. } | Fault::CrashLoop { .. } => continue,
                _ => to,
            };
            all.extend(band.servers.contains(&place).then_some((from, to)));
        }
        all.iter()
            .map(|(from, to)| (from - LOOK, to + RETURN))
            .collect()
    }
}

async fn watch(machines: Machines, seen: Arc<Mutex<Seen>>) {
    loop {
        sleep(Duration::from_millis(LOOK as u64)).await;
        let (now, down) = (now_ms(), &mut lock(&seen).down);
        for key in machines.all() {
            let spans = down.entry(machines.site(key)).or_default();
            match spans.last_mut() {
                _ if machines.cluster.nodes.is_up(key) => {}
                Some((_, to)) if now - *to < 3 * LOOK / 2 => *to = now,
                _ => spans.push((now, now)),
            }
        }
    }
}
