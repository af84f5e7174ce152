//! Draws the plan of a seed.
//!
//! Even seeds draw a *crowded* plan (`crowded`): a few seconds of many clients that use every
//! feature at once, on several groups. In one of sixteen they only fight for locks (`contended`).
//!
//! Seeds 3, 9, 15, … draw a *mixed* plan, by swarm testing (Groce et al., ISSTA 2012): it turns
//! each family of faults on or off and draws its rates, because faults that are all on at once hide
//! each other. Beside these independent faults (`families`) there are schedules that chance rarely
//! produces (`templates`, `steer`, `sequences`).
//!
//! The other seeds draw a *focused* plan (`focus`): a small cluster, and one kind of trouble many
//! times over.
//!
//! Then any plan may get backups, a crowd, soloists, fault sites, lower thresholds, a flood, faults
//! at coverage marks (`aimed`), leases or a preferred zone (`settings`), and rate limits. Each
//! stage draws from a generator of its own, so that a change to it leaves the others as they are.
//!
//! Seeds 14, 36, 58, … draw a *supervised* plan instead (`supervised`), which has no such stages.

mod aimed;
mod backups;
mod contended;
mod crowded;
mod families;
mod focus;
mod operators;
mod options;
mod sequences;
mod settings;
mod steer;
mod supervised;
mod templates;
mod themes;
mod upgrades;

use super::crowd::Habit;
use super::fault::{Fault, Member};
use super::plan::{Event, Options, Plan};
use super::sites;
use kv_thresholds::Threshold;
use std::collections::BTreeSet;
use world::rng::Rng;

/// A plan while it is drawn.
struct Drawing {
    draw: Rng,
    options: Options,
    events: Vec<Event>,
    /// Groups in which a disk is damaged already. Each group can stand one.
    spoiled: Vec<u64>,
    /// What the crowd of a crowded plan does above all. Without one, its rounds have all themes.
    theme: Option<&'static themes::Theme>,
}

/// The [`Options::focus`] of a crowded plan.
pub const CROWDED: &str = "crowd";

/// One seed in so many draws a supervised plan. All of them are even, so each focus keeps its turn.
const SUPERVISED_EVERY: u64 = 22;
const FIRST_SUPERVISED: u64 = 14;

/// The seed of the supervised plan with this number.
pub fn supervised_seed(number: u64) -> u64 {
    number % (u64::MAX / SUPERVISED_EVERY) * SUPERVISED_EVERY + FIRST_SUPERVISED
}

/// The plan of a seed: always the same for the same seed.
pub fn plan(seed: u64) -> Plan {
    let mut drawing = Drawing {
        draw: Rng::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0x484f_4c44),
        options: Options::default(),
        events: Vec::new(),
        spoiled: Vec::new(),
        theme: None,
    };
    let turn = seed / 2;
    let is_supervised = seed % SUPERVISED_EVERY == FIRST_SUPERVISED;
    match (seed % 2, turn % 3) {
        _ if is_supervised => drawing.supervised(),
        (0, _) if turn.is_multiple_of(16) => drawing.contended(),
        (0, _) => drawing.crowded(),
        (_, 1) => drawing.mixed(seed),
        (_, rest) => drawing.focused(turn / 3 * 2 + rest / 2),
    }
    type Stage = fn(&mut Drawing);
    let stages: [(u64, Stage); 15] = [
        (0x4241_434b, Drawing::backups),
        (0x5354_4f52, Drawing::stores),
        (0x434c_4945, Drawing::long_pipelines),
        (0x4352_4f57, Drawing::crowd),
        (0x534f_4c4f, Drawing::soloists),
        (0x5349_5445, Drawing::sites),
        (0x5448_5245, Drawing::thresholds),
        (0x464c_4f4f, Drawing::flood),
        (0x4149_4d45, Drawing::aimed),
        (0x4f52_4445, Drawing::orders),
        (0x4649_5253, Drawing::first_release),
        (0x4c45_4153, Drawing::leases),
        (0x4e45_4152, Drawing::zones),
        (0x5a4f_4e45, Drawing::preferred_zone),
        (0x5241_5445, Drawing::rate_limits),
    ];
    for (salt, stage) in stages.into_iter().filter(|_| !is_supervised) {
        drawing.draw = Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt);
        stage(&mut drawing);
    }
    drawing.events.sort_by_key(|e| e.at_ms);
    Plan {
        seed,
        other_seed: None,
        options: drawing.options,
        events: drawing.events,
    }
}

impl Drawing {
    fn mixed(&mut self, seed: u64) {
        self.options = options::draw(&mut self.draw);
        self.independent();
        self.templates();
        if self.options.over_budget {
            self.beyond();
        }
        // Later stages draw from generators of their own; see the top of this file.
        let generator = |stage: u64| Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ stage);
        self.draw = generator(0x5354_4545);
        self.steer();
        self.draw = generator(0x5345_5155);
        self.sequences();
        self.draw = generator(0x5245_4449);
        self.options.redis = self.draw.pick(&[0, 1, 2, 2, 3]);
        self.draw = generator(0x4d45_4d42);
        self.operators();
        self.draw = generator(0x5550_4752);
        self.upgrades();
        let spared = self.options.spared;
        self.events
            .retain(|e| spared == 0 || !e.fault.touches(spared));
        self.leave_one();
    }

    /// Whether the plan promises times, or that nobody needs a snapshot, or replaces its servers.
    /// It is sized for its own clients and faults then.
    fn is_exact(&self) -> bool {
        let options = &self.options;
        let has_further_servers = !options.spares.is_empty() || !options.successors.is_empty();
        options.answered_ms > 0 || options.no_snapshots || has_further_servers
    }

    /// Whether every group will take the newest level. One that joins while a member is away does
    /// not, before that is back.
    fn takes_newest_level(&self) -> bool {
        let is_damage = |event: &Event| event.fault.family() == "damage";
        let may_stay_away = self.options.core_only || self.events.iter().any(is_damage);
        self.options.joined == self.options.groups || !may_stay_away
    }

    fn stores(&mut self) {
        // Reads that wait for the disk take longer than such a plan promises.
        if self.options.answered_ms == 0 {
            self.options.cached_reads = self.draw.pick(&[0, 0, 0, 64]);
        }
        self.options.tiny_caches = self.draw.percent(15);
        self.options.no_quota = self.draw.percent(40);
        self.options.split_percent = self.draw.pick(&[0, 0, 0, 10, 40]);
    }

    fn long_pipelines(&mut self) {
        self.options.long_pipelines = self.options.redis > 0 && self.draw.percent(30);
    }

    /// Their model is of the newest level, and knows of no flush by others.
    fn soloists(&mut self) {
        let options = &self.options;
        let is_new = !options.previous_release && self.takes_newest_level();
        let is_crowded = options.focus == CROWDED;
        let stays_old = is_crowded && options.joined < options.groups;
        if !is_new || stays_old || self.is_exact() || options.crowd.has(Habit::FlushAll) {
            return;
        }
        let (busy_ms, notifies) = (self.busy_ms(), self.draw.percent(30));
        let searches = self.draw.percent(50);
        let crowd = &mut self.options.crowd;
        crowd.searches = searches;
        (crowd.soloists, crowd.notifies) = (1 + u64::from(is_crowded), notifies);
        if crowd.teams == 0 {
            (crowd.busy_ms, crowd.pause_ms, crowd.ops) = (busy_ms, 1000, u64::MAX);
        }
    }

    /// Turns on a few fault sites. A plan that promises times has only the one that costs none.
    fn sites(&mut self) {
        let is_tame = self.is_exact() || self.options.spared > 0;
        for (name, most) in sites::ALL {
            let is_free = *name == sites::RELOAD;
            if self.draw.percent(if is_free { 80 } else { 35 }) && (is_free || !is_tame) {
                let per_mille = most / self.draw.pick(&[1, 2, 4]);
                self.options.sites.insert((*name).into(), per_mille);
            }
        }
    }

    /// Lowers none of the thresholds, a few, or most.
    fn thresholds(&mut self) {
        let is_crowded = self.options.focus == CROWDED;
        let share = self.draw.pick(&[0, 0, 15, 15, 40, 75]);
        for threshold in Threshold::ALL {
            // The indexes of a plan are small, and have a cache only if these are lowered far.
            let is_of_cache = matches!(
                threshold,
                Threshold::CachedDocuments | Threshold::SegmentDocuments
            );
            // Only crowded plans have so little data that they may move and read it in tiny steps.
            let (least, usual) = (threshold.least(), threshold.usual());
            let least = if is_crowded || is_of_cache {
                least
            } else {
                (least * usual).isqrt()
            };
            // Two transactions at a time, or one key for each step of a scan, do not serve six
            // teams in time.
            let teams = self.options.crowd.teams as usize;
            let least = match threshold {
                Threshold::Records => least.max(2 * teams),
                Threshold::ScanKeys => least.max(teams * teams),
                _ => least,
            };
            let value = least << self.draw.pick(&[0, 0, 1, 2, 4]);
            let value = usual.min(value + self.draw.index(value));
            let is_own = self
                .theme
                .is_some_and(|of| of.thresholds.contains(threshold))
                || is_of_cache && self.options.crowd.searches
                || *threshold == Threshold::ScriptBytes && self.options.crowd.has(Habit::Library);
            if self.draw.percent(if is_own { 70 } else { share }) && !self.is_exact() {
                let name = format!("{threshold:?}");
                self.options.thresholds.insert(name, value);
            }
        }
    }

    /// A flood costs as much as the rest of its run, so few plans have one.
    fn flood(&mut self) {
        let crowd = &mut self.options.crowd;
        if self.options.focus == CROWDED && crowd.has(Habit::Workers) && self.draw.percent(10) {
            // They connect within a third of the crowd's time.
            crowd.flood = (crowd.busy_ms / 3).min(2000);
        }
    }

    fn add(&mut self, at_ms: u64, for_ms: u64, fault: Fault) {
        self.events.push(Event {
            at_ms,
            for_ms,
            fault,
        });
    }

    /// A random time in the load phase. Its last tenth is left to faults that began before.
    fn at(&mut self) -> u64 {
        self.draw.between(0, self.options.load_ms * 9 / 10)
    }

    /// Any group that can do without a member.
    fn group(&mut self) -> u64 {
        let first = u64::from(self.options.ctrlers == 1);
        self.draw.between(first, self.options.groups)
    }

    fn kv_group(&mut self) -> u64 {
        self.draw.between(1, self.options.groups)
    }

    fn members(&self, group: u64) -> u64 {
        match group {
            0 => self.options.ctrlers,
            _ => self.options.replicas,
        }
    }

    fn shard(&mut self) -> u32 {
        (self.draw.next_u64() % u64::from(self.options.shards)) as u32
    }

    /// Removes an [`Fault::EmptyDisk`] that would leave a group without any disk of its own: with
    /// all disks emptied it would be a new group, and nobody could notice what was lost.
    fn leave_one(&mut self) {
        let (ctrlers, replicas) = (self.options.ctrlers, self.options.replicas);
        let mut emptied = BTreeSet::new();
        self.events.retain(|event| {
            let Fault::EmptyDisk(who) = event.fault else {
                return true;
            };
            let Member::Node(node) = who.member else {
                return true;
            };
            let members = if who.group == 0 { ctrlers } else { replicas };
            let before = emptied.range((who.group, 0)..=(who.group, u64::MAX));
            let others = before.filter(|(_, n)| *n != node).count() as u64;
            others + 1 < members && {
                emptied.insert((who.group, node));
                true
            }
        });
    }

    /// True when a disk of this group may still be damaged; then the group's budget is used up.
    fn spoil(&mut self, group: u64) -> bool {
        let first = !self.spoiled.contains(&group);
        if first {
            self.spoiled.push(group);
        }
        first
    }
}
