//! A move to a group that is down is cancelled, and later configurations go on without that group.

use ctrler::cancel::{self, Step};
use kv_client::api::ShardState;
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::{Event, Site};

const LONG: Duration = Duration::from_secs(60);
/// The time in which the controllers forget a move that is over.
const FORGOTTEN: Duration = Duration::from_secs(36);

/// Group 1 has all shards, pinned. Groups 2 and 3 have none.
async fn start() -> (KvCluster, Load) {
    let options = KvOptions {
        ctrlers: 1,
        groups: 3,
        shards: 2,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    for shard in 0..2 {
        cluster.move_shard(shard, 1).await;
    }
    cluster.join(&[2, 3]).await;
    cluster.settled().await;
    let mix = Mix {
        clients: 2,
        keys: 20,
        padding: 1500,
        ..Mix::default()
    };
    let load = Load::start(&cluster, mix);
    load.recorder().progress(100).await;
    (cluster, load)
}

async fn cancel(cluster: &KvCluster, num: u64) {
    let (at, shards) = (cluster.clone(), [0].into());
    let step = Step {
        num,
        keeper: 1,
        shards,
        is_kept: false,
    };
    let taken = async move { cancel::take(&at.controller(), step, LONG).await };
    cluster.nodes.at_desk(taken).await.expect("it is asked for");
}

/// The moves of a configuration that the controllers know as cancelled.
async fn remembered(cluster: &KvCluster, num: u64) -> usize {
    let at = cluster.clone();
    let read = async move { cancel::read(&at.controller(), num, LONG).await };
    let fates = cluster.nodes.at_desk(read).await;
    fates.expect("an answer").cancels.len()
}

/// Brings one controller and two groups of one to a level.
async fn upgrade(cluster: &KvCluster, level: u32) {
    for group in 0..=2 {
        cluster.install(group, 1, level);
        cluster.nodes.restart(cluster.key(group, 1));
    }
    sleep(Duration::from_secs(2)).await;
    let at = cluster.clone();
    let raise = async move {
        world::observe(Site { group: 0, node: 0 }, Event::Finish);
        at.controller().raise_level(level, LONG).await
    };
    cluster.nodes.at_desk(raise).await.expect("it is raised");
    sleep(Duration::from_secs(2)).await;
}

async fn until_served(cluster: &KvCluster, shard: u32, group: u64) {
    eventually("the shard is served", LONG, || async {
        let status = cluster.status(group, cluster.leader(group).await).await;
        let mut copies = status.into_iter().flat_map(|status| status.shards);
        copies.any(|copy| (copy.shard, copy.state) == (shard, ShardState::Serving))
    })
    .await;
}

async fn finish(cluster: KvCluster, load: Load) {
    cluster.start_group(2);
    cluster.settled().await;
    cluster.swept(&[1, 2, 3]).await;
    assert_eq!(load.finish().await.errors(), [""; 0]);
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_cancelled_move_lets_the_next_one_pass() {
    let (cluster, load) = start().await;
    cluster.kill_group(2);
    let stuck = cluster.move_shard(0, 2).await;
    cluster.move_shard(1, 3).await;
    sleep(Duration::from_secs(2)).await;
    for _ in 0..2 {
        cancel(&cluster, stuck).await;
    }
    until_served(&cluster, 1, 3).await;
    let config = cluster.config().await;
    assert_eq!(
        (config.num, config.shards),
        (stuck + 2, vec![Some(1), Some(3)])
    );
    assert_eq!(config.pins, [1].into());
    finish(cluster, load).await;
}

#[simulated::test]
async fn the_next_owner_fetches_a_shard_where_it_has_stayed() {
    let (cluster, load) = start().await;
    cluster.kill_group(2);
    let stuck = cluster.move_shard(0, 2).await;
    cluster.move_shard(0, 3).await;
    cancel(&cluster, stuck).await;
    until_served(&cluster, 0, 3).await;
    finish(cluster, load).await;
}

#[simulated::test]
async fn a_cancellation_races_with_the_copy() {
    let (cluster, load) = start().await;
    for _ in 0..6 {
        let num = cluster.move_shard(0, 2).await;
        sleep(between(0, 400)).await;
        cluster.kill_group(2);
        cancel(&cluster, num).await;
        sleep(between(0, 2000)).await;
        cluster.start_group(2);
        cluster.move_shard(0, 1).await;
        cluster.settled().await;
    }
    finish(cluster, load).await;
}

#[simulated::test]
async fn a_cancellation_after_the_move_changes_nothing() {
    let (cluster, load) = start().await;
    let num = cluster.move_shard(0, 2).await;
    cluster.settled().await;
    cancel(&cluster, num).await;
    assert_eq!(cluster.config().await.num, num);
    finish(cluster, load).await;
}

#[simulated::test]
async fn a_move_of_level_4_is_forgotten_once_its_groups_have_settled_past_it() {
    let options = KvOptions {
        ctrlers: 1,
        groups: 2,
        replicas: 1,
        shards: 1,
        adjust: std::sync::Arc::new(|replica| replica.level = 4),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.move_shard(0, 1).await;
    cluster.join(&[2]).await;
    cluster.settled().await;
    cluster.kill_group(2);
    let first = cluster.move_shard(0, 2).await;
    cancel(&cluster, first).await;
    sleep(Duration::from_secs(5)).await;
    cluster.start_group(2);
    cluster.settled().await;
    sleep(FORGOTTEN).await;
    assert_eq!(remembered(&cluster, first).await, 1, "below level 5");

    upgrade(&cluster, 5).await;
    sleep(FORGOTTEN).await;
    assert_eq!(remembered(&cluster, first).await, 0);

    cluster.kill_group(2);
    let second = cluster.move_shard(0, 2).await;
    cancel(&cluster, second).await;
    sleep(FORGOTTEN).await;
    assert_eq!(remembered(&cluster, second).await, 1, "group 2 is down");
    cluster.start_group(2);
    cluster.settled().await;
    sleep(FORGOTTEN).await;
    // Neither a late request nor a restart brings one back.
    cancel(&cluster, second).await;
    cluster.nodes.restart(cluster.key(0, 1));
    for num in [first, second] {
        assert_eq!(remembered(&cluster, num).await, 0);
    }
    assert_eq!(cluster.config().await.num, second + 1);
    cluster.nodes.finish().await;
}

/// The survivor has not heard of the cancellation, and the new owner has long settled.
#[simulated::test]
async fn a_recovered_group_keeps_what_its_lost_members_have_kept() {
    let (cluster, load) = start().await;
    load.finish().await;
    let (at, key) = (cluster.clone(), cluster.key_of(0, 0));
    let put = async move { at.client().put(&key, b"kept").await };
    cluster.nodes.run(put).await.expect("a write");
    cluster.kill_group(2);
    let stuck = cluster.move_shard(0, 2).await;
    sleep(Duration::from_secs(2)).await;
    cluster.nodes.kill(cluster.key(1, 1));
    cancel(&cluster, stuck).await;
    sleep(Duration::from_secs(5)).await;
    cluster.start_group(2);
    cluster.settled().await;
    sleep(FORGOTTEN).await;
    cluster.kill_group(1);
    cluster.recover(1, 1).await;
    // This member has gone back in the log, which no check can follow. All others stay checked.
    sim_tests::sim::trace::left_behind(1, 1);
    cluster.nodes.start(cluster.key(1, 1));
    let (at, key) = (cluster.clone(), cluster.key_of(0, 0));
    let found = cluster
        .nodes
        .run(async move { at.client().get(&key).await });
    assert_eq!(found.await.expect("a read").as_deref(), Some(&b"kept"[..]));
    cluster.nodes.finish().await;
}
