//! Writes and expiry of keys that are not in the system's cache.

use super::counts::first_proxy;
use super::*;
use world::disk::SimDiskOptions;
use world::observe::sink::hits;

const WAITS: &str = "store: a lookup waits for the disk";

/// Runs a test on one member, with the limits of a real one.
async fn on_one_member<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(KvCluster) -> F) {
    let options = KvOptions {
        replicas: 1,
        adjust: Arc::new(|replica| {
            replica.store = Default::default();
            replica.flush_log_bytes = 16 << 20;
            replica.max_unflushed_bytes = 32 << 20;
            replica.store.compress = false;
            replica.store.scrub_pause = Duration::from_secs(3600);
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    cluster.nodes.run(test(cluster.clone())).await;
    cluster.nodes.finish().await;
}

/// Waits for the flush of an idle member. From then on, its system caches only what is read.
async fn cool_down(cluster: &KvCluster) {
    sleep(Duration::from_secs(12)).await;
    let disk = cluster.nodes.disk(cluster.key(1, 1));
    disk.set_options(SimDiskOptions {
        cached_reads: Some(2000),
        ..disk.options()
    });
}

#[simulated::test]
async fn the_pages_of_cold_collections_are_loaded_before_their_writes_are_applied() {
    on_one_member(|cluster| async move {
        let (mut redis, value) = (proxy(1).await, "v".repeat(200));
        let fields: String = (0..100).map(|n| format!(" f{n} {value}")).collect();
        for n in 0..64 {
            ask(&mut redis, &format!("hset h{n}{fields}")).await;
        }
        cool_down(&cluster).await;
        let mut waits = Vec::new();
        for first in [0, 32] {
            let add = |n: usize, mut redis| async move {
                let added = ask(&mut redis, &format!("hset h{} new 1", first + n)).await;
                assert_eq!(number(&added), 1);
            };
            crowd(32, first_proxy, add).await;
            waits.push(hits(WAITS));
        }
        // The first cold rows are a surprise.
        assert!(waits[0] > 0 && waits[1] - waits[0] < 4, "{waits:?}");
    })
    .await;
}

#[simulated::test]
async fn cold_keys_are_loaded_before_they_expire() {
    on_one_member(|cluster| async move {
        let (mut redis, value) = (proxy(1).await, "v".repeat(4000));
        let sets: String = (0..200)
            .map(|n| format!("set k{n} {value} px 20000;"))
            .collect();
        pipe(&mut redis, &sets).await;
        cool_down(&cluster).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(number(&ask(&mut redis, "dbsize").await), 0);
        // The counters of each shard are not loaded, and its keys are.
        assert!(hits("apply: cold rows are loaded first") > 0);
        assert!(hits(WAITS) < 40, "{}", hits(WAITS));
    })
    .await;
}
