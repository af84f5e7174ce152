//! Carries out a plan in a simulation of its own: a cluster with clients under faults, then
//! healing, and at the end everything that must hold of a healed cluster.
//!
//! [`nemesis`] does what the plan lists, on [`machines`] and [`network`]. `traffic` uses the
//! cluster meanwhile. [`healing`] ends the faults, and [`liveness`] waits until the cluster has
//! converged. In a plan with spares `piloted` does, and in one with successors `succession`.
//! A plan whose machines run `holdfast start` is carried out by `supervised` alone.

mod aim;
mod cluster;
mod costs;
pub mod damage;
pub mod disk_filler;
mod expiry;
mod failover;
pub mod healing;
mod health;
pub mod indexes;
mod liveness;
pub mod machines;
pub mod nemesis;
pub mod network;
pub mod newest;
mod observed;
mod orders;
mod piloted;
mod redis;
mod restore;
pub mod rows;
mod shrinking;
mod sites;
mod succession;
mod supervised;
mod synced;
mod traffic;
mod upgrade;
pub mod view;
pub(crate) mod walk;
pub mod work;

use super::archives::Vault;
use super::conditions::{self, AFTER_SILENCE, Trouble};
use super::kv_cluster::KvCluster;
use super::trace;
use crate::campaign::draw::CROWDED;
use crate::campaign::fault::Fault;
use crate::campaign::plan::Plan;
use crate::campaign::record::{Record, Server};
use crate::configs;
use crate::sim::nodes::Launch;
use crate::sim::upgrades::PREVIOUS;
use machines::Machines;
use madsim::runtime::NodeHandle;
use nemesis::Nemesis;
use observed::{Observed, violation};
use orders::Orders;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use traffic::{Stopped, Traffic};
use world::sync::lock;
use world::{Event, Site};

/// How long a client of a crowded plan may wait while each group has a majority (I41).
const STEADY: Duration = Duration::from_secs(30);

/// Runs a plan in a simulation of its own and returns what it left behind. With `whole` the record
/// has every event that servers reported and the spans, otherwise only the newest events.
pub fn run(test: &str, plan: &Plan, whole: bool) -> Record {
    let (test, plan) = (test.to_owned(), plan.clone());
    // A thread of its own: thread-locals that one run leaves behind must not reach the next.
    #[expect(clippy::disallowed_methods, reason = "a simulation of its own")]
    let thread = std::thread::spawn(move || run_here(&test, &plan, whole));
    thread.join().expect("the run's own failures are caught")
}

fn run_here(test: &str, plan: &Plan, whole: bool) -> Record {
    let observed = Observed::default();
    let body = body(Arc::new(plan.clone()), observed.clone(), whole);
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let runtime =
            madsim::runtime::Runtime::with_seed_and_config(plan.run_seed(), Default::default());
        runtime.block_on(body)
    }));
    let violation = ended.err().map(|panic| violation(&*panic));
    observed.record(test, plan, violation)
}

/// The whole run. It panics when an invariant is violated.
async fn body(plan: Arc<Plan>, observed: Observed, whole: bool) {
    let options = &plan.options;
    if let Some(machines) = options.supervised.clone() {
        return supervised::body(plan.clone(), machines, observed, whole).await;
    }
    let machines = bootstrap(&plan, &observed, whole).await;
    let cluster = &machines.cluster;
    let desk = cluster.nodes.client_node();
    let supervisor = desk.launch(machines.clone().supervise());
    cluster::reset_disks(&machines, &plan);
    let witness = piloted::Witness::begin(&machines, &plan, &observed.bands);

    cluster::set_clocks(&machines, &plan);
    let [slow, refusing] = standing_troubles(&machines, &plan);

    // The load phase: clients and faults.
    let traffic = Traffic::start(cluster, &plan, &observed.recorder).await;
    let elections = failover::Elections::follow();
    let (orders, vault) = faults(&desk, &machines, &plan, &observed, &traffic).await;
    elections.judge(&plan, &lock(&observed.bands));
    supervisor.abort();
    // An aborted task is dropped when it would run next.
    sleep(Duration::from_millis(1)).await;

    // Faults end, except for members that stay broken.
    let forever = healing::heal(&machines, &plan);
    drop(Trouble::new(&[], AFTER_SILENCE));
    let troubles = Lasting {
        unsettled: slow.unwrap_or_else(|| Trouble::new(&[], Duration::ZERO)),
        refusing,
    };
    lock(&observed.bands).extend(forever);
    *lock(&observed.healed_us) = Some(trace::now_us());
    let supervisor = desk.launch(machines.clone().supervise());
    let stopped = traffic.stop().await;

    // The liveness phase: the cluster converges and serves.
    if !options.spares.is_empty() {
        let ends = piloted::end(witness, observed.recorder.clone(), orders, stopped);
        desk.launch(ends)
            .await
            .expect("the liveness phase panicked");
    } else if !options.successors.is_empty() && !options.safety_only {
        let (machines, plan, recorder) =
            (machines.clone(), plan.clone(), observed.recorder.clone());
        let ends = async move { succession::end(machines, &plan, recorder, stopped).await };
        desk.launch(ends)
            .await
            .expect("the liveness phase panicked");
    } else if !options.over_budget && !options.safety_only {
        let (machines, recorder) = (machines.clone(), observed.recorder.clone());
        let converges = converge(
            machines,
            plan.clone(),
            recorder,
            orders,
            vault,
            stopped,
            troubles,
        );
        desk.launch(converges)
            .await
            .expect("the liveness phase panicked");
    }
    supervisor.abort();

    // The end: histories, servers that exited, and what is on the disks.
    observed.recorder.judge();
    *lock(&observed.end_us) = trace::now_us();
    machines.judge();
    cluster.nodes.finish().await;
    if !options.over_budget {
        rows::are_those_of_their_stamps(&machines).await;
    }
}

/// Starts the cluster, installs all checks, and waits until every member has been up once: a group
/// bootstraps only when its members have met.
async fn bootstrap(plan: &Plan, observed: &Observed, whole: bool) -> Machines {
    let options = &plan.options;
    cluster::lower_thresholds(options);
    let cluster = KvCluster::new(cluster::options(plan));
    trace::keep_for_a_record(whole);
    // A server that reports damage that the nemesis did not do has lost what it synced.
    crate::sim::ledger::strict();
    if options.no_snapshots {
        trace::check(|Site { group, node }, event| {
            assert!(
                !matches!(event, Event::Install { .. }),
                "I31: {group}/{node} needs a snapshot"
            );
        });
    }
    super::inside::install(options.skew_ms > 0);
    super::busy_loops::install();
    view::install(cluster.nodes.clone());
    network::install();
    costs::install();
    world::clock::inject::clear();
    piloted::start_spares(&cluster, options);
    succession::start_successors(&cluster, options);
    let machines = Machines::new(cluster.clone(), options.groups);
    synced::install(&machines);
    let groups = (0..=options.groups).map(|group| cluster.group(group));
    let steady = if options.focus == CROWDED {
        STEADY
    } else {
        liveness::LIMIT
    };
    conditions::install(groups.collect(), steady);
    let servers = machines.all().into_iter().map(|key| {
        let (group, node) = machines.site(key);
        let name = cluster.nodes.name(key);
        Server { group, node, name }
    });
    *lock(&observed.servers) = servers.collect();
    cluster::reset_latency(&cluster.nodes, options);
    if options.first_release {
        upgrade::from_the_first_release(&cluster).await;
    }
    if options.head_start_ms > 0 {
        cluster.agreed(1).await;
        for key in cluster.group(1) {
            cluster
                .nodes
                .clock_jump(key, Duration::from_millis(options.head_start_ms));
        }
        // A server takes the jump for a stall, and closes its connections when it notices that.
        sleep(Duration::from_secs(1)).await;
    }
    let joining = Vec::from_iter(1 + u64::from(options.first_release)..=options.joined);
    if !joining.is_empty() {
        cluster.join(&joining).await;
    }
    if options.previous_release && options.previous_level < PREVIOUS {
        upgrade::to_the_previous_release(&machines).await;
    }
    for group in 0..=options.groups {
        cluster.agreed(group).await;
    }
    if options.focus == CROWDED || options.crowd.soloists > 0 || options.first_release {
        cluster.settled().await;
    }
    if options.leases {
        cluster.set_leases(true).await;
    }
    machines
}

/// The troubles that outlast the faults, until the cluster has converged.
struct Lasting {
    /// Moves, repairs and upgrades may be under way.
    unsettled: Trouble,
    /// Commands may be refused for any length of time.
    refusing: Option<Trouble>,
}

/// The reasons for which a plan promises no calm, or no service at all, before it has converged.
fn standing_troubles(machines: &Machines, plan: &Plan) -> [Option<Trouble>; 2] {
    let options = &plan.options;
    let leaves = |event: &crate::campaign::plan::Event| matches!(event.fault, Fault::Leave { .. });
    // Disks fill up, or no group may be left.
    let may_refuse = options.disk_kib > 0 || options.over_budget || plan.events.iter().any(leaves);
    [
        (cluster::is_slow(options) || options.timeout_ms > 0)
            .then(|| Trouble::new(&[], Duration::ZERO)),
        may_refuse.then(|| Trouble::new(&machines.all(), AFTER_SILENCE)),
    ]
}

/// Runs the faults of the plan for the length of the load phase. Returns the orders that the
/// controllers were given.
async fn faults(
    desk: &NodeHandle,
    machines: &Machines,
    plan: &Arc<Plan>,
    observed: &Observed,
    traffic: &Traffic,
) -> (Orders, Vault) {
    let nemesis = Nemesis::new(
        machines.clone(),
        plan.clone(),
        observed.bands.clone(),
        traffic.spared.clone(),
        traffic.newest.clone(),
        observed.recorder.clone(),
    );
    let events = (0..plan.events.len()).map(|n| desk.launch(nemesis.clone().event(n)));
    let sites = sites::fire(machines.cluster.nodes.clone(), plan.options.clone());
    let events = Vec::from_iter(events.chain([desk.launch(sites)]));
    let load = Duration::from_millis(plan.options.load_ms);
    match plan.options.focus == CROWDED {
        true => drop(timeout(load, traffic.crowd.ended()).await),
        false => sleep(load).await,
    }
    network::until_drained().await;
    events.iter().for_each(|event| event.abort());
    (nemesis.orders, nemesis.vault)
}

/// Waits until the healed cluster has converged, and checks that it serves every client.
async fn converge(
    machines: Machines,
    plan: Arc<Plan>,
    recorder: super::Recorder,
    orders: Orders,
    vault: Vault,
    stopped: Stopped,
    troubles: Lasting,
) {
    // An order whose sender was aborted may still reach the controllers.
    if plan.events.iter().any(|e| e.fault.family() == "shards") {
        sleep(Duration::from_secs(12)).await;
    }
    ensure_joined(&machines.cluster).await;
    let id = liveness::id(&plan.options);
    // Deletions do not reach a member while its group does not know where it is.
    let operator =
        (!plan.options.core_only).then(|| world::sync::spawn(machines.clone().admit_all()));
    let may_lose_two = plan.options.uneven_disks && !machines.lost().is_empty();
    let enlarge = || {
        machines
            .clone()
            .enlarge_outgrown(plan.options.disk_kib << 10)
    };
    let enlarging = may_lose_two.then(|| world::sync::spawn(enlarge()));
    stopped.disk_filler.end(&machines, id).await;
    for task in [operator, enlarging].into_iter().flatten() {
        task.abort();
    }
    liveness::quiet(&machines, &plan.options, &recorder).await;
    let has_refused = troubles.refusing.map(drop).is_some();
    let ended = timeout(2 * liveness::LIMIT, stopped.crowd.ended()).await;
    assert!(
        ended.is_ok(),
        "I41: a round of the crowd does not end: {}",
        recorder.rounds.unclosed()
    );
    // A leader whose disk hangs deletes nothing.
    if plan.options.crowd.teams > 0 && !plan.options.core_only {
        expiry::reaps(&machines, &plan.options).await;
    }
    if plan.options.previous_release && !plan.options.core_only {
        upgrade::install_everywhere(&machines).await;
        liveness::quiet(&machines, &plan.options, &recorder).await;
        upgrade::finishes(&machines).await;
        liveness::quiet(&machines, &plan.options, &recorder).await;
    }
    stopped.resting.write_once_more(id).await;
    let all = orders.configurations(&machines.cluster).await;
    configs::check_history(&all).unwrap_or_else(|why| panic!("I28: {why}"));
    if plan.options.redis > 0 {
        redis::expires(&machines, &plan.options, &recorder).await;
    }
    // A backup that was given up keeps its files for minutes.
    if plan.options.shrinks && !machines.has_backups() {
        shrinking::frees(&machines).await;
    }
    if !has_refused && !plan.options.core_only {
        cluster::make_quick(&machines, &plan);
        drop(troubles.unsettled);
        stopped.crowd.work_in_calm().await;
    }
    // It replaces all keys, so it comes last. It needs room.
    let options = &plan.options;
    if !options.core_only && options.disk_kib == 0 {
        restore::archive_goes_on(&machines.cluster, &vault).await;
        restore::is_exact(&machines.cluster, &recorder).await;
    }
}

/// Joins group 1 when no group is a member: without an owner no shard can be read.
async fn ensure_joined(cluster: &KvCluster) {
    let controller = cluster.controller();
    let patience = Duration::from_secs(60);
    let config = controller.query(None, patience).await;
    if config
        .expect("I17: the controllers answer within 60 s after healing")
        .groups
        .is_empty()
    {
        let group = (1, cluster.identify(1).await);
        let joined = controller.join([group].into(), patience).await;
        joined.expect("I17: a join is accepted within 60 s after healing");
    }
}
