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

#[madsim::test]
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
        assert_eq!(size(&mut queue).await, 400);
    })
    .await;
}

#[madsim::test]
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
