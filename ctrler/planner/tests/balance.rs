//! Shards move until the groups carry about the same, and then they stay.

use crate::model::{MINUTE, Model, QUOTA, ZONES};
use ctrler_planner::*;

const SHARDS: ShardId = 256;

/// Gives each of the first groups as many shards, which have these bytes.
fn fill(model: &mut Model, groups: u64, bytes: u64) {
    let shard = |id| {
        let owner = 1 + u64::from(id) * groups / u64::from(SHARDS);
        (
            id,
            Shard {
                owner,
                is_pinned: false,
                bytes,
                requests: 0,
            },
        )
    };
    model.cluster.shards = (0..SHARDS).map(shard).collect();
}

/// Adds the requests for 100 000 keys, by Zipf's law with the exponent 0.99.
fn skew(model: &mut Model, salt: u64) {
    for rank in 1..=100_000_u64 {
        let hash = (rank + salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let hash = (hash ^ hash >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let shard = model.cluster.shards.get_mut(&((hash >> 56) as ShardId));
        shard.expect("a shard").requests += (1e7 / (rank as f64).powf(0.99)) as u64;
    }
}

/// What each group has of something.
fn sums(model: &Model, of: fn(&Shard) -> u64) -> Vec<u64> {
    let owned = |id| {
        model
            .cluster
            .shards
            .values()
            .filter(move |shard| shard.owner == id)
    };
    (1..=model.record.last_group)
        .map(|id| owned(id).map(of).sum())
        .collect()
}

/// The highest of those over their mean.
fn score(model: &Model, of: fn(&Shard) -> u64) -> f64 {
    let all = sums(model, of);
    let most = all.iter().max().expect("a group") * all.len() as u64;
    most as f64 / all.iter().sum::<u64>() as f64
}

fn comes_to_rest(model: &mut Model) {
    model.run(3 * MINUTE);
    let decisions = model.log.len();
    for _ in 0..4 {
        model.skip_an_hour();
        model.run(50);
    }
    assert_eq!(model.log[decisions..], []);
}

#[test]
fn eight_groups_under_a_skewed_load_come_to_an_even_rest() {
    for salt in [0, 1 << 20, 2 << 20, 3 << 20] {
        let mut model = Model::new(8, &[], &[]);
        fill(&mut model, 8, 1 << 30);
        skew(&mut model, salt);
        assert!(score(&model, |shard| shard.requests) > 1.25);
        comes_to_rest(&mut model);
        let scores = [
            score(&model, |one| one.requests),
            score(&model, |one| one.bytes),
        ];
        assert!(scores[0] <= 1.25 && scores[1] <= 1.25, "{scores:?}");
    }
}

#[test]
fn an_empty_group_beside_eight_full_ones_gets_its_share() {
    let mut model = Model::new(9, &[], &[]);
    fill(&mut model, 8, 0);
    comes_to_rest(&mut model);
    assert!(sums(&model, |_| 1)[8] >= 25, "{:?}", sums(&model, |_| 1));
}

#[test]
fn an_idle_cluster_balances_by_count_and_keeps_neighbours_together() {
    let mut model = Model::new(2, &[], &[]);
    fill(&mut model, 1, 0);
    model.cluster.shards.get_mut(&0).expect("a shard").is_pinned = true;
    comes_to_rest(&mut model);
    let owners = Vec::from_iter(model.cluster.shards.values().map(|shard| shard.owner));
    let runs = Vec::from_iter(
        owners
            .chunk_by(|a, b| a == b)
            .map(|run| (run[0], run.len())),
    );
    assert_eq!(runs, [(1, 1), (2, 116), (1, 139)]);
}

#[test]
fn no_shard_goes_to_a_group_that_is_not_whole_or_settled_or_has_no_room() {
    let spoilers: [fn(&mut Model); 3] = [
        |model| model.kill(2, 0),
        |model| model.group(2).is_settled = false,
        |model| (1..=2).for_each(|id| model.group(id).quota = 5 << 28),
    ];
    for spoil in spoilers {
        let mut model = Model::new(2, &[], &[]);
        fill(&mut model, 1, 1 << 30);
        spoil(&mut model);
        model.run(MINUTE);
        assert_eq!(model.log, []);
    }
}

#[test]
fn a_load_that_shifts_moves_no_shard_twice_in_an_hour() {
    let mut model = Model::new(4, &[], &[]);
    fill(&mut model, 4, 0);
    for hot in (1..=4).cycle().take(12) {
        for shard in model.cluster.shards.values_mut() {
            shard.requests = if shard.owner == hot { 1 << 20 } else { 0 };
        }
        model.run(10);
    }
    let placed = |one: &Decision| match &one.action {
        Action::Place(shards) => shards.clone(),
        _ => Vec::new(),
    };
    let mut moved = Vec::from_iter(model.log.iter().flat_map(placed));
    moved.sort_unstable();
    assert!(moved.len() > 50 && moved.windows(2).all(|two| two[0] != two[1]));
}

#[test]
fn a_cluster_grows_from_one_group_to_sixteen_and_keeps_a_spare() {
    let mut model = Model::new(1, &ZONES.repeat(16), &[]);
    model.settings.grows = true;
    fill(&mut model, 1, 0);
    for tenths in 1..=120 {
        for shard in model.cluster.shards.values_mut() {
            shard.bytes = QUOTA / 10 * tenths / u64::from(SHARDS);
        }
        model.skip_an_hour();
        model.run(20);
        let used = sums(&model, |shard| shard.bytes);
        assert!(
            used.iter().all(|bytes| *bytes < QUOTA),
            "{tenths}: {used:?}"
        );
    }
    assert_eq!(
        (model.record.last_group, model.cluster.spares.len()),
        (16, 3)
    );
    assert_eq!(model.waits[&17], Wait::NoSpare);
}

#[test]
fn groups_that_are_formed_in_a_row_all_get_their_share_within_minutes() {
    let mut model = Model::new(1, &ZONES.repeat(15), &[]);
    model.settings.keeps = Some(0);
    fill(&mut model, 1, 0);
    model.run(300);
    let shares = sums(&model, |_| 1);
    assert_eq!(shares.len(), 16);
    let mean = u64::from(SHARDS) / 16;
    let is_even = |share: &u64| share.abs_diff(mean) <= mean / 4;
    assert!(shares.iter().all(is_even), "{shares:?}");
}

#[test]
fn a_shard_that_is_too_hot_for_any_group_stays() {
    let mut model = Model::new(4, &[], &[]);
    fill(&mut model, 4, 0);
    model.cluster.shards.get_mut(&0).expect("a shard").requests = 1 << 30;
    comes_to_rest(&mut model);
    assert_eq!(model.cluster.shards[&0].owner, 1);
}

/// Groups with equal runs of so many shards, each with its bytes and its requests.
fn cluster(groups: u64, shards: ShardId, load: impl Fn(ShardId) -> [u64; 2]) -> Model {
    let mut model = Model::new(groups, &[], &[]);
    let shard = |id| Shard {
        owner: 1 + u64::from(id) * groups / u64::from(shards),
        is_pinned: false,
        bytes: load(id)[0],
        requests: load(id)[1],
    };
    model.cluster.shards = (0..shards).map(|id| (id, shard(id))).collect();
    model
}

const MEASURES: [fn(&Shard) -> u64; 2] = [|one| one.bytes, |one| one.requests];

/// Shard 0 has so many percent of one measure. All else is even: 20 MB and 200 000 requests.
fn lopsided(groups: u64, shards: ShardId, measure: usize, percent: u64) -> Model {
    cluster(groups, shards, |id| {
        let mut load = [20_000_000, 200_000].map(|all| all / u64::from(shards));
        let first = u64::from(id == 0 && percent > 0) * u64::from(shards);
        load[measure] += load[measure] * first * percent / (100 - percent);
        load
    })
}

#[test]
fn nothing_moves_for_the_sake_of_one_hot_or_huge_shard() {
    for (groups, shards) in [(2, 10), (2, 64), (4, 64), (2, 256)] {
        for measure in 0..2 {
            let mut model = lopsided(groups, shards, measure, 95);
            comes_to_rest(&mut model);
            assert_eq!(model.log, [], "{groups} groups, {shards} shards, {measure}");
        }
    }
}

#[test]
fn relief_in_one_measure_leaves_the_other_within_its_bounds() {
    for (groups, shards) in [(2, 10), (2, 64), (4, 64)] {
        for (measure, percent) in [(0, 30), (0, 70), (1, 30), (1, 45), (1, 70)] {
            let mut model = lopsided(groups, shards, measure, percent);
            let before = score(&model, MEASURES[measure]);
            comes_to_rest(&mut model);
            let [own, other] = [measure, 1 - measure].map(|of| score(&model, MEASURES[of]));
            let case = format!("{groups} groups, {shards} shards, {percent} % of {measure}");
            assert!(own <= before && other <= 1.25, "{case}: {own}, {other}");
            let all = sums(&model, MEASURES[1 - measure]);
            assert!(
                4 * groups * all[0] >= 3 * all.iter().sum::<u64>(),
                "{case}: {all:?}"
            );
        }
    }
}

#[test]
fn two_hot_shards_part_and_nothing_else_moves() {
    let mut model = cluster(2, 64, |id| {
        [1 << 20, if id < 2 { 1 << 20 } else { 100 + u64::from(id) }]
    });
    comes_to_rest(&mut model);
    assert_eq!(sums(&model, |_| 1), [31, 33]);
    assert!(score(&model, MEASURES[1]) < 1.1);
}

#[test]
fn a_hot_shard_keeps_no_bytes_from_becoming_even() {
    for hot in [0, 63] {
        let mut model = cluster(2, 64, |id| {
            let bytes = if id < 32 { 9 << 20 } else { 1 << 20 };
            [bytes, if id == hot { 1 << 20 } else { 100 }]
        });
        comes_to_rest(&mut model);
        assert!(score(&model, MEASURES[0]) <= 1.1, "{hot}");
    }
}
