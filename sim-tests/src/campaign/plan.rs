//! A plan: everything that the environment does to the cluster in one run, written down before the
//! run begins.
//!
//! [`super::draw`] draws it from the seed, with a generator that the run does not use. So removing
//! an event from the list changes no other draw, and a plan can be kept in a file and run again.

use super::crowd::Crowd;
use super::fault::Fault;
use super::supervised::Supervised;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;

/// What the environment does in one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed that drew the plan.
    pub seed: u64,
    /// The seed of the run, when it is not the one that drew the plan: see
    /// [`crate::report::minimise`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_seed: Option<u64>,
    /// What holds for the whole run.
    pub options: Options,
    /// Faults and changes of configuration, ordered by time.
    pub events: Vec<Event>,
}

/// What holds for a whole run. A file may leave out any field; it then has its default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// The subject of a focused plan; empty for a mixed one. See [`super::draw`].
    pub focus: String,
    /// Number of groups: 1, 2, …
    pub groups: u64,
    /// How many groups have joined when the load begins: 1 to this.
    pub joined: u64,
    /// Members of each group.
    pub replicas: u64,
    /// The group that no fault touches. It must keep serving the shards that it has (I21). 0: none.
    pub spared: u64,
    /// Number of controllers.
    pub ctrlers: u64,
    /// Number of shards.
    pub shards: u32,
    /// Small limits: flushes, snapshots, merges and log compaction happen after some tens of KiB.
    pub small_limits: bool,
    /// The [thresholds](kv_thresholds::Threshold) that are lowered, by their names.
    pub thresholds: BTreeMap<String, usize>,
    /// The [fault sites](super::sites) that are on, each with how often of a thousand it fires.
    pub sites: BTreeMap<String, u64>,
    /// Most bytes of entries in one append message. A small limit mostly means one entry per
    /// message.
    pub append_bytes: usize,
    /// Most bytes of a chunk of a snapshot or of a moving shard, with small limits; 0: it follows
    /// the length of the values.
    pub chunk_bytes: usize,
    /// The first group begins with the directories of the first release, and converts them.
    pub first_release: bool,
    /// All servers begin with the previous release. The liveness phase finishes the upgrade.
    pub previous_release: bool,
    /// The feature level of the cluster then. It is 4 if the upgrade to that release is unfinished.
    pub previous_level: u32,
    /// No time of day is off by a minute. Otherwise that of one member of each group is.
    pub right_clocks: bool,
    /// The times of day of all groups but the first are this much ahead (ms).
    pub skew_ms: u64,
    /// The log time of the first group is this much ahead of the others' (ms).
    pub head_start_ms: u64,
    /// Node n of each group names zone n, as with spares. So proxy ports read at followers.
    pub zones: bool,
    /// Leader leases are on when the load begins.
    pub leases: bool,
    /// The `--redis-timeout` of the servers (ms); 0: the usual one.
    pub timeout_ms: u64,
    /// Clients that use every feature at once.
    pub crowd: Crowd,
    /// Number of clients.
    pub clients: u64,
    /// Operations that each client has under way at a time, all in one session per shard.
    pub depth: u64,
    /// Number of keys they share.
    pub keys: u64,
    /// The keys are edge cases: empty, of the greatest length, prefixes of each other, zero bytes,
    /// 0xff, braces that are no hash tag.
    pub odd_keys: bool,
    /// Percentage of operations that use key 0.
    pub hot_percent: u64,
    /// What the clients do.
    pub work: Work,
    /// Longest pause of a client between two operations (ms).
    pub pause_ms: u64,
    /// Length of long values (bytes); 0: all values are short.
    pub padding: usize,
    /// Length of the load phase, in which the faults happen (ms).
    pub load_ms: u64,
    /// Least and greatest latency of a message (ms).
    pub latency_ms: (u64, u64),
    /// Least and greatest latency of a disk job (µs).
    pub disk_us: (u64, u64),
    /// Disk jobs per million that stall for 100 to 500 ms.
    pub stall_ppm: u64,
    /// Percentage of the disk jobs in whose middle other tasks run.
    pub split_percent: u64,
    /// Percentage of the un-synced sectors behind the synced end that hold garbage after a power
    /// failure.
    pub garbage_percent: u64,
    /// The system's cache has this number of the latest reads of a disk; 0: everything.
    pub cached_reads: usize,
    /// The members' caches of indexes and filters hold few pages or none, and differ.
    pub tiny_caches: bool,
    /// The disks report no size, so only their free space limits a group, and no quota.
    pub no_quota: bool,
    /// Capacity of each disk (KiB), of which files use only what was written to them; 0: unlimited.
    pub disk_kib: u64,
    /// How long the log is kept for a member that lags (ms), with small limits.
    pub patience_ms: u64,
    /// How long the log on disk may grow for members that need it (KiB), with small limits.
    pub kept_kib: u64,
    /// How much of the log before its state a member reads at a start (KiB), with small limits.
    pub recover_kib: u64,
    /// Length of the values that one client stores under new keys until the disks are full (bytes).
    /// Then it deletes most of them and starts again. 0: there is no such client.
    #[serde(alias = "hoard")]
    pub filler_bytes: usize,
    /// One member of each group has a disk with a third less capacity.
    pub uneven_disks: bool,
    /// Number of operations of each client that their caller abandons.
    pub hasty: u64,
    /// Timeout of a client's operation (ms).
    pub deadline_ms: u64,
    /// One more client starts anew for each operation, and so opens session after session.
    pub visitor: bool,
    /// Number of clients of the Redis ports. In old plans there are none.
    pub redis: u64,
    /// One more client of each Redis port sends pipelines that exceed its socket's buffers before
    /// it reads.
    pub long_pipelines: bool,
    /// Most bytes of uncommitted commands that a leader accepts (KiB); 0: the default.
    pub uncommitted_kib: u64,
    /// The faults are so mild that every operation is answered within this time (ms; I31). 0: no
    /// such promise.
    pub answered_ms: u64,
    /// Only the death of its process deposes the leader of the first group, and most deaths are
    /// followed by an election within this time (ms; I52). 0: no such promise.
    pub failover_ms: u64,
    /// The faults are so mild that no member needs a snapshot (I31).
    pub no_snapshots: bool,
    /// After the load phase only a quorum of each group is healed; the other members stay broken
    /// forever.
    pub core_only: bool,
    /// How those members are broken.
    pub broken: Broken,
    /// The leaders of that moment are among the broken members.
    pub broken_leader: bool,
    /// More disks are damaged than a group can stand. It must stop loudly and never return wrong
    /// data; there is no liveness phase.
    pub over_budget: bool,
    /// In the end a client deletes much, which must leave the disks. It needs small limits.
    pub shrinks: bool,
    /// The servers that wait for a group. With any, the members have zones and machines, and the
    /// autopilot mends the cluster instead of an operator.
    pub spares: Vec<Spare>,
    /// The group that each further server waits to join. Faults name them like spares.
    pub successors: Vec<u64>,
    /// The machines run `holdfast start`, and all events are [`Fault::Machine`].
    pub supervised: Option<Supervised>,
    /// The run ends with the load phase, to find a smaller plan sooner.
    pub safety_only: bool,
    /// The families of faults that are on; see [`super::fault::FAMILIES`].
    pub families: Vec<String>,
}

/// The group by which faults name the spares, from node 1 on.
pub const SPARES: u64 = 200;

/// A server that waits for a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spare {
    /// Node n of each group is in zone n, on the machine of that number.
    pub zone: u64,
    /// It is on that machine too, and not on one of its own.
    pub is_beside_members: bool,
    /// It waits to become a controller.
    pub is_controller: bool,
    /// Its disk is smaller than those of the members.
    pub is_small: bool,
}

impl Options {
    /// The spare at a place.
    pub fn spare(&self, group: u64, node: u64) -> Option<Spare> {
        (group == SPARES).then(|| self.spares.get(node as usize - 1).copied())?
    }

    /// The zone and the machine of a server, in a plan with spares.
    pub fn location(&self, group: u64, node: u64) -> (String, String) {
        let zone = self.spare(group, node).map_or(node, |spare| spare.zone);
        let machine = match self.spare(group, node) {
            Some(spare) if !spare.is_beside_members => format!("spare-{node}"),
            _ => format!("machine-{zone}"),
        };
        (format!("zone-{zone}"), machine)
    }
}

/// How a member is broken forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Broken {
    /// It is down.
    #[default]
    Down,
    /// It is up, and cut off from everybody.
    CutOff,
    /// It receives nothing, but everybody hears it; connections stay open.
    Deaf,
    /// Nobody hears it, but it receives everything; connections stay open.
    Mute,
    /// Its process is suspended; connections stay open.
    Still,
    /// Its disk never completes a job.
    Hung,
}

/// What the clients of a run do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Reads, puts, appends, deletes and compare-and-sets.
    #[default]
    Mixed,
    /// Reads, and appends of unique tokens.
    Appends,
    /// Counters, incremented by compare-and-set.
    Counters,
    /// Reads, and batches that append to two keys at once.
    Batches,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            focus: String::new(),
            groups: 3,
            joined: 2,
            replicas: 3,
            spared: 0,
            ctrlers: 3,
            shards: 6,
            small_limits: true,
            append_bytes: 1 << 20,
            chunk_bytes: 0,
            first_release: false,
            previous_release: false,
            previous_level: 5,
            right_clocks: false,
            skew_ms: 0,
            head_start_ms: 0,
            zones: false,
            leases: false,
            timeout_ms: 0,
            crowd: Crowd::default(),
            thresholds: BTreeMap::new(),
            sites: BTreeMap::new(),
            clients: 5,
            depth: 1,
            keys: 12,
            odd_keys: false,
            hot_percent: 0,
            work: Work::Mixed,
            pause_ms: 100,
            padding: 0,
            load_ms: 40_000,
            latency_ms: (1, 2),
            disk_us: (100, 4000),
            stall_ppm: 0,
            split_percent: 0,
            garbage_percent: 5,
            cached_reads: 0,
            tiny_caches: false,
            no_quota: false,
            disk_kib: 0,
            patience_ms: 0,
            kept_kib: 256,
            recover_kib: 0,
            filler_bytes: 0,
            uneven_disks: false,
            hasty: 0,
            deadline_ms: 20_000,
            visitor: false,
            redis: 0,
            long_pipelines: false,
            uncommitted_kib: 0,
            answered_ms: 0,
            failover_ms: 0,
            no_snapshots: false,
            core_only: false,
            broken: Broken::Down,
            broken_leader: false,
            over_budget: false,
            shrinks: false,
            spares: Vec::new(),
            successors: Vec::new(),
            supervised: None,
            safety_only: false,
            families: Vec::new(),
        }
    }
}

/// One event of a plan. It can be removed without changing the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it begins, in milliseconds of simulated time after the load has begun.
    pub at_ms: u64,
    /// How long it lasts (ms); 0: it happens at one moment.
    pub for_ms: u64,
    /// What happens.
    pub fault: Fault,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, long) = (self.at_ms, self.for_ms);
        write!(
            f,
            "{:>3}.{:03} s  {:>6} ms  {:?}",
            at / 1000,
            at % 1000,
            long,
            self.fault
        )
    }
}

impl Plan {
    /// Reads a plan that was kept as JSON. The error says what is wrong with the text.
    pub fn from_json(text: &str) -> Result<Plan, String> {
        serde_json::from_str(text).map_err(|e| format!("not a plan: {e}"))
    }

    /// The seed of the run's simulation.
    pub fn run_seed(&self) -> u64 {
        self.other_seed.unwrap_or(self.seed)
    }

    /// Whether a clock runs fast or slow, or jumps.
    pub fn has_clock_faults(&self) -> bool {
        self.events.iter().any(|e| e.fault.family() == "clock")
    }

    /// Whether leader leases may be on at some time.
    pub fn has_leases(&self) -> bool {
        let turns_on = |event: &Event| event.fault == Fault::Leases { on: true };
        self.options.leases || self.events.iter().any(turns_on)
    }

    /// The sum of all jumps of clocks (ms).
    pub fn jumps_ms(&self) -> u64 {
        let each = self.events.iter().map(|event| match event.fault {
            Fault::ClockJump { by_ms, .. } => by_ms,
            _ => 0,
        });
        each.sum()
    }

    /// The plan as JSON, to be kept in a file. Each option and each event has a line.
    pub fn to_json(&self) -> String {
        let lines = |all: Vec<String>| format!("\n  {}\n", all.join(",\n  "));
        let options = json!(self.options);
        let options = options.as_object().into_iter().flatten();
        let options = lines(
            options
                .map(|(name, it)| format!("{name:?}: {it}"))
                .collect(),
        );
        let events = lines(self.events.iter().map(|it| json!(it).to_string()).collect());
        let seeds = format!(
            r#""seed": {}, "other_seed": {}"#,
            self.seed,
            json!(self.other_seed)
        );
        format!("{{{seeds}, \"options\": {{{options}}}, \"events\": [{events}]}}\n")
    }
}
