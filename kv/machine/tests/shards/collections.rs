//! Pages, graves and the ledger in moves.

use super::cluster::Cluster;
use kv_machine::command::Command;
use kv_machine::query::{PullReply, Query};
use kv_redis::Reply;

/// Adds an element that has a page.
fn push(cluster: &mut Cluster, key: &str) {
    cluster.redis(None, &format!("rpush {key} {}", key.repeat(300)));
}

#[test]
fn pages_and_graves_arrive_whenever_they_change_in_a_move() {
    for copied in 0..7 {
        let mut cluster = Cluster::new(&[3, 3], 1);
        for key in ["a", "a", "b", "b", "b"] {
            push(&mut cluster, key);
        }
        cluster.enter(1);
        (0..copied).for_each(|_| _ = cluster.step(1));
        cluster.redis(None, "del b");
        cluster.redis(None, "lpop a");
        push(&mut cluster, "c");
        cluster.hand_over(1);
        push(&mut cluster, "d");
        for key in ["a", "c", "d"] {
            assert_eq!(
                cluster.redis(None, &format!("lpop {key}")),
                Reply::bulk(key.repeat(300))
            );
            cluster.owner().commit(&Command::Expire { shard: 0 }, 1);
        }
        assert_eq!(cluster.owner().page().shards[0].bytes, 0);
    }
}

#[test]
fn a_shard_with_a_collection_is_not_frozen_for_a_group_of_level_2() {
    let mut cluster = Cluster::new(&[3, 2], 1);
    cluster.redis(None, "sadd k v");
    cluster.enter(1);
    let pull = Query::Pull {
        shard: 0,
        num: cluster.config,
        from: Default::default(),
        by: (2, 2),
        level: 2,
    };
    assert!(matches!(cluster.owner().ask(&pull), PullReply::NotYet));
}
