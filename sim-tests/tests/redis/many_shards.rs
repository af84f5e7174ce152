//! With 256 shards, flushes, scans and watches pay for each group, and not for each shard.

use super::*;
use kv_client::{Event, Watch, Watched};
use kv_thresholds::Threshold;
use sim_tests::sim::trace::marks;
use std::collections::BTreeSet;
use tokio::time::timeout;

async fn start() -> KvCluster {
    let options = KvOptions {
        groups: 2,
        shards: 256,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster
}

fn mset(keys: usize) -> String {
    (0..keys).fold("mset".to_owned(), |line, n| format!("{line} k{n} v"))
}

#[simulated::test]
async fn a_flush_takes_one_entry_in_each_group_and_spares_other_databases() {
    let cluster = start().await;
    let own = cluster.clone();
    let test = async move {
        let mut to = proxy(1).await;
        for _session_is_open in [false, true] {
            ask(&mut to, &mset(500)).await;
            sleep(Duration::from_secs(1)).await;
            let before = entries(&own).await;
            assert_eq!(ask(&mut to, "flushall;dbsize").await, Reply::Integer(0));
            assert!(entries(&own).await - before <= 4);
        }
        let lines = format!("{};select 1;{};flushdb;dbsize", mset(500), mset(50));
        assert_eq!(ask(&mut to, &lines).await, Reply::Integer(0));
        assert_eq!(ask(&mut to, "select 0;dbsize").await, Reply::Integer(500));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_master_flushes_the_shards_whose_moves_to_it_wait_behind_others() {
    let cluster = start().await;
    let own = cluster.clone();
    let test = async move {
        let client = own.client();
        for shard in 0..8 {
            client.put(&own.key_of(shard, 0), b"").await.unwrap();
        }
        for shard in 0..8 {
            own.controller()
                .move_shard(shard, 2, Duration::from_secs(9))
                .await
                .unwrap();
        }
        let address = redis_address(RedisPort::Cluster, 2, own.leader(2).await);
        let mut master = Connection::open(&address).await.unwrap();
        assert_eq!(ask(&mut master, "flushall").await, Reply::ok());
        assert_eq!(ask(&mut proxy(1).await, "dbsize").await, Reply::Integer(0));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_scan_reads_neighbouring_shards_together_and_returns_each_key_once() {
    let cluster = start().await;
    cluster.move_shard(7, 2).await;
    cluster.settled().await;
    let test = async move {
        let mut to = proxy(1).await;
        ask(&mut to, &mset(700)).await;
        sleep(Duration::from_secs(1)).await;
        for (count, most_calls) in [(1000, 1), (100, 8), (3, 700)] {
            let (mut cursor, mut keys, mut calls) = (0, Vec::new(), 0);
            while calls == 0 || cursor != 0 {
                let reply = ask(&mut to, &format!("scan {cursor} count {count}")).await;
                let Reply::Array(parts) = reply else {
                    panic!("{reply:?}");
                };
                let [next, Reply::Array(found)] = &parts[..] else {
                    panic!("{parts:?}");
                };
                keys.extend(found.iter().map(|key| format!("{key:?}")));
                (cursor, calls) = (number(next), calls + 1);
            }
            assert_eq!([keys.len(), BTreeSet::from_iter(&keys).len()], [700; 2]);
            assert!(calls <= most_calls, "{calls} calls with {count}");
            assert!(marks()["scan: one query reads several shards"] >= 250);
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

async fn next_key(watch: &mut Watch) -> Bytes {
    match timeout(Duration::from_secs(20), watch.next()).await {
        Ok(Ok(Event::Put { key, .. })) => key,
        other => panic!("{other:?}"),
    }
}

#[simulated::test]
async fn a_thousand_prefixes_fit() {
    let cluster = start().await;
    let client = cluster.clone();
    let test = async move {
        let (client, mut last) = (client.client(), None);
        for number in 0..1000 {
            let watched = Watched::prefix(format!("w{number}:").as_bytes());
            last = Some(client.watch(watched).await.unwrap());
        }
        client.put(b"w999:a", b"").await.unwrap();
        assert_eq!(next_key(&mut last.unwrap()).await, "w999:a");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_watch_that_names_no_positions_misses_nothing() {
    // An answer has room for one event.
    Threshold::PullBytes.lower(32);
    let cluster = start().await;
    let own = cluster.clone();
    let test = async move {
        let client = own.client();
        let mut watch = client.watch(Watched::prefix(b"s")).await.unwrap();
        for (round, shard) in [3, 4, 200, 5, 5, 6].into_iter().enumerate() {
            let _ = timeout(Duration::from_millis(200), watch.next()).await;
            if round == 4 {
                own.move_shard(shard, 2).await;
                own.wait_settled().await;
            }
            let keys = [0, 1, 2].map(|n| own.key_of(shard, n));
            for key in &keys {
                client.put(key, &[0; 40]).await.unwrap();
            }
            for key in &keys {
                assert_eq!(next_key(&mut watch).await, key);
            }
        }
        assert!(marks()["feed: entries are found by a mark"] >= 4);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
