//! Reads a scenario's history of configurations: a word for each configuration, a letter for each
//! shard.

use ctrler_client::config::{Config, ConfigNum, Group, GroupId, share};
use kv_machine::command::Skip;
use std::collections::BTreeMap;

/// Number of groups: A, B and C.
pub const GROUPS: usize = 3;

/// One scenario to explore.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The owners in configuration 1, 2, …: "AB BA C." gives shard 0 to A, B, C and shard 1 to B,
    /// A, nobody. Every group in the history joins in configuration 1, and leaves in the first
    /// configuration after the last one in which it owns a shard. If a configuration has no owners,
    /// all groups have left.
    pub history: String,
    /// Number of writes of each shard's session.
    pub writes: Vec<u8>,
    /// Reports to the controllers may be late and repeated; otherwise they arrive at once.
    pub late_reports: bool,
    /// Configurations are created one by one, during everything else, and a group that was shut
    /// down restarts when it joins again. Otherwise all configurations exist from the start. Groups
    /// read them one by one in both cases; only the controllers' records differ.
    pub one_by_one: bool,
    /// Shard 0 does not fit into one chunk.
    pub two_chunks: bool,
    /// The groups are at level 3, and shards move in copy passes of a few rows at a time.
    pub rounds: bool,
    /// An operator asks at any time to cancel the moves of shard 0 in these configurations, which
    /// are below 8 and not the last. The groups are at level 4.
    pub cancels: Vec<ConfigNum>,
}

impl Scenario {
    /// A scenario whose configurations exist from the start, with immediate reports and short
    /// values.
    pub fn new(history: &str, writes: &[u8]) -> Scenario {
        Scenario {
            history: history.to_owned(),
            writes: writes.to_vec(),
            late_reports: false,
            one_by_one: false,
            two_chunks: false,
            rounds: false,
            cancels: Vec::new(),
        }
    }

    /// The same scenario with late reports and configurations that are created one by one.
    pub fn controllers_too(mut self) -> Scenario {
        self.late_reports = true;
        self.one_by_one = true;
        self
    }

    /// The same scenario with a shard 0 that needs two chunks.
    pub fn large(mut self) -> Scenario {
        self.two_chunks = true;
        self
    }

    /// The same scenario with moves in copy passes.
    pub fn in_rounds(mut self) -> Scenario {
        self.rounds = true;
        self
    }

    /// The same scenario with moves in copy passes, of which these may be cancelled.
    pub fn cancelling(mut self, configs: &[ConfigNum]) -> Scenario {
        self.cancels = configs.to_vec();
        self.in_rounds()
    }

    /// Its name in reports.
    pub fn name(&self) -> String {
        let mut name = format!("{} · writes {:?}", self.history, self.writes);
        for (set, request) in [
            (self.late_reports, "reports late"),
            (self.one_by_one, "configurations one by one"),
            (self.two_chunks, "two chunks"),
            (self.rounds, "in rounds"),
            (
                !self.cancels.is_empty(),
                &format!("cancels in {:?}", self.cancels),
            ),
        ] {
            if set {
                name = format!("{name} · {request}");
            }
        }
        name
    }
}

/// The configurations of a scenario.
pub struct Script {
    /// All configurations; the first has number 0.
    pub configs: Vec<Config>,
    /// By newest configuration and group: the configuration in which the group left, if it is not a
    /// member.
    pub left: Vec<[Option<ConfigNum>; GROUPS]>,
}

/// The places of all groups.
pub fn all() -> std::ops::Range<usize> {
    0..GROUPS
}

/// The letter of a group: "A" for group 1, and so on.
pub fn letter(group: usize) -> char {
    char::from(b'A' + group as u8)
}

/// The id of the group at a place.
pub fn id(group: usize) -> GroupId {
    group as GroupId + 1
}

/// The place of the group with an id.
pub fn place(group: GroupId) -> usize {
    group as usize - 1
}

/// The controllers' description of a group.
pub fn info(group: usize) -> Group {
    Group {
        servers: vec![format!("group-{}:1", id(group))],
        uid: u128::from(id(group)) << 64,
    }
}

impl Script {
    /// Reads a history.
    ///
    /// # Errors
    /// A letter that is not a group; words of different lengths; a shard without an owner
    /// beside one that has an owner, which the controllers never create; fewer than two
    /// configurations.
    pub fn read(scenario: &Scenario) -> Result<Script, String> {
        let owners = owners(scenario)?;
        let possible = 2..(owners.len() as ConfigNum - 1).min(8);
        if let Some(num) = scenario.cancels.iter().find(|num| !possible.contains(num)) {
            return Err(format!(
                "a cancel in {num}: expected a configuration in {possible:?}"
            ));
        }
        let mut script = Script {
            configs: vec![Config {
                shards: owners[0].clone(),
                holders: owners[0].clone(),
                ..Config::default()
            }],
            left: vec![[None; GROUPS]],
        };
        for num in 1..owners.len() {
            script.append(num, &owners);
        }
        Ok(script)
    }

    /// Appends configuration `num`. Its members are the groups that own a shard in it or later.
    fn append(&mut self, num: usize, owners: &[Owners]) {
        let member = |group: &GroupId| {
            owners[num][0].is_some() && owners[num..].iter().any(|o| o.contains(&Some(*group)))
        };
        let members = all().map(id).filter(member);
        let groups: BTreeMap<GroupId, Group> = members.map(|id| (id, info(place(id)))).collect();
        let last = &self.configs[num - 1];
        let holders = owners[num].iter().zip(&last.holders);
        let holders = holders.map(|(owner, before)| owner.or(*before)).collect();
        let mut left = self.left[num - 1];
        for (group, left) in left.iter_mut().enumerate() {
            let before = last.groups.contains_key(&id(group));
            match groups.contains_key(&id(group)) {
                true => *left = None,
                false if before => *left = Some(num as ConfigNum),
                false => {}
            }
        }
        self.left.push(left);
        self.configs.push(Config {
            num: num as ConfigNum,
            shards: owners[num].clone(),
            holders,
            groups,
            ..Config::default()
        });
    }

    /// Number of the last configuration.
    pub fn last(&self) -> u8 {
        (self.configs.len() - 1) as u8
    }

    /// Every skip that a group may make: to a configuration at least two after the one that it is
    /// in, if nothing changes for the group in between.
    pub fn skips(&self, group: usize) -> Vec<Skip> {
        let share = |c: &Config| share(&c.shards, &c.holders, id(group)).collect::<Vec<_>>();
        let mut skips = Vec::new();
        for (from, config) in self.configs.iter().enumerate().skip(1) {
            let behind = self.configs[from + 1..].iter();
            let same = behind.take_while(|next| share(next) == share(config));
            skips.extend(same.skip(1).map(|to| Skip::new(from as ConfigNum, to)));
        }
        skips
    }

    /// Whether the controllers know a group. Every participating group joins in configuration 1.
    pub fn takes_part(&self, group: usize) -> bool {
        self.configs[1].groups.contains_key(&id(group))
    }
}

/// The owner of each shard in one configuration.
type Owners = Vec<Option<GroupId>>;

/// The owners in each configuration of a history. Configuration 0 has none. Errors: see
/// [`Script::read`].
fn owners(scenario: &Scenario) -> Result<Vec<Owners>, String> {
    let words: Vec<&str> = scenario.history.split_whitespace().collect();
    let shards = words.first().map_or(0, |word| word.len());
    if words.len() < 2 || shards == 0 || shards != scenario.writes.len() {
        return Err(format!(
            "{:?}, writes {:?}: expected two words or more, and writes for each letter of one",
            scenario.history, scenario.writes
        ));
    }
    let owner = |letter: u8| match letter {
        b'.' => Some(None),
        b'A'..=b'C' => Some(Some(id(usize::from(letter - b'A')))),
        _ => None,
    };
    let whole = |owners: &Owners| {
        owners.len() == shards && owners.iter().all(|o| o.is_some() == owners[0].is_some())
    };
    let mut all: Vec<Owners> = vec![vec![None; shards]];
    for word in words {
        let owners: Option<Owners> = word.bytes().map(owner).collect();
        let error = || format!("{word:?}: expected {shards} of A, B, C; or only dots");
        all.push(owners.filter(whole).ok_or_else(error)?);
    }
    if all[1][0].is_none() {
        return Err("the first configuration needs owners".to_owned());
    }
    Ok(all)
}

/// Every history with this number of shards and configurations in which each configuration changes
/// something. Of the histories that differ only in the groups' names, only the one that names them
/// in order is included.
pub fn histories(shards: usize, configs: usize) -> Vec<String> {
    let mut words = vec![String::new()];
    for _ in 0..shards {
        let longer = words.iter().flat_map(|word| {
            let letters = all().map(letter);
            letters.map(move |letter| format!("{word}{letter}"))
        });
        words = longer.collect();
    }
    words.push(".".repeat(shards));
    let mut all: Vec<Vec<&str>> = vec![Vec::new()];
    for _ in 0..configs {
        let longer = all.iter().flat_map(|history| {
            let next = words
                .iter()
                .filter(|word| history.last() != Some(&&word[..]));
            next.map(|word| [&history[..], &[word]].concat())
        });
        all = longer.collect();
    }
    let all = all.into_iter().map(|history| history.join(" "));
    all.filter(|history| !history.starts_with('.') && in_order(history))
        .collect()
}

/// Whether the groups appear in alphabetical order.
fn in_order(history: &str) -> bool {
    let first = |group: usize| history.find(letter(group)).unwrap_or(usize::MAX);
    (1..GROUPS).all(|group| first(group - 1) <= first(group))
}
