//! What commands cost in log entries and requests, for one client and in a crowd.

use super::*;
use world::net::inject::{Verdict, set_judge};

/// Groups whose messages take as long as in one data centre.
async fn near(count: u64) -> KvCluster {
    let cluster = groups(count).await;
    let least = Duration::from_micros(200);
    cluster.nodes.network(0.0, least..2 * least);
    cluster
}

/// The entries that some work adds, with those that finish its transactions.
pub(super) async fn cost(cluster: &KvCluster, work: impl Future) -> u64 {
    sleep(Duration::from_millis(300)).await;
    let before = entries(cluster).await;
    work.await;
    sleep(Duration::from_millis(300)).await;
    entries(cluster).await - before
}

/// Runs a test on the clients' node.
pub(super) async fn on<F: Future<Output = ()> + Send + 'static>(
    groups: u64,
    test: impl FnOnce(KvCluster) -> F,
) {
    let cluster = near(groups).await;
    cluster.nodes.run(test(cluster.clone())).await;
    cluster.nodes.finish().await;
}

pub(super) fn first_proxy(_: usize) -> String {
    redis_address(RedisPort::Proxy, 1, 1)
}

#[simulated::test]
async fn the_sets_of_64_connections_share_their_entries_on_every_port() {
    on(1, |cluster| async move {
        let leader = cluster.leader(1).await;
        let follower = leader % 3 + 1;
        for (port, node) in [(PORTS[0], leader), (PORTS[1], leader), (PORTS[1], follower)] {
            let sets = |n, mut redis| async move {
                for round in 0..20 {
                    let set = ask(&mut redis, &format!("set k{n}-{round} v")).await;
                    assert_eq!(set, Reply::ok());
                }
            };
            let spent = cost(&cluster, crowd(64, |_| redis_address(port, 1, node), sets)).await;
            assert!(
                10 * spent <= 64 * 20,
                "{spent} entries at {port:?} of node {node}"
            );
        }
    })
    .await;
}

/// Counts the requests to kv servers that come from another server.
pub(super) fn count_requests() -> Arc<AtomicU64> {
    let requests = Arc::<AtomicU64>::default();
    let counted = requests.clone();
    set_judge(Some(Box::new(move |frame| {
        let is_request = frame.kind == world::net::Kind::Request && frame.from.is_server();
        let is_to_a_group = frame.channel == kv_client::api::CHANNEL && frame.to.group > Some(0);
        counted.fetch_add(u64::from(is_request && is_to_a_group), Relaxed);
        Verdict::Pass
    })));
    requests
}

#[simulated::test]
async fn the_reads_of_64_connections_to_a_follower_share_their_requests() {
    on(1, |cluster| async move {
        let follower = cluster.leader(1).await % 3 + 1;
        let requests = count_requests();
        let reads = |n, mut redis| async move {
            for _ in 0..10 {
                let found = pipe(&mut redis, &format!("get k{n};llen list{n}")).await;
                assert_eq!(found, [Reply::Null, Reply::Integer(0)]);
            }
        };
        crowd(64, |_| redis_address(RedisPort::Proxy, 1, follower), reads).await;
        let requests = requests.load(Relaxed);
        assert!(
            (1..=64 * 20 / 10).contains(&requests),
            "{requests} requests"
        );
    })
    .await;
}

#[simulated::test]
async fn a_read_of_many_shards_of_one_group_is_one_request() {
    on(1, |cluster| async move {
        let follower = cluster.leader(1).await % 3 + 1;
        let address = redis_address(RedisPort::Proxy, 1, follower);
        let mut redis = Connection::open(&address).await.expect("open");
        let keys: Vec<String> = (0..30).map(|n| format!("k{n}")).collect();
        let line = format!("mget {}", keys.join(" "));
        ask(&mut redis, &line).await;
        let requests = count_requests();
        let found = ask(&mut redis, &line).await;
        assert_eq!(found, Reply::Array(vec![Reply::Null; 30]));
        assert_eq!(requests.load(Relaxed), 1);
    })
    .await;
}

/// Adds a job under a key that it does not name, as BullMQ does.
const ADD_JOB: &str = "local\tid=redis.call('incr',KEYS[1])\
    redis.call('hset',ARGV[1]..id,'data',('x'):rep(500))\
    redis.call('xadd',KEYS[2],'*','added',id,'data',('x'):rep(500))\
    return(id+redis.call('incr',ARGV[2]))";

#[simulated::test]
async fn a_script_in_one_group_is_one_entry_and_one_that_only_reads_is_none() {
    on(1, |cluster| async move {
        let follower = cluster.leader(1).await % 3 + 1;
        let mut redis = Connection::open(&redis_address(RedisPort::Proxy, 1, follower))
            .await
            .expect("open");
        let (add, read) = (
            format!("eval {ADD_JOB} 2 id events job: total"),
            "eval return(redis.call('hlen','job:'..redis.call('get',KEYS[1]))) 1 id",
        );
        // The library gets both scripts, and then a burst opens the session of its first key.
        pipe(&mut redis, &format!("{add};{read}")).await;
        ask(&mut redis, &add).await;
        let adds = async {
            for n in 3..33 {
                assert_eq!(ask(&mut redis, &add).await, Reply::Integer(2 * n));
            }
        };
        assert_eq!(cost(&cluster, adds).await, 30);
        let reads = async { assert_eq!(ask(&mut redis, read).await, Reply::Integer(1)) };
        assert_eq!(cost(&cluster, reads).await, 0);
    })
    .await;
}

#[simulated::test]
async fn a_script_over_two_groups_pays_per_group_and_remembers_its_keys() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let others: Vec<String> = (0..20).map(|n| format!("k{n}")).collect();
        let script = "return(redis.call('incr',ARGV[1])+redis.call('incr',KEYS[1]))";
        let line = format!("eval {script} 22 {near} {far} {} unnamed", others.join(" "));
        ask(&mut redis, &line).await;
        let runs = async {
            for n in 2..12 {
                assert_eq!(ask(&mut redis, &line).await, Reply::Integer(2 * n));
                sleep(Duration::from_millis(50)).await;
            }
        };
        // Begin, Lock, Commit, Finish and Forget.
        assert_eq!(cost(&cluster, runs).await, 10 * 5);
    })
    .await;
}

#[simulated::test]
async fn a_script_over_two_groups_finds_new_keys_before_it_takes_locks() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let add = format!("eval {ADD_JOB} 2 {near} {far} job: total");
        pipe(&mut redis, &[&add[..]; 3].join(";")).await;
        let adds = async {
            for n in 4..14 {
                assert_eq!(ask(&mut redis, &add).await, Reply::Integer(2 * n));
                sleep(Duration::from_millis(50)).await;
            }
        };
        // A job in a further shard may open a session there.
        let spent = cost(&cluster, adds).await;
        assert!((10 * 5..10 * 5 + 5).contains(&spent), "{spent} entries");
    })
    .await;
}

#[simulated::test]
async fn a_write_of_a_hundred_keys_pays_per_group() {
    on(2, |cluster| async move {
        let pairs: Vec<String> = (0..100).map(|n| format!("k{n} {n}")).collect();
        let (line, mut redis) = (format!("mset {}", pairs.join(" ")), proxy(1).await);
        ask(&mut redis, &line).await;
        assert_eq!(cost(&cluster, ask(&mut redis, &line)).await, 5);
        assert_eq!(ask(&mut redis, "get k99").await, Reply::bulk("99"));
    })
    .await;
}

/// As Sidekiq's producers: the key that all have in common is not the first.
#[simulated::test]
async fn transactions_with_any_common_key_share_their_commits() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let push = |n, mut redis| {
            let line = format!("multi;set {{{near}}}{n} x;rpush {far} {n};exec");
            async move {
                for _ in 0..10 {
                    assert!(matches!(ask(&mut redis, &line).await, Reply::Array(_)));
                }
            }
        };
        let spent = cost(&cluster, crowd(100, first_proxy, push)).await;
        assert!(4 * spent <= 1000, "{spent} entries");
        let length = ask(&mut proxy(2).await, &format!("llen {far}")).await;
        assert_eq!(length, Reply::Integer(1000));
    })
    .await;
}

#[simulated::test]
async fn reads_of_two_groups_share_their_locks_while_their_keys_change() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let client = |n: usize, mut redis| {
            let (near, far) = (near.clone(), far.clone());
            async move {
                for round in 0..10 {
                    let line = match n % 3 {
                        0 => format!("mset {near} {n}.{round} {far} {n}.{round}"),
                        _ => format!("mget {near} {far}"),
                    };
                    match ask(&mut redis, &line).await {
                        Reply::Array(both) => assert_eq!(both[0], both[1]),
                        other => assert_eq!(other, Reply::ok()),
                    }
                }
            }
        };
        let spent = cost(&cluster, crowd(150, first_proxy, client)).await;
        assert!(4 * spent <= 1500, "{spent} entries");
    })
    .await;
}

/// As Celery's workers. The jobs come to the first list, and then to the last.
#[simulated::test]
async fn workers_on_lists_of_two_groups_share_their_entries() {
    on(2, |cluster| async move {
        let ([near, far], mut producer) = (two_keys(&cluster).await, proxy(1).await);
        for (list, most) in [(&near, 50), (&far, 150)] {
            let work = |_, mut redis| {
                let line = format!("brpop {near} {{{far}}}3 {{{near}}}6 {far} 1");
                async move {
                    let mut jobs = Vec::new();
                    while let Reply::Array(job) = ask(&mut redis, &line).await {
                        jobs.push(number(&job[1]));
                    }
                    jobs
                }
            };
            let jobs: Vec<String> = (0..500).map(|n| n.to_string()).collect();
            let push = async {
                sleep(Duration::from_millis(300)).await;
                ask(&mut producer, &format!("lpush {list} {}", jobs.join(" "))).await;
            };
            let both = async {
                let mut done = tokio::join!(crowd(100, first_proxy, work), push).0.concat();
                done.sort_unstable();
                assert_eq!(done, Vec::from_iter(0..500));
            };
            let spent = cost(&cluster, both).await;
            assert!(spent <= most, "{spent} entries for the jobs of {list}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_server_keeps_one_request_for_all_awaited_keys_of_a_group() {
    on(1, |cluster| async move {
        let follower = cluster.leader(1).await % 3 + 1;
        let wait = |n, mut redis| async move {
            let keys: Vec<String> = (0..40).map(|key| format!("list{n}-{key}")).collect();
            ask(&mut redis, &format!("blpop {} 5", keys.join(" "))).await
        };
        let meanwhile = async {
            sleep(Duration::from_secs(1)).await;
            let requests = count_requests();
            sleep(Duration::from_secs(2)).await;
            let requests = requests.load(Relaxed);
            assert!((1..=5).contains(&requests), "{requests} requests");
            ask(&mut proxy(1).await, "rpush list7-39 job").await;
        };
        let address = |_| redis_address(RedisPort::Proxy, 1, follower);
        let (replies, ()) = tokio::join!(crowd(50, address, wait), meanwhile);
        let served = replies.iter().position(|reply| *reply != Reply::NullArray);
        assert_eq!(served, Some(7));
    })
    .await;
}

/// One round trip for each entry would take four seconds.
#[simulated::test]
async fn deletions_of_expired_keys_that_are_late_go_side_by_side() {
    kv_thresholds::Threshold::ExpiredKeys.lower(1);
    on(1, |_| async move {
        let sets = Vec::from_iter((0..1000).map(|n| format!("set {{k}}{n} v px 500")));
        let mut redis = proxy(1).await;
        pipe(&mut redis, &sets.join(";")).await;
        sleep(Duration::from_millis(1500)).await;
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(0));
    })
    .await;
}
