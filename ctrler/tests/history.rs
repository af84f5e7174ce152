//! Every configuration can be read again, and ten thousand of them stay small.

use crate::common::{StateMachine, group, join};
use ctrler::history::MAX_RUN;
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::{Config, GroupId, next_of};
use std::collections::{BTreeMap, BTreeSet};

/// Draws random changes. The same seed draws the same ones, so a failure repeats.
struct Draw(u64);

impl Draw {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }

    /// A change of a few groups or one shard; rarely, all groups leave.
    fn change(&mut self, now: &BTreeSet<GroupId>, shards: u64, groups: u64) -> Change {
        let members: Vec<GroupId> = now.iter().copied().collect();
        let strangers: Vec<GroupId> = (1..=groups).filter(|g| !now.contains(g)).collect();
        let join = |some: &[GroupId]| {
            Change::Join(
                some.iter()
                    .map(|g| (*g, group(*g)))
                    .collect::<BTreeMap<_, _>>(),
            )
        };
        match self.below(100) {
            0 if !members.is_empty() => Change::Leave(members),
            1..30 if members.len() > 1 => {
                let some = self.some(&members, 3);
                Change::Leave(some)
            }
            30..60 if !members.is_empty() => {
                let group = members[self.below(members.len() as u64) as usize];
                Change::Move(self.below(shards) as u32, group)
            }
            _ if !strangers.is_empty() => join(&self.some(&strangers, 5)),
            _ => Change::Leave(self.some(&members, 20)),
        }
    }

    fn some(&mut self, from: &[GroupId], most: u64) -> Vec<GroupId> {
        let count = 1 + self.below(most) as usize;
        let start = self.below(from.len() as u64) as usize;
        from.iter()
            .cycle()
            .skip(start)
            .take(count.min(from.len()))
            .copied()
            .collect()
    }
}

#[test]
fn every_configuration_comes_back_as_it_was() {
    for seed in 0..6 {
        let mut draw = Draw(seed);
        let shards = [1, 7, 10, 100, 300, 1024][seed as usize];
        let mut state = StateMachine::new(shards as u32);
        let mut model = vec![state.config(None)];
        for num in 1..300 {
            let members = model[num - 1].groups.keys().copied().collect();
            // A move to where the shard is pinned already makes no configuration: draw another
            // change.
            while state.done(draw.change(&members, shards, 40)) < num as u64 {}
            assert_eq!(state.config(None).num, num as u64);
            model.push(state.config(None));
            if num % 50 == 0 {
                state.reload();
            }
        }
        for (num, config) in model.iter().enumerate() {
            assert_eq!(
                state.config(Some(num as u64)),
                *config,
                "seed {seed}, configuration {num}"
            );
            for (shard, owner) in config.shards.iter().enumerate() {
                let before = num.checked_sub(1).and_then(|n| model[n].holders[shard]);
                assert_eq!(config.holders[shard], owner.or(before));
            }
        }
    }
}

/// A group skips configurations that change nothing for it, and no others.
#[test]
fn a_group_goes_past_configurations_that_change_nothing_for_it() {
    for seed in 0..4 {
        let mut draw = Draw(100 + seed);
        let shards = [1, 4, 10, 50][seed as usize];
        let mut state = StateMachine::new(shards as u32);
        let mut members = BTreeSet::new();
        for _ in 0..150 {
            let change = draw.change(&members, shards, 12);
            state.done(change);
            members = state.config(None).groups.keys().copied().collect();
        }
        let latest = state.config(None).num;
        let all: Vec<Config> = (0..=latest).map(|num| state.config(Some(num))).collect();
        let mut longest = 0;
        for group in 1..=13 {
            for after in 0..latest {
                let next = state.read(&Request::Next { group, after });
                let expected = next_of(&all, after, group).cloned().map(Response::Config);
                assert_eq!(Some(next), expected, "seed {seed}, group {group}, {after}");
                let expected = next_of(&all, after, group).map_or(0, |config| config.num - after);
                longest = longest.max(expected);
            }
        }
        // Group 13 never joined, so it skips all.
        assert_eq!(longest, latest, "seed {seed}");
        let after = latest;
        let none = state.read(&Request::Next { group: 1, after });
        assert!(matches!(none, Response::Invalid(_)), "{none:?}");
    }
}

/// A group that no configuration concerns reaches the newest of ten thousand in ten steps.
#[test]
fn ten_thousand_configurations_are_ten_answers() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));
    while state.config(None).num < 10_000 {
        let pair = state.config(None).num;
        state.done(Change::Move(0, 1 + pair % 2));
    }
    let (mut after, mut answers) = (0, 0);
    while after < 10_000 {
        match state.read(&Request::Next { group: 3, after }) {
            Response::Config(config) => {
                assert!(config.num > after && config.num <= after + MAX_RUN);
                after = config.num;
            }
            other => panic!("{other:?}"),
        }
        answers += 1;
    }
    assert_eq!(answers, 10);

    // Each configuration gives shard 0 to group 2 or takes it away, so group 2 skips none.
    let next = state.read(&Request::Next { group: 2, after: 5 });
    assert!(
        matches!(&next, Response::Config(config) if config.num == 6),
        "{next:?}"
    );
}

/// The largest number of shards, and ten thousand changes among hundreds of groups: at most 64 MiB.
#[test]
fn ten_thousand_configurations_stay_small() {
    let mut draw = Draw(99);
    let mut state = StateMachine::new(16_384);
    let mut members = BTreeSet::new();
    for _ in 0..10_000 {
        let change = draw.change(&members, 16_384, 300);
        match &change {
            Change::Join(groups) => members.extend(groups.keys().copied()),
            Change::Leave(groups) => members.retain(|g| !groups.contains(g)),
            _ => {}
        }
        state.done(change);
    }
    assert!(state.config(None).groups.keys().eq(&members));
    let bytes = history_bytes(&state);
    assert!(bytes <= LIMIT, "{bytes} bytes");
    assert!(bytes > 1 << 20, "the changes were too small: {bytes} bytes");
}

/// The most expensive changes: owners are scattered, and half of the groups leave or join each
/// time.
#[test]
fn even_the_largest_changes_stay_small() {
    let mut draw = Draw(5);
    let mut state = StateMachine::new(16_384);
    let all: Vec<GroupId> = (1..=200).collect();
    state.done(Change::Join(all.iter().map(|g| (*g, group(*g))).collect()));
    let before = history_bytes(&state);
    const ROUNDS: usize = 100;
    for _ in 0..ROUNDS {
        let half: BTreeSet<GroupId> = all.iter().copied().filter(|_| draw.below(2) == 0).collect();
        state.done(Change::Leave(half.iter().copied().collect()));
        state.done(Change::Join(half.iter().map(|g| (*g, group(*g))).collect()));
    }
    let bytes = (history_bytes(&state) - before) / (2 * ROUNDS) * 10_000;
    println!("ten thousand like these: {bytes} bytes");
    assert!(bytes <= LIMIT, "{bytes} bytes");
}

const LIMIT: usize = 64 << 20;

/// Bytes of all stored configurations.
fn history_bytes(state: &StateMachine) -> usize {
    let bytes = |key: u8| -> usize {
        let rows = state
            .rows
            .range(&[key], &[key + 1], usize::MAX, usize::MAX)
            .unwrap();
        rows.iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    };
    bytes(b'c') + bytes(b'j')
}
