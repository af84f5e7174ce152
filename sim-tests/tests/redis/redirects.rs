//! The cluster port: the server that it names with `MOVED`, and the keys that it refuses.

use crate::redis::{PORTS, a_shard, groups};
use kv_redis::Reply;
use sim_tests::sim::RedisPort;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::redis::{Connection, command, redis_address};
use std::time::Duration;
use tokio::time::sleep;

/// A client whose first server belongs to a group that has left the cluster is sent to the owner.
#[simulated::test]
async fn a_server_whose_group_has_left_names_the_owner() {
    let cluster = groups(2).await;
    let since = cluster.leave(&[2]).await;
    cluster.left(2, since).await;
    let c = cluster.clone();
    let asking = async move {
        for node in c.members(2) {
            let mut redis = c.redis_of(RedisPort::Cluster, &[(2, node)]);
            let answers = redis
                .pipeline(b"key", &[command(&[b"SET", b"key", b"value"])])
                .await;
            match &answers[..] {
                [Err(failure)] if failure.moved_to().is_some() => {}
                other => panic!("node {node}: {other:?}"),
            }
            let get = command(&[b"GET", b"key"]);
            assert!(redis.ask(b"key", &[get]).await.is_ok());
        }
    };
    cluster.nodes.run(asking).await;
    cluster.nodes.finish().await;
}

/// Leaders change while the controllers do not answer. A server of another group names the new
/// leader all the same: a client that is sent to a dead one waits until its own time limit. Found
/// by campaign seed 700013.
#[simulated::test]
async fn a_new_leader_is_named_while_no_controller_answers() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = cluster.key_of(shard, 1);
    let other = redis_address(RedisPort::Cluster, 2, cluster.leader(2).await);
    let node = cluster.nodes.client_node();
    let ask = || {
        let (key, other) = (key.clone(), other.clone());
        let get = async move {
            let mut connection = Connection::open(&other).await.expect("the server is up");
            let get = [command(&[b"GET", &key])];
            let answers = connection.exchange(&get, Duration::from_secs(5)).await;
            let refused = answers[0].as_ref().expect_err("another group has the key");
            refused.moved_to().map(str::to_owned)
        };
        let asked = node.launch(get);
        async { asked.await.expect("the client panicked") }
    };
    let first = cluster.leader(1).await;
    let address = |leader| Some(redis_address(RedisPort::Cluster, 1, leader));
    assert_eq!(ask().await, address(first));

    for controller in cluster.members(0) {
        cluster.nodes.pause(cluster.key(0, controller));
    }
    cluster.nodes.kill(cluster.key(1, first));
    let second = cluster.leader(1).await;
    assert_ne!(first, second);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(ask().await, address(second));
}

/// All members of a group have other addresses than when it joined. A server of another group names
/// the leader all the same. Found by campaign seed 1041158.
#[simulated::test]
async fn a_leader_is_named_when_its_group_has_moved() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    for node in cluster.members(1) {
        cluster.move_server(1, node).await;
    }
    let key = cluster.key_of(shard, 1);
    let other = [(2, cluster.leader(2).await)];
    let client = cluster.clone();
    let asking = async move {
        let mut redis = client.redis_of(RedisPort::Cluster, &other);
        redis.ask(&key, &[command(&[b"GET", &key])]).await
    };
    let answer = cluster.nodes.run(asking).await;
    assert!(answer.is_ok(), "{answer:?}");
    cluster.nodes.finish().await;
}

/// A command on keys of two slots is refused on the cluster port, also when one shard has them.
#[simulated::test]
async fn keys_of_two_slots_are_refused_though_one_shard_has_both() {
    let cluster = groups(1).await;
    let (one, two) = (cluster.key_of(0, 0), cluster.key_of(0, 1));
    assert_ne!(kv_client::slot::slot(&one), kv_client::slot::slot(&two));
    let c = cluster.clone();
    let asking = async move {
        for port in PORTS {
            let mut redis = c.redis(port);
            for (name, refused) in [(&one, false), (&two, port == RedisPort::Cluster)] {
                let set = command(&[b"MSET", &one, b"1", name, b"2"]);
                match redis.ask(&one, &[set]).await {
                    Ok(Reply::Error(text)) if refused && text.starts_with("CROSSSLOT ") => {}
                    Ok(Reply::Simple(_)) if !refused => {}
                    other => panic!("{port:?}: {other:?}"),
                }
            }
        }
    };
    cluster.nodes.run(asking).await;
    cluster.nodes.finish().await;
}
