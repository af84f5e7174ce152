//! Disks that fill up under a group. Requests that make the state grow are refused before the disk
//! is full, all others are served, and no server exits.

use ctrler_client::config::GroupId;
use kv_client::WriteError;
use kv_client::api::ShardState;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::disk::SimDiskOptions;

pub(super) const LONG: Duration = Duration::from_secs(120);
/// Capacity of a disk.
pub(super) const DISK: u64 = 7 << 20;
/// A disk with less free space than this is short: logs and flushes are kept small. So all disks
/// here are short all the time.
const SHORT: u64 = 8 << 20;
/// A disk with less free space than this is nearly full: writes are refused.
const KEPT: u64 = 1 << 20;
/// Length of a value.
pub(super) const VALUE: usize = 8_000;

/// Groups of three on small disks. The controllers' disks are small too.
pub(super) fn small_disks(groups: u64) -> KvOptions {
    let disk = SimDiskOptions {
        capacity: DISK,
        sparse: true,
        ..SimDiskOptions::default()
    };
    KvOptions {
        groups,
        disk,
        adjust: Arc::new(|options| {
            small(options);
            options.log.reserve_bytes = SHORT;
            options.store.reserve_bytes = KEPT;
            // The values repeat one byte, and are meant to take space.
            options.store.compress = false;
            options.store.part_bytes = 16 << 20;
            // No limit but the free space makes a flush happen.
            options.flush_log_bytes = 4 << 20;
            options.max_unflushed_bytes = 8 << 20;
            options.store.overlay_bytes = 8 << 20;
            options.store.overlay_limit = 16 << 20;
        }),
        ..KvOptions::default()
    }
}

pub(super) fn key(n: usize) -> Vec<u8> {
    format!("key {n}").into_bytes()
}

/// Puts a value of one repeated byte under each of these keys.
pub(super) async fn put_all(cluster: &KvCluster, keys: Range<usize>, byte: fn(usize) -> u8) {
    let c = cluster.clone();
    let put = async move {
        let client = c.client();
        for n in keys {
            let put = client.put(&key(n), &[byte(n); VALUE]).await;
            put.unwrap_or_else(|why| panic!("put {n}: {why}"));
        }
    };
    cluster.nodes.run(put).await;
}

/// Checks that the values of [`put_all`] are there.
pub(super) async fn read_all(cluster: &KvCluster, keys: Range<usize>, byte: fn(usize) -> u8) {
    let c = cluster.clone();
    let read = async move {
        let client = c.client();
        for n in keys {
            let value = client.get(&key(n)).await.expect("get");
            assert_eq!(value.as_deref(), Some(&[byte(n); VALUE][..]), "{n}");
        }
    };
    cluster.nodes.run(read).await;
}

/// Deletes these keys, up to the first that is not there, and returns how many there were.
pub(super) async fn delete_all(cluster: &KvCluster, keys: Range<usize>) -> usize {
    let c = cluster.clone();
    let deleted = async move {
        let client = c.client();
        let all = keys.len();
        for (count, n) in keys.enumerate() {
            if !client.delete(&key(n)).await.expect("delete") {
                return count;
            }
        }
        all
    };
    cluster.nodes.run(deleted).await
}

/// Leaves only this much free space on the disks of these members; `None`: all of it.
fn leave_free(cluster: &KvCluster, group: GroupId, nodes: &[u64], free: Option<u64>) {
    for node in nodes {
        let disk = cluster.nodes.disk(cluster.key(group, *node));
        let mut options = disk.options();
        options.capacity = free.map_or(DISK, |free| disk.used() + free);
        disk.set_options(options);
    }
}

/// The last bytes of every disk of group 1 are free.
fn last_bytes_are_free(cluster: &KvCluster) {
    for node in cluster.members(1) {
        let used = cluster.nodes.disk(cluster.key(1, node)).used();
        assert!(used <= DISK - KEPT / 2, "node {node} uses {used} bytes");
    }
}

/// Puts values under new keys until one is refused, and returns how many were stored.
async fn fill(cluster: &KvCluster) -> usize {
    let c = cluster.clone();
    let filling = async move {
        let client = c.client();
        for n in 0..10_000 {
            match client.put(&key(n), &[n as u8; VALUE]).await {
                Ok(_) => {}
                Err(WriteError::Full(why)) => {
                    assert!(why.contains("bytes are free"), "{why}");
                    return n;
                }
                Err(other) => panic!("put {n}: {other}"),
            }
        }
        panic!("the disk was never full");
    };
    cluster.nodes.run(filling).await
}

/// Each refused write adds a tiny entry to the log, which uses up its number in the session.
#[simulated::test]
async fn refused_writes_do_not_fill_the_disk() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    put_all(&cluster, 0..1, |_| 0).await;
    leave_free(&cluster, 1, &[1, 2, 3], Some(KEPT / 2));
    sleep(Duration::from_secs(2)).await;
    let insist = |_| {
        let c = cluster.clone();
        cluster.nodes.client_node().launch(async move {
            let client = c.client();
            for _ in 0..400 {
                let put = client.put(&key(0), b"").await;
                c.nodes.assert_no_fatal();
                assert!(matches!(put, Err(WriteError::Full(_))), "{put:?}");
            }
        })
    };
    for client in [0; 6].map(insist) {
        client.await.expect("a client panicked");
    }
    cluster.nodes.finish().await;
}

/// On full disks writes are refused, while reads, deletes and restarts work. Deleting makes space
/// for as much data again.
#[simulated::test]
async fn a_full_disk_refuses_what_grows_and_deleting_makes_room() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    let count = fill(&cluster).await;
    assert!(count > 200, "the disk was used: {count}");
    cluster.nodes.assert_no_fatal();
    last_bytes_are_free(&cluster);

    // Only the leader's status says that writes are refused. It may be handing over to a member
    // that has a few bytes more.
    eventually("the leader says so", LONG, || async {
        let mut limited = Vec::new();
        for node in cluster.members(1) {
            let page = cluster.replica(1, node).await.expect("it answers");
            limited.extend(page.writes_limited);
        }
        assert!(limited.len() <= 1, "{limited:?}");
        limited.iter().any(|why| why.starts_with("refused"))
    })
    .await;

    // Other files take space too: pages that become free inside the state file do not help then.
    for node in cluster.members(1) {
        let disk = cluster.nodes.disk(cluster.key(1, node));
        let mut options = disk.options();
        options.capacity = options.capacity.min(disk.used() + KEPT - KEPT / 8);
        disk.set_options(options);
    }

    // There is space for what a start writes.
    cluster.kill_group(1);
    cluster.start_group(1);
    for node in cluster.members(1) {
        eventually("it starts", LONG, || async {
            cluster.nodes.assert_no_fatal();
            cluster.replica(1, node).await.is_some()
        })
        .await;
    }

    // Reads and deletes are served.
    read_all(&cluster, 0..count, |n| n as u8).await;
    assert_eq!(delete_all(&cluster, 20..count).await, count - 20);
    assert_eq!(delete_all(&cluster, 0..1).await, 1);

    // The runs are merged without the deleted values, and there is space for as much again.
    eventually("there is space for as much again", LONG, || async {
        world::clock::sleep(Duration::from_secs(5)).await;
        fill(&cluster).await > count / 2
    })
    .await;
    cluster.nodes.assert_no_fatal();
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// The state fills more than half of each disk. One member is far behind, and another is lost. So
/// nothing can be committed before the first one has the whole state, and no disk has space for
/// two.
#[simulated::test]
async fn a_member_far_behind_takes_a_state_that_fits_its_disk_only_once() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    put_all(&cluster, 0..450, |n| n as u8).await;
    cluster.nodes.kill(cluster.key(1, 1));
    let count = fill(&cluster).await;
    assert!(
        count > 500,
        "its old state and the new one need {count} values"
    );
    cluster.nodes.kill(cluster.key(1, 2));
    cluster.nodes.start(cluster.key(1, 1));

    read_all(&cluster, 0..count, |n| n as u8).await;
    assert_eq!(delete_all(&cluster, 0..count).await, count);
    cluster.nodes.start(cluster.key(1, 2));
    cluster.agreed(1).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// A snapshot under way takes so much space that the disk is short. Its sender does not hand over
/// for that reason: the next leader would do the same, and begin the snapshot anew. Found by
/// campaign seed 1041295.
#[simulated::test]
async fn a_leader_whose_disk_is_short_for_a_snapshot_keeps_leading() {
    const SHORT: u64 = 2 << 20;
    let mut options = small_disks(1);
    let adjust = options.adjust;
    options.adjust = Arc::new(move |options| {
        adjust(options);
        options.log.reserve_bytes = SHORT;
        options.store.reserve_bytes = KEPT / 4;
    });
    let cluster = KvCluster::with_groups(options, &[1]).await;
    put_all(&cluster, 0..150, |n| n as u8).await;
    let leader = cluster.leader(1).await;
    let gone = 1 + leader % 3;
    cluster.nodes.kill(cluster.key(1, gone));
    cluster.start_empty(1, gone);
    // The others are idle, so their state is flushed.
    sleep(Duration::from_secs(30)).await;
    let others = [leader, 1 + gone % 3];
    leave_free(&cluster, 1, &others, Some(SHORT + KEPT / 4));

    let term = async || cluster.replica(1, leader).await.expect("it is up").term;
    let before = term().await;
    cluster.replace(1, gone, gone).await;
    // It may hand over once, before it notices that the space of the snapshot is free again.
    let elections = term().await - before;
    assert!(elections <= 1, "{elections} elections");
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// Writes under way are counted: many long values at once do not take the last bytes.
#[simulated::test]
async fn long_values_at_once_do_not_take_the_last_bytes() {
    const WRITERS: usize = 12;
    const ROUNDS: usize = 6;
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;

    // Every round writes under keys of its own, until there is no space and for a few rounds more.
    let c = cluster.clone();
    let refused = async move {
        let mut refused = 0;
        for round in 0..ROUNDS {
            let writers = (0..WRITERS).map(|n| {
                let client = c.client();
                let key = key(round * WRITERS + n);
                world::sync::spawn(async move { client.put(&key, &[7; 40 * VALUE]).await })
            });
            for writer in writers.collect::<Vec<_>>() {
                match writer.await.expect("a writer") {
                    Ok(()) => {}
                    Err(WriteError::Full(_)) => refused += 1,
                    Err(other) => panic!("{other}"),
                }
            }
        }
        refused
    };
    let refused = cluster.nodes.run(refused).await;
    cluster.nodes.assert_no_fatal();
    assert!(refused > 0, "there was space for all of it");
    last_bytes_are_free(&cluster);

    // A member that is far behind by now is sent the state when there is space for a copy.
    let c = cluster.clone();
    let deleted = async move {
        let client = c.client();
        for n in 0..ROUNDS * WRITERS {
            client.delete(&key(n)).await.expect("delete");
        }
    };
    cluster.nodes.run(deleted).await;
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// One follower has less space than the others, and the other one is down. It says so, and the
/// leader refuses writes before that disk is full.
#[simulated::test]
async fn a_follower_with_a_nearly_full_disk_is_heard() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    let leader = cluster.leader(1).await;
    let follower = leader % 3 + 1;
    let other = cluster.key(1, follower % 3 + 1);
    leave_free(&cluster, 1, &[follower], Some(2 * KEPT));
    cluster.nodes.kill(other);
    sleep(Duration::from_secs(2)).await;
    let count = fill(&cluster).await;
    assert!(
        (40..300).contains(&count),
        "it has a third of the space: {count}"
    );
    cluster.nodes.assert_no_fatal();

    // While it is down it does not limit the others.
    cluster.nodes.start(other);
    cluster.nodes.kill(cluster.key(1, follower));
    eventually("the others have space", LONG, || async {
        fill(&cluster).await > count + 50
    })
    .await;

    // It returns with more space, and is sent the state.
    leave_free(&cluster, 1, &[follower], None);
    cluster.nodes.start(cluster.key(1, follower));
    delete_all(&cluster, 10..10_000).await;
    cluster.agreed(1).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// A group outgrows the disk of a member that is away. That member says so until it has the state,
/// which it gets when keys are deleted. Found by campaign seed 1408405.
#[simulated::test]
async fn a_member_that_its_group_has_outgrown_says_so() {
    let cluster = KvCluster::with_groups(small_disks(1), &[1]).await;
    let follower = cluster.leader(1).await % 3 + 1;
    let said = || async { cluster.replica(1, follower).await?.writes_limited };
    cluster.nodes.kill(cluster.key(1, follower));
    leave_free(&cluster, 1, &[follower], Some(2 * KEPT));
    put_all(&cluster, 0..450, |n| n as u8).await;
    cluster.nodes.start(cluster.key(1, follower));
    eventually("it says that it stores nothing", LONG, || async {
        let expected = format!("not stored by node {follower}: its disk had no space");
        said().await.is_some_and(|why| why.starts_with(&expected))
    })
    .await;

    assert_eq!(delete_all(&cluster, 10..450).await, 440);
    cluster.agreed(1).await;
    let page = cluster.replica(1, follower).await.expect("it answers");
    assert_eq!(page.writes_limited, None);
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// A shard is given to a group whose disks are nearly full. Its old owner serves it until there is
/// space for all of it, and no server exits.
#[simulated::test]
async fn a_shard_is_served_where_it_is_until_there_is_room_for_all_of_it() {
    const KEYS: usize = 200;
    let options = KvOptions {
        shards: 1,
        ..small_disks(2)
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    put_all(&cluster, 0..KEYS, |n| n as u8).await;

    // The new owner has space for a part of the shard: 1.6 MB of values, each of which takes twice
    // as much on disk.
    leave_free(&cluster, 2, &cluster.members(2), Some(2 * KEPT));
    cluster.join(&[2]).await;
    cluster.move_shard(0, 2).await;

    // After twenty seconds the old owner still serves every key.
    world::clock::sleep(Duration::from_secs(20)).await;
    put_all(&cluster, 0..KEYS, |n| !n as u8).await;
    for node in cluster.members(2) {
        let page = cluster.status(2, node).await.expect("answers");
        assert!(page.shards.iter().all(|s| s.keys == 0), "{page:?}");
    }

    // With more space the shard moves, complete.
    leave_free(&cluster, 2, &cluster.members(2), None);
    cluster.settled().await;
    cluster.agreed(2).await;
    for node in cluster.members(2) {
        let page = cluster.status(2, node).await.expect("answers");
        assert!(page.shards.iter().any(|s| s.state == ShardState::Serving));
    }
    read_all(&cluster, 0..KEYS, |n| !n as u8).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// A group whose disks are nearly full takes no rows of the shards that it is given. It gets them
/// when there is space.
#[simulated::test]
async fn a_shard_waits_where_it_was_for_room_on_the_new_owners_disks() {
    let cluster = KvCluster::with_groups(small_disks(2), &[1]).await;
    put_all(&cluster, 0..60, |n| n as u8).await;

    // Other data on the disks of the second group leaves little space.
    leave_free(&cluster, 2, &cluster.members(2), Some(KEPT / 2));
    cluster.join(&[2]).await;
    world::clock::sleep(Duration::from_secs(20)).await;
    cluster.nodes.assert_no_fatal();
    for node in cluster.members(2) {
        let page = cluster.status(2, node).await.expect("answers");
        let states: Vec<ShardState> = page.shards.iter().map(|s| s.state).collect();
        let serving = states.contains(&ShardState::Serving);
        assert!(!serving, "no rows are taken onto a full disk: {states:?}");
    }

    // With more space they arrive.
    leave_free(&cluster, 2, &cluster.members(2), None);
    cluster.settled().await;
    read_all(&cluster, 0..60, |n| n as u8).await;
    cluster.nodes.assert_no_fatal();
    cluster.nodes.finish().await;
}

/// The leader adds an entry every second while a key has a deadline.
#[simulated::test]
async fn deleted_values_leave_the_disk_although_entries_trickle_in() {
    let options = KvOptions {
        adjust: Arc::new(|options| {
            small(options);
            options.store.compress = false;
            // The deletions are too small to make a flush happen.
            options.flush_log_bytes = 512 << 10;
            options.max_unflushed_bytes = 8 << 20;
            options.store.overlay_bytes = 512 << 10;
            options.store.overlay_limit = 16 << 20;
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    crate::redis::say(
        &cluster,
        sim_tests::sim::RedisPort::Proxy,
        "set k v ex 3600",
    )
    .await;
    put_all(&cluster, 0..600, |n| n as u8).await;
    let disk = cluster.nodes.disk(cluster.key(1, 1));
    let before = disk.used();
    assert_eq!(delete_all(&cluster, 0..600).await, 600);
    sleep(Duration::from_secs(25)).await;
    assert!(
        disk.used() < before / 2,
        "{} of {before} bytes",
        disk.used()
    );
    cluster.nodes.finish().await;
}
