//! The trace of a real cluster tells who holds a key, and who waits for it.

use bytes::Bytes;
use kv_client::Op;
use kv_wire::txn;
use sim_tests::report::keys::explain;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::redis::command;
use sim_tests::sim::{KvCluster, KvOptions, RedisPort, activity, trace};
use std::time::Duration;
use tokio::time::sleep;

#[simulated::test]
async fn a_wait_for_a_lock_is_explained() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    cluster.settled().await;
    let own = cluster.clone();
    let test = async move {
        let (client, key) = (own.client(), Bytes::from("hot"));
        assert_eq!(client.get(&key).await, Ok(None));
        let shards = client.config().await.expect("it is served").shards.len() as u32;
        let claims = txn::claims([&Op::Delete { key }], shards);
        let locked = client
            .cluster()
            .lock(claims)
            .await
            .expect("the key is free");
        let mut redis = own.redis(RedisPort::Proxy);
        let waiter = async move { redis.ask(b"hot", &[command(&[b"INCR", b"hot"])]).await };
        let waiter = own.nodes.client_node().launch(waiter);
        locked.during(sleep(Duration::from_millis(700))).await;
        let message = "\"hot\" is not served";
        let text = explain(&activity::spans(), message, trace::now_us()).text;
        locked.release().await;
        assert!(waiter.await.expect("it ends").is_ok());
        text
    };
    let text = cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
    let section = |title: &str| {
        let mut sections = text.split("\n\n");
        sections.find(|it| it.starts_with(title)).expect(&text)
    };
    let waits = section("Who waited longest");
    let (before, _) = waits.split_once(" holds \"hot\"").expect(&text);
    let holder = before.rsplit(' ').next().expect("a name");
    for (title, part) in [
        ("These transactions", format!("{holder}: client-")),
        ("Held, queued or unanswered", "INCR hot → not over".into()),
        (&format!("The history of {holder}"), "Granted".into()),
        ("The last events", "calls get(hot)".into()),
    ] {
        assert!(section(title).contains(&part), "no {part} in\n{text}");
    }
}
