//! Draws the plan of a seed.
//!
//! Seeds 1, 4, 7, … draw a *mixed* plan, by swarm testing (Groce et al., ISSTA 2012): it turns each
//! family of faults on or off and draws its rates, because faults that are all on at once hide each
//! other. Beside these independent faults (`families`) there are schedules that chance rarely
//! produces (`templates`, `steer`, `sequences`). `steer`, `sequences`, `operators`, `upgrades` and
//! `backups` draw from generators of their own: the faults drawn before them do not depend on what
//! they draw.
//!
//! Every other seed draws a *focused* plan (`focus`): a small cluster, and one kind of trouble many
//! times over.

mod backups;
mod families;
mod focus;
mod operators;
mod options;
mod sequences;
mod steer;
mod templates;
mod upgrades;

use super::fault::{Fault, Member};
use super::plan::{Event, Options, Plan};
use std::collections::BTreeSet;
use world::rng::Rng;

/// A plan while it is drawn.
struct Drawing {
    draw: Rng,
    options: Options,
    events: Vec<Event>,
    /// Groups in which a disk is damaged already. Each group can stand one.
    spoiled: Vec<u64>,
}

/// The plan of a seed: always the same for the same seed.
pub fn plan(seed: u64) -> Plan {
    let mut drawing = Drawing {
        draw: Rng::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0x484f_4c44),
        options: Options::default(),
        events: Vec::new(),
        spoiled: Vec::new(),
    };
    match seed % 3 {
        1 => drawing.mixed(seed),
        rest => drawing.focused(seed / 3 * 2 + rest / 2),
    }
    let mut pipelines = Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5049_5045);
    drawing.options.long_pipelines = drawing.options.redis > 0 && pipelines.percent(30);
    drawing.draw = Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x4241_434b);
    drawing.backups();
    let mut store = Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5354_4f52);
    // Reads that wait for the disk take longer than such a plan promises.
    if drawing.options.answered_ms == 0 {
        drawing.options.cached_reads = store.pick(&[0, 0, 0, 64]);
    }
    drawing.options.no_filters = store.percent(15);
    drawing.options.no_quota = store.percent(40);
    // They need level 3 and room for their lists. A plan that promises times is sized without them.
    let options = &mut drawing.options;
    if !options.previous_release
        && options.disk_kib == 0
        && options.answered_ms == 0
        && !options.no_snapshots
    {
        options.transactions = store.pick(&[0, 0, 2, 4]);
        options.feeds = options.transactions > 0 && store.percent(75);
        // A group that joins while a member is away takes no collections before that is back.
        let may_stay_away = options.core_only
            || drawing
                .events
                .iter()
                .any(|event| event.fault.family() == "damage");
        options.collections = (options.joined == options.groups || !may_stay_away)
            && store.percent(if options.feeds { 15 } else { 50 });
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

    fn group(&mut self) -> u64 {
        self.draw.between(0, self.options.groups)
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
