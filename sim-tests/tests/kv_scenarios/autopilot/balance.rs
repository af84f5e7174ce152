//! Spares form groups, and shards follow size and load.

use super::*;
use ctrler::autopilot::{Order, Tuning};
use sim_tests::sim::nodes::Launch;
use std::collections::BTreeMap;
use world::random::random_u64;

/// The number of shards of each group, the least first.
fn shares(survey: &Survey) -> Vec<usize> {
    let config = survey.config.as_ref().expect("a configuration");
    let of = |id: &u64| {
        config
            .shards
            .iter()
            .filter(|owner| **owner == Some(*id))
            .count()
    };
    let mut shares = Vec::from_iter(config.groups.keys().map(of));
    shares.sort();
    shares
}

#[simulated::test]
async fn spares_of_three_zones_form_a_group_which_gets_the_shards_without_a_pin() {
    let cluster = start(options(1), &["a", "a", "b", "c"], Mode::On, 600).await;
    let load = load(&cluster, 100);
    for shard in 0..4 {
        cluster.move_shard(shard, 1).await;
    }
    cluster.order(Order::AddGroups(1)).await;
    let is_even = |it: &Survey| matches!(shares(it)[..], [4..=5, _]) && it.moves.is_empty();
    let survey = until_whole(&cluster, 3 * STEADY, is_even).await;
    let sights = survey.groups[2].servers.iter().flat_map(|one| one.sight());
    let mut zones = Vec::from_iter(sights.map(|sight| &sight.server.zone));
    zones.sort();
    assert_eq!(zones, ZONES);
    assert_eq!(
        survey.config.expect("it was read").shards[..4],
        [Some(1); 4]
    );
    let steps = ["found", "add", "finish", "add", "finish", "join", "place"];
    assert_eq!(cluster.decisions().await[..7], steps);
    finish(cluster, load).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn one_group_grows_to_sixteen_by_spares_alone() {
    let options = KvOptions {
        shards: 256,
        ..options(1)
    };
    let cluster = start(options, &ZONES.repeat(15), Mode::On, 600).await;
    let load = load(&cluster, 1000);
    let tuning = Tuning {
        mode: Mode::On,
        keeps: Some(Some(0)),
        ..Tuning::default()
    };
    cluster.order(Order::Tune(tuning)).await;
    let is_even = |survey: &Survey| {
        let shares = shares(survey);
        shares.len() == 16 && shares[0] >= 12 && shares[15] <= 20 && survey.moves.is_empty()
    };
    until_whole(&cluster, 5000, is_even).await;
    finish(cluster, load).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn eight_groups_under_a_skewed_load_become_even_and_then_nothing_moves() {
    const SHARDS: u32 = 64;
    let options = KvOptions {
        shards: SHARDS,
        ..options(8)
    };
    let cluster = start(options, &[], Mode::On, 600).await;
    // Zipf's law, over keys of which the hottest are in the first groups.
    let keys = (0..640).map(|rank| (rank % SHARDS, f64::from(rank + 2).powf(-0.99)));
    let keys = Vec::from_iter(keys);
    let all: f64 = keys.iter().map(|(_, weight)| weight).sum();
    let mut lots = Vec::new();
    for (rank, (shard, weight)) in keys.iter().enumerate() {
        let key = cluster.key_of(*shard, rank / SHARDS as usize);
        lots.extend(std::iter::repeat_n(key, (20_000.0 * weight / all) as usize));
    }
    let (lots, readers) = (Arc::new(lots), cluster.nodes.client_node());
    for _ in 0..12 {
        let (cluster, lots) = (cluster.clone(), lots.clone());
        readers.launch(async move {
            let client = cluster.client();
            loop {
                let key = &lots[random_u64() as usize % lots.len()];
                client.get(key).await.expect("a read");
            }
        });
    }
    let score = async || {
        let (config, mut groups) = (cluster.config().await, BTreeMap::<_, f64>::new());
        for (shard, weight) in &keys {
            *groups.entry(config.shards[*shard as usize]).or_default() += 8.0 * weight / all;
        }
        (groups.into_values().fold(0.0, f64::max), config.num)
    };
    assert!(score().await.0 > 2.0);
    sleep(seconds(180)).await;
    let (reached, config) = score().await;
    assert!(
        reached <= 1.25,
        "{reached}: {:#?}",
        cluster.overview().await.log
    );
    sleep(seconds(400)).await;
    assert_eq!(
        score().await.1,
        config,
        "{:#?}",
        cluster.overview().await.log
    );
    madsim::runtime::Handle::current().kill(readers.id());
    cluster.nodes.finish().await;
}
