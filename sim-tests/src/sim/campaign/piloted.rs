//! Plans with spares: what the autopilot must have done in the end (I51), and how.
//!
//! The `witness` notes what really happens to the machines. The `judge` holds the autopilot's own
//! log against that (I50).

mod judge;
mod witness;

pub(super) use witness::Witness;

use super::liveness;
use super::orders::Orders;
use super::traffic::Stopped;
use crate::campaign::plan::{Options, SPARES};
use crate::configs;
use crate::sim::kv_cluster::KvCluster;
use crate::sim::recorder::Recorder;
use ctrler::autopilot::{Mode, Order, Overview, Tuning};
use judge::{Judge, place};
use kv_admin::survey::{Group, Survey};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;

/// Limit for all of it. New groups form one after the other, and each is watched for a minute.
const LIMIT: Duration = Duration::from_secs(400);
/// For how long nothing must be decided: a server that has returned last is trusted by then.
const QUIET: Duration = Duration::from_secs(70);

pub(super) fn start_spares(cluster: &KvCluster, options: &Options) {
    for (number, spare) in (1..).zip(&options.spares) {
        let (zone, machine) = options.location(SPARES, number.into());
        cluster.start_spare_at(number, &zone, Some(machine), spare.is_controller);
    }
}

/// Waits until the autopilot has done what it can, judges it, and checks that the cluster serves.
///
/// # Panics
/// When I50 or I51 is violated.
pub(super) async fn end(witness: Witness, recorder: Recorder, orders: Orders, stopped: Stopped) {
    let (machines, options) = (&witness.machines, &witness.plan.options);
    let cluster = &machines.cluster;
    let overview = cluster.overview().await;
    Judge::new(&witness, &overview);
    if options.safety_only {
        return;
    }
    let mode = Mode::On;
    let tuning = Tuning {
        mode,
        ..Tuning::default()
    };
    // Any order clears away the drains that are over, which must end without one.
    if overview.settings.mode != mode {
        cluster.order(Order::Tune(tuning)).await;
    }
    let (healed, mut decided) = (now(), (0, now()));
    loop {
        sleep(Duration::from_secs(5)).await;
        let (overview, survey) = (cluster.overview().await, cluster.survey().await);
        let missing = missing(&Judge::new(&witness, &overview), &overview, &survey);
        if overview.log.len() > decided.0 && decided.0 > 0 {
            decided.1 = now();
        }
        decided.0 = overview.log.len();
        if missing.is_empty() && decided.1.elapsed() >= QUIET {
            break;
        }
        assert!(
            healed.elapsed() < LIMIT,
            "I51: not at rest {LIMIT:?} after healing: {missing:#?}\n{overview:#?}"
        );
    }
    liveness::fresh(machines, options, &recorder, "I51").await;
    stopped.resting.write_once_more("I51").await;
    let all = orders.configurations(cluster).await;
    configs::check_placed(&all).unwrap_or_else(|why| panic!("I28: {why}"));
}

/// What the autopilot could do, and has not.
fn missing(judge: &Judge<'_>, overview: &Overview, survey: &Survey) -> Vec<String> {
    let mut missing = Vec::from_iter(survey.groups.iter().filter_map(|one| lack(judge, one)));
    if !overview.copies.is_empty() || !survey.moves.is_empty() {
        missing.push("members or shards are on their way".into());
    }
    for group in judge.led_elsewhere(survey) {
        missing.push(format!("group {group} could be led in the preferred zone"));
    }
    let needed = match overview.forming {
        Some(group) => (!judge.is_resting(group)).then_some(1),
        None => (overview.wanted_groups > 0).then_some(3),
    };
    if needed.is_some_and(|needed| judge.free_machines(overview.forming) >= needed) {
        missing.push("a group was asked for, and there are spares".into());
    }
    missing
}

fn lack(judge: &Judge<'_>, group: &Group) -> Option<String> {
    let id = group.id;
    if group.leader().is_none() {
        return Some(format!("group {id} has no leader"));
    } else if group.servers.iter().any(|one| one.is_learner()) {
        return Some(format!("group {id} has a learner"));
    }
    let voters = Vec::from_iter(group.servers.iter().filter_map(|one| place(&one.address)));
    let mut all = group.servers.iter().zip(&voters);
    all.find_map(|(server, old)| {
        let is_due = !server.votes() || judge.is_drained_for_good(*old);
        let mut spares = judge.free_spares(id == 0);
        let fits = |new: &_| judge.misfit(&voters, *old, *new).is_none();
        let new = spares
            .find(fits)
            .filter(|_| is_due && judge.may_replace(id))?;
        Some(format!("group {id}: {new:?} could replace {old:?}"))
    })
}
