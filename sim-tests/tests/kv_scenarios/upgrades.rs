//! Upgrades from the previous release: forward, back, and forward for good.

use kv_admin::upgrade::{Finished, UpgradeError};
use kv_redis::level::NEWEST;
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{Call, Claim, Notice};
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::upgrades::PREVIOUS;
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const LONG: Duration = Duration::from_secs(30);

/// Four groups of the previous release, of which two have joined.
async fn cluster() -> KvCluster {
    let options = KvOptions {
        groups: 4,
        previous_release: true,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster
}

async fn restart(cluster: &KvCluster, group: u64, node: u64, reads: u32) {
    let key = cluster.key(group, node);
    cluster.nodes.stop(key).await;
    cluster.install(group, node, reads);
    cluster.nodes.start(key);
    sleep(between(100, 600)).await;
}

async fn roll(cluster: &KvCluster, groups: &[u64], reads: u32) {
    for group in groups {
        for node in 1..=3 {
            restart(cluster, *group, node, reads).await;
        }
    }
}

async fn finish(cluster: &KvCluster) -> Result<Finished, UpgradeError> {
    for group in 0..=2 {
        cluster.leader(group).await;
    }
    let at = cluster.clone();
    cluster
        .nodes
        .run(async move { at.finish_upgrade().await })
        .await
}

async fn are_at(cluster: &KvCluster, groups: &[u64], level: u32) {
    for (group, node) in groups.iter().flat_map(|g| [(*g, 1), (*g, 2), (*g, 3)]) {
        let is_there = || async { cluster.level(group, node).await == Some(level) };
        eventually(&format!("{group}/{node} at level {level}"), LONG, is_there).await;
    }
}

#[simulated::test]
async fn every_server_can_go_back_until_the_upgrade_is_finished() {
    back_and_forth(cluster().await, PREVIOUS).await;
}

/// Its servers run the previous release, but nobody has finished that upgrade.
#[simulated::test]
async fn a_cluster_of_level_4_can_go_back_until_the_upgrade_is_finished() {
    let cluster = cluster_of_level(4).await;
    roll(&cluster, &[0, 1, 2], PREVIOUS).await;
    back_and_forth(cluster, 4).await;
}

/// The others go on without the new server, and it joins them once they are upgraded too.
#[simulated::test]
async fn a_member_takes_nothing_from_peers_that_are_older_than_the_previous_release() {
    let cluster = cluster_of_level(4).await;
    restart(&cluster, 1, 1, NEWEST).await;
    let load = Load::start(&cluster, Mix::default());
    load.recorder().progress(50).await;
    sleep(Duration::from_secs(3)).await;
    let leader = async || cluster.status(1, 1).await.and_then(|it| it.replica.leader);
    assert_eq!(leader().await, None);
    for node in [2, 3] {
        restart(&cluster, 1, node, NEWEST).await;
    }
    eventually("it has a leader", LONG, || async {
        leader().await.is_some()
    })
    .await;
    load.finish().await;
    cluster.nodes.finish().await;
}

async fn cluster_of_level(level: u32) -> KvCluster {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(move |replica| {
            small(replica);
            replica.level = level;
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster
}

/// Upgrades a cluster of the level `from` under load, with one way back in between.
async fn back_and_forth(cluster: KvCluster, from: u32) {
    let load = Load::start(&cluster, Mix::default());
    for (shard, reads) in [(0, NEWEST), (9, PREVIOUS), (1, NEWEST)] {
        roll(&cluster, &[0, 1], reads).await;
        // Between groups of different builds.
        cluster.move_shard(shard, 2 - u64::from(shard) / 5).await;
        cluster.settled().await;
        roll(&cluster, &[2], reads).await;
        sleep(Duration::from_secs(3)).await;
        are_at(&cluster, &[0, 1, 2], from).await;
    }
    let finished = finish(&cluster).await.expect("all servers are new");
    assert_eq!((finished.from, finished.to), (from, NEWEST));
    are_at(&cluster, &[0, 1, 2], NEWEST).await;
    load.recorder().progress(50).await;
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn one_old_or_silent_server_keeps_the_level_and_is_named() {
    let cluster = cluster().await;
    roll(&cluster, &[0, 1, 2], NEWEST).await;
    for (group, node, name) in [(2, 3, "node 3 of group 2"), (0, 2, "controller 2")] {
        restart(&cluster, group, node, PREVIOUS).await;
        for is_silent in [false, true] {
            if is_silent {
                cluster.nodes.kill(cluster.key(group, node));
                sleep(Duration::from_secs(3)).await;
            }
            match finish(&cluster).await {
                Err(UpgradeError::Refused { obstacles, .. }) => {
                    assert!(
                        obstacles.iter().any(|o| o.starts_with(name)),
                        "{obstacles:?}"
                    );
                }
                other => panic!("{name}: {other:?}"),
            }
        }
        restart(&cluster, group, node, NEWEST).await;
    }
    are_at(&cluster, &[0, 1, 2], PREVIOUS).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_group_that_joins_takes_the_level_of_the_cluster_as_far_as_its_members_read_it() {
    let cluster = cluster().await;
    roll(&cluster, &[0, 1, 2, 3], NEWEST).await;
    cluster.join(&[3]).await;
    cluster.settled().await;
    are_at(&cluster, &[3], PREVIOUS).await;
    finish(&cluster).await.expect("group 4 has not joined");
    are_at(&cluster, &[3], NEWEST).await;

    // Its leader is new, and has not met the member that is old.
    cluster.nodes.kill(cluster.key(4, 3));
    restart(&cluster, 4, 1, NEWEST).await;
    restart(&cluster, 4, 2, NEWEST).await;
    cluster.join(&[4]).await;
    cluster.settled().await;
    sleep(Duration::from_secs(3)).await;
    cluster.nodes.start(cluster.key(4, 3));
    sleep(Duration::from_secs(3)).await;
    are_at(&cluster, &[4], PREVIOUS).await;
    restart(&cluster, 4, 3, NEWEST).await;
    are_at(&cluster, &[4], NEWEST).await;
    cluster.nodes.finish().await;
}

/// Group 3 joins while it has never heard of one member, so it stays at the level of the previous
/// release. Transactions lock keys of all shards meanwhile,
/// also between the check of a shard and its freeze.
#[simulated::test]
async fn no_shard_stays_frozen_for_a_group_that_stays_behind() {
    let options = KvOptions {
        groups: 3,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster.leader(3).await;
    cluster.kill_group(3);
    [1, 2]
        .into_iter()
        .for_each(|node| cluster.nodes.start(cluster.key(3, node)));
    let shards = cluster.config().await.shards.len() as u32;
    let writers = (0..shards).map(|shard| {
        let at = cluster.clone();
        cluster.nodes.client_node().launch(async move {
            let (client, key) = (
                at.client_within(Duration::from_secs(1)),
                at.key_of(shard, 0),
            );
            let claim = Claim {
                keys: [(key.into(), true)].into(),
                ..Claim::default()
            };
            loop {
                if let Ok(StepReply::Granted(id, _)) = client
                    .cluster()
                    .step(shard, Step::Begin(1, claim.clone()).into())
                    .await
                {
                    let _ = client
                        .cluster()
                        .call(shard, Call::Tell(id, Notice::Abort))
                        .await;
                }
                sleep(between(1, 30)).await;
            }
        })
    });
    let writers: Vec<_> = writers.collect();
    cluster.join(&[3]).await;
    sleep(Duration::from_secs(10)).await;
    writers.iter().for_each(|writer| writer.abort());
    cluster.settled().await;
    assert_eq!(cluster.level(3, 1).await, Some(PREVIOUS));
    cluster.nodes.finish().await;
}

/// Every shard remembers a pop, so none can move to a group of the previous level.
#[simulated::test]
async fn a_group_that_joins_without_a_member_takes_the_level_of_the_cluster_in_the_end() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    for shard in 0..cluster.config().await.shards.len() as u32 {
        let key = String::from_utf8(cluster.key_of(shard, 0)).expect("text");
        for line in [format!("rpush {key} job"), format!("lpop {key}")] {
            crate::redis::say(&cluster, sim_tests::sim::RedisPort::Proxy, &line).await;
        }
    }
    cluster.leader(2).await;
    cluster.kill_group(2);
    for node in [1, 2] {
        cluster.nodes.start(cluster.key(2, node));
    }
    cluster.join(&[2]).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.level(2, 1).await, Some(PREVIOUS));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.level(2, 1).await, Some(NEWEST));
    cluster.settled().await;
    cluster.nodes.finish().await;
}
