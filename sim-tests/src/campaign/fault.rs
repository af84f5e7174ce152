//! Everything that can happen to a cluster in a campaign, as values that a plan can list and a file
//! can keep.

use super::supervised::Step;
pub use super::target::{
    Blow, DiskOp, Down, Fate, Member, Mode, Moment, Order, Part, Scope, Sickness, Strike, Target,
    Whom,
};
use serde::{Deserialize, Serialize};

/// All families of faults. A plan turns each of them on or off.
pub const FAMILIES: &[&str] = &[
    "partition",
    "messages",
    "process",
    "moment",
    "damage",
    "disk",
    "clock",
    "shards",
    "members",
    "upgrade",
    "backup",
];

/// Something that happens to the cluster while its event in the plan lasts.
///
/// Fields ending in `_ms` are milliseconds, fields ending in `_ppm` are probabilities in
/// millionths. `group` is a group's number; 0 is the controllers'.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the text of a variant explains its fields together"
)]
pub enum Fault {
    // Partitions.
    /// A server is cut off from everybody.
    Isolate(Target),
    /// A server is cut off in one direction. With `hears` it still receives, and nobody receives
    /// what it sends; otherwise it is the other way round.
    OneWay { who: Target, hears: bool },
    /// A server is cut off from the other members of its group. Everybody else reaches it.
    CutFromPeers(Target),
    /// A group falls into two sides that do not hear each other. Node n + 1 is on the second side
    /// when bit n of `side` is set.
    Split { group: u64, side: u64 },
    /// All servers fall into two sides, by the bits of `side` in the order of groups and members.
    SplitAll { side: u64 },
    /// Members `a` and `b` of a group do not hear each other; the others hear both.
    Bridge { group: u64, a: u64, b: u64 },
    /// Each member of a group hears only its two neighbours in a ring.
    Ring { group: u64 },
    /// A server is cut off for `every_ms` and heard for `every_ms`, over and over.
    Flap { who: Target, every_ms: u64 },
    /// All members but the first are cut off one after the other, `every_ms` apart, and healed one
    /// after the other when the event ends.
    Swizzle { group: u64, every_ms: u64 },

    // Messages.
    /// Each frame of a scope may be lost, be delivered twice, be late by up to `latest_ms`, break
    /// its connection, or arrive with one bit flipped.
    Messages {
        scope: Scope,
        drop_ppm: u64,
        duplicate_ppm: u64,
        delay_ppm: u64,
        latest_ms: u64,
        reset_ppm: u64,
        #[serde(default)]
        flip_ppm: u64,
    },
    /// Requests about keys and their replies may be lost, or late by up to `latest_ms`. That alone
    /// excuses no failure and no slow reply, so only plans with a short timeout lose any.
    Lag {
        late_ppm: u64,
        latest_ms: u64,
        lost_ppm: u64,
    },
    /// Every frame between members `a` and `b` of a group takes `by_ms` longer.
    SlowLink {
        group: u64,
        a: u64,
        b: u64,
        by_ms: u64,
    },
    /// Each direction of each connection between a server and the other servers carries only `rate`
    /// bytes in a second. With a `peer`, only those to that member of its group do. The backlog
    /// arrives when the event ends, and the load phase waits for that.
    RateLimit {
        who: Target,
        peer: Option<Member>,
        rate: u64,
    },
    /// The highest latency of the whole network rises by `most_ms`.
    Latency { most_ms: u64 },
    /// All frames from and to a server are lost, while its connections stay open.
    HalfOpen(Target),
    /// All connections of a server to the other members break at once, `every_ms` to twice that
    /// apart, as when a firewall forgets them.
    Resets { who: Target, every_ms: u64 },
    /// All frames from a server to clients are lost, while connections stay open and servers hear
    /// each other. Without `hears`, so are the frames from clients to it.
    CutFromClients { who: Target, hears: bool },

    // Processes.
    /// A server goes down, and comes back when the event ends.
    Down { who: Target, how: Down },
    /// A server goes down for good. Only the autopilot mends that.
    Dies { who: Target, how: Down },
    /// Power fails everywhere, and returns when the event ends.
    PowerCut,
    /// A server's process is suspended until the event ends.
    Pause(Target),
    /// A server is starved of its processor: it is suspended for `still_ms` and runs for `goes_ms`,
    /// over and over.
    Stutter {
        who: Target,
        still_ms: u64,
        goes_ms: u64,
    },
    /// A server goes down and comes back `times` times.
    CrashLoop { who: Target, times: u64 },
    /// The members of a group restart one after the other.
    Rolling { group: u64 },

    // Moments. The first `skip` reports of the moment are let pass. Nothing happens when the moment
    // does not come before the event ends.
    /// A member loses its power at the moment, and gets it back 300 ms later.
    PowerOffWhen {
        group: u64,
        moment: Moment,
        skip: u64,
    },
    /// A member is suspended at the moment, for `still_ms`.
    PauseWhen {
        group: u64,
        moment: Moment,
        skip: u64,
        still_ms: u64,
    },
    /// A server loses its power inside the `nth` change of its disk from now on, and gets it back
    /// 300 ms later.
    PowerOffInside { who: Target, nth: u64 },
    /// A member loses its power inside the `nth` change of its disk after the moment.
    PowerOffInsideWhen {
        group: u64,
        moment: Moment,
        skip: u64,
        nth: u64,
    },
    /// A server's process is killed. It starts again at once, and loses its power inside the `nth`
    /// change of its disk. That may tear a sector of the log that is being overwritten.
    PowerOffInRecovery { who: Target, nth: u64 },
    /// The schedule of figure 8: each new leader of the group loses its power as soon as its first
    /// entry is on its own disk, or as soon as it has committed something (half of the time each).
    /// It comes back `back_ms` later.
    LeaderChain { group: u64, back_ms: u64 },
    /// A strike when servers reach a [coverage mark](super::marks) for the `nth` time, from 1 on.
    AtMark {
        mark: String,
        nth: u64,
        strike: Strike,
    },
    /// One strike after the other, each soon after the cluster serves again. Its mark is drawn from
    /// the [steps](super::marks::is_step) that the run has taken so far, each as often as any
    /// other.
    Barrage(Vec<Strike>),

    // Damage to a disk. Its server is down meanwhile, except in `Decay`.
    /// A server comes back with an empty disk under the same id.
    EmptyDisk(Target),
    /// A server comes back with its disk as it was when the event began.
    OldDisk(Target),
    /// One bit flips. `at` chooses the file, the byte and the bit.
    Rot { who: Target, part: Part, at: u64 },
    /// One bit flips in a quarter of all blocks, whether the server runs or not.
    Decay { who: Target, part: Part },
    /// A block, chosen by `at`, holds the content of another block, or with `stale` its own content
    /// before the last sync.
    WrongBlock {
        who: Target,
        part: Part,
        at: u64,
        stale: bool,
    },
    /// A file, chosen by `at`, is gone, or with `empty` has no content.
    LostFile {
        who: Target,
        part: Part,
        at: u64,
        empty: bool,
    },

    // Disks that fail while their server runs.
    /// The `nth` operation of a kind fails, counted from 1. The server may exit, and is started
    /// again.
    DiskError { who: Target, op: DiskOp, nth: u64 },
    /// The disk has only `left` more bytes of space.
    DiskFull { who: Target, left: u64 },
    /// The disks of a group say that they have only `kib`, which sets its quota.
    Quota { group: u64, kib: u64 },
    /// `percent` of the disk's jobs stall for 100 to 500 ms each.
    DiskStall { who: Target, percent: u64 },
    /// `percent` of the jobs that the disk begins hang for `by_ms` each, also after the event.
    DiskHang {
        who: Target,
        percent: u64,
        by_ms: u64,
    },
    /// A disk is sick, and its group must go on as if it were not (I54). No other fault may hit
    /// that group meanwhile. Jobs that hang do so for as long as the event lasts.
    SickDisk { who: Target, how: Sickness },

    // Clocks.
    /// The server's clock runs fast (or slow, below 0) by `ppm` parts per million.
    ClockRate { who: Target, ppm: i64 },
    /// The server's clock jumps ahead.
    ClockJump { who: Target, by_ms: u64 },

    // Members.
    /// A member loses its disk, and an operator replaces it by the same server with an empty one.
    Replace(Target),
    /// A server comes back at another address, and an operator tells its group.
    Readdress(Target),
    /// An operator removes a member that runs. Then the server is added again, with an empty disk.
    Remove(Target),
    /// An operator replaces a first member by the [successor](super::plan::Options::successors)
    /// with this number.
    Succeed { node: u64, by: u64, fate: Fate },
    /// An operator asks the leader of a group to hand over.
    HandOver { group: u64 },
    /// An operator asks that a learner be removed, which may have its vote by then.
    RemoveLearner { group: u64, node: u64 },
    /// An operator gives the autopilot an order.
    Order(Order),
    /// The next spare that the autopilot gives to a group goes down for `down_ms`.
    NextSpareFails { down_ms: u64 },
    /// An operator turns leader leases on or off.
    Leases { on: bool },

    // Upgrades, in a cluster that begins with the previous release.
    /// A server goes down, and comes back with this build when the event ends.
    Upgrade { who: Target, how: Down },
    /// The same with the previous release, unless the upgrade may be finished.
    Downgrade { who: Target, how: Down },
    /// An operator tries to finish the upgrade, over and over until it is or the event ends.
    Finish,

    // Backups.
    /// An operator takes one backup after the other, `every_ms` apart, with holds of at most
    /// `hold_ms` and `rate` bytes per second (0: no limit). A run is killed after `patience_ms`,
    /// and the next one continues it.
    Backups {
        every_ms: u64,
        hold_ms: u64,
        rate: u64,
        patience_ms: u64,
    },
    /// An archiver makes a cut every `every_ms`, and keeps them for `keep_ms`. So many `percent` of
    /// its calls to the store fail. It is killed after `patience_ms`, and another goes on.
    Archive {
        every_ms: u64,
        hold_ms: u64,
        keep_ms: u64,
        percent: u64,
        patience_ms: u64,
    },

    // Configurations.
    /// A shard is pinned to a group.
    Move { shard: u32, group: u64 },
    /// Groups join. Those that were shut down are started first.
    Join(Vec<u64>),
    /// Groups leave. With `shutdown`, each is shut down once it has handed off everything, until it
    /// joins again.
    Leave { groups: Vec<u64>, shutdown: bool },
    /// A shard moves back and forth between groups `a` and `b`, `every_ms` apart: faster than the
    /// old copies are deleted.
    BackAndForth {
        shard: u32,
        a: u64,
        b: u64,
        every_ms: u64,
    },
    /// One shard after the other moves, each up to `every_ms` after the last has arrived.
    Wander { every_ms: u64 },
    /// An operator cancels moves of the newest configuration, up to `every_ms` apart.
    Cancels { every_ms: u64 },
    /// Over and over a stranger speaks in the name of the shard's newest owner. It tells the other
    /// groups that the shard has arrived, and the controllers that the configuration is settled.
    FalseArrival { shard: u32 },

    // Machines that run `holdfast start`.
    /// A step of a supervised plan.
    Machine(Step),
}

/// Whom a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// One server.
    Server(Target),
    /// One group: some or all of its members.
    Group(u64),
    /// Every server.
    Everybody,
    /// No particular server: the network, or the configuration.
    Nobody,
}

impl Fault {
    /// The family it belongs to, one of [`FAMILIES`].
    pub fn family(&self) -> &'static str {
        use Fault::*;
        match self {
            Isolate(_)
            | OneWay { .. }
            | CutFromPeers(_)
            | Split { .. }
            | SplitAll { .. }
            | Bridge { .. }
            | Ring { .. }
            | Flap { .. }
            | Swizzle { .. } => "partition",
            Messages { .. }
            | Lag { .. }
            | SlowLink { .. }
            | RateLimit { .. }
            | Latency { .. }
            | HalfOpen(_)
            | Resets { .. }
            | CutFromClients { .. } => "messages",
            Down { .. }
            | Dies { .. }
            | PowerCut
            | Pause(_)
            | Stutter { .. }
            | CrashLoop { .. }
            | Rolling { .. } => "process",
            PowerOffWhen { .. }
            | PauseWhen { .. }
            | PowerOffInside { .. }
            | PowerOffInsideWhen { .. }
            | PowerOffInRecovery { .. }
            | LeaderChain { .. }
            | AtMark { .. }
            | Barrage(_) => "moment",
            EmptyDisk(_)
            | OldDisk(_)
            | Rot { .. }
            | Decay { .. }
            | WrongBlock { .. }
            | LostFile { .. } => "damage",
            DiskError { .. }
            | DiskFull { .. }
            | Quota { .. }
            | SickDisk { .. }
            | DiskStall { .. }
            | DiskHang { .. } => "disk",
            ClockRate { .. } | ClockJump { .. } => "clock",
            Replace(_) | Readdress(_) | Remove(_) | HandOver { .. } | Leases { .. } => "members",
            RemoveLearner { .. } | Order(_) | NextSpareFails { .. } | Succeed { .. } => "members",
            Upgrade { .. } | Downgrade { .. } | Finish => "upgrade",
            Backups { .. } | Archive { .. } => "backup",
            Machine(step) => step.family(),
            Move { .. }
            | Join(_)
            | Leave { .. }
            | BackAndForth { .. }
            | Wander { .. }
            | Cancels { .. }
            | FalseArrival { .. } => "shards",
        }
    }

    /// Whom it is aimed at.
    pub fn aim(&self) -> Aim {
        use Fault::*;
        match self {
            Isolate(who)
            | OneWay { who, .. }
            | CutFromPeers(who)
            | Flap { who, .. }
            | HalfOpen(who)
            | Resets { who, .. }
            | CutFromClients { who, .. }
            | Down { who, .. }
            | Dies { who, .. }
            | Pause(who)
            | Stutter { who, .. }
            | CrashLoop { who, .. }
            | PowerOffInside { who, .. }
            | PowerOffInRecovery { who, .. }
            | EmptyDisk(who)
            | OldDisk(who)
            | Rot { who, .. }
            | Decay { who, .. }
            | WrongBlock { who, .. }
            | LostFile { who, .. }
            | DiskError { who, .. }
            | DiskFull { who, .. }
            | SickDisk { who, .. }
            | DiskStall { who, .. }
            | DiskHang { who, .. }
            | ClockRate { who, .. }
            | ClockJump { who, .. }
            | Upgrade { who, .. }
            | Downgrade { who, .. }
            | Replace(who)
            | Remove(who)
            | Readdress(who) => Aim::Server(*who),
            Split { group, .. }
            | Bridge { group, .. }
            | Ring { group }
            | Swizzle { group, .. }
            | SlowLink { group, .. }
            | Rolling { group }
            | PowerOffWhen { group, .. }
            | PowerOffInsideWhen { group, .. }
            | PauseWhen { group, .. }
            | HandOver { group }
            | Quota { group, .. }
            | LeaderChain { group, .. } => Aim::Group(*group),
            // A leader with full links stays the leader, so no majority is free of this fault.
            RateLimit { who, .. } => Aim::Group(who.group),
            SplitAll { .. } | PowerCut => Aim::Everybody,
            Messages { .. }
            | Lag { .. }
            | Latency { .. }
            | Finish
            | Leases { .. }
            | Backups { .. }
            | Archive { .. }
            | AtMark { .. }
            | Machine(_)
            | Barrage(_) => Aim::Nobody,
            RemoveLearner { .. } | Order(_) | NextSpareFails { .. } | Succeed { .. } => Aim::Nobody,
            Move { .. }
            | Join(_)
            | Leave { .. }
            | BackAndForth { .. }
            | Wander { .. }
            | Cancels { .. }
            | FalseArrival { .. } => Aim::Nobody,
        }
    }

    /// Whether a spared group, its clients or its shards could feel it.
    pub fn touches(&self, spared: u64) -> bool {
        match self.aim() {
            Aim::Server(who) => who.group == spared,
            Aim::Group(group) => group == spared,
            Aim::Everybody => true,
            // Moves are carried out so that they leave a spared group's shards alone; a shard that
            // it is given takes nothing from it. Joins and leaves may move the shards of every
            // group.
            Aim::Nobody => !matches!(self, Fault::Move { .. } | Fault::BackAndForth { .. }),
        }
    }

    /// The name of the variant, without details.
    pub fn name(&self) -> String {
        let text = match self {
            Fault::Machine(step) => format!("Machine{step:?}"),
            _ => format!("{self:?}"),
        };
        let end = text.find([' ', '(', '{']).unwrap_or(text.len());
        text[..end].to_owned()
    }
}
