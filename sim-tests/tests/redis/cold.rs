//! Commands on keys that are not in the system's cache.

use super::counts::first_proxy;
use super::*;
use world::clock::now;
use world::disk::SimDiskOptions;
use world::observe::sink::hits;

const WAITS: &str = "store: a read waits for the disk";
/// No look ahead names the rows of sessions.
const FEW_WAITS: u64 = 12;

/// Runs a test on one group, with the limits of real servers.
async fn on_members<F: Future<Output = ()> + Send + 'static>(
    replicas: u64,
    test: impl FnOnce(KvCluster) -> F,
) {
    let options = KvOptions {
        replicas,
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
async fn cool_down(cluster: &KvCluster, node: u64) {
    sleep(Duration::from_secs(12)).await;
    let disk = cluster.nodes.disk(cluster.key(1, node));
    disk.set_options(SimDiskOptions {
        cached_reads: Some(2000),
        ..disk.options()
    });
}

async fn proxy_of(node: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, 1, node);
    Connection::open(&address).await.expect("the port is open")
}

/// Makes the hashes `h0`, `h1` and so on, each of several pages.
async fn make_hashes(redis: &mut Connection, count: usize) {
    let value = "v".repeat(200);
    let fields: String = (0..100).map(|n| format!(" f{n} {value}")).collect();
    for n in 0..count {
        ask(redis, &format!("hset h{n}{fields}")).await;
    }
}

#[simulated::test]
async fn the_pages_of_cold_collections_are_loaded_before_their_writes_are_applied() {
    on_members(1, |cluster| async move {
        make_hashes(&mut proxy(1).await, 32).await;
        cool_down(&cluster, 1).await;
        let add = |n: usize, mut redis| async move {
            assert_eq!(
                number(&ask(&mut redis, &format!("hset h{n} new 1")).await),
                1
            );
        };
        crowd(32, first_proxy, add).await;
        assert!(hits(WAITS) < FEW_WAITS, "{}", hits(WAITS));
    })
    .await;
}

#[simulated::test]
async fn the_pages_of_deleted_collections_are_loaded_before_they_are_freed() {
    on_members(1, |cluster| async move {
        let mut redis = proxy(1).await;
        make_hashes(&mut redis, 100).await;
        cool_down(&cluster, 1).await;
        let keys = String::from_iter((0..100).map(|n| format!(" h{n}")));
        assert_eq!(number(&ask(&mut redis, &format!("del{keys}")).await), 100);
        sleep(Duration::from_secs(5)).await;
        assert!(hits("expiry: pages of a deleted collection are deleted") >= 100);
        assert!(hits(WAITS) < FEW_WAITS, "{}", hits(WAITS));
    })
    .await;
}

#[simulated::test]
async fn a_follower_loads_the_pages_that_a_script_replaces() {
    on_members(3, |cluster| async move {
        let leader = cluster.leader(1).await;
        let mut redis = proxy_of(leader).await;
        make_hashes(&mut redis, 32).await;
        cool_down(&cluster, leader % 3 + 1).await;
        for n in 0..32 {
            let script = format!("eval return(redis.call('hset',KEYS[1],'f7','new')) 1 h{n}");
            assert_eq!(number(&ask(&mut redis, &script).await), 0);
        }
        sleep(Duration::from_secs(1)).await;
        let rounds = hits("apply: cold rows are loaded first");
        assert!(rounds > FEW_WAITS, "{rounds}");
        assert!(hits(WAITS) < FEW_WAITS, "{}", hits(WAITS));
    })
    .await;
}

#[simulated::test]
async fn an_index_is_filled_changed_and_dropped_without_waiting_for_cold_rows() {
    on_members(1, |cluster| async move {
        let (mut redis, text) = (proxy(1).await, "w".repeat(3000));
        let sets =
            |n: usize| String::from_iter((0..100).map(|d| format!("hset d{d} n {n} t {text};")));
        pipe(&mut redis, &sets(1)).await;
        for commands in [
            "ft.create i schema n numeric t tag",
            &sets(2),
            "ft.dropindex i",
        ] {
            cool_down(&cluster, 1).await;
            pipe(&mut redis, commands).await;
        }
        // A dropped index is kept for a minute.
        sleep(Duration::from_secs(80)).await;
        assert!(hits("index: the last rows of a dropped one are deleted") > 0);
        assert!(hits(WAITS) < 3 * FEW_WAITS, "{}", hits(WAITS));
    })
    .await;
}

#[simulated::test]
async fn the_cold_keys_of_one_read_are_loaded_side_by_side() {
    on_members(1, |cluster| async move {
        let (mut redis, value) = (proxy(1).await, "v".repeat(100));
        let filler = "v".repeat(5000);
        let sets = (0..50).map(|n| format!("set k{n} {value};set {{k{n}}} {filler};"));
        pipe(&mut redis, &String::from_iter(sets)).await;
        cool_down(&cluster, 1).await;
        let keys = String::from_iter((0..50).map(|n| format!(" k{n}")));
        let values = Reply::Array(vec![Reply::bulk(value); 50]);
        assert_eq!(ask(&mut redis, &format!("mget{keys}")).await, values);
        let rounds = hits("read: waits for a block of the disk");
        assert!((1..10).contains(&rounds), "{rounds}");
    })
    .await;
}

/// A warm follower has shown the write. The leader, which still loads its rows, must not show the
/// older value afterwards.
#[simulated::test]
async fn reads_pass_a_cold_write_unless_it_changes_their_keys() {
    on_members(3, |cluster| async move {
        const SLOW: Duration = Duration::from_millis(150);
        let leader = cluster.leader(1).await;
        let (mut writer, mut reader) = (proxy_of(leader).await, proxy_of(leader).await);
        let address = redis_address(RedisPort::Cluster, 1, leader % 3 + 1);
        let mut follower = Connection::open(&address).await.expect("the port is open");
        ask(&mut follower, "readonly").await;
        make_hashes(&mut writer, 1).await;
        cool_down(&cluster, leader).await;
        pipe(&mut writer, "set flag old;set other 1").await;
        let disk = cluster.nodes.disk(cluster.key(1, leader));
        let usual = disk.options();
        disk.set_options(SimDiskOptions {
            latency: (SLOW, SLOW),
            ..disk.options()
        });
        let write = commands("multi;set flag new;hset h0 new 1;exec");
        writer.send(&write).await.expect("it is open");
        while ask(&mut follower, "get flag").await != Reply::bulk("new") {}
        assert_eq!(ask(&mut reader, "get other").await, Reply::bulk("1"));
        assert!(hits("read: it passes entries that wait for the disk") > 0);
        let began = now();
        assert_eq!(ask(&mut reader, "get flag").await, Reply::bulk("new"));
        assert!(began.elapsed() > SLOW / 2, "{:?}", began.elapsed());
        disk.set_options(usual);
    })
    .await;
}

#[simulated::test]
async fn cold_keys_are_loaded_before_they_expire() {
    on_members(1, |cluster| async move {
        let (mut redis, value) = (proxy(1).await, "v".repeat(4000));
        let sets: String = (0..200)
            .map(|n| format!("set k{n} {value} px 20000;"))
            .collect();
        pipe(&mut redis, &sets).await;
        cool_down(&cluster, 1).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(number(&ask(&mut redis, "dbsize").await), 0);
        assert!(hits("apply: cold rows are loaded first") > 0);
        assert!(hits(WAITS) < FEW_WAITS, "{}", hits(WAITS));
    })
    .await;
}
