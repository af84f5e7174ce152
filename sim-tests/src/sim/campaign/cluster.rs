//! What a plan's options mean for the servers, their disks and the network between them.

use super::machines::Machines;
use crate::campaign::fault::Fault;
use crate::campaign::plan::{Options, Plan};
use crate::sim::kv_cluster::{KvOptions, small};
use crate::sim::nodes::Nodes;
use ctrler_client::config::GroupId;
use kv_thresholds::Threshold;
use std::sync::Arc;
use std::time::Duration;
use world::disk::SimDiskOptions;

/// The size of a disk that has a quota, and room for everything (bytes).
pub(super) const AMPLE: u64 = 1 << 30;

/// The greatest latency of a link that is not slow (ms).
const QUICK_LINK_MS: u64 = 10;

/// Lowers the thresholds that the plan names.
///
/// # Panics
/// When there is no such threshold.
pub(super) fn lower_thresholds(options: &Options) {
    for (name, value) in &options.thresholds {
        let named = Threshold::ALL
            .iter()
            .find(|one| format!("{one:?}") == *name);
        let threshold = named.unwrap_or_else(|| panic!("there is no threshold {name}"));
        threshold.lower(*value);
    }
}

/// Sets the times of day. One member of each group is a minute ahead, or behind.
pub(super) fn set_clocks(machines: &Machines, plan: &Plan) {
    for key in machines.all() {
        let (group, node) = machines.site(key);
        let skew = if group > 1 { plan.options.skew_ms } else { 0 };
        let ms = match group > 0 && node == 2 && has_wrong_clocks(&plan.options) {
            true => [60_000, -60_000][(plan.seed / 2 + group) as usize % 2],
            false => skew as i64,
        };
        machines.cluster.nodes.time_of_day(key, ms);
    }
}

pub(super) fn has_wrong_clocks(options: &Options) -> bool {
    !options.right_clocks && options.replicas >= 3 && !options.previous_release
}

/// The cluster of a plan.
pub(super) fn options(plan: &Plan) -> KvOptions {
    let options = plan.options.clone();
    KvOptions {
        ctrlers: options.ctrlers,
        groups: options.groups,
        replicas: options.replicas,
        shards: options.shards,
        disk: disk_options(plan),
        redis_timeout: redis_timeout(&options),
        previous_release: options.previous_release,
        adjust: Arc::new(move |replica| adjust(&options, replica)),
        deadline: Duration::from_secs(60),
    }
}

/// Sets a server's limits.
fn adjust(options: &Options, replica: &mut raft::replica::Options) {
    let disk = options.disk_kib << 10;
    let fills_disks = options.filler_bytes > 0;
    if options.small_limits {
        small(replica);
        // A member that is paused for a second or two needs a snapshot of several chunks. A shard
        // has a few hundred at most, since each costs its move a round trip.
        replica.keep_log_bytes = 1 << 10;
        replica.flush_log_bytes = 3 << 10;
        replica.patience = Duration::from_millis(options.patience_ms);
        replica.max_kept_log_bytes = options.kept_kib << 10;
        replica.log.recover_bytes = options.recover_kib << 10;
        // The client that fills disks fills half of each.
        let filler_share = if fills_disks { disk as usize / 256 } else { 0 };
        // With a crowd, a shard also has each change once for each subscription, and a page has a
        // kilobyte.
        let has_more = options.crowd.teams + options.crowd.soloists > 0;
        let least = if has_more { 2048 } else { 512 };
        replica.store.chunk_bytes = match options.chunk_bytes {
            0 => (options.padding / 4).max(filler_share).max(least),
            bytes => bytes,
        };
    }
    if !options.spares.is_empty() {
        let (zone, machine) = options.location(replica.group.min(1), replica.node);
        (replica.zone, replica.machine) = (zone, Some(machine));
    } else if options.zones {
        replica.zone = options.location(1, replica.node).0;
    }
    // The first controllers decide the level of the cluster.
    if options.previous_release && replica.group == 0 {
        replica.level = options.previous_level;
    }
    if disk > 0 {
        // The clients' values repeat one byte, and are meant to take space.
        replica.store.compress = false;
        replica.log.reserve_bytes = disk / 2;
        // Moving shards and the client that fills disks have more data under way at a time.
        replica.store.reserve_bytes = disk / if fills_disks { 4 } else { 8 };
        replica.log.segment_bytes = replica.log.segment_bytes.min(disk / 8);
    }
    if options.tiny_caches {
        let own = replica.node as usize % 3;
        replica.store.index_bytes = [0, 2 << 10, 8 << 10][own];
        replica.store.index_page_bytes = [256, 32, 64][own];
    }
    replica.max_append_bytes = options.append_bytes;
    if options.uncommitted_kib > 0 {
        replica.max_uncommitted_bytes = (options.uncommitted_kib << 10) as usize;
    }
}

/// Whether the links, the disks or the servers' limits are so slow that a transaction may run into
/// the servers' timeout without any fault.
pub(super) fn is_slow(options: &Options) -> bool {
    let usual = Options::default();
    options.latency_ms.1 > QUICK_LINK_MS
        || options.disk_us.1 > usual.disk_us.1
        || options.stall_ppm > 0
        || options.uncommitted_kib > 0
        || options.append_bytes < usual.append_bytes
}

/// Gives the links and the disks of a [slow](is_slow) plan their usual speed.
pub(super) fn make_quick(machines: &Machines, plan: &Plan) {
    if is_slow(&plan.options) {
        let (mut quick, usual) = (plan.clone(), Options::default());
        let options = &mut quick.options;
        (options.latency_ms, options.disk_us) = (usual.latency_ms, usual.disk_us);
        options.stall_ppm = usual.stall_ppm;
        reset_latency(&machines.cluster.nodes, options);
        reset_disks(machines, &quick);
    }
}

/// The `--redis-timeout` of the servers. `None`: the usual one.
pub(super) fn redis_timeout(options: &Options) -> Option<Duration> {
    // Where every outcome must be learned (I31), the servers wait longer than the faults last.
    match (options.answered_ms, options.timeout_ms) {
        (0, 0) => None,
        (0, ms) => Some(Duration::from_millis(ms)),
        (1.., _) => Some(Duration::from_secs(30)),
    }
}

/// The latency and faults of every disk.
pub(super) fn disk_options(plan: &Plan) -> SimDiskOptions {
    let options = &plan.options;
    let (least, most) = options.disk_us;
    SimDiskOptions {
        latency: (Duration::from_micros(least), Duration::from_micros(most)),
        split: options.split_percent as f64 / 100.0,
        stall: options.stall_ppm as f64 / 1e6,
        garbage: options.garbage_percent as f64 / 100.0,
        keep_stale: options.families.iter().any(|f| f == "damage"),
        sparse: options.disk_kib > 0,
        cached_reads: Some(options.cached_reads).filter(|reads| *reads > 0),
        ..SimDiskOptions::default()
    }
}

/// Gives every disk the latency, faults and capacity that the plan says.
pub(super) fn reset_disks(machines: &Machines, plan: &Plan) {
    let has_quota = plan
        .events
        .iter()
        .any(|event| matches!(event.fault, Fault::Quota { .. }));
    for key in machines.all() {
        let disk = machines.cluster.nodes.disk(key);
        let (group, node) = machines.site(key);
        let capacity = capacity(plan, group, node);
        let is_small = (plan.options.spare(group, node)).is_some_and(|one| one.is_small);
        disk.set_options(SimDiskOptions {
            capacity,
            size: (capacity < u64::MAX && !plan.options.no_quota)
                .then_some(capacity)
                .or((has_quota || is_small).then_some(AMPLE)),
            ..disk_options(plan)
        });
    }
}

/// Capacity of a member's disk, in bytes.
pub(super) fn capacity(plan: &Plan, group: GroupId, node: u64) -> u64 {
    let options = &plan.options;
    let less = options.uneven_disks && group > 0 && node == 1 + plan.seed % options.replicas;
    match (options.disk_kib << 10, less) {
        (0, _) => u64::MAX,
        (bytes, false) => bytes,
        (bytes, true) => bytes / 3 * 2,
    }
}

/// Gives every link the latency that the plan says, and no loss.
pub(super) fn reset_latency(nodes: &Nodes, options: &Options) {
    let (least, most) = options.latency_ms;
    nodes.network(
        0.0,
        Duration::from_millis(least)..Duration::from_millis(most),
    );
}
