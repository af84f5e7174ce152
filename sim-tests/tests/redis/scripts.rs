//! Scripts look the same through every server, and each of their changes is an event.

use super::*;
use kv_client::Watched;

fn digest(source: &str) -> String {
    kv_script::digest(source.as_bytes())
}

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("NOSCRIPT"))
}

/// Entries in the logs of both groups.
async fn entries(cluster: &KvCluster) -> u64 {
    let mut sum = 0;
    for group in [1, 2] {
        let status = cluster.replica(group, cluster.leader(group).await).await;
        sum += status.expect("the leader answers").commit;
    }
    sum
}

#[madsim::test]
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

#[madsim::test]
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

#[madsim::test]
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

/// Scripts that wait for one key share a transaction.
#[madsim::test]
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
            tokio::spawn(async move {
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
