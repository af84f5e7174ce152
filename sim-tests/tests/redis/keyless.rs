//! Commands without keys within transactions and scripts.

use super::counts::on;
use super::*;

/// The reply to `EXEC`, for commands that semicolons separate.
async fn exec(redis: &mut Connection, lines: &str) -> Vec<Reply> {
    assert_eq!(ask(redis, "multi").await, Reply::ok());
    for line in lines.split("; ") {
        assert_eq!(ask(redis, line).await, Reply::Simple("QUEUED".into()));
    }
    match ask(redis, "exec").await {
        Reply::Array(replies) => replies,
        Reply::NullArray => Vec::new(),
        other => panic!("{lines}: {other:?}"),
    }
}

fn names(all: &str) -> Reply {
    Reply::Array(
        all.split_whitespace()
            .map(|name| Reply::bulk(name.to_owned()))
            .collect(),
    )
}

#[simulated::test]
async fn a_transaction_whose_count_fails_changes_nothing() {
    on(2, |cluster| async move {
        let ([near, _], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let shards = cluster.config().await.shards;
        let owner = shards[kv_client::slot::shard(near.as_bytes(), shards.len() as u32) as usize];
        let other = 3 - owner.expect("an owner");
        if other == 1 {
            redis = proxy(2).await;
        }
        ask(&mut redis, &format!("set {near} old")).await;
        (cluster.group(other).into_iter()).for_each(|key| cluster.nodes.pause(key));
        let lines = commands(&format!("multi;set {near} new;dbsize;exec"));
        let replies = redis.exchange(&lines, Duration::from_secs(20)).await;
        assert!(replies[3].is_err(), "{replies:?}");
        assert_eq!(
            ask(&mut redis, &format!("get {near}")).await,
            Reply::bulk("old")
        );
        (cluster.group(other).into_iter()).for_each(|key| cluster.nodes.resume(key));
    })
    .await;
}

#[simulated::test]
async fn they_see_the_commands_before_them_and_not_those_behind() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "mset a 1 b 2").await;
        let lines =
            "dbsize; del a; keys *; mset c 3 d 4; dbsize; del b c; randomkey; scan 0; del d";
        let replies = exec(&mut redis, lines).await;
        let page = Reply::Array(vec![Reply::bulk("0"), names("d")]);
        let expected = [
            Reply::Integer(2),
            names("b"),
            Reply::Integer(3),
            Reply::bulk("d"),
            page,
        ];
        assert_eq!([0, 2, 4, 6, 7].map(|at| replies[at].clone()), expected);
        let replies = exec(&mut redis, "pubsub numpat; info cluster").await;
        assert_eq!(replies[0], Reply::Integer(0));
        assert!(format!("{:?}", replies[1]).contains("cluster_enabled:0"));
        let script = "eval redis.call('set','e',5)return(redis.call('dbsize')) 0";
        assert_eq!(ask(&mut redis, script).await, Reply::Integer(1));
    })
    .await;
}

#[simulated::test]
async fn a_flush_is_a_part_of_its_transaction() {
    on(2, |_| async move {
        let (mut redis, mut other) = (proxy(1).await, proxy(2).await);
        ask(&mut other, "select 3").await;
        ask(&mut other, "set kept 1").await;
        ask(&mut redis, "mset a 1 b 2").await;
        ask(&mut redis, "watch a").await;
        ask(&mut proxy(2).await, "incr a").await;
        assert_eq!(exec(&mut redis, "flushdb").await, []);
        let script = "eval_ro return(redis.call('flushdb')) 0";
        assert!(matches!(ask(&mut redis, script).await, Reply::Error(_)));
        assert_eq!(ask(&mut redis, "dbsize").await, Reply::Integer(2));
        exec(&mut redis, "set early 1; flushdb; set late 1").await;
        assert_eq!(ask(&mut redis, "keys *").await, names("late"));
        assert_eq!(ask(&mut other, "keys *").await, names("kept"));
        let script = "eval return(redis.call('flushall')) 0";
        assert_eq!(ask(&mut redis, script).await, Reply::ok());
        assert_eq!(ask(&mut other, "dbsize").await, Reply::Integer(0));
    })
    .await;
}
