//! Reads of many keys go in bursts: in one query within a group, and as a snapshot over several.

use super::counts::{cost, count_requests, on};
use super::sharing::lock;
use super::*;
use kv_wire::txn::{Call, Notice};
use world::clock::now;
use world::observe::sink::hits;

const SENT: &str = "burst: it is sent";
const SNAPSHOT: &str = "read: a pipeline reads several shards at one moment";
const RETRIED: &str = "burst: a command goes on alone";

/// Sets `k0` to `k19`, which are in many shards. Returns reads of them, and their replies.
async fn fill(redis: &mut Connection) -> (String, Vec<Reply>) {
    for n in 0..20 {
        ask(redis, &format!("set k{n} {n}")).await;
    }
    let value = |n: usize| Reply::bulk(n.to_string());
    let keys = String::from_iter((0..20).map(|n| format!(" k{n}")));
    let gets = String::from_iter((0..20).map(|n| format!("get k{n};")));
    let values = (0..20).map(value).chain([Reply::Null, value(0)]);
    let mut replies = vec![Reply::Array(values.collect())];
    replies.extend((0..20).map(value).chain([Reply::Integer(21), value(7)]));
    let lines = format!("mget{keys} none k0;{gets}exists{keys} none k0;get k7");
    (lines, replies)
}

#[simulated::test]
async fn reads_of_any_keys_are_one_burst_with_two_requests_for_each_group_at_most() {
    on(2, |cluster| async move {
        // A follower of one group needs requests for both.
        let follower = cluster.leader(1).await % 3 + 1;
        let address = redis_address(RedisPort::Proxy, 1, follower);
        let mut redis = Connection::open(&address).await.expect("open");
        let (lines, expected) = fill(&mut redis).await;
        assert_eq!(cost(&cluster, pipe(&mut redis, &lines)).await, 0);
        let (before, requests) = ([SENT, SNAPSHOT, RETRIED].map(hits), count_requests());
        assert_eq!(pipe(&mut redis, &lines).await, expected);
        let after = [SENT, SNAPSHOT, RETRIED].map(hits);
        assert_eq!(after, [before[0] + 1, before[1] + 1, before[2]]);
        let requests = requests.load(Relaxed);
        assert!((1..=4).contains(&requests), "{requests} requests");
    })
    .await;
}

#[simulated::test]
async fn the_mgets_of_64_connections_share_their_requests_within_a_group() {
    on(1, |cluster| async move {
        let follower = cluster.leader(1).await % 3 + 1;
        let address = |_| redis_address(RedisPort::Proxy, 1, follower);
        let reads = |n: usize, mut redis| async move {
            let keys = String::from_iter((0..10).map(|key| format!(" k{n}-{key}")));
            for _ in 0..10 {
                let found = ask(&mut redis, &format!("mget{keys}")).await;
                assert_eq!(found, Reply::Array(vec![Reply::Null; 10]));
            }
        };
        crowd(1, address, reads).await;
        let (bursts, requests) = (hits(SENT), count_requests());
        crowd(64, address, reads).await;
        assert_eq!((hits(SENT) - bursts, hits(SNAPSHOT)), (64 * 10, 0));
        let requests = requests.load(Relaxed);
        assert!((1..=64 * 10 / 5).contains(&requests), "{requests} requests");
    })
    .await;
}

#[simulated::test]
async fn a_locked_key_holds_up_a_snapshot_from_its_read_on() {
    on(2, |cluster| async move {
        let mut redis = proxy(1).await;
        let (lines, expected) = fill(&mut redis).await;
        let shard = kv_client::slot::shard(b"k9", KvOptions::default().shards);
        // The key is first in a divided read, and then in a single one.
        let gets = lines.split_once(';').expect("several commands").1;
        for (lines, expected) in [(&lines[..], &expected[..]), (gets, &expected[1..])] {
            let (id, began) = (lock(&cluster, shard, "k9").await, now());
            let release = async {
                sleep(Duration::from_millis(200)).await;
                let (client, abort) = (cluster.client(), Call::Tell(id, Notice::Abort));
                let told = client.cluster().call(shard, abort).await;
                told.expect("it is ended");
            };
            let piped = async { (pipe(&mut redis, lines).await, began.elapsed()) };
            let ((replies, took), ()) = tokio::join!(piped, release);
            assert_eq!(replies, expected);
            assert!(took >= Duration::from_millis(200), "{took:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn many_short_values_are_read_once_although_their_reply_is_long() {
    on(2, |_| async move {
        let (mut redis, value) = (proxy(1).await, "v".repeat(500));
        for n in 0..100 {
            ask(&mut redis, &format!("set k{n} {value}")).await;
        }
        let keys = String::from_iter((0..100).map(|n| format!(" k{n}")));
        let before = [SNAPSHOT, RETRIED].map(hits);
        let found = ask(&mut redis, &format!("mget{keys}")).await;
        assert!(found == Reply::Array(vec![Reply::bulk(value); 100]));
        assert_eq!([SNAPSHOT, RETRIED].map(hits), [before[0] + 1, before[1]]);
    })
    .await;
}

#[simulated::test]
async fn below_level_6_the_same_reads_need_no_snapshot() {
    let cluster = at_level(5, 2).await;
    let test = async move {
        let mut redis = proxy(1).await;
        let (lines, expected) = fill(&mut redis).await;
        assert_eq!(pipe(&mut redis, &lines).await, expected);
        assert_eq!(hits(SNAPSHOT), 0);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
