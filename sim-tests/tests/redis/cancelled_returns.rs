//! The return of an abandoned pop revives nothing and keeps the TTL, whichever way the pop, the
//! return and the commands between them take.

use super::counts::{cost, on};
use super::returns::{FILL, SECOND, abandon, open, with};
use super::*;
use world::observe::sink::hits;

const RETURNED: &str = "pop: its elements go back";
const COMMIT: &str = "txn: its commit is sent";

/// An `EVAL` of commands that are separated by `;`. It names these keys.
fn script(lines: &str, keys: &[&str]) -> String {
    let call = |line: &str| format!("redis.call('{}')\t", line.replace(' ', "','"));
    let source = String::from_iter(lines.split(';').map(call));
    format!("eval {source} {} {}", keys.len(), keys.join(" "))
}

fn texts(words: &str) -> Reply {
    let text = |word: &str| Reply::bulk(word.to_owned());
    Reply::Array(words.split_whitespace().map(text).collect())
}

/// Checks the elements of a list, and that it has a TTL which began at 100 s a while ago.
async fn check_list_with_ttl(key: &str, elements: &str) {
    let found = pipe(&mut proxy(1).await, &format!("lrange {key} 0 -1;ttl {key}")).await;
    assert_eq!(found[0], texts(elements));
    assert!((60..=95).contains(&number(&found[1])), "{found:?}");
}

#[simulated::test]
async fn a_return_respects_what_a_script_has_done() {
    with(1, |cluster| async move {
        for (pop, between, read, right) in [
            ("lpop l 3", "del l", "lrange l 0 -1", ""),
            ("lpop l", "del l;rpush l d", "lrange l 0 -1", "d"),
            ("lpop l", "rename l other", "lrange l 0 -1", ""),
            ("lpop l 3", "pexpire l 1", "lrange l 0 -1", ""),
            ("lpop l 3", "pexpire l 1 gt", "lrange l 0 -1", "a b c"),
            ("lpop l 3", "lrem l 0 b", "lrange l 0 -1", "a c"),
            ("lpop l", "lpop l 2", "lrange l 0 -1", "a"),
            ("spop s 3", "srem s a c", "smembers s", "b"),
            ("spop s 3", "sinterstore s none", "smembers s", ""),
            ("zpopmin z 2", "zrem z b", "zrange z 0 -1", "a c"),
        ] {
            pipe(&mut proxy(1).await, FILL).await;
            abandon(&cluster, pop, &script(between, &["l", "s", "z"])).await;
            let found = ask(&mut proxy(1).await, read).await;
            assert_eq!(found, texts(right), "{pop}, {between}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_script_that_pushes_leaves_a_cancellation_and_a_ttl_alone() {
    with(1, |cluster| async move {
        let push = script("rpush l d", &["l"]);
        pipe(&mut proxy(1).await, FILL).await;
        abandon(&cluster, "lpop l 3", &format!("del l;{push}")).await;
        assert_eq!(ask(&mut proxy(1).await, "lrange l 0 -1").await, texts("d"));

        pipe(&mut proxy(1).await, &format!("{FILL};expire l 100")).await;
        abandon(
            &cluster,
            "lpop l 3",
            &format!("{push};lmove l other left left"),
        )
        .await;
        check_list_with_ttl("l", "a b c").await;
    })
    .await;
}

/// A key of group 1, and one of group 2.
async fn near_and_far(cluster: &KvCluster) -> [String; 2] {
    let mut keys = two_keys(cluster).await;
    if cluster.config().await.shards[0] != Some(1) {
        keys.reverse();
    }
    keys
}

/// A worker pops the only element of `queue`, in group 1, through a follower of group 2. That
/// server stands still from the commit until the worker has hung up and `between` has ended. A
/// `BRPOP` must name a key of each group, and so take locks.
async fn abandon_elsewhere(
    cluster: &KvCluster,
    pop: &str,
    queue: &str,
    between: impl Future<Output = ()>,
) {
    let (node, returned) = (cluster.leader(2).await % 3 + 1, hits(RETURNED));
    let server = cluster.key(2, node);
    let mut worker = open(RedisPort::Proxy, 2, node).await;
    let mut redis = open(RedisPort::Proxy, 1, cluster.leader(1).await).await;
    // This opens the sessions of the worker's server.
    pipe(&mut worker, &format!("rpush {queue} x;{pop}")).await;
    pipe(&mut redis, &format!("rpush {queue} job;expire {queue} 100")).await;
    sleep(SECOND).await;
    let commits = hits(COMMIT);
    worker.send(&commands(pop)).await.expect("it is open");
    sleep(Duration::from_millis(5)).await;
    let sent = world::clock::now();
    while pop.starts_with("brpop") && hits(COMMIT) == commits {
        assert!(sent.elapsed() < SECOND, "{pop} takes no locks");
        sleep(Duration::from_micros(100)).await;
    }
    sleep(Duration::from_micros(500)).await;
    cluster.nodes.pause(server);
    sleep(2 * SECOND).await;
    let left = ask(&mut redis, &format!("llen {queue}")).await;
    assert_eq!(left, Reply::Integer(0), "{pop} has committed");
    drop(worker);
    between.await;
    sleep(SECOND).await;
    cluster.nodes.resume(server);
    sleep(10 * SECOND).await;
    assert_eq!(hits(RETURNED), returned + 1);
}

/// Two groups whose messages take so long that a server can be stopped while one is under way.
async fn with_slow_network<F>(test: impl FnOnce(KvCluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    with(2, |cluster| {
        let least = Duration::from_millis(2);
        cluster.nodes.network(0.0, least..2 * least);
        test(cluster)
    })
    .await;
}

#[simulated::test]
async fn a_pop_under_locks_comes_back_with_its_ttl_unless_it_is_cancelled() {
    with_slow_network(|cluster| async move {
        let [queue, far] = near_and_far(&cluster).await;
        let pop = format!("brpop {far} {queue} 0");
        abandon_elsewhere(&cluster, &pop, &queue, async {}).await;
        check_list_with_ttl(&queue, "job").await;
        for between in [
            format!("del {queue}"),
            format!("multi;lrem {queue} 0 job;incr {{{far}}}n;exec"),
            script(&format!("del {queue};get {{{far}}}n"), &[&queue]),
        ] {
            let mut redis = open(RedisPort::Proxy, 1, cluster.leader(1).await).await;
            ask(&mut redis, &format!("del {queue}")).await;
            let cancel = async { _ = pipe(&mut redis, &between).await };
            abandon_elsewhere(&cluster, &pop, &queue, cancel).await;
            let left = ask(&mut redis, &format!("llen {queue}")).await;
            assert_eq!(left, Reply::Integer(0), "{between}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_return_that_meets_a_lock_is_judged_like_any_other() {
    with_slow_network(|cluster| async move {
        let ([queue, _], client) = (near_and_far(&cluster).await, cluster.client());
        let (locked, is_locked) = tokio::sync::oneshot::channel();
        let (due, is_due) = tokio::sync::oneshot::channel();
        let hold = async {
            is_due.await.expect("the pop commits");
            let claim = super::lock_owners::first_shard(&queue)[&0].clone();
            let shards = cluster.config().await.shards.len() as u32;
            let shard = kv_wire::slot::shard(queue.as_bytes(), shards);
            let holder = client.cluster().lock([(shard, claim)].into()).await;
            let holder = holder.expect("it is free");
            locked.send(()).expect("it is awaited");
            holder.during(sleep(5 * SECOND)).await;
            holder.release().await;
        };
        let lock = async {
            due.send(()).expect("it is awaited");
            is_locked.await.expect("it is locked");
        };
        let pop = format!("rpop {queue}");
        tokio::join!(hold, abandon_elsewhere(&cluster, &pop, &queue, lock));
        check_list_with_ttl(&queue, "job").await;
    })
    .await;
}

#[simulated::test]
async fn the_ttl_of_an_emptied_queue_moves_with_its_shard() {
    with_slow_network(|cluster| async move {
        let [queue, _] = near_and_far(&cluster).await;
        let moving = async {
            cluster.leave(&[1]).await;
            sleep(10 * SECOND).await;
        };
        abandon_elsewhere(&cluster, &format!("rpop {queue}"), &queue, moving).await;
        check_list_with_ttl(&queue, "job").await;
    })
    .await;
}

#[simulated::test]
async fn a_pop_takes_no_more_entries_than_a_push() {
    on(1, |cluster| async move {
        let leader = cluster.leader(1).await;
        for node in [leader, leader % 3 + 1] {
            let mut redis = open(RedisPort::Proxy, 1, node).await;
            pipe(
                &mut redis,
                "rpush l x;rpop l;sadd s x;spop s;zadd z 0 x;zpopmin z",
            )
            .await;
            for (push, pop) in [
                ("rpush l #", "lpop l"),
                ("rpush l #", "brpop l 0"),
                ("sadd s #", "spop s"),
                ("zadd z 1 #", "bzpopmin z 0"),
            ] {
                let mut twenty = async |line: &str| {
                    for n in 0..20 {
                        ask(&mut redis, &line.replace('#', &n.to_string())).await;
                    }
                };
                let pushes = cost(&cluster, twenty(push)).await;
                let pops = cost(&cluster, twenty(pop)).await;
                // The leader may log the members' clocks meanwhile.
                assert!(
                    pushes <= 22 && pops <= pushes + 2,
                    "{pop}: {pops} for {pushes}"
                );
            }
        }
    })
    .await;
}

#[simulated::test]
async fn a_script_that_deletes_an_absent_key_takes_an_entry_only_to_cancel_returns() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        let delete = script("del l", &["l"]);
        pipe(&mut redis, &format!("rpush l x;{delete}")).await;
        // The leader may log the members' clocks meanwhile.
        for (before, entries) in [("ping", 0..=2), ("rpush l x;lpop l", 1..=3)] {
            pipe(&mut redis, before).await;
            let twenty = async {
                for _ in 0..20 {
                    ask(&mut redis, &delete).await;
                }
            };
            let spent = cost(&cluster, twenty).await;
            assert!(entries.contains(&spent), "{spent} entries after {before}");
        }
    })
    .await;
}
