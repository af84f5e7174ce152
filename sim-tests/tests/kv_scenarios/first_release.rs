//! Groups of the first release, whose rows are converted when this build starts.

use ctrler_client::level::LOWEST_SERVED;
use kv_redis::level::{BASELINE, NEWEST};
use raft::replica::Options;
use sim_tests::sim::first_release::Keys;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions};
use std::sync::Arc;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

async fn old_cluster(adjust: fn(&mut Options)) -> (KvCluster, Keys) {
    let cluster = KvCluster::new(KvOptions {
        groups: 2,
        shards: 4,
        adjust: Arc::new(adjust),
        ..KvOptions::default()
    });
    let lengths = [100, 16_384, 70_000, 0].repeat(4);
    let keys = cluster.begin_at_level_1(&lengths).await;
    (cluster, keys)
}

/// Members of equal logs have equal rows all the way (I4).
#[simulated::test]
async fn a_group_is_converted_through_power_failures() {
    let (cluster, mut keys) = old_cluster(small).await;
    cluster.start_group(1);
    // A client that asks meanwhile waits, and so does a group that wants shards.
    cluster.join(&[2]).await;
    let (failures, ()) = tokio::join!(cluster.interrupt_conversion(), cluster.are_whole(&mut keys));
    assert!(failures > 0, "no power failure met the conversion");
    cluster.settled().await;
    cluster.are_whole(&mut keys).await;
    cluster.agreed(1).await;
    let follows = || async { cluster.level(1, 1).await == Some(NEWEST) };
    eventually("the level of the cluster", LONG, follows).await;
    cluster.nodes.finish().await;
}

/// The leader raises the level without the dead member, whatever a power failure interrupts. That
/// member's state is at level 1 when it comes back, and it takes the leader that it needs.
#[simulated::test]
async fn a_group_rises_through_power_failures_while_a_member_is_dead() {
    let (cluster, mut keys) = old_cluster(small).await;
    let start_two = || (1..=2).for_each(|node| cluster.nodes.start(cluster.key(1, node)));
    start_two();
    // The first step leads to level 2, and the second to the lowest one that is served.
    for level in [BASELINE, LOWEST_SERVED] {
        let began = world::clock::now();
        while cluster.level(1, 1).await.max(cluster.level(1, 2).await) < Some(level) {
            assert!(
                began.elapsed() < LONG,
                "the group stays below level {level}"
            );
        }
        cluster.kill_group(1);
        start_two();
    }
    cluster.are_whole(&mut keys).await;
    cluster.nodes.start(cluster.key(1, 3));
    cluster.agreed(1).await;
    let follows = || async { cluster.level(1, 3).await == Some(NEWEST) };
    eventually("the level of the cluster", LONG, follows).await;
    cluster.are_whole(&mut keys).await;
    cluster.nodes.finish().await;
}

/// The log is short, so the member is sent all of it and no snapshot.
#[simulated::test]
async fn a_new_member_applies_the_log_of_the_first_release() {
    let (cluster, mut keys) = old_cluster(|_| {}).await;
    cluster.start_group(1);
    cluster.are_whole(&mut keys).await;
    cluster.nodes.kill(cluster.key(1, 3));
    cluster.start_empty(1, 3);
    cluster.replace(1, 3, 3).await;
    cluster.agreed(1).await;
    let status = cluster.status(1, 3).await.expect("it answers");
    assert_eq!(status.replica.base, 0, "it was sent a snapshot");
    cluster.are_whole(&mut keys).await;
    cluster.nodes.finish().await;
}
