//! A database with a size.

use super::counts::on;
use super::*;

async fn fill(redis: &mut Connection, keys: std::ops::Range<u32>) {
    let pairs = keys.map(|n| format!("k{n} {:0400}", 0));
    ask(redis, &format!("mset {}", Vec::from_iter(pairs).join(" "))).await;
}

async fn size(redis: &mut Connection) -> i64 {
    sleep(Duration::from_secs(1)).await;
    let Reply::Integer(keys) = ask(redis, "dbsize").await else {
        panic!("no number")
    };
    keys
}

#[simulated::test]
async fn it_keeps_its_size_and_its_hot_keys_and_the_others_lose_nothing() {
    on(2, |cluster| async move {
        let (mut cache, mut queue) = (proxy(1).await, proxy(2).await);
        fill(&mut queue, 0..400).await;
        ask(&mut cache, "select 1").await;
        // Keys from before the setting count too. About 200 fit.
        fill(&mut cache, 0..300).await;
        assert_eq!(
            ask(
                &mut cache,
                "config set maxmemory 100k maxmemory-policy allkeys-lru"
            )
            .await,
            Reply::ok()
        );
        assert!((190..=208).contains(&size(&mut cache).await));
        fill(&mut cache, 1000..1020).await;
        let hot = Vec::from_iter((1000..1020).map(|n| format!("k{n}"))).join(" ");
        for batch in 0..40 {
            ask(&mut cache, &format!("mget {hot}")).await;
            fill(&mut cache, 2000 + 20 * batch..2020 + 20 * batch).await;
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(
            ask(&mut cache, &format!("exists {hot}")).await,
            Reply::Integer(20)
        );
        gather_in(&cluster, 2).await;
        let leader = cluster.key(2, cluster.leader(2).await);
        cluster.nodes.pause(leader);
        fill(&mut cache, 5000..5300).await;
        assert!((190..=208).contains(&size(&mut cache).await));
        cluster.nodes.resume(leader);
        assert_eq!(size(&mut proxy(1).await).await, 400);
    })
    .await;
}

#[simulated::test]
async fn a_volatile_policy_takes_only_keys_with_a_deadline() {
    on(2, |_| async move {
        let mut cache = proxy(1).await;
        fill(&mut cache, 0..300).await;
        for n in 0..50 {
            ask(&mut cache, &format!("expire k{n} 1000")).await;
        }
        ask(
            &mut cache,
            "config set maxmemory 10k maxmemory-policy volatile-lru",
        )
        .await;
        assert_eq!(size(&mut cache).await, 250);
    })
    .await;
}

#[simulated::test]
async fn keys_of_one_group_get_what_the_others_leave_unused() {
    on(2, |_| async move {
        let mut cache = proxy(1).await;
        let limit = "config set maxmemory 100k maxmemory-policy allkeys-lru";
        ask(&mut cache, limit).await;
        sleep(Duration::from_secs(1)).await;
        for n in 0..180 {
            ask(&mut cache, &format!("set {{tag}}{n} {:0400}", 0)).await;
        }
        assert_eq!(size(&mut cache).await, 180);
        fill(&mut cache, 0..300).await;
        sleep(Duration::from_secs(1)).await;
        // A key weighs 466 bytes at least.
        let kept = size(&mut cache).await;
        assert!((180..=100_000 / 466).contains(&kept), "{kept}");
    })
    .await;
}

#[simulated::test]
async fn a_group_gives_up_the_room_of_the_shards_that_have_left_it() {
    on(2, |cluster| async move {
        let mut cache = proxy(1).await;
        gather_in(&cluster, 1).await;
        let limit = "config set maxmemory 100k maxmemory-policy allkeys-lru";
        assert_eq!(ask(&mut cache, limit).await, Reply::ok());
        sleep(Duration::from_secs(1)).await;
        cluster.join(&[2]).await;
        cluster.wait_settled().await;
        fill(&mut cache, 0..600).await;
        sleep(Duration::from_secs(1)).await;
        // A key weighs 466 bytes at least.
        let kept = size(&mut cache).await;
        assert!((100..=100_000 / 466).contains(&kept), "{kept}");
    })
    .await;
}

#[simulated::test]
async fn a_read_at_a_follower_keeps_its_key() {
    on(1, |cluster| async move {
        let follower = redis_address(RedisPort::Cluster, 1, cluster.leader(1).await % 3 + 1);
        let mut reader = Connection::open(&follower).await.expect("it is open");
        let mut cache = proxy(1).await;
        ask(&mut reader, "readonly").await;
        ask(
            &mut cache,
            "config set maxmemory 100k maxmemory-policy allkeys-lru",
        )
        .await;
        sleep(Duration::from_secs(1)).await;
        fill(&mut cache, 0..20).await;
        let reads = String::from_iter((0..20).map(|n| format!("strlen k{n};")));
        for batch in 1..40 {
            pipe(&mut reader, &reads).await;
            fill(&mut cache, 20 * batch..20 * batch + 20).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(
            pipe(&mut cache, &reads).await,
            vec![Reply::Integer(400); 20]
        );
        assert!(size(&mut cache).await < 220);
    })
    .await;
}

/// The first word of each reply, or `+` for one that is no error.
async fn errors(redis: &mut Connection, lines: &str) -> String {
    let mut all = Vec::new();
    for command in commands(lines) {
        redis.send(&[command]).await.expect("it is open");
        all.push(match redis.reply().await.expect("a reply") {
            Reply::Error(text) => text.split(' ').take(1).collect(),
            _ => "+".to_owned(),
        });
    }
    all.join(" ")
}

#[simulated::test]
async fn without_eviction_a_full_database_refuses_what_adds_data() {
    on(2, |_| async move {
        let (mut full, mut other) = (proxy(1).await, proxy(2).await);
        ask(&mut other, "config set maxmemory 10k").await;
        sleep(Duration::from_secs(1)).await;
        let sets = String::from_iter((0..40).map(|n| format!("set k{n} {:0400};", 0)));
        let said = errors(&mut full, &sets).await;
        assert_eq!(said.matches('+').count(), 22, "{said}");
        let lines = "set a 1;get k0;expire k0 1000;multi;set a 1;exec;\
                     eval return\tredis.call('incr','a') 0;eval return\tredis.call('strlen','k0') 0";
        assert_eq!(errors(&mut full, lines).await, "OOM + + + + EXECABORT OOM +");
        assert_eq!(errors(&mut other, "select 1;set a 1;select 0;del k0 k1").await, "+ + + +");
        assert_eq!(errors(&mut full, "set a 1").await, "+");
    })
    .await;
}

#[simulated::test]
async fn a_server_whose_group_has_no_shard_hears_of_a_new_limit() {
    on(2, |cluster| async move {
        let (mut owner, mut idle) = (proxy(1).await, proxy(2).await);
        gather_in(&cluster, 1).await;
        fill(&mut idle, 0..100).await;
        ask(&mut owner, "config set maxmemory 10k").await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(size(&mut owner).await, 100);
        assert_eq!(errors(&mut idle, "set a 1").await, "OOM");
    })
    .await;
}

#[simulated::test]
async fn a_server_whose_group_has_no_shard_hears_that_a_limit_is_lifted() {
    on(2, |cluster| async move {
        let (mut owner, mut idle) = (proxy(1).await, proxy(2).await);
        ask(&mut owner, "config set maxmemory 10k").await;
        fill(&mut owner, 0..100).await;
        cluster.leave(&[2]).await;
        cluster.settled().await;
        assert_eq!(size(&mut idle).await, 100);
        assert_eq!(errors(&mut idle, "set a 1").await, "OOM");
        for higher in ["1m", "0"] {
            ask(&mut owner, &format!("config set maxmemory {higher}")).await;
            assert_eq!(errors(&mut idle, "set a 1").await, "+");
        }
        ask(&mut idle, "config set maxmemory 10k").await;
        assert_eq!(size(&mut idle).await, 101);
        assert_eq!(errors(&mut idle, "set a 1").await, "OOM");
    })
    .await;
}

/// The second limit comes before the members have noticed that the first is gone.
#[simulated::test]
async fn what_was_deleted_between_two_limits_counts_no_more() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        for policy in ["noeviction", "allkeys-lru"] {
            ask(&mut redis, "flushdb;config set maxmemory 1m").await;
            fill(&mut redis, 0..400).await;
            assert_eq!(size(&mut redis).await, 400);
            let keys = String::from_iter((10..400).map(|n| format!(" k{n}")));
            ask(&mut redis, "config set maxmemory 0").await;
            ask(&mut redis, &format!("del{keys}")).await;
            let limit = format!("config set maxmemory 10k maxmemory-policy {policy};set a 1");
            assert_eq!(errors(&mut redis, &limit).await, "+ +");
            assert_eq!(size(&mut redis).await, 11);
        }
    })
    .await;
}

#[simulated::test]
async fn a_size_that_level_4_has_stored_refuses_nothing() {
    let cluster = at_level(4, 2).await;
    let test = async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "config set maxmemory 10k").await;
        fill(&mut redis, 0..100).await;
        assert_eq!(size(&mut redis).await, 100);
        assert_eq!(errors(&mut redis, "set a 1").await, "+");
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_read_under_locks_keeps_its_key() {
    on(2, |_| async move {
        let mut cache = proxy(1).await;
        let limit = "config set maxmemory 100k maxmemory-policy allkeys-lru";
        ask(&mut cache, limit).await;
        sleep(Duration::from_secs(1)).await;
        fill(&mut cache, 0..20).await;
        let hot = Vec::from_iter((0..20).map(|n| format!("k{n}"))).join(" ");
        let script = "redis.call('incr','n')\treturn#redis.call('mget',unpack(KEYS))";
        for batch in 1..40 {
            ask(&mut cache, &format!("eval {script} 20 {hot}")).await;
            fill(&mut cache, 20 * batch..20 * batch + 20).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(number(&ask(&mut cache, &format!("exists {hot}")).await), 20);
        assert!(size(&mut cache).await < 220);
    })
    .await;
}

#[simulated::test]
async fn touch_keeps_its_keys_and_exists_does_not() {
    on(2, |_| async move {
        let mut cache = proxy(1).await;
        let limit = "config set maxmemory 100k maxmemory-policy allkeys-lru";
        ask(&mut cache, limit).await;
        sleep(Duration::from_secs(1)).await;
        fill(&mut cache, 0..40).await;
        let names = |keys: std::ops::Range<u32>| String::from_iter(keys.map(|n| format!(" k{n}")));
        let singly = String::from_iter((0..10).map(|n| format!("touch k{n};")));
        let inspections = String::from_iter((20..40).map(|n| format!("exists k{n};")));
        for batch in 2..40 {
            assert_eq!(pipe(&mut cache, &singly).await, vec![Reply::Integer(1); 10]);
            let touched = ask(&mut cache, &format!("touch absent{}", names(10..20))).await;
            assert_eq!(touched, Reply::Integer(10));
            pipe(&mut cache, &inspections).await;
            fill(&mut cache, 20 * batch..20 * batch + 20).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert!(size(&mut cache).await < 220);
        let touched = ask(&mut cache, &format!("exists{}", names(0..20))).await;
        assert_eq!(number(&touched), 20);
        let inspected = ask(&mut cache, &format!("exists{}", names(20..40))).await;
        assert!(number(&inspected) < 20);
    })
    .await;
}
