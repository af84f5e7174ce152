//! A write over many shards pays for its groups and its bytes.

use super::super::counts::count_requests;
use super::*;
use sim_tests::sim::trace::marks;

/// Runs a test on the clients' node, beside two groups of one with so many shards.
async fn with_shards<F: Future<Output = ()> + Send + 'static>(
    shards: u32,
    test: impl FnOnce(KvCluster) -> F,
) {
    let options = KvOptions {
        ctrlers: 1,
        groups: 2,
        replicas: 1,
        shards,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let least = Duration::from_micros(200);
    cluster.nodes.network(0.0, least..2 * least);
    cluster.nodes.run(test(cluster.clone())).await;
    cluster.nodes.finish().await;
}

/// An `MSET`, a `MULTI`, a script that names no key, and a `DEL`. Each has so many keys, and its
/// reply.
fn writes(count: usize) -> [(String, Reply); 4] {
    let incr: String = (0..count).map(|n| format!("incr k{n};")).collect();
    let script = format!("eval for\tn=0,{count}-1\tdo\tredis.call('set','k'..n,2)end 0");
    [
        (mset(count, 1), Reply::ok()),
        (format!("multi;{incr}exec"), integers(&vec![2; count])),
        (script, Reply::Null),
        (format!("del{}", keys(count)), Reply::Integer(count as i64)),
    ]
}

#[simulated::test]
async fn entries_and_requests_do_not_grow_with_the_shards() {
    Threshold::SliceKeys.lower(256);
    with_shards(256, |cluster| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, &mset(1000, 0)).await;
        for (line, reply) in writes(1000) {
            let requests = count_requests();
            let write = async { assert!(ask(&mut redis, &line).await == reply, "{line:.9}") };
            let spent = [cost(&cluster, write).await, requests.load(Relaxed)];
            assert!(spent[0] <= 30 && spent[1] <= 30, "{line:.9}: {spent:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn no_write_has_too_many_shards() {
    with_shards(1024, |_| async move {
        let mut redis = proxy(1).await;
        for (line, reply) in writes(600) {
            assert!(ask(&mut redis, &line).await == reply, "{line:.9}");
        }
        let gets: String = (0..600).map(|n| format!("get k{n};")).collect();
        let all = ask(&mut redis, &format!("multi;{gets}exec")).await;
        assert!(all == Reply::Array(vec![Reply::Null; 600]));
    })
    .await;
}

#[simulated::test]
async fn writes_that_meet_at_their_locks_do_not_pay_for_each_shard() {
    Threshold::SliceKeys.lower(256);
    with_shards(256, |cluster| async move {
        let address = |n| redis_address(RedisPort::Proxy, 1 + n as u64, 1);
        let write = |n, mut redis| async move {
            assert_eq!(ask(&mut redis, &mset(1000, n)).await, Reply::ok());
        };
        let spent = cost(&cluster, crowd(2, address, write)).await;
        assert!(marks()["txn: it waits for a lock"] > 0);
        assert!(spent <= 60, "{spent} entries");
    })
    .await;
}

/// Each group gets eight slices, of shards that have about four keys.
#[simulated::test]
async fn light_shards_list_their_locks_and_proceed_together() {
    Threshold::SliceKeys.lower(64);
    Threshold::SliceBytes.lower(16 << 10);
    with_shards(256, |cluster| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, &mset(1000, 0)).await;
        let spent = cost(&cluster, ask(&mut redis, &mset(1000, 1))).await;
        assert!(spent <= 64, "{spent} entries");
        assert!(marks()["staged: the locks of a shard with few keys are listed"] >= 100);
        assert!(marks()["staged: several shards proceed in one entry"] > 0);
        let writer = world::sync::spawn(async move { ask(&mut redis, &mset(1000, 2)).await });
        sleep(between(0, 100)).await;
        back_up_and_restore(&cluster, writer).await;
        let all = ask(&mut proxy(2).await, &format!("mget{}", keys(1000))).await;
        let is = |value| all == Reply::Array(vec![Reply::bulk(value); 1000]);
        assert!(is("1") || is("2"));
        let [.., (script, reply), _] = writes(1000);
        let write = async { assert_eq!(ask(&mut proxy(1).await, &script).await, reply) };
        let spent = cost(&cluster, write).await;
        assert!(spent <= 128, "{spent} entries for a script");
    })
    .await;
}

#[simulated::test]
async fn the_doctor_names_the_family_that_lacks_a_tag() {
    with_shards(64, |cluster| async move {
        let mut redis = proxy(1).await;
        let advice = async || {
            let (survey, hello) = (cluster.survey().await, world::net::Hello::operator);
            kv_admin::diagnosis::Finding::untagged(&survey.families(hello).await)
        };
        for n in 0..400 {
            let tagged = format!("mset user:{{{n}}} 1 user:{{x{n}}} 1");
            let plain = format!("mset shop:cart:{n} 1 shop:cart:{} 1", 7919 * n);
            ask(&mut redis, &format!("{tagged};{plain}")).await;
            sleep(Duration::from_millis(25)).await;
            if n == 20 {
                assert_eq!(advice().await, None);
            }
        }
        let problem = advice().await.expect("advice").problem;
        assert!(problem.contains("\"shop:cart:\""), "{problem}");
        sleep(Duration::from_secs(31)).await;
        assert_eq!(advice().await, None);
    })
    .await;
}
