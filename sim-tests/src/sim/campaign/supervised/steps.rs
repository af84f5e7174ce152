//! Carries out the steps of a supervised plan, as far as the product promises to survive them.

use super::fleet::{Fleet, Machine};
use super::host::boot;
use crate::campaign::fault::{Down, Fault};
use crate::campaign::plan::Plan;
use crate::campaign::record::Band;
use crate::campaign::supervised::{LISTED, Naming, Step};
use crate::sim::trace::now_us;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::Site;
use world::observe::Members;
use world::sync::lock;

/// The least time between two losses (µs). Decisions that were under way at the first have been
/// synced by then.
const APART_US: u64 = 3_000_000;
/// The time in which the supervisor of a copied directory must exit.
const COPY_EXITS: Duration = Duration::from_secs(5);

/// Runs one event of the plan: waits for its time, does it, and undoes it.
pub(super) async fn run(
    fleet: Arc<Fleet>,
    plan: Arc<Plan>,
    number: usize,
    bands: Arc<Mutex<Vec<Band>>>,
) {
    let event = &plan.events[number];
    let Fault::Machine(step) = event.fault else {
        panic!("a supervised plan cannot have {:?}", event.fault);
    };
    sleep(Duration::from_millis(event.at_ms)).await;
    let machine = step.machine().map(|n| &fleet.machines[n - 1]);
    let effective = is_possible(&fleet, step, machine.map(Arc::as_ref));
    let left_out = if effective { "" } else { ", left out" };
    let band = Band {
        from_us: now_us(),
        to_us: now_us() + 1,
        family: step.family().into(),
        servers: machine.map(|it| it.sites()).unwrap_or_default(),
        text: format!("{step:?}{left_out}"),
        event: number,
        effective,
    };
    let place = lock(&bands).len();
    lock(&bands).push(band);
    if !effective {
        return;
    }
    let long = Duration::from_millis(event.for_ms);
    match (step, machine) {
        (Step::Start(_), Some(machine)) => start(&fleet, machine).await,
        (_, Some(machine)) => {
            machine.hold();
            strike(&fleet, step, machine, long).await;
            machine.release();
        }
        (Step::Partition(side), None) => {
            lock(&fleet.known).partitions.insert(number, side);
            set_links(&fleet);
            sleep(long).await;
            lock(&fleet.known).partitions.remove(&number);
            set_links(&fleet);
        }
        (_, None) => lock(&fleet.known).wants_group = true,
    }
    lock(&bands)[place].to_us = now_us();
}

/// Lets a machine run with the common list, unless it does or is dead.
pub(super) async fn start(fleet: &Arc<Fleet>, machine: &Arc<Machine>) {
    if machine.state().has_list {
        return;
    }
    while !machine.hold() {
        sleep(Duration::from_millis(50)).await;
    }
    if fleet.nodes.is_up(machine.key) {
        fleet.down(machine, Down::Graceful).await;
    }
    lock(&machine.state).has_list = true;
    boot(fleet, machine);
    machine.release();
}

async fn strike(fleet: &Arc<Fleet>, step: Step, machine: &Arc<Machine>, long: Duration) {
    if is_loss(step, machine) {
        lock(&fleet.known).lost_us = Some(now_us());
    }
    match step {
        Step::Restart(_, how) => fleet.down(machine, how).await,
        Step::Wipe(_) => {
            fleet.down(machine, Down::Power).await;
            machine.disks.iter().for_each(|disk| disk.wipe());
            let mut state = lock(&machine.state);
            (state.was_wiped, state.has_set_aside) = (true, false);
            state.views = [None, None];
        }
        Step::NewIp(_) => {
            fleet.down(machine, Down::Power).await;
            fleet.change_ip(machine);
        }
        Step::Dies(number) => {
            lock(&fleet.known).retired = Some(number);
            lock(&machine.state).is_dead = true;
            return fleet.down(machine, Down::Power).await;
        }
        Step::Drain(number) => {
            lock(&fleet.known).retired = Some(number);
            return;
        }
        Step::Clone(_) => return run_copy(fleet, machine).await,
        Step::Start(_) | Step::AddGroup | Step::Partition(_) => unreachable!("{step:?}"),
    }
    sleep(long).await;
    boot(fleet, machine);
}

/// Starts a copy of a machine's data directory, whose supervisor must exit (I75).
async fn run_copy(fleet: &Arc<Fleet>, original: &Machine) {
    let copy = &fleet.copy;
    for (to, from) in copy.disks.iter().zip(&original.disks) {
        to.restore(&from.image());
    }
    lock(&copy.state).has_list = true;
    lock(&copy.state).error = None;
    boot(fleet, copy);
    sleep(COPY_EXITS).await;
    let state = copy.state();
    if !state.error.as_ref().is_some_and(|why| why.contains("copy")) {
        fleet.fail(format!(
            "I75: a copy of the directory of {} has not exited as a copy within {COPY_EXITS:?}: \
             its error is {:?}, and its status {:?}",
            original.name, state.error, state.status
        ));
    }
    fleet.down(copy, Down::Process).await;
}

/// Cuts each link that any present partition cuts, and mends the others.
fn set_links(fleet: &Fleet) {
    let partitions = lock(&fleet.known).partitions.clone();
    for (a, from) in fleet.machines.iter().enumerate() {
        for (b, to) in fleet.machines.iter().enumerate() {
            let separates = |side: &u64| ((side >> a) ^ (side >> b)) & 1 == 1;
            match partitions.values().any(separates) {
                true => fleet.nodes.cut(from.key, to.key),
                false => fleet.nodes.mend(from.key, to.key),
            }
        }
    }
}

/// Whether the groups of a machine must do without it until they have changed their members.
fn is_loss(step: Step, machine: &Machine) -> bool {
    match step {
        Step::Wipe(_) | Step::Dies(_) | Step::Drain(_) => true,
        Step::NewIp(_) => machine.naming == Naming::Ip,
        _ => false,
    }
}

/// Whether a step can be taken now, and stays within what the plan allows.
fn is_possible(fleet: &Fleet, step: Step, machine: Option<&Machine>) -> bool {
    let (retired, wants_group) = {
        let known = lock(&fleet.known);
        (known.retired, known.wants_group)
    };
    let machines = fleet.machines.len();
    let Some(machine) = machine else {
        let has_room = machines >= 2 * LISTED && retired.is_none() && !wants_group;
        return step != Step::AddGroup || has_room;
    };
    let state = machine.state();
    if matches!(step, Step::Start(_)) {
        return !state.has_list;
    }
    if state.is_held || !fleet.nodes.is_up(machine.key) {
        return false;
    }
    let is_allowed = match step {
        // The autopilot admits an emptied machine only once an hour.
        Step::Wipe(_) => !state.was_wiped,
        // A drain names the machine by its address.
        Step::NewIp(number) => retired != Some(number),
        Step::Dies(_) | Step::Drain(_) => {
            let has_successor = machines > LISTED && retired.is_none() && !wants_group;
            has_successor && state.has_list && fleet.has_served()
        }
        // A copy is recognized only if its original answers at the recorded address.
        Step::Clone(_) => {
            let record = machine.record().filter(|it| it.stage.cluster().is_some());
            let is_found = record.is_some_and(|it| Some(it.address) == state.status.address);
            state.has_list && is_found && !fleet.nodes.is_up(fleet.copy.key)
        }
        _ => true,
    };
    is_allowed && (!is_loss(step, machine) || may_lose(fleet, machine))
}

/// Whether every group keeps a majority with its data if a machine is lost now. Beyond the promise,
/// only a listed directory of the cluster must survive.
fn may_lose(fleet: &Fleet, machine: &Machine) -> bool {
    let living = fleet.living();
    if fleet.has_served() {
        let mut others = living.iter().filter(|it| it.number != machine.number);
        let survives = others.any(|it| it.number <= LISTED && it.cluster().is_some());
        if !survives || fleet.options.over_budget {
            return survives;
        }
    }
    let lost_us = lock(&fleet.known).lost_us;
    if lost_us.is_some_and(|at| now_us() < at + APART_US) {
        return false;
    }
    // Founders that are not members yet begin anew.
    if living.iter().all(|it| it.cluster().is_none()) {
        return true;
    }
    let is_moving = |it: &Arc<Machine>| {
        let is_stale = |host: String| it.naming == Naming::Ip && host != it.ip().to_string();
        it.record().is_some_and(|own| is_stale(own.address.host))
    };
    let (directories, own) = (fleet.directories(), machine.sites());
    let survives = |(site, members): &(Site, Members)| {
        let (voters, outgoing) = (&members.voters, &members.outgoing);
        let mut all = voters.iter().chain(outgoing).chain(&members.learners);
        let is_intact = all.all(|node| directories.contains(&(site.group, *node)));
        let is_large = voters.len() >= LISTED && (outgoing.is_empty() || outgoing.len() >= LISTED);
        // The first groups promote two learners at once, and so stand the loss of one.
        let can_spare = |node: &u64| {
            is_large || (site.group <= 1 && !voters.contains(node) && !outgoing.contains(node))
        };
        let mut lost = own.iter().filter(|(group, _)| *group == site.group);
        is_intact && lost.all(|(_, node)| can_spare(node))
    };
    !living.iter().any(is_moving) && fleet.views().iter().all(survives)
}
