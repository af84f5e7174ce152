//! Scripts look the same through every server, and each of their changes is an event.

use super::*;
use kv_client::Watched;
use kv_wire::txn::{Call, Notice};
use world::net::inject::{Verdict, set_judge};

fn digest(source: &str) -> String {
    kv_script::digest(source.as_bytes())
}

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("NOSCRIPT"))
}

#[simulated::test]
async fn every_server_finds_what_eval_has_brought_until_a_flush() {
    let cluster = groups(2).await;
    let at = cluster.clone();
    let test = async move {
        let (mut one, mut other) = (proxy(1).await, proxy(2).await);
        let call = format!("evalsha {} 0", digest("return(8)"));
        for _ in 0..3 {
            assert_eq!(ask(&mut one, "eval return(8) 0").await, Reply::Integer(8));
            assert_eq!(ask(&mut other, &call).await, Reply::Integer(8));
            ask(&mut one, "script flush").await;
            assert!(is_unknown(&ask(&mut other, &call).await));
        }
        ask(&mut one, "eval return(8) 0").await;
        sleep(Duration::from_secs(2)).await;
        let before = entries(&at).await;
        for _ in 0..20 {
            ask(&mut one, "eval return(8) 0").await;
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(entries(&at).await, before);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_full_store_of_scripts_takes_the_next_one() {
    let cluster = groups(2).await;
    let test = async move {
        let (mut one, mut other) = (proxy(1).await, proxy(2).await);
        // The last needs more memory than a script begins with.
        for (n, bytes) in (0..).zip([1 << 20; 7].into_iter().chain([3 << 20])) {
            let source = format!("return({n})--{}", "x".repeat(bytes));
            let loaded = ask(&mut one, &format!("script load {source}")).await;
            assert_eq!(loaded, Reply::bulk(digest(&source)));
            let call = format!("evalsha {} 0", digest(&source));
            assert_eq!(ask(&mut other, &call).await, Reply::Integer(n));
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn eval_brings_a_script_again_that_has_made_room() {
    let cluster = groups(2).await;
    let test = async move {
        let (mut one, mut other) = (proxy(1).await, proxy(2).await);
        ask(&mut one, "eval return(8) 0").await;
        for n in 0..3 {
            let long = format!("eval return({n})--{} 0", "x".repeat(700 << 10));
            ask(&mut one, &long).await;
        }
        sleep(Duration::from_secs(3)).await;
        let call = format!("evalsha {} 0", digest("return(8)"));
        assert!(is_unknown(&ask(&mut other, &call).await));
        ask(&mut one, "eval return(8) 0").await;
        assert_eq!(ask(&mut other, &call).await, Reply::Integer(8));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The group that has the loaded scripts, and the other one.
async fn with_and_without_scripts(cluster: &KvCluster) -> [u64; 2] {
    let owners = cluster.config().await.shards;
    let shard = kv_client::slot::shard(b"scripts", owners.len() as u32);
    let with = owners[shard as usize].expect("an owner");
    [with, 3 - with]
}

#[simulated::test]
async fn a_flush_holds_for_a_server_that_had_never_reached_the_scripts() {
    let cluster = groups(2).await;
    let ([with, without], at) = (with_and_without_scripts(&cluster).await, cluster.clone());
    let test = async move {
        let (mut near, mut far) = (proxy(with).await, proxy(without).await);
        at.nodes.partition(&[&at.group(with), &at.group(without)]);
        assert_eq!(ask(&mut far, "eval return(7) 0").await, Reply::Integer(7));
        ask(&mut near, "script flush").await;
        at.nodes.heal();
        sleep(Duration::from_secs(5)).await;
        let call = format!("evalsha {} 0", digest("return(7)"));
        assert!(is_unknown(&ask(&mut far, &call).await));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_late_answer_does_not_bring_a_flushed_script_back() {
    // The leases of this level are so short that the server hears of the flush before the answer.
    let cluster = at_level(kv_redis::level::LONG_SCRIPT_LEASES - 1, 2).await;
    let [with, without] = with_and_without_scripts(&cluster).await;
    let test = async move {
        let (mut near, mut far, mut slow) = (
            proxy(with).await,
            proxy(without).await,
            proxy(without).await,
        );
        ask(&mut near, "script load return(7)").await;
        let [call, other] = ["return(7)", "none"].map(|it| format!("evalsha {} 0", digest(it)));
        // The second finds a leader that is known, and leaves a lease that is fresh.
        for _ in 0..2 {
            sleep(Duration::from_millis(200)).await;
            assert!(is_unknown(&ask(&mut far, &other).await));
        }
        let mut delay = Some(Verdict::Delay(Duration::from_millis(600)));
        set_judge(Some(Box::new(move |frame| {
            let is_answer =
                frame.kind == world::net::Kind::Reply && frame.channel == kv_client::api::CHANNEL;
            delay
                .take_if(|_| is_answer && frame.from.group == Some(with))
                .unwrap_or(Verdict::Pass)
        })));
        let late = call.clone();
        let late = world::sync::spawn(async move { ask(&mut slow, &late).await });
        sleep(Duration::from_millis(50)).await;
        let flush = world::sync::spawn(async move { ask(&mut near, "script flush").await });
        while world::observe::sink::hits("script: a server hears of a flush") == 0 {
            assert!(is_unknown(&ask(&mut far, &other).await));
        }
        assert!(is_unknown(&ask(&mut far, &call).await));
        assert_eq!(late.await.expect("it ends"), Reply::Integer(7));
        assert!(is_unknown(&ask(&mut far, &call).await));
        assert_eq!(flush.await.expect("it ends"), Reply::ok());
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The first script waits for a lock and the others for that one, so they share a transaction.
#[simulated::test]
async fn a_watch_notices_a_key_that_one_script_creates_and_the_next_deletes() {
    let cluster = groups(1).await;
    let c = cluster.clone();
    let test = async move {
        let (mut watching, mut scripts) = (proxy(1).await, Vec::new());
        ask(&mut watching, "watch k").await;
        for verb in ["exists", "incr", "del"] {
            ask(
                &mut watching,
                &format!("script load return(redis.call('{verb}','k'))"),
            )
            .await;
            scripts.push((verb, proxy(1).await));
        }
        let shard = kv_client::slot::shard(b"k", KvOptions::default().shards);
        let abort = Call::Tell(super::sharing::lock(&c, shard, "k").await, Notice::Abort);
        let mut running = Vec::new();
        for (verb, mut redis) in scripts {
            let line = format!("eval return(redis.call('{verb}','k')) 1 k");
            running.push(world::sync::spawn(
                async move { ask(&mut redis, &line).await },
            ));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        c.client()
            .cluster()
            .call(shard, abort)
            .await
            .expect("an abort");
        for (script, reply) in running.into_iter().zip([0, 1, 1]) {
            assert_eq!(script.await.expect("a reply"), Reply::Integer(reply));
        }
        assert!(world::observe::sink::hits("script: several share a transaction") > 0);
        assert_eq!(ask(&mut watching, "multi;exec").await, Reply::NullArray);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_script_that_creates_and_deletes_a_key_ends_its_watch() {
    let cluster = groups(1).await;
    let test = async move {
        let (mut watching, mut other) = (proxy(1).await, proxy(1).await);
        ask(&mut watching, "watch k").await;
        let script = "redis.call('incr','k')return(redis.call('del','k'))";
        let deleted = ask(&mut other, &format!("eval {script} 1 k")).await;
        assert_eq!(deleted, Reply::Integer(1));
        assert_eq!(ask(&mut watching, "multi;exec").await, Reply::NullArray);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_script_notifies_of_a_result_that_it_stores_in_a_new_key() {
    let cluster = groups(1).await;
    let test = async move {
        let (mut hearing, mut other) = (proxy(1).await, proxy(1).await);
        ask(&mut other, "sadd a 1;config set notify-keyspace-events EA").await;
        ask(&mut hearing, "psubscribe __keyevent@0__:*").await;
        let script = "return(redis.call('sunionstore','b','a'))";
        ask(&mut other, &format!("eval {script} 0")).await;
        sleep(Duration::from_secs(1)).await;
        let heard = format!("{:?}", ask(&mut hearing, "ping").await);
        assert!(heard.contains("sunionstore"), "{heard}");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// Scripts that wait for one key share a transaction.
#[simulated::test]
async fn each_script_on_a_collection_is_an_event() {
    let cluster = groups(1).await;
    let at = cluster.clone();
    let test = async move {
        let mut watch = at
            .client()
            .watch(Watched::key(b"k"))
            .await
            .expect("a watch");
        // Enough for pages, and now and then the list begins anew.
        let script = "if\tredis.call('llen','k')>=20\tthen\tredis.call('del','k')end\t\
                      return\tredis.call('rpush','k',('v'):rep(900))";
        let clients = (0..8).map(|_| {
            world::sync::spawn(async move {
                let (mut redis, mut lengths) = (proxy(1).await, 0);
                for _ in 0..5 {
                    lengths += number(&ask(&mut redis, &format!("eval {script} 1 k")).await);
                }
                lengths
            })
        });
        let mut lengths = 0;
        for client in clients.collect::<Vec<_>>() {
            lengths += client.await.expect("a client panicked");
        }
        assert_eq!(lengths, 2 * (1..=20).sum::<i64>());
        let all = ask(&mut proxy(1).await, "lrange k 0 -1").await;
        assert!(all == Reply::Array(vec![Reply::bulk("v".repeat(900)); 20]));
        let mut events = 0;
        while let Ok(event) = tokio::time::timeout(Duration::from_secs(2), watch.next()).await {
            event.expect("it goes on");
            events += 1;
        }
        assert_eq!(events, 40);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// Each key is locked all the time, by one script after the other.
#[simulated::test]
async fn a_scan_waits_only_for_the_locks_that_are_older() {
    let cluster = groups(1).await;
    let test = async move {
        let hog = |n: u64| async move {
            let mut redis = proxy(1).await;
            let keys = format!("2 {{a}}own{n} {{a}}{}", n / 3);
            // A script that asks for the time takes locks.
            let script =
                format!("eval redis.call('time')return(redis.call('incr',KEYS[2])) {keys}");
            let script = commands(&script);
            loop {
                redis.exchange(&script, Duration::from_secs(60)).await;
            }
        };
        let hogs = Vec::from_iter((0..90).map(|n| world::sync::spawn(hog(n))));
        sleep(Duration::from_secs(2)).await;
        let Reply::Array(keys) = ask(&mut proxy(1).await, "keys *").await else {
            panic!("no keys are listed");
        };
        assert_eq!(keys.len(), 30);
        hogs.iter().for_each(|hog| hog.abort());
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
