//! Links that are full, and shards that move over long ones.

use super::*;
use kv_client::api::{ShardState, ShardStatus};
use raft::protocol::Role;
use world::clock::now;
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};

/// Bytes that a slow connection carries in a second.
const RATE: u64 = 1_000_000;
/// Bytes of a value that takes longer on it than any election timeout.
const LONG_VALUE: usize = 1_200_000;
/// Bytes of each value in a shard that moves.
const VALUE: usize = 8 << 10;

/// Lets two clients of the leader write three long values each.
async fn fill_the_links() {
    let address = |_| redis_address(RedisPort::Cluster, 1, 1);
    let write = |n: usize, mut writer: Connection| async move {
        let line = format!("SET long{n} {}", "v".repeat(LONG_VALUE));
        for _ in 0..3 {
            ask(&mut writer, &line).await;
        }
    };
    crowd(2, address, write).await;
}

#[simulated::test]
async fn full_links_cause_no_election_no_resend_and_no_long_read() {
    across(1, |zones| async move {
        let mut readers = [client(1).await, client(2).await];
        ask(&mut readers[0], "SET short 7").await;
        let before = zones.cluster.replica(1, 1).await.expect("it answers");
        zones.set_rate(Some(RATE));
        let (crossed, writers) = (zones.crossed(), world::sync::spawn(fill_the_links()));
        let mut longest = [Duration::ZERO; 2];
        while !writers.is_finished() {
            for (reader, longest) in readers.iter_mut().zip(&mut longest) {
                let since = now();
                assert_eq!(number(&ask(reader, "GET short").await), 7);
                *longest = since.elapsed().max(*longest);
                sleep(Duration::from_millis(50)).await;
            }
        }
        writers.await.expect("they write");

        let after = zones.cluster.replica(1, 1).await.expect("it answers");
        assert_eq!((after.role, after.term), (Role::Leader, before.term));
        let copies = (zones.crossed() - crossed) as f64 / (6 * LONG_VALUE) as f64;
        assert!(copies < 2.15, "each byte has crossed {copies} times");
        assert!(longest[0] < Duration::from_millis(250), "{longest:?}");
        assert!(longest[1] < Duration::from_secs(1), "{longest:?}");
    })
    .await;
}

#[simulated::test]
async fn a_deaf_leader_steps_down_in_time_although_its_links_are_full() {
    across(1, |zones| async move {
        zones.set_rate(Some(RATE));
        let mut writer = client(1).await;
        let sets = commands(&format!("SET long {};", "v".repeat(LONG_VALUE)).repeat(4));
        // The leader cannot tell the outcome of the last ones.
        let writing = world::sync::spawn(async move {
            writer.exchange(&sets, Duration::from_secs(60)).await;
        });
        sleep(Duration::from_secs(2)).await;
        let status = zones.cluster.replica(1, 1).await.expect("it answers");
        assert_eq!(status.role, Role::Leader);
        set_judge(Some(Box::new(|frame| {
            let is_to_leader = (frame.to.group, frame.to.node) == (Some(1), 1);
            match frame.kind == Kind::Mail && is_to_leader {
                true => Verdict::Drop,
                false => Verdict::Pass,
            }
        })));
        sleep(Duration::from_millis(1200)).await;
        let status = zones.cluster.replica(1, 1).await.expect("it answers");
        assert_ne!(status.role, Role::Leader);
        writing.abort();
        sim_tests::sim::wire::install();
        zones.set_rate(None);
    })
    .await;
}

/// The value of key `n` in a shard that moves.
fn value(n: usize) -> String {
    format!("{n:08}").repeat(VALUE / 8)
}

/// The copy of a shard at a member of group 2.
async fn new_copy(zones: &Zones, node: u64, shard: ShardId) -> Option<ShardStatus> {
    let copies = zones.cluster.status(2, node).await?.shards;
    copies.into_iter().find(|copy| copy.shard == shard)
}

/// Writes values into a shard of group 1, moves it to group 2, and waits for its first rows there.
/// Returns the shard and its tag.
async fn begin_move(zones: &Zones, keys: usize, rate: Option<u64>) -> (ShardId, String) {
    let (mut own, others) = (tags(zones, 1).await, tags(zones, 2).await);
    let shards = (own.len() + others.len()) as u32;
    let (tag, mut writer) = (own.remove(0), client(1).await);
    for first in (0..keys).step_by(128) {
        let sets = (first..first + 128).map(|n| format!("SET {tag}{n} {}", value(n)));
        pipe(&mut writer, &Vec::from_iter(sets).join(";")).await;
    }
    zones.set_rate(rate);
    let shard = kv_client::slot::shard(tag.as_bytes(), shards);
    let controller = zones.cluster.controller();
    let moved = controller.move_shard(shard, 2, Duration::from_secs(60));
    moved.await.expect("the move is accepted");
    while (new_copy(zones, 2, shard).await).is_none_or(|copy| copy.keys == 0) {
        sleep(ROUND_TRIP / 4).await;
    }
    (shard, tag)
}

async fn assert_values(tag: &str, keys: impl Iterator<Item = usize>) {
    let (keys, mut reader) = (Vec::from_iter(keys), client(2).await);
    let gets = Vec::from_iter(keys.iter().map(|n| format!("GET {tag}{n}")));
    let replies = pipe(&mut reader, &gets.join(";")).await;
    for (n, reply) in keys.into_iter().zip(replies) {
        assert!(reply == Reply::Bulk(value(n).into()), "key {n}");
    }
}

#[simulated::test]
async fn a_shard_moves_a_mebibyte_in_each_round_trip() {
    const MIB: usize = 32;
    const KEYS: usize = (MIB << 20) / VALUE;
    across(2, |zones| async move {
        let (shard, tag) = begin_move(&zones, KEYS, None).await;
        let crossed = zones.crossed();
        let is_arriving = |copy: ShardStatus| copy.state == ShardState::Arriving;
        let taken = trips(async {
            while new_copy(&zones, 2, shard).await.is_none_or(is_arriving) {
                sleep(ROUND_TRIP / 4).await;
            }
        })
        .await;
        assert!(taken < MIB as u64, "{taken} round trips for {MIB} MiB");
        // To the new owner's leader, and from there to its two followers.
        let copies = (zones.crossed() - crossed) as f64 / (MIB << 20) as f64;
        assert!(copies < 3.2, "each byte has crossed {copies} times");
        assert_values(&tag, (0..KEYS).step_by(31)).await;
    })
    .await;
}

#[simulated::test]
async fn a_move_leaves_no_long_queue_for_the_new_owners_writers() {
    across(2, |zones| async move {
        let key = tags(&zones, 2).await.remove(0);
        zones.set_round_trip(Duration::from_millis(20));
        // So the rows arrive much faster than they can be committed.
        zones.lead(1, 2).await;
        let address = redis_address(RedisPort::Proxy, 2, 2);
        let mut writer = Connection::open(&address).await.expect("the port is open");
        // A chunk takes 60 ms, and the widest window a second.
        let (shard, _) = begin_move(&zones, 1024, Some(4 * RATE)).await;
        let is_arriving = |copy: ShardStatus| copy.state == ShardState::Arriving;
        let mut writes = 0;
        while new_copy(&zones, 2, shard).await.is_none_or(is_arriving) {
            let since = now();
            writes += 1;
            let sum = ask(&mut writer, &format!("INCR {key}")).await;
            assert_eq!(sum, Reply::Integer(writes));
            let waited = since.elapsed();
            assert!(waited < Duration::from_millis(300), "{waited:?}");
        }
        assert!(writes >= 5, "{writes}");
    })
    .await;
}

#[simulated::test]
async fn a_move_loses_no_row_when_the_leaders_change_with_windows_under_way() {
    const KEYS: usize = 2048;
    across(2, |zones| async move {
        let (shard, tag) = begin_move(&zones, KEYS, Some(4 * RATE)).await;
        for (group, node) in [(1, 3), (2, 1)] {
            sleep(5 * ROUND_TRIP).await;
            let copy = new_copy(&zones, 2, shard).await.expect("it answers");
            assert_eq!(copy.state, ShardState::Arriving);
            zones.lead(group, node).await;
        }
        zones.cluster.wait_settled().await;
        zones.set_rate(None);
        let copy = new_copy(&zones, 1, shard).await.expect("it answers");
        assert_eq!(copy.keys, KEYS as u64);
        assert_values(&tag, (0..KEYS).step_by(7)).await;
    })
    .await;
}
