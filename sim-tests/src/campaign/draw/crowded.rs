//! Crowded plans, and the crowd that any other plan may have too.

use super::themes::{THEMES, Theme};
use super::{CROWDED, Drawing};
use crate::campaign::crowd::{Crowd, Habit, Style};
use crate::campaign::fault::{Down, Fault, Member, Scope, Target};
use crate::campaign::plan::Options;
use crate::keyspace::Kind;
use kv_thresholds::Threshold;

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
    (Habit::Library, 35),
    (Habit::Messages, 50),
    (Habit::Watchers, 55),
    (Habit::Listing, 25),
    (Habit::Bursts, 35),
    (Habit::Databases, 30),
    (Habit::FlushDatabase, 40),
    (Habit::FlushAll, 20),
    (Habit::OneServer, 60),
    (Habit::ClusterPort, 50),
    (Habit::Native, 40),
    (Habit::HangUps, 25),
    (Habit::Users, 25),
    (Habit::Pipelines, 50),
    (Habit::Consumers, 40),
    (Habit::Listeners, 45),
    (Habit::Census, 40),
    (Habit::Trims, 50),
    (Habit::Caches, 40),
    (Habit::Fields, 40),
    (Habit::Evictions, 40),
    (Habit::Dialogues, 60),
    (Habit::Workers, 50),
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

/// What a crowd works in.
#[derive(Clone, Copy, PartialEq)]
enum Weather {
    /// Nothing that excuses a failed or a slow command, but perhaps a few moves.
    Calm,
    /// Barrages.
    Storm,
    /// Some replies take longer than the servers' short timeout.
    Fog,
    /// A group stays below the cluster's feature level, and shards move to it and back.
    LateGroup,
    /// Independent faults.
    Mixed,
}

const WEATHERS: &[Weather] = {
    use Weather::*;
    &[
        Calm, Calm, Calm, Fog, Fog, Storm, Storm, Storm, Storm, Storm, LateGroup, Mixed, Mixed,
    ]
};

/// How long a fault may outlast the crowd's work (ms). That is beyond the time in which a majority
/// must serve it.
pub(super) const LASTING_MS: u64 = 45_000;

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
        let weather = self.draw.pick(WEATHERS);
        let replicas = match weather {
            Weather::LateGroup => 3,
            _ => self.draw.pick(&[1, 1, 3, 3, 3]),
        };
        let mut families = self.some_of(FAMILIES);
        families.retain(|family| replicas > 1 || !["partition", "damage"].contains(family));
        families.retain(|_| {
            weather == Weather::Mixed || weather == Weather::Storm && self.draw.percent(25)
        });
        self.theme = self
            .draw
            .percent(45)
            .then(|| &THEMES[self.draw.index(THEMES.len())]);
        let flushes = |theme: &Theme| {
            [theme.favourites, theme.likely]
                .concat()
                .contains(&Habit::FlushAll)
        };
        let has_others = self.draw.percent(20) && !self.theme.is_some_and(flushes);
        self.options = Options {
            focus: CROWDED.to_owned(),
            groups,
            joined: groups,
            replicas,
            ctrlers: 1,
            shards: self.draw.pick(&[2, 3, 4, 6, 6]).max(groups as u32),
            small_limits: self.draw.percent(40),
            clients: u64::from(has_others),
            redis: u64::from(has_others && self.draw.percent(50)),
            keys: 2,
            load_ms: self.draw.pick(&[3000, 5000, 8000]),
            latency_ms: self.draw.pick(&[(1, 2), (1, 2), (1, 2), (1, 10)]),
            disk_us: self.draw.pick(&[(50, 500), (50, 500), (100, 4000)]),
            head_start_ms: self.draw.pick(&[0, 3000, 100_000, 100_000]),
            right_clocks: self.draw.percent(75),
            skew_ms: self.draw.pick(&[0, 0, 0, 0, 30, 300]),
            families: families.into_iter().map(str::to_owned).collect(),
            ..Options::default()
        };
        self.options.shrinks = self.options.small_limits && self.draw.percent(40);
        self.independent();
        if self
            .draw
            .percent(if weather == Weather::Mixed { 50 } else { 15 })
        {
            self.restless_shards();
        }
        match weather {
            Weather::Calm => {}
            Weather::Fog => self.options.timeout_ms = 600,
            Weather::Storm => self.storm(),
            Weather::LateGroup => self.late_group(),
            Weather::Mixed => self.troubles(),
        }
        if weather == Weather::Fog || self.draw.percent(60) {
            self.lag();
        }
        self.options.load_ms += LASTING_MS;
    }

    /// One or two barrages at once. A short timeout lets commands end in doubt sooner.
    fn storm(&mut self) {
        if self.draw.percent(20) {
            self.troubles();
        }
        self.options.timeout_ms = self.draw.pick(&[0, 0, 600, 1000]);
        self.barrages();
        if self.draw.percent(40) {
            let every_ms = self.draw.pick(&[50, 300, 1000]);
            self.add(0, self.options.load_ms, Fault::Wander { every_ms });
        }
    }

    fn lag(&mut self) {
        let (late_ppm, latest_ms) =
            self.draw
                .pick(&[(0, 0), (200_000, 15), (80_000, 50), (15_000, 150)]);
        let (late_ppm, latest_ms) = match self.options.timeout_ms {
            0 => (late_ppm, latest_ms),
            ms => (self.draw.pick(&[5000, 15_000]), 3 * ms),
        };
        let lag = Fault::Lag {
            late_ppm,
            latest_ms,
            lost_ppm: if self.options.timeout_ms > 0 {
                late_ppm / 3
            } else {
                0
            },
        };
        self.add(0, self.options.load_ms, lag);
    }

    /// Handovers, and perhaps one trouble that lasts.
    fn troubles(&mut self) {
        let replicas = self.options.replicas;
        if self.draw.percent(25) {
            for _ in 0..self.draw.between(1, 6) {
                let (at_ms, group) = (self.at(), self.kv_group());
                self.add(at_ms, 0, Fault::HandOver { group });
            }
        }
        match self.draw.between(0, 6) {
            0..=2 => self.upgrades(),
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
        (self.options.joined, self.options.load_ms) = (group - 1, 12_000);
        // With one member away, a wrong clock would leave no majority of right ones.
        self.options.right_clocks = true;
        let member = Member::Node(self.draw.between(1, self.options.replicas));
        let (who, how) = (Target { group, member }, Down::Process);
        self.add(
            0,
            self.options.load_ms + LASTING_MS,
            Fault::Down { who, how },
        );
        // Its leader forgets what it has heard of that member.
        self.add(10, 100, Fault::Rolling { group });
        let at_ms = self.draw.between(400, 1000);
        self.add(at_ms, 0, Fault::Join(vec![group]));
        self.add(0, self.options.load_ms, Fault::Wander { every_ms: 20 });
    }

    /// Draws the keys and habits of a crowd, or of some of its rounds.
    fn style(&mut self, theme: Option<&Theme>) -> Style {
        let (mut kinds, mut habits) = (self.some_of(KINDS), self.some_of(HABITS));
        let favourites = theme.map_or(Vec::new(), |theme| theme.favourites.to_vec());
        if let Some(theme) = theme {
            habits.retain(|habit| self.draw.percent(45) && !theme.never.contains(habit));
            habits.extend(theme.likely.iter().filter(|_| self.draw.percent(65)));
            habits.extend(&favourites);
            habits.sort_unstable();
            habits.dedup();
            if !theme.kinds.is_empty() {
                kinds = theme.kinds.to_vec();
            }
        }
        let options = &self.options;
        let has_all = options.joined == options.groups && options.focus == CROWDED;
        habits.retain(|habit| match habit {
            Habit::FlushAll => options.clients == 0,
            // Nothing excuses these, not even a group that lacks their commands.
            Habit::Consumers | Habit::Listeners | Habit::Census | Habit::Workers => has_all,
            Habit::Caches | Habit::Fields | Habit::Evictions | Habit::Dialogues => has_all,
            _ => true,
        });
        if habits.contains(&Habit::FlushAll) {
            habits.retain(|habit| {
                !matches!(habit, Habit::Consumers | Habit::Census | Habit::Workers)
            });
            habits.retain(|habit| {
                !matches!(habit, Habit::Fields | Habit::Evictions | Habit::Dialogues)
            });
        }
        if kinds.is_empty() {
            kinds = vec![Kind::String];
        }
        Style {
            kinds,
            habits,
            favourites,
        }
    }

    /// Adds the crowd. In a plan that is not crowded, it is small and slow.
    pub(super) fn crowd(&mut self) {
        let is_crowded = self.options.focus == CROWDED;
        let has_one = self.options.crowd.teams > 0;
        if has_one || !is_crowded && (self.is_exact() || !self.draw.percent(35)) {
            return;
        }
        let Style {
            kinds,
            habits,
            favourites,
        } = self.style(self.theme);
        let styles = match self.theme {
            None if is_crowded => THEMES
                .iter()
                .map(Some)
                .chain([None; 3])
                .map(|one| self.style(one))
                .collect(),
            _ => Vec::new(),
        };
        let mut crowd = Crowd {
            teams: 1,
            clients: self.draw.between(3, 5),
            soloists: 0,
            notifies: false,
            searches: false,
            flood: 0,
            keys: self.draw.between(2, 6),
            kinds,
            habits,
            favourites,
            styles,
            ops: 1500,
            width: self.draw.pick(&[8, 8, 40, 230]),
            pipeline: self.draw.pick(&[1, 3, 3, 6]),
            pause_ms: 1000,
            round_ops: self.draw.pick(&[30, 60, 120]),
            busy_ms: self.busy_ms(),
        };
        if is_crowded {
            // A few operations for each strike or move are enough.
            let is_endless =
                |fault: &Fault| matches!(fault, Fault::Barrage(_) | Fault::Wander { .. });
            let is_storm = self.events.iter().any(|event| is_endless(&event.fault));
            crowd.width = self.draw.pick(&[8, 8, 8, 40, 40, 230, 230, 230, 300, 6000]);
            // Slow links, slow disks and long values hold locks longer, so fewer clients fit.
            let options = &self.options;
            let is_slow = options.latency_ms.1 > 2 || options.disk_us.1 > 500 || crowd.width > 1000;
            (crowd.teams, crowd.ops) = match is_storm {
                true => (self.draw.pick(&[1, 1, 2]), 2000),
                false if is_slow => (self.draw.pick(&[1, 2, 3]), 2000),
                false => (self.draw.pick(&[2, 3, 4, 6]), 4000),
            };
            crowd.clients = self.draw.between(3, 8);
            let lasts = is_slow || self.options.joined < self.options.groups;
            crowd.pause_ms = match lasts {
                true => self.draw.pick(&[40, 40, 120]) * crowd.teams,
                false => self.draw.pick(&[5, 15, 40, 120]),
            };
            crowd.round_ops = self.draw.pick(&[16, 30, 60, 120]);
        }
        if self
            .theme
            .is_some_and(|theme| theme.thresholds.contains(&Threshold::HeadBytes))
        {
            crowd.width = crowd.width.max(230);
        }
        self.options.crowd = crowd;
    }
}
