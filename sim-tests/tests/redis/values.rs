//! Crowds of transactions and writes that return values, of which only a few may be long at once.

use super::counts::{cost, first_proxy, on};
use super::sharing::lock;
use super::*;
use sim_tests::sim::trace::marks;
use world::clock::now;

/// As redis-py sends a pipeline, and Celery's clients ask for a queue's length when they connect.
#[simulated::test]
async fn transactions_that_only_read_two_groups_cost_no_entry() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let fill = format!("set {near} v;rpush {far} x;llen {far}");
        ask(&mut proxy(2).await, &fill).await;
        let read = |_, mut redis| {
            let line = format!("multi;get {near};llen {far};exec");
            async move {
                let both = Reply::Array(vec![Reply::bulk("v"), Reply::Integer(1)]);
                assert_eq!(ask(&mut redis, &line).await, both);
            }
        };
        assert_eq!(cost(&cluster, crowd(400, first_proxy, read)).await, 0);
    })
    .await;
}

#[simulated::test]
async fn transactions_that_read_and_write_two_groups_share_their_locks() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let client = |_, mut redis| {
            let line = format!("multi;incr {near};incr {far};get {far};exec");
            async move {
                for _ in 0..3 {
                    let Reply::Array(all) = ask(&mut redis, &line).await else {
                        panic!("no replies");
                    };
                    assert_eq!(number(&all[0]), number(&all[2]));
                }
            }
        };
        let spent = cost(&cluster, crowd(400, first_proxy, client)).await;
        assert!(8 * spent <= 1200, "{spent} entries");
        let count = ask(&mut proxy(1).await, &format!("get {near}")).await;
        assert_eq!(number(&count), 1200);
    })
    .await;
}

/// A hundred transactions over two groups return so many bytes each. Returns the waits for memory.
async fn waits_of_long_replies(cluster: &KvCluster, bytes: usize) -> u64 {
    let ([near, far], long) = (two_keys(cluster).await, "x".repeat(bytes));
    let mut redis = proxy(1).await;
    ask(&mut redis, &format!("set {far} {long}")).await;
    let client = |_, mut redis| {
        let line = format!("multi;incr {near};get {far};exec");
        async move { ask(&mut redis, &line).await }
    };
    let count = |reply: Reply| match reply {
        Reply::Array(both) if both[1] == Reply::bulk(long.clone()) => number(&both[0]),
        _ => panic!("not the value"),
    };
    let replies = crowd(100, first_proxy, client).await;
    let mut counts = Vec::from_iter(replies.into_iter().map(count));
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(1..=100));
    value_waits(&mut redis).await
}

#[simulated::test]
async fn a_transaction_whose_reply_finds_no_room_waits_for_memory_and_counts_once() {
    kv_thresholds::Threshold::AccountBytes.lower(1 << 20);
    on(2, |cluster| async move {
        assert!(waits_of_long_replies(&cluster, 60 << 10).await > 0);
    })
    .await;
}

#[simulated::test]
async fn a_crowd_of_long_replies_passes_the_locks_once() {
    on(2, |cluster| async move {
        assert_eq!(waits_of_long_replies(&cluster, 60 << 10).await, 0);
    })
    .await;
}

#[simulated::test]
async fn a_long_string_that_a_crowd_appends_to_is_read_with_one_repetition() {
    const READS: u64 = 50;
    on(1, |_| async move {
        let long = "x".repeat(20 << 10);
        ask(&mut proxy(1).await, &format!("set k {long}")).await;
        let client = |n, mut redis| async move {
            let line = if n == 0 { "get k" } else { "append k xxxxxxxx" };
            for _ in 0..READS {
                sleep(between(0, 5)).await;
                ask(&mut redis, line).await;
            }
        };
        crowd(30, first_proxy, client).await;
        assert_eq!(marks()["read: a long one is repeated"], READS);
    })
    .await;
}

#[simulated::test]
async fn transactions_that_only_count_wait_for_no_memory() {
    on(1, |_| async move {
        let client = |n, mut redis| async move {
            let line = format!("multi;rpush k{n} x;llen k{n};exec");
            let both = Reply::Array(vec![Reply::Integer(1); 2]);
            assert_eq!(ask(&mut redis, &line).await, both);
        };
        crowd(100, first_proxy, client).await;
        assert_eq!(value_waits(&mut proxy(1).await).await, 0);
    })
    .await;
}

#[simulated::test]
async fn writes_with_values_that_wait_for_a_lock_hold_up_no_stranger() {
    on(1, |cluster| async move {
        let key = String::from_utf8(cluster.key_of(0, 0)).expect("text");
        lock(&cluster, 0, &key).await;
        let client = |n, mut redis| {
            let own = if n == 0 { "other".into() } else { key.clone() };
            async move {
                sleep(Duration::from_millis(if n == 0 { 100 } else { 0 })).await;
                let began = now();
                ask(&mut redis, &format!("getset {own} v")).await;
                began.elapsed()
            }
        };
        let took = crowd(20, first_proxy, client).await;
        let second = Duration::from_secs(1);
        assert!(took[0] < second && took[1] > second, "{took:?}");
    })
    .await;
}

async fn value_waits(redis: &mut Connection) -> u64 {
    let Reply::Bulk(stats) = ask(redis, "info stats").await else {
        panic!("no text");
    };
    let stats = String::from_utf8_lossy(&stats);
    let mut lines = stats.lines();
    let count = lines.find_map(|line| line.strip_prefix("value_waits:"));
    count.expect("the field").parse().expect("a number")
}
