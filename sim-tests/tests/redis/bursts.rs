//! Bursts beside the way of single commands, and what becomes of those that a burst leaves.

use super::counts::{cost, on};
use super::sharing::lock;
use super::*;
use kv_wire::txn::{Call, Notice};
use world::clock::now;
use world::observe::sink::hits;
use world::rng::Rng;

const SENT: &str = "burst: it is sent";

/// `?` is the tag of one of two keys.
const LINES: &[&str] = &[
    "set ?s 5",
    "set ?s text ex 9999",
    "set ?s 1 nx",
    "set ?s",
    "incr ?s",
    "append ?s 0",
    "getdel ?s",
    "del ?s ?h",
    "mset ?s 1 ?t 2",
    "hset ?h f 1",
    "hincrby ?s f 1",
    "rpush ?l a b",
    "lpop ?l",
    "zadd ?z 1.5 m",
    "get ?s",
    "get ?h",
    "get ?absent",
    "get ?long",
    "mget ?s ?t",
    "exists ?s",
    "hgetall ?h",
    "lrange ?l 0 -1",
    "zscore ?z m",
    "ping",
    "select 1;incr ?s;get ?s;select 0",
    "multi;set ?s 7;exec",
    "multi;incr ?s;hset ?h g 2;exec",
    "multi;incr ?s;get ?s;exec",
    "multi;incr ?s;incr;exec",
    "multi;incr ?s;discard",
    "multi;exec",
    "exec",
    "watch ?s;incr ?s;multi;incr ?s;exec",
    "eval return(redis.call('incr',KEYS[1])) 1 ?s",
    "eval return(redis.call('get',KEYS[1])) 1 ?long",
    "eval return(redis.call('incr',ARGV[1])) 1 ?s ?n",
];

/// The replies to drawn pipelines, and what the port has counted of them.
async fn told(redis: &mut Connection, tags: &[String; 2], seed: u64) -> (Vec<Reply>, Vec<String>) {
    let (mut rng, long) = (Rng::new(seed), "x".repeat(40 << 10));
    let mut draw = |count: usize| rng.index(count);
    let [near, far] = tags;
    ask(
        redis,
        &format!("flushall;set {{{near}}}long {long};set {{{far}}}long {long};config resetstat"),
    )
    .await;
    let mut replies = Vec::new();
    for _ in 0..150 {
        // Neighbours in the list are mostly of one kind.
        let (first, length, tag) = (draw(LINES.len()), 1 + draw(3) * draw(4), draw(2));
        let line = |_| {
            let tag = format!("{{{}}}", tags[(tag + usize::from(draw(8) == 0)) % 2]);
            LINES[(first + draw(4)) % LINES.len()].replace('?', &tag)
        };
        let lines = Vec::from_iter((0..length).map(line));
        replies.extend(pipe(redis, &lines.join(";")).await);
    }
    let Reply::Bulk(info) = ask(redis, "info stats commandstats errorstats").await else {
        panic!("INFO is text");
    };
    let is_count = |line: &&str| {
        ["cmdstat_", "errorstat_", "keyspace_", "total_commands"]
            .iter()
            .any(|name| line.starts_with(name))
    };
    let without_times = |line: &str| {
        Vec::from_iter(line.split(',').filter(|part| !part.starts_with("usec"))).join(",")
    };
    let info = String::from_utf8_lossy(&info);
    (
        replies,
        info.lines().filter(is_count).map(without_times).collect(),
    )
}

/// While a port has a monitor, each command goes by itself.
#[simulated::test]
async fn replies_and_counts_are_those_of_single_commands() {
    on(2, |cluster| async move {
        let (tags, seed) = (two_keys(&cluster).await, world::random::random_u64());
        for protocol in ["2", "3"] {
            let mut redis = proxy(1).await;
            if protocol == "3" {
                ask(&mut redis, "hello 3").await;
            }
            let before = hits(SENT);
            let in_bursts = told(&mut redis, &tags, seed).await;
            let (mut monitor, bursts) = (proxy(1).await, hits(SENT));
            ask(&mut monitor, "monitor").await;
            let reading = world::sync::spawn(async move { while monitor.reply().await.is_ok() {} });
            let one_by_one = told(&mut redis, &tags, seed).await;
            reading.abort();
            sleep(Duration::from_millis(100)).await;
            assert!(
                bursts - before >= 50 && hits(SENT) == bursts,
                "{before}, {bursts}, {}",
                hits(SENT)
            );
            assert!(in_bursts.0 == one_by_one.0, "the replies differ");
            assert_eq!(in_bursts.1, one_by_one.1);
        }
    })
    .await;
}

#[simulated::test]
async fn what_lies_behind_a_lock_waits_and_keeps_its_order() {
    on(1, |cluster| async move {
        let shard = kv_client::slot::shard(b"{k}", KvOptions::default().shards);
        let pipelines = [
            ("incr {k}a;incr {k};incr {k}a", integers(&[1, 1, 2])),
            ("strlen {k}a;strlen {k};exists {k}b", integers(&[1, 1, 0])),
            (
                "incr {k}a;multi;incr {k}a;incr {k};exec;incr {k}a",
                Reply::Array(vec![
                    Reply::Integer(3),
                    Reply::ok(),
                    queued(),
                    queued(),
                    integers(&[4, 2]),
                    Reply::Integer(5),
                ]),
            ),
        ];
        for (lines, expected) in pipelines {
            let (id, mut redis) = (lock(&cluster, shard, "{k}").await, proxy(1).await);
            ask(&mut redis, "get {k}b").await;
            let (left, began) = (hits("burst: a command goes on alone"), now());
            let release = async {
                sleep(Duration::from_millis(200)).await;
                let client = cluster.client();
                client
                    .cluster()
                    .call(shard, Call::Tell(id, Notice::Abort))
                    .await
                    .expect("it is ended");
            };
            let piped = async { (pipe(&mut redis, lines).await, began.elapsed()) };
            let ((replies, took), ()) = tokio::join!(piped, release);
            assert_eq!(Reply::Array(replies), expected, "{lines}");
            assert!(took >= Duration::from_millis(200), "{lines}: {took:?}");
            assert_eq!(hits("burst: a command goes on alone"), left + 1, "{lines}");
            // The note of the key ends.
            sleep(Duration::from_secs(2)).await;
        }
    })
    .await;
}

fn queued() -> Reply {
    Reply::Simple("QUEUED".into())
}

#[simulated::test]
async fn commands_on_all_types_and_transactions_share_their_entries_on_every_port() {
    on(1, |cluster| async move {
        let leader = cluster.leader(1).await;
        let lines = [
            "hset {#}h f v",
            "rpush {#}l v",
            "sadd {#}s v",
            "zadd {#}z 1 v",
            "xadd {#}x * f v",
            "multi;incr {#}a;set {#}b v;exec",
        ];
        for (port, node) in [
            (PORTS[0], leader),
            (PORTS[1], leader),
            (PORTS[1], leader % 3 + 1),
        ] {
            let client = move |n: usize, mut redis| async move {
                for line in lines.iter().cycle().skip(n).take(12) {
                    let reply = ask(&mut redis, &line.replace('#', &n.to_string())).await;
                    assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
                }
            };
            crowd(1, |_| redis_address(port, 1, node), client).await;
            let before = hits(SENT);
            let spent = cost(
                &cluster,
                crowd(64, |_| redis_address(port, 1, node), client),
            )
            .await;
            assert_eq!(hits(SENT) - before, 64 * 12, "{port:?} of node {node}");
            assert!(
                10 * spent <= 64 * 12,
                "{spent} entries at {port:?} of node {node}"
            );
        }
    })
    .await;
}
