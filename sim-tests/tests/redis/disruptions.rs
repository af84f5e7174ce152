//! While leaders fail and shards move: the order of pipelines, what counts once, scans and errors.

use super::*;
use sim_tests::history::{Answer, Call};
use sim_tests::sim::Recorder;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::recorder::token;

#[simulated::test]
async fn a_pipeline_keeps_its_order_through_a_change_of_leader() {
    pipelines_through_changes_of_leader(groups(1).await).await;
}

#[simulated::test]
async fn a_pipeline_keeps_its_order_in_several_runs() {
    kv_thresholds::Threshold::RunWrites.lower(2);
    pipelines_through_changes_of_leader(groups(1).await).await;
}

/// Clients send pipelines of writes and reads while leaders die. What was acknowledged is there
/// once, in the order in which it was sent, and a read sees all writes before it in its pipeline.
async fn pipelines_through_changes_of_leader(cluster: KvCluster) {
    let recorder = Recorder::default();
    let stop = Arc::new(AtomicBool::new(false));
    let clients = PORTS.into_iter().zip(1..).map(|(port, number)| {
        let (cluster, recorder, stop) = (cluster.clone(), recorder.clone(), stop.clone());
        let node = cluster.nodes.client_node();
        node.launch(async move {
            let mut redis = recorder.redis(cluster.redis(port), number, false);
            let key = format!("list-{number}");
            for round in 1u64.. {
                if stop.load(Relaxed) {
                    return;
                }
                let append = |n| Call::Append(token(number, 20 * round + n));
                let mut calls: Vec<Call> = (0..12).map(append).collect();
                calls.insert(6, Call::Get);
                calls.push(Call::Get);
                let answers = redis.pipeline(key.as_bytes(), calls.clone()).await;
                let lengths = answers.iter().filter_map(|answer| match answer {
                    Ok(Answer::Length(length)) => Some(*length),
                    _ => None,
                });
                let lengths: Vec<u64> = lengths.collect();
                assert!(lengths.is_sorted(), "replies out of order: {lengths:?}");
                for (at, answer) in answers.iter().enumerate() {
                    let Ok(Answer::Value(value)) = answer else {
                        continue;
                    };
                    let value = value.clone().unwrap_or_default();
                    for (call, before) in calls[..at].iter().zip(&answers) {
                        if let (Call::Append(token), Ok(_)) = (call, before) {
                            let seen = value.windows(token.len()).any(|w| w == token);
                            assert!(
                                seen,
                                "a read does not see {token:?}, which was sent before it"
                            );
                        }
                    }
                }
            }
        })
    });
    let clients: Vec<_> = clients.collect();

    for _ in 0..5 {
        recorder.progress(100).await;
        another_leader(&cluster, 1).await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }

    // Every list as it is at the end, against all appends.
    let (c, r) = (cluster.clone(), recorder.clone());
    let last = async move {
        let mut redis = r.redis(c.redis(RedisPort::Proxy), 0, false);
        for number in 1..=PORTS.len() {
            let read = redis
                .perform(format!("list-{number}").as_bytes(), Call::Get)
                .await;
            assert!(read.is_ok(), "{read:?}");
        }
    };
    cluster.nodes.run(last).await;
    recorder.judge_tokens();
    cluster.nodes.finish().await;
}

/// Additions through the proxy port, while leaders die and the shard moves. Each is answered, and
/// counts once.
#[simulated::test]
async fn an_addition_through_the_proxy_port_counts_once() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = cluster.key_of(shard, 0);
    let (stop, sum) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let adding = (0..4).map(|_| {
        let (cluster, key) = (cluster.clone(), key.clone());
        let (stop, sum) = (stop.clone(), sum.clone());
        let node = cluster.nodes.client_node();
        node.launch(async move {
            // Servers of the group that nobody kills.
            let mut redis = cluster.redis_of(RedisPort::Proxy, &[(2, 1), (2, 2), (2, 3)]);
            while !stop.load(Relaxed) {
                let answer = redis.ask(&key, &[command(&[b"INCR", &key])]).await;
                assert!(matches!(answer, Ok(Reply::Integer(_))), "{answer:?}");
                sum.fetch_add(1, Relaxed);
            }
        })
    });
    let adding: Vec<_> = adding.collect();

    for owner in [2, 1, 2, 1] {
        another_leader(&cluster, 1).await;
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    for client in adding {
        client.await.expect("a client panicked");
    }
    let c = cluster.clone();
    let read = async move { c.client().get(&key).await.expect("get") };
    let read = cluster.nodes.run(read).await.expect("it is there");
    assert_eq!(read, sum.load(Relaxed).to_string());
    assert!(sum.load(Relaxed) > 100, "only {sum:?} additions");
    cluster.nodes.finish().await;
}

/// A client scans all keys in small steps while shards move between groups, and other keys come and
/// go.
#[simulated::test]
async fn a_scan_through_moves_finds_every_key_that_stays() {
    const STAY: usize = 300;
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let stay: Vec<Vec<u8>> = (0..STAY).map(|n| cluster.key_of(shard, n)).collect();
    let (c, keys) = (cluster.clone(), stay.clone());
    let filled = async move {
        let mut redis = c.redis(RedisPort::Proxy);
        let set = |key: &Vec<u8>| command(&[b"SET", key, b"value"]);
        let commands: Vec<Bytes> = keys.iter().map(set).collect();
        let answers = redis.pipeline(b"", &commands).await;
        assert!(answers.iter().all(|a| *a == Ok(Reply::ok())));
    };
    cluster.nodes.run(filled).await;

    // Other keys of the shard come and go.
    let stop = Arc::new(AtomicBool::new(false));
    let (c, stopped) = (cluster.clone(), stop.clone());
    let others: Vec<Vec<u8>> = (STAY..STAY + 50)
        .map(|n| cluster.key_of(shard, n))
        .collect();
    let changing = cluster.nodes.client_node().launch(async move {
        let mut redis = c.redis(RedisPort::Proxy);
        while !stopped.load(Relaxed) {
            for name in [&b"INCR"[..], b"DEL"] {
                let all = others.iter().map(|key| command(&[name, key]));
                redis.pipeline(b"", &all.collect::<Vec<_>>()).await;
            }
        }
    });

    let (c, stopped, keys) = (cluster.clone(), stop.clone(), stay.clone());
    let scanning = cluster.nodes.client_node().launch(async move {
        let mut redis = c.redis(RedisPort::Proxy);
        let mut scans = 0;
        while !stopped.load(Relaxed) {
            let found = redis.scan(7).await.expect("every step is answered");
            let lost = keys.iter().filter(|key| !found.contains(&key[..]));
            let lost: Vec<String> = lost
                .map(|key| String::from_utf8_lossy(key).into())
                .collect();
            assert!(lost.is_empty(), "a scan did not find {lost:?}");
            scans += 1;
        }
        scans
    });
    for owner in [2, 1, 2, 1, 2, 1] {
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
        sleep(between(500, 2000)).await;
    }
    stop.store(true, Relaxed);
    let scans = scanning.await.expect("the scanning client panicked");
    changing.await.expect("the changing client panicked");
    assert!(scans > 2, "only {scans} scans");
    cluster.nodes.finish().await;
}

/// A transaction that watches a key fails when the key has changed, though its value is the same
/// again.
#[simulated::test]
async fn a_watched_key_that_has_its_old_value_again_has_changed() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = cluster.key_of(shard, 0);
    let c = cluster.clone();
    let watching = async move {
        let mut other = c.redis(RedisPort::Proxy);
        let mut redis = c.redis(RedisPort::Proxy);
        let limit = Duration::from_secs(20);
        let set = |value: &[u8]| command(&[b"SET", &key, value]);
        let commit = || [command(&[b"MULTI"]), set(b"mine"), command(&[b"EXEC"])];
        for round in 0..4 {
            other.ask(&key, &[set(b"a")]).await.expect("set");
            let mut connection = redis.take(&key).await.expect("a connection");
            let watch = [command(&[b"WATCH", &key])];
            connection.exchange(&watch, limit).await;
            // The key is changed there and back; or it only moves with its shard.
            let changed = round % 2 == 0;
            if changed {
                other.ask(&key, &[set(b"b")]).await.expect("set");
                other.ask(&key, &[set(b"a")]).await.expect("set");
            }
            c.controller()
                .move_shard(shard, 1 + (round + 1) % 2, limit)
                .await
                .expect("moved");
            c.wait_settled().await;
            let answer = connection.exchange(&commit(), limit).await.pop();
            match answer {
                Some(Ok(Reply::NullArray)) if changed => {}
                Some(Ok(Reply::Array(_))) if !changed => {}
                other => panic!("changed: {changed}, and EXEC is answered {other:?}"),
            }
            redis.give_back(&key, connection, &[]);
        }
    };
    cluster.nodes.run(watching).await;
    cluster.nodes.finish().await;
}

/// What a command on the cluster port answers when it was not carried out, or may not have been.
#[simulated::test]
async fn a_word_that_means_try_again_comes_only_without_effect() {
    let cluster = groups(1).await;
    let (stop, refused) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let adding = (0..6u64).map(|number| {
        let (cluster, stop, refused) = (cluster.clone(), stop.clone(), refused.clone());
        let node = cluster.nodes.client_node();
        node.launch(async move {
            let mut redis = cluster.redis(RedisPort::Cluster);
            let key = format!("count-{number}");
            let key = key.as_bytes();
            let (mut least, mut unknown) = (0, 0);
            while !stop.load(Relaxed) {
                match redis.pipeline(key, &[command(&[b"INCR", key])]).await.pop() {
                    Some(Ok(Reply::Integer(sum))) => {
                        let most = least + 1 + unknown;
                        assert!(
                            (least + 1..=most).contains(&sum),
                            "{sum}, after {least} and {unknown} additions of unknown outcome"
                        );
                        (least, unknown) = (sum, 0);
                    }
                    Some(Err(Failure::Refused(_))) => {
                        refused.fetch_add(1, Relaxed);
                        sleep(between(1, 20)).await;
                    }
                    Some(Err(Failure::Unknown(_))) => unknown += 1,
                    other => panic!("{other:?}"),
                }
            }
        })
    });
    let adding: Vec<_> = adding.collect();
    for _ in 0..6 {
        // The leader is cut off while it has commands under way, and hears of its successor later.
        sleep(between(500, 1000)).await;
        let leader = cluster.key(1, cluster.leader(1).await);
        let others: Vec<_> = cluster
            .group(1)
            .into_iter()
            .filter(|key| *key != leader)
            .collect();
        cluster.nodes.partition(&[&[leader], &others]);
        sleep(between(1000, 3000)).await;
        cluster.nodes.heal();
    }
    sleep(Duration::from_secs(3)).await;
    stop.store(true, Relaxed);
    for client in adding {
        client.await.expect("a client panicked");
    }
    assert!(refused.load(Relaxed) > 0, "nothing was refused");
    cluster.nodes.finish().await;
}
