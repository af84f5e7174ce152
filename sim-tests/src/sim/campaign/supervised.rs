//! Carries out a plan whose machines run `holdfast start`: each has the real supervisor, which
//! decides how its two servers run.
//!
//! [`fleet`] has the machines, and [`host`] runs their programs. [`steps`] does what the plan
//! lists, [`operator`] gives the orders, and [`writers`] uses the cluster. [`voters`] follows the
//! members of all groups, and [`ending`] waits until the healed cluster is whole.
//!
//! The checks of the other plans know each server by a fixed group and number, and are left out.
//! I1 and I4 begin with the first acknowledged write, because an abandoned founding has the same
//! numbers as the next one.

mod ending;
mod fleet;
mod host;
mod operator;
mod steps;
mod voters;
mod writers;

use super::observed::Observed;
use crate::campaign::plan::Plan;
use crate::campaign::supervised::Supervised;
use crate::sim::nodes::Launch;
use crate::sim::{busy_loops, trace};
use fleet::Fleet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::observe::sink;
use world::sync::lock;
use writers::Writer;

/// The whole run. It panics when an invariant is violated.
pub(super) async fn body(plan: Arc<Plan>, supervised: Supervised, observed: Observed, whole: bool) {
    let options = &plan.options;
    let fleet = Arc::new(Fleet::new(options.clone(), supervised));
    trace::keep_for_a_record(whole);
    // With a looker, every `world::check!` runs.
    sink::look(Some(Box::new(|_| {})));
    busy_loops::install();
    super::network::install();
    super::costs::install();
    super::cluster::reset_latency(&fleet.nodes, options);
    voters::install(fleet.clone(), observed.servers.clone());

    if fleet.supervised.begins_alone {
        host::boot(&fleet, &fleet.machines[0]);
    }
    let desk = fleet.nodes.client_node();
    let operator = desk.launch(operator::run(fleet.clone()));
    let writer = |number| Writer::new(fleet.clone(), observed.recorder.clone(), number);
    let writers = Vec::from_iter((1..=options.clients).map(|n| desk.launch(writer(n).run())));
    let step = |n: usize| steps::run(fleet.clone(), plan.clone(), n, observed.bands.clone());
    let due = (0..plan.events.len()).filter(|n| plan.events[*n].at_ms < options.load_ms);
    let events = Vec::from_iter(due.map(|n| desk.launch(step(n))));
    sleep(Duration::from_millis(options.load_ms)).await;
    for event in events {
        event.await.expect("a step panicked");
    }

    // A plan that was made smaller may lack the starts.
    for machine in &fleet.machines {
        steps::start(&fleet, machine).await;
    }
    lock(&fleet.known).is_healed = true;
    *lock(&observed.healed_us) = Some(trace::now_us());
    let has_ending = !options.over_budget && !options.safety_only;
    if has_ending {
        let whole = desk.launch(ending::until_whole(fleet.clone()));
        whole.await.expect("the liveness phase panicked");
    }
    lock(&fleet.known).is_over = true;
    for writer in writers {
        let writer = writer.await.expect("a writer panicked");
        if has_ending {
            let reads = desk.launch(writer.finish());
            reads.await.expect("the last reads panicked");
        }
    }
    operator.abort();
    *lock(&observed.end_us) = trace::now_us();
    fleet.nodes.finish().await;
}
