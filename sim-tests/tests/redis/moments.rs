//! A transaction over two groups waits for a lock in between. It still happens at one moment.

use super::*;
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{Call, Claim, Notice};
use sim_tests::sim::nodes::Launch;
use tokio::task::JoinHandle;
use world::clock::unix_ms;

/// How long the second key is locked, milliseconds.
const WAIT: i64 = 800;

/// Locks a key for [`WAIT`].
async fn hold(cluster: &KvCluster, key: &str) -> JoinHandle<()> {
    let (client, key) = (cluster.client(), Bytes::from(key.to_owned()));
    let shard = kv_client::slot::shard(&key, cluster.config().await.shards.len() as u32);
    let claim = Claim {
        keys: [(key, true)].into(),
        ..Claim::default()
    };
    let Ok(StepReply::Granted(id, _)) = client
        .cluster()
        .step(shard, Step::Begin(1, claim).into())
        .await
    else {
        panic!("the key is free");
    };
    world::sync::spawn(async move {
        sleep(Duration::from_millis(WAIT as u64)).await;
        let told = client
            .cluster()
            .call(shard, Call::Tell(id, Notice::Abort))
            .await;
        told.expect("its group is up");
    })
}

/// Lets the group without the first shard answer after [`WAIT`], and returns a connection to the
/// other. A transaction keeps its first lock meanwhile, which it would give up for a locked key.
async fn slow_second_group(cluster: &KvCluster) -> Connection {
    let first = cluster.config().await.shards[0].expect("an owner");
    let (mut redis, [low, high]) = (proxy(first).await, two_keys(cluster).await);
    // So its server knows the leaders, and has its sessions.
    ask(
        &mut redis,
        &format!("multi;incr {{{low}}}n;incr {{{high}}}n;exec"),
    )
    .await;
    let (nodes, slow) = (cluster.nodes.clone(), cluster.group(3 - first));
    slow.iter().for_each(|key| nodes.pause(*key));
    world::sync::spawn(async move {
        sleep(Duration::from_millis(WAIT as u64)).await;
        slow.iter().for_each(|key| nodes.resume(*key));
    });
    redis
}

#[simulated::test]
async fn a_key_does_not_expire_early_by_a_slow_group() {
    let cluster = groups(2).await;
    let ([low, high], at) = (two_keys(&cluster).await, cluster.clone());
    let test = async move {
        let lines = format!("multi;set {low} v px 5000;incr {high};exec;pttl {low}");
        let left = number(&ask(&mut slow_second_group(&at).await, &lines).await);
        assert!((4800..=5100).contains(&left), "{left} ms");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_key_does_not_expire_early_by_the_wait_for_a_lock() {
    let cluster = groups(2).await;
    let ([low, high], at) = (two_keys(&cluster).await, cluster.clone());
    let test = async move {
        let mut redis = proxy(1).await;
        let script = "eval redis.call('pexpire',KEYS[1],5000) 2";
        for lines in [
            format!("multi;set {low} v px 5000;incr {high};exec"),
            format!("multi;getex {low} px 5000;incr {high};exec"),
            format!("{script} {low} {high}"),
        ] {
            ask(&mut redis, &format!("set {low} v px 5000")).await;
            hold(&at, &high).await;
            let left = number(&ask(&mut redis, &format!("{lines};pttl {low}")).await);
            assert!((4800..=5100).contains(&left), "{lines}: {left} ms");
        }

        // A time of day, and a lifetime that comes from the other group.
        hold(&at, &high).await;
        let due = unix_ms() + 5000;
        let lines = format!("multi;set {low} v pxat {due};incr {high};exec;pttl {low}");
        let left = number(&ask(&mut redis, &lines).await);
        assert!(unix_ms() + left >= due, "{left} ms");
        ask(&mut redis, &format!("pexpire {high} 5000")).await;
        let due = unix_ms() + 5000;
        hold(&at, &high).await;
        let left = number(&ask(&mut redis, &format!("rename {high} {low};pttl {low}")).await);
        assert!(unix_ms() + left >= due - 100, "{left} ms");

        // A deadline that is only kept does not move.
        ask(&mut redis, &format!("set {low} 1 px 5000")).await;
        hold(&at, &high).await;
        let lines = format!("multi;incr {low};incr {high};exec;pttl {low}");
        let left = number(&ask(&mut redis, &lines).await);
        assert!(left <= 5000 - WAIT, "{left} ms");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn keys_with_one_time_of_day_vanish_together() {
    let cluster = groups(2).await;
    let ([low, high], at) = (two_keys(&cluster).await, cluster.clone());
    let test = async move {
        let (mut redis, other) = (proxy(1).await, format!("{{{high}}}other"));
        let due = unix_ms() + WAIT * 3 / 4;
        ask(
            &mut redis,
            &format!("set {low} v pxat {due};set {high} v pxat {due}"),
        )
        .await;
        hold(&at, &other).await;
        let script = "eval return{redis.call('exists',KEYS[1]),redis.call('exists',KEYS[2])} 3";
        let seen = ask(&mut redis, &format!("{script} {low} {high} {other}")).await;
        assert_eq!(seen, Reply::Array(vec![Reply::Integer(0); 2]));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// One group's clocks are a little ahead. Scripts have the common key with and without one there,
/// declared or not.
#[simulated::test]
async fn the_time_of_scripts_on_one_key_never_goes_back() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let ahead = 3 - cluster.config().await.shards[0].expect("an owner");
    for key in cluster.group(ahead) {
        cluster.nodes.time_of_day(key, 200);
    }
    let push = format!(
        "local\tt=redis.call('time')redis.call('rpush','{low}',t[1]..('%06d'):format(t[2]))"
    );
    let keys = [
        format!("1 {low}"),
        format!("2 {low} {high}"),
        format!("1 {high}"),
    ];
    let clients = (0..6).map(|n| {
        let line = format!("eval {push} {}", keys[n % 3]);
        cluster.nodes.client_node().launch(async move {
            let mut redis = proxy(1 + n as u64 % 2).await;
            for _ in 0..8 {
                redis
                    .exchange(&commands(&line), Duration::from_secs(60))
                    .await;
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.expect("a client panicked");
    }
    let Reply::Array(times) = say(&cluster, RedisPort::Proxy, &format!("lrange {low} 0 -1")).await
    else {
        panic!("no list");
    };
    let times: Vec<i64> = times.iter().map(number).collect();
    assert!(times.len() > 30 && times.is_sorted(), "{times:?}");
    cluster.nodes.finish().await;
}

/// The time of the group with the slower clocks stands still when a shard arrives there. Batches of
/// scripts would then show the microseconds of the same millisecond again and again.
#[simulated::test]
async fn the_time_of_scripts_never_goes_back_beside_a_moving_shard() {
    let cluster = groups(2).await;
    let ([low, high], shards) = (two_keys(&cluster).await, cluster.config().await.shards);
    let behind = shards[0].expect("an owner");
    for key in cluster.group(3 - behind) {
        cluster.nodes.time_of_day(key, 450);
    }
    let push = "local\tt=redis.call('time')redis.call('rpush',KEYS[1],t[1]..('%06d'):format(t[2]))";
    let end = world::clock::now() + Duration::from_secs(2);
    let client = |key: &String| {
        let line = commands(&format!("eval {push} 1 {key}"));
        cluster.nodes.client_node().launch(async move {
            let mut redis = proxy(1).await;
            while world::clock::now() < end {
                redis.exchange(&line, Duration::from_secs(60)).await;
            }
        })
    };
    let clients = [&low, &low, &low, &low, &low, &low, &high].map(client);
    sleep(Duration::from_millis(700)).await;
    let shard = kv_client::slot::shard(high.as_bytes(), shards.len() as u32);
    cluster.move_shard(shard, behind).await;
    for client in clients {
        client.await.expect("a client panicked");
    }
    for key in [low, high] {
        let all = say(&cluster, RedisPort::Proxy, &format!("lrange {key} 0 -1")).await;
        let Reply::Array(times) = all else {
            panic!("{all:?}");
        };
        let times = Vec::from_iter(times.iter().map(number));
        assert!(times.len() > 5 && times.is_sorted(), "{times:?}");
    }
    cluster.nodes.finish().await;
}
