//! The order in which commands get locked keys, and whom their waiting holds up.

use super::counts::on;
use super::lock_owners::first_shard;
use super::*;
use world::clock::now;
use world::observe::sink::hits;

/// Locks a key of shard 0 for a time, again and again, and counts that.
struct Holder {
    turns: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Holder {
    fn start(cluster: &KvCluster, key: &str, time: Duration) -> Holder {
        let (client, claims) = (cluster.client(), first_shard(key));
        let turns = Arc::<AtomicU64>::default();
        let counted = turns.clone();
        let task = world::sync::spawn(async move {
            loop {
                let locked = client.cluster().lock(claims.clone()).await;
                let locked = locked.expect("its turn comes");
                counted.fetch_add(1, Relaxed);
                locked.during(sleep(time)).await;
                locked.release().await;
            }
        });
        Holder { turns, task }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn turns(holders: &[Holder]) -> u64 {
    holders.iter().map(|it| it.turns.load(Relaxed)).sum()
}

/// Lets clients repeat a transaction on a pair of keys. Returns the commits of all, and the most
/// turns that the holders have had during one of them.
async fn repeat(pair: &[String; 2], clients: usize, holders: &[Holder]) -> (u64, u64) {
    let end = now() + Duration::from_secs(3);
    let line = format!("multi;incr {};incr {};exec", pair[0], pair[1]);
    let client = |n: usize| {
        let line = &line;
        async move {
            let (mut redis, mut commits, mut most) = (proxy(1 + n as u64 % 2).await, 0, 0);
            while now() < end {
                let before = turns(holders);
                assert!(matches!(ask(&mut redis, line).await, Reply::Array(_)));
                (commits, most) = (commits + 1, u64::max(most, turns(holders) - before));
                sleep(Duration::from_millis(5)).await;
            }
            (commits, most)
        }
    };
    let all = futures_util::future::join_all((0..clients).map(client)).await;
    (all.into_iter()).fold((0, 0), |a, b| (a.0 + b.0, a.1.max(b.1)))
}

#[simulated::test]
async fn locks_that_follow_each_other_hold_up_no_stranger_and_starve_no_waiter() {
    on(2, |cluster| async move {
        let keys = two_keys(&cluster).await;
        let pair = |name| keys.clone().map(|key| format!("{{{key}}}{name}"));
        let (slow, other) = (pair("slow"), pair("other"));
        let (alone, _) = repeat(&other, 4, &[]).await;
        for (held_ms, waiters) in [(700, 1), (700, 12), (200, 1)] {
            let holder = [Holder::start(
                &cluster,
                &slow[0],
                Duration::from_millis(held_ms),
            )];
            let ((beside, _), (_, passed)) =
                tokio::join!(repeat(&other, 4, &[]), repeat(&slow, waiters, &holder));
            let story = format!("{held_ms} ms, {waiters} waiters: {beside} of {alone} commits");
            println!("{story}");
            // Each turn of the holder costs them the time of four batches, which is about half of
            // the shortest turn. If they waited for whole turns, they would keep a tenth.
            assert!(3 * beside >= alone, "{story}");
            // The holder may have asked for its next turn before the waiter has begun.
            assert!(passed <= 1, "{story}, and {passed} turns pass a waiter");
        }
    })
    .await;
}

/// Eight holders always wait for the key. A command that draws a new priority on a further route
/// lets all of them pass once more.
#[simulated::test]
async fn a_command_passes_the_lock_queue_once_whatever_routes_it_takes() {
    const HOLDERS: u64 = 8;
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(2).await);
        let start = |_| Holder::start(&cluster, &near, Duration::from_millis(60));
        let holders = Vec::from_iter((0..HOLDERS).map(start));
        sleep(Duration::from_secs(1)).await;
        let write = "redis.call('incr',KEYS[1])redis.call('incr',KEYS[2])";
        let (heavy, long) = ("for\ti=1,1e6\tdo\tend", "return(('x'):rep(20000))");
        // A batch finds out that a script is heavy or its reply long, and then frees its keys.
        for (rest, further_routes) in [("", 0), (heavy, 1), (long, 1)] {
            let before = turns(&holders);
            ask(&mut redis, &format!("eval {write}{rest} 2 {near} {far}")).await;
            let passed = turns(&holders) - before;
            assert!(passed <= HOLDERS + further_routes + 1, "{passed}: {rest}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_batch_tries_a_heavy_script_once_and_all_its_calls_take_effect() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let script = "for\ti=1,3e5\tdo\tend\tredis.call('incr',KEYS[1])redis.call('incr',KEYS[2])";
        let line = format!("eval {script} 2 {near} {far}");
        // All calls gather behind this lock.
        let _holder = Holder::start(&cluster, &near, Duration::from_millis(100));
        let call = |_, mut redis: Connection| {
            let line = line.clone();
            async move { assert_eq!(ask(&mut redis, &line).await, Reply::Null) }
        };
        crowd(20, super::counts::first_proxy, call).await;
        let spared = hits("jobs: a script counts as heavy because an earlier call was");
        assert!(spared >= 15, "{spared} of 20 calls have had no light run");
        let sum = ask(&mut proxy(1).await, &format!("get {far}")).await;
        assert_eq!(number(&sum), 20);
    })
    .await;
}

/// The old owner still serves a shard that is to move to the silent group.
#[simulated::test]
async fn jobs_that_need_a_silent_group_wait_without_a_loop_beside_a_move() {
    let options = KvOptions {
        groups: 3,
        replicas: 1,
        shards: 4,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2, 3]).await;
    for (shard, group) in (0..).zip([1, 1, 2, 3]) {
        cluster.move_shard(shard, group).await;
    }
    cluster.settled().await;
    let at = cluster.clone();
    let test = async move {
        let key = |shard| String::from_utf8(at.key_of(shard, 0)).expect("text");
        let (mut redis, limit) = (proxy(1).await, Duration::from_secs(20));
        for shard in 0..4 {
            ask(&mut redis, &format!("set {} 0", key(shard))).await;
        }
        at.nodes.pause(at.key(2, 1));
        at.move_shard(0, 2).await;
        sleep(Duration::from_secs(3)).await;
        let set = commands(&format!("set {} 0", key(0)));
        let both = commands(&format!("mset {} 1 {} 1", key(2), key(3)));
        let client = |n, mut redis: Connection| {
            let both = both.clone();
            async move {
                sleep(n as u32 * Duration::from_millis(200)).await;
                assert!(redis.exchange(&both, limit).await[0].is_err());
            }
        };
        sim_tests::sim::busy_loops::install();
        // The first failures make the server fetch the new configuration. The second `SET` then
        // tells it that the old owner still has the shard.
        for _ in 0..2 {
            while redis.exchange(&set, limit).await[0].is_err() {}
            crowd(4, super::counts::first_proxy, client).await;
        }
        let rounds = hits("jobs: a round leaves out those that are blocked");
        assert!(rounds <= 8, "{rounds} rounds");
        at.nodes.resume(at.key(2, 1));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
