//! FLUSHALL, DBSIZE and WATCH while shards move and leaders die.

use super::{a_shard, another_leader, groups, say, say_to};
use kv_redis::Reply;
use sim_tests::sim::RedisPort::Proxy;
use sim_tests::sim::faults::between;
use sim_tests::sim::redis::{Connection, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions};
use std::time::Duration;
use tokio::time::sleep;

const LIMIT: Duration = Duration::from_secs(20);

/// An acknowledged FLUSHALL leaves no key, and takes none that is set after it. DBSIZE never
/// returns a part.
#[simulated::test]
async fn a_flush_meets_every_shard_once_wherever_it_is() {
    let options = KvOptions {
        groups: 3,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    // The client's server is of a group that has not joined, and loses no member.
    let say = async |line: &str| say_to(&cluster, cluster.redis_of(Proxy, &[(3, 1)]), line).await;
    let shard = a_shard(&cluster).await;
    for round in 0..6 {
        let key = |n| String::from_utf8(cluster.key_of(n % 10, n as usize / 10)).expect("text");
        for n in 0..40 {
            say(&format!("setrange {} {} v", key(n), 1000 * n)).await;
        }
        let (c, owner) = (cluster.clone(), 2 - round % 2);
        let faults = world::sync::spawn(async move {
            c.move_shard(shard, owner).await;
            if round >= 2 {
                sleep(between(0, 150)).await;
                another_leader(&c, 1 + round / 4).await;
            }
        });
        sleep(between(0, 200)).await;
        assert_eq!(say("dbsize").await, Reply::Integer(40));
        assert_eq!(say("flushall").await, Reply::ok());
        say(&format!("set {} new", key(shard))).await;
        faults.await.expect("the faults panicked");
        cluster.settled().await;
        let kept = Reply::Array(vec![Reply::bulk(key(shard))]);
        assert_eq!(say("keys *").await, kept);
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_watch_sees_a_key_come_and_go_though_its_shard_moves() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = String::from_utf8(cluster.key_of(shard, 0)).expect("text");
    let c = cluster.clone();
    let watching = async move {
        let address = redis_address(Proxy, 1, 1);
        let mut watcher = Connection::open(&address).await.expect("it listens");
        for (owner, gone) in [(2, Some("del")), (1, Some("flushall")), (2, None)] {
            let watch = [command(&[b"WATCH", key.as_bytes()])];
            assert_eq!(watcher.exchange(&watch, LIMIT).await, [Ok(Reply::ok())]);
            if let Some(gone) = gone {
                say(&c, Proxy, &format!("set {key} v")).await;
                let line = if gone == "del" {
                    format!("del {key}")
                } else {
                    gone.to_owned()
                };
                say(&c, Proxy, &line).await;
            }
            c.move_shard(shard, owner).await;
            c.settled().await;
            let exec = [command(&[b"MULTI"]), command(&[b"EXEC"])];
            let expected = gone.map_or(Reply::Array(Vec::new()), |_| Reply::NullArray);
            assert_eq!(
                watcher.exchange(&exec, LIMIT).await.pop(),
                Some(Ok(expected))
            );
        }
    };
    cluster.nodes.run(watching).await;
    cluster.nodes.finish().await;
}
