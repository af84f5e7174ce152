//! Crowded plans, and the crowd that any other plan may have too.

use super::{CROWDED, Drawing};
use crate::campaign::crowd::{Crowd, Habit};
use crate::campaign::fault::{Down, Fault, Member, Scope, Target};
use crate::campaign::plan::Options;
use crate::keyspace::Kind;

/// Each habit, and the percentage of the crowds that have it.
const HABITS: &[(Habit, u64)] = &[
    (Habit::Deletes, 70),
    (Habit::Lifetimes, 50),
    (Habit::Dates, 40),
    (Habit::Pops, 60),
    (Habit::Blocking, 60),
    (Habit::Renames, 40),
    (Habit::Transactions, 70),
    (Habit::Guards, 50),
    (Habit::Scripts, 65),
    (Habit::Library, 25),
    (Habit::Messages, 50),
    (Habit::Watchers, 55),
    (Habit::Listing, 25),
    (Habit::Bursts, 35),
    (Habit::Databases, 30),
    (Habit::FlushDatabase, 40),
    (Habit::FlushAll, 30),
    (Habit::OneServer, 60),
    (Habit::ClusterPort, 35),
    (Habit::Native, 40),
    (Habit::HangUps, 25),
    (Habit::Users, 25),
];

/// The habits that a crowd may have far more often than others.
const FAVOURITES: &[Habit] = &[
    Habit::Scripts,
    Habit::Scripts,
    Habit::Scripts,
    Habit::Transactions,
    Habit::Guards,
    Habit::Blocking,
    Habit::Blocking,
    Habit::Messages,
    Habit::Deletes,
    Habit::Lifetimes,
    Habit::Dates,
    Habit::FlushAll,
    Habit::ClusterPort,
    Habit::Native,
    Habit::HangUps,
];

/// Each kind, and the percentage of the crowds that have it.
const KINDS: &[(Kind, u64)] = &[
    (Kind::String, 70),
    (Kind::List, 60),
    (Kind::SortedSet, 30),
    (Kind::Stream, 25),
    (Kind::Hash, 20),
    (Kind::Set, 15),
];

/// The families of independent faults, and the percentage of the crowded plans that have each.
const FAMILIES: &[(&str, u64)] = &[
    ("partition", 15),
    ("messages", 25),
    ("process", 20),
    ("moment", 10),
    ("damage", 4),
    ("disk", 10),
    ("clock", 8),
    ("shards", 15),
];

/// How long a fault may outlast the crowd's work (ms). That is beyond the time in which a majority
/// must serve it.
const LASTING_MS: u64 = 45_000;

impl Drawing {
    /// The time in which clients work (ms).
    pub(super) fn busy_ms(&self) -> u64 {
        match self.options.focus == CROWDED {
            true => self.options.load_ms - LASTING_MS,
            false => self.options.load_ms,
        }
    }

    fn some_of<T: Copy>(&mut self, shares: &[(T, u64)]) -> Vec<T> {
        let drawn = shares.iter().filter(|(_, share)| self.draw.percent(*share));
        drawn.map(|(one, _)| *one).collect()
    }

    /// Draws the cluster of a crowded plan, and its faults.
    pub(super) fn crowded(&mut self) {
        let groups = self.draw.pick(&[2, 2, 2, 3]);
        // Groups of one cost a third, and races between clients need no more.
        let replicas = self.draw.pick(&[1, 3, 3]);
        let mut families = self.some_of(FAMILIES);
        families.retain(|family| replicas > 1 || !["partition", "damage"].contains(family));
        let has_others = self.draw.percent(40);
        self.options = Options {
            focus: CROWDED.to_owned(),
            groups,
            joined: groups,
            replicas,
            ctrlers: 1,
            shards: self.draw.pick(&[2, 3, 4, 6]).max(groups as u32),
            small_limits: self.draw.percent(40),
            clients: u64::from(has_others),
            redis: u64::from(has_others && self.draw.percent(50)),
            keys: 2,
            load_ms: self.draw.pick(&[3000, 5000, 8000]),
            latency_ms: self.draw.pick(&[(1, 2), (1, 2), (1, 10)]),
            disk_us: self.draw.pick(&[(50, 500), (100, 4000)]),
            right_clocks: self.draw.percent(75),
            skew_ms: self.draw.pick(&[0, 0, 0, 30, 300]),
            families: families.into_iter().map(str::to_owned).collect(),
            ..Options::default()
        };
        self.options.shrinks = self.options.small_limits && self.draw.percent(40);
        self.independent();
        if self.draw.percent(50) {
            self.restless_shards();
        }
        if self.draw.percent(25) {
            for _ in 0..self.draw.between(1, 6) {
                let (at_ms, group) = (self.at(), self.kv_group());
                self.add(at_ms, 0, Fault::HandOver { group });
            }
        }
        match self.draw.between(0, 9) {
            0 | 1 => self.upgrades(),
            2 if replicas > 1 => self.late_group(),
            3 if replicas > 1 => self.lasting_absence(),
            // A member that stays away would keep the quota low.
            4 if !self.options.families.iter().any(|f| f == "damage") => {
                let (group, kib) = (self.kv_group(), self.draw.pick(&[1, 16, 64]));
                let at_ms = self.at() / 2;
                self.add(at_ms, 3000, Fault::Quota { group, kib });
            }
            _ => {}
        }
        if self.draw.percent(20) {
            self.jitter();
        }
        if self.draw.percent(55) {
            self.barrage();
        }
        self.options.load_ms += LASTING_MS;
    }

    /// Some frames are a little late, or come twice, all the time.
    fn jitter(&mut self) {
        let late = Fault::Messages {
            scope: Scope::All,
            drop_ppm: 0,
            duplicate_ppm: 20_000,
            delay_ppm: self.draw.pick(&[20_000, 100_000]),
            latest_ms: self.draw.pick(&[20, 60, 200]),
            reset_ppm: 0,
            flip_ppm: 0,
        };
        self.add(0, self.options.load_ms, late);
    }

    fn restless_shards(&mut self) {
        for _ in 0..self.draw.pick(&[2, 5, 12]) {
            let (at_ms, shard, group) = (self.at(), self.shard(), self.kv_group());
            self.add(at_ms, 0, Fault::Move { shard, group });
        }
    }

    /// A member of each group is away for as long as the crowd needs.
    fn lasting_absence(&mut self) {
        for group in 1..=self.options.groups {
            let member = self.draw.pick(&[Member::Leader, Member::Node(1)]);
            let (who, how) = (Target { group, member }, self.down());
            let fault = match self.draw.between(0, 3) {
                0 => Fault::Isolate(who),
                1 => Fault::Pause(who),
                _ => Fault::Down { who, how },
            };
            let at_ms = self.at();
            self.add(at_ms, self.options.load_ms + LASTING_MS, fault);
        }
    }

    /// The last group joins while a member is away, and so stays at a lower feature level.
    fn late_group(&mut self) {
        let group = self.options.groups;
        self.options.joined = group - 1;
        let member = Member::Node(self.draw.between(1, self.options.replicas));
        let (who, how) = (Target { group, member }, Down::Process);
        self.add(
            0,
            self.options.load_ms + LASTING_MS,
            Fault::Down { who, how },
        );
        // Its leader forgets what it has heard of that member.
        self.add(10, 100, Fault::Rolling { group });
        let at_ms = self.at();
        self.add(at_ms, 0, Fault::Join(vec![group]));
        self.restless_shards();
    }

    /// Adds the crowd. In a plan that is not crowded, it is small and slow.
    pub(super) fn crowd(&mut self) {
        let is_crowded = self.options.focus == CROWDED;
        if !is_crowded && (self.is_exact() || !self.draw.percent(35)) {
            return;
        }
        let mut crowd = Crowd {
            teams: 1,
            clients: self.draw.between(3, 5),
            keys: self.draw.between(2, 6),
            kinds: self.some_of(KINDS),
            habits: self.some_of(HABITS),
            favourites: Vec::new(),
            ops: 1500,
            width: self.draw.pick(&[8, 8, 40, 230]),
            pipeline: self.draw.pick(&[1, 3, 3, 6]),
            pause_ms: 1000,
            round_ops: self.draw.pick(&[30, 60, 120]),
            busy_ms: self.busy_ms(),
        };
        if is_crowded {
            crowd.teams = self.draw.pick(&[1, 2, 2, 3]);
            crowd.clients = self.draw.between(3, 8);
            crowd.pause_ms = self.draw.pick(&[10, 40, 40, 120]) * crowd.teams;
            crowd.width = self.draw.pick(&[8, 8, 40, 230, 230, 230, 300, 6000]);
        }
        for _ in 0..self.draw.between(0, 3) {
            let favourite = self.draw.pick(FAVOURITES);
            crowd
                .habits
                .extend((!crowd.has(favourite)).then_some(favourite));
            crowd.favourites.push(favourite);
        }
        let options = &self.options;
        let is_alone = options.clients == 0;
        let (is_new, has_collections) = (!options.previous_release, self.takes_collections());
        crowd.habits.retain(|habit| match habit {
            Habit::FlushAll => is_alone,
            // An operator adds users to a cluster whose servers all know them.
            Habit::Users => is_new,
            Habit::Scripts | Habit::Library | Habit::Databases => has_collections,
            _ => true,
        });
        if crowd.kinds.is_empty() || !has_collections {
            crowd.kinds = vec![Kind::String];
        }
        self.options.crowd = crowd;
    }
}
