//! The deadlines of the fields of hashes.

use super::counts::on;
use super::*;

/// The databases that have hashes with deadlines, each with their number.
async fn timed(redis: &mut Connection) -> String {
    let Reply::Bulk(info) = ask(redis, "info keyspace").await else {
        panic!("no text")
    };
    let count = |line: &str| {
        let (database, count) = (
            line.split_once(':')?.0,
            line.split_once("keys_with_volatile_items=")?.1,
        );
        Some(format!("{database} {count}"))
    };
    Vec::from_iter(String::from_utf8_lossy(&info).lines().filter_map(count)).join(" ")
}

#[simulated::test]
async fn a_field_expires_in_time_in_a_shard_that_had_no_deadlines_for_a_while() {
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        for round in 0..5 {
            ask(&mut redis, "hsetex h px 10 fields 1 a 1").await;
            sleep(Duration::from_millis(150)).await;
            assert_eq!(timed(&mut redis).await, "", "round {round}");
        }
    })
    .await;
}

#[simulated::test]
async fn they_move_with_their_hash_and_end_it_without_a_reader() {
    on(2, |cluster| async move {
let mut redis = proxy(1).await;
let at = world::clock::unix_ms() + 20_000;
for key in 0..10 {
let fields = Vec::from_iter((0..600).map(|n| format!("f{n} v"))).join(" ");
ask(&mut redis, &format!("hsetex h{key} pxat {at} fields 600 {fields}")).await;
}
ask(&mut redis, "hset h0 stays v").await;
ask(&mut redis, "hexpire h2 1 fields 1 f0").await;
sleep(Duration::from_secs(2)).await;
ask(&mut redis, "rename h1 elsewhere").await;
gather_in(&cluster, 2).await;
for key in ["h0", "h2", "h7", "elsewhere"] {
assert_eq!(ask(&mut redis, &format!("hpexpiretime {key} fields 1 f9")).await, integers(&[at]));
}
assert_eq!(timed(&mut redis).await, "db0 10");
let Reply::Integer(before) = ask(&mut redis, "memory usage h0").await else { panic!("it exists") };
sleep(Duration::from_millis((at + 1000 - world::clock::unix_ms()) as u64)).await;
assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(1));
assert!(matches!(ask(&mut redis, "memory usage h0").await, Reply::Integer(now) if now < before / 50));
assert_eq!(ask(&mut redis, "hlen h0").await, Reply::Integer(1));
assert_eq!(timed(&mut redis).await, "");
}).await;
}

#[simulated::test]
async fn swapdb_exchanges_keys_of_every_kind_with_their_deadlines() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        for line in [
            "hsetex both ex 100 fields 1 a 1",
            "rpush list a b",
            "select 1",
            "set both text ex 500",
            "swapdb 0 1",
        ] {
            ask(&mut redis, line).await;
        }
        assert_eq!(
            ask(&mut redis, "httl both fields 1 a").await,
            integers(&[100])
        );
        assert_eq!(ask(&mut redis, "llen list").await, Reply::Integer(2));
        assert_eq!(timed(&mut redis).await, "db1 1");
        ask(&mut redis, "select 0").await;
        assert_eq!(ask(&mut redis, "ttl both").await, Reply::Integer(500));
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(1));
        ask(&mut redis, "flushall").await;
        ask(&mut redis, "select 1").await;
        ask(&mut redis, "hset both a 1").await;
        assert_eq!(timed(&mut redis).await, "");
    })
    .await;
}
