//! One member of three whose disk is full, hangs or is slow, with the autopilot off.

use super::disks::{LONG, delete_all, put_all, read_all, small_disks};
use kv_client::WriteError;
use sim_tests::campaign::fault::Sickness;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions};
use std::time::Duration;
use tokio::time::sleep;
use world::disk::SimDiskOptions;

const HANG: Duration = Duration::from_secs(25);

/// Small limits keep less free than one flush takes. These options keep as much as real servers.
pub(super) fn with_reserves(mut options: KvOptions) -> KvOptions {
    let adjust = options.adjust;
    options.adjust = std::sync::Arc::new(move |own| {
        adjust(own);
        (own.log.reserve_bytes, own.store.reserve_bytes) = (64 << 20, 8 << 20);
    });
    options
}

async fn is_anybody_sick(cluster: &KvCluster) -> bool {
    let survey = cluster.survey().await;
    (survey.servers()).any(|(group, one)| group.ailment_of(one).is_some())
}

/// The leader falls sick, is a sick follower then, and recovers while nothing is written.
async fn sick_leader(group: u64, how: Sickness) {
    let cluster = KvCluster::with_groups(with_reserves(KvOptions::default()), &[1]).await;
    let node = cluster.leader(group).await;
    let key = cluster.key(group, node);
    let cure = cluster.sicken(key, how, HANG);
    cluster.carries_on_beside(group, node, how).await;
    let leader = cluster.leader(group).await;
    assert!(!hands_over(&cluster, group, node).await, "it is sick");
    assert_eq!(cluster.leader(group).await, leader);

    cluster.nodes.disk(key).set_options(cure);
    eventually("it is well, and may lead", LONG, || async {
        sleep(Duration::from_secs(3)).await;
        !is_anybody_sick(&cluster).await && hands_over(&cluster, group, node).await
    })
    .await;
    cluster.agreed(group).await;
    cluster.nodes.finish().await;
}

/// Asks the leader of a group to hand over. Returns whether that member leads then.
async fn hands_over(cluster: &KvCluster, group: u64, to: u64) -> bool {
    use ctrler::autopilot::{CHANNEL, Change, Request};
    let leader = cluster.leader(group).await;
    let term = cluster.replica(group, leader).await.expect("it is up").term;
    let request = Request::Change(group, Change::Transfer(to, term));
    let body = world::codec::encode_versioned(&request).to_vec();
    (cluster.call(group, leader, CHANNEL, body, LONG).await).expect("a reply");
    cluster.leader(group).await == to
}

#[simulated::test]
async fn a_full_leader_hands_over() {
    sick_leader(1, Sickness::Full).await;
}

#[simulated::test]
async fn a_hanging_leader_hands_over() {
    sick_leader(1, Sickness::Hangs).await;
}

#[simulated::test]
async fn a_slow_leader_hands_over() {
    sick_leader(1, Sickness::Slow).await;
}

#[simulated::test]
async fn a_slow_leader_of_the_controllers_hands_over() {
    sick_leader(0, Sickness::Slow).await;
}

#[simulated::test]
async fn nothing_happens_when_all_are_equally_slow() {
    let cluster = KvCluster::with_groups(with_reserves(KvOptions::default()), &[1]).await;
    let leader = cluster.leader(1).await;
    let term = async || cluster.replica(1, leader).await.expect("it is up").term;
    let before = term().await;
    for key in cluster.group(1) {
        cluster.sicken(key, Sickness::Slow, HANG);
    }
    cluster.try_group(1, Duration::from_secs(12)).await;
    assert_eq!(
        (term().await, is_anybody_sick(&cluster).await),
        (before, false)
    );
    cluster.nodes.finish().await;
}

/// The group's own data fill the disk of one follower. Deletions cure it, although it has no room
/// for the log that leads to them.
#[simulated::test]
async fn a_follower_without_room_is_left_behind_while_the_others_are_a_majority() {
    let mut options = small_disks(1);
    let adjust = options.adjust;
    options.adjust = std::sync::Arc::new(move |options| {
        adjust(options);
        options.keep_log_bytes = 16 << 20;
    });
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let full = cluster.leader(1).await % 3 + 1;
    let disk = cluster.nodes.disk(cluster.key(1, full));
    disk.set_options(SimDiskOptions {
        capacity: disk.used() + (2 << 20),
        ..disk.options()
    });
    put_all(&cluster, 0..300, |n| n as u8).await;
    cluster.nodes.assert_no_fatal();
    assert!(is_anybody_sick(&cluster).await);

    // Without the other follower no majority has room.
    let other = cluster.key(1, full % 3 + 1);
    cluster.nodes.kill(other);
    sleep(Duration::from_secs(4)).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.start(other);
    cluster.leader(1).await;

    assert_eq!(delete_all(&cluster, 10..300).await, 290);
    cluster.agreed(1).await;
    read_all(&cluster, 0..10, |n| n as u8).await;
    cluster.nodes.finish().await;
}

/// Without the other follower, the full one is needed: it takes deletions, and nothing that grows.
#[simulated::test]
async fn a_follower_without_room_that_is_needed_takes_only_deletions() {
    let cluster = KvCluster::with_groups(with_reserves(KvOptions::default()), &[1]).await;
    put_all(&cluster, 0..3, |n| n as u8).await;
    let full = cluster.leader(1).await % 3 + 1;
    cluster.sicken(cluster.key(1, full), Sickness::Full, HANG);
    sleep(Duration::from_secs(2)).await;
    put_all(&cluster, 3..6, |n| n as u8).await;
    cluster.nodes.kill(cluster.key(1, full % 3 + 1));
    sleep(Duration::from_secs(2)).await;
    let c = cluster.clone();
    let put = cluster
        .nodes
        .run(async move { c.client().put(b"more", b"").await });
    let put = put.await;
    let names_it = |why: &String| why.contains(&format!("node {full} of group 1"));
    assert!(
        matches!(&put, Err(WriteError::Full(why)) if names_it(why)),
        "{put:?}"
    );
    assert_eq!(delete_all(&cluster, 0..6).await, 6);
    cluster.nodes.finish().await;
}
