//! Many connections of one server write across groups: they share transactions, or go in lockstep.

use super::counts::{cost, first_proxy, on};
use super::sharing::lock;
use super::*;
use kv_thresholds::Threshold;
use world::clock::now;
use world::observe::sink::{at_sites, hits};

const SHARED: &str = "write: several writes across groups share a transaction";
const ROUND: &str = "write: the runs of several pipelines share a round";

/// A hash tag, with its braces, of each of two groups. The first is of shard 0.
async fn two_tags(cluster: &KvCluster) -> [String; 2] {
    two_keys(cluster).await.map(|key| format!("{{{key}}}"))
}

/// Lets all pipelines go in lockstep. Commits are so slow here that only thousands of commands
/// would do that by themselves.
fn feign_a_crowd() {
    at_sites(Some(Box::new(|site| {
        site == "write: its pipeline counts as one of a crowd"
    })));
}

#[simulated::test]
async fn the_transactions_of_64_connections_on_free_keys_share_their_entries() {
    on(2, |cluster| async move {
        let [near, far] = two_tags(&cluster).await;
        ask(&mut proxy(1).await, &format!("mset {near} 0 {far} 0")).await;
        let add = |n: usize, mut redis| {
            let (near, far) = (near.clone(), far.clone());
            async move {
                for time in 0..10 {
                    let own = format!("{n}-{time}");
                    let line = format!("multi;incrby {near}{own} {n};incr {far}{own};exec");
                    assert_eq!(ask(&mut redis, &line).await, integers(&[n as i64, 1]));
                }
            }
        };
        // A transaction by itself takes three entries, and shares two further ones.
        let spent = cost(&cluster, crowd(64, first_proxy, add)).await;
        assert!(spent <= 64 * 10, "{spent} entries");
        assert_eq!(hits("jobs: they are sent to their home"), 0);
        let both = ask(&mut proxy(2).await, &format!("mget {near}63-9 {far}63-9")).await;
        assert_eq!(
            both,
            Reply::Array(vec![Reply::bulk("63"), Reply::bulk("1")])
        );
    })
    .await;
}

#[simulated::test]
async fn heavy_writes_leave_their_shared_transaction_and_all_take_effect_once() {
    Threshold::HeavyBytes.lower(16 << 10);
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_tags(&cluster).await, proxy(1).await);
        for n in (0..32).step_by(2) {
            ask(&mut redis, &format!("set {near}{n} {}", "x".repeat(50_000))).await;
        }
        let write = |n: usize, mut redis| {
            let (line, expected) = match n % 2 {
                0 => (format!("rename {near}{n} {far}{n};strlen {far}{n}"), 50_000),
                _ => (
                    format!("multi;incr {near}{n};incr {far}{n};exec;get {far}{n}"),
                    1,
                ),
            };
            async move { assert_eq!(number(&ask(&mut redis, &line).await), expected) }
        };
        crowd(32, first_proxy, write).await;
        assert!(hits(SHARED) > 0);
    })
    .await;
}

#[simulated::test]
async fn a_locked_key_holds_up_no_other_write_of_a_shared_transaction() {
    on(2, |cluster| async move {
        let [near, far] = two_tags(&cluster).await;
        ask(&mut proxy(1).await, &format!("mset {near} 0 {far} 0")).await;
        lock(&cluster, 0, &format!("{near}20")).await;
        let write = |n: usize, mut redis| {
            let line = format!("mset {near}{n} 1 {far}{n} 1");
            async move {
                let began = now();
                assert_eq!(ask(&mut redis, &line).await, Reply::ok());
                began.elapsed() > Duration::from_secs(1)
            }
        };
        let waited = crowd(40, first_proxy, write).await;
        assert_eq!(waited, Vec::from_iter((0..40).map(|n| n == 20)));
        assert!(hits(SHARED) > 0);
    })
    .await;
}

#[simulated::test]
async fn a_group_that_is_down_delays_no_write_across_the_others() {
    on(3, |cluster| async move {
        let owners = cluster.config().await.shards;
        let tags = [1, 2, 3].map(|group| {
            let shard = owners.iter().position(|owner| *owner == Some(group));
            let key = cluster.key_of(shard.expect("it has a shard") as ShardId, 0);
            format!("{{{}}}", key.escape_ascii())
        });
        let line = |n: usize| format!("mset {}{n} 1 {}{n} 1", tags[0], tags[1 + n % 2]);
        let mut redis = proxy(1).await;
        for n in [40, 41] {
            ask(&mut redis, &line(n)).await;
        }
        sleep(Duration::from_millis(300)).await;
        (cluster.group(3).into_iter()).for_each(|key| cluster.nodes.pause(key));
        let write = |n: usize, mut redis: Connection| {
            let line = commands(&line(n));
            async move {
                let (began, answers) =
                    (now(), redis.exchange(&line, Duration::from_secs(20)).await);
                // A shared transaction waits at least 250 ms for a silent group.
                let is_quick = answers[0].is_ok() && began.elapsed() < Duration::from_millis(250);
                assert_eq!(is_quick, n.is_multiple_of(2), "{answers:?}");
            }
        };
        crowd(40, first_proxy, write).await;
        assert!(hits(SHARED) > 0);
        (cluster.group(3).into_iter()).for_each(|key| cluster.nodes.resume(key));
    })
    .await;
}

/// Half of the pipelines begin in each group. Unless they come to take the same turns, each of the
/// 40 rounds costs two entries.
#[simulated::test]
async fn a_round_of_pipelines_on_two_groups_is_one_entry() {
    on(2, |cluster| async move {
        let (tags, mut redis) = (two_tags(&cluster).await, proxy(1).await);
        pipe(&mut redis, &format!("set {} 0;set {} 0", tags[0], tags[1])).await;
        feign_a_crowd();
        let count = |n: usize, mut redis| {
            let run = |at: usize| format!("incr {0}{n};get {0}{n};", tags[(n + at) % 2]);
            let lines: String = (0..40).map(run).collect();
            async move {
                let seen = Vec::from_iter(pipe(&mut redis, &lines).await.iter().map(number));
                assert_eq!(seen, Vec::from_iter((0..80_i64).map(|at| 1 + at / 4)));
            }
        };
        let spent = cost(&cluster, crowd(31, first_proxy, count)).await;
        assert!(spent < 80 && hits(ROUND) > 0, "{spent} entries");
        at_sites(None);
    })
    .await;
}

#[simulated::test]
async fn a_pipeline_in_lockstep_stops_at_a_lock_and_keeps_its_order() {
    on(2, |cluster| async move {
        let [near, far] = two_tags(&cluster).await;
        let (mut writer, mut reader) = (proxy(1).await, proxy(2).await);
        ask(&mut writer, &format!("set {far} 0")).await;
        lock(&cluster, 0, &format!("{near}held")).await;
        feign_a_crowd();
        let lines =
            format!("incr {near};get {far};incr {near};incr {far};incr {near}held;incr {far}");
        let meanwhile = async {
            sleep(Duration::from_millis(500)).await;
            ask(&mut reader, &format!("get {far}")).await
        };
        let (replies, seen) = tokio::join!(pipe(&mut writer, &lines), meanwhile);
        assert_eq!(
            Vec::from_iter(replies.iter().map(number)),
            [1, 0, 2, 1, 1, 2]
        );
        assert_eq!(number(&seen), 1);
        at_sites(None);
    })
    .await;
}

#[simulated::test]
async fn a_failed_run_of_reads_in_lockstep_leaves_no_write_in_doubt() {
    on(2, |cluster| async move {
        let mut tags = two_tags(&cluster).await;
        if cluster.config().await.shards[0] != Some(1) {
            tags.reverse();
        }
        let ([near, far], mut redis) = (tags, proxy(1).await);
        pipe(&mut redis, &format!("set {near} 0;set {far} 0")).await;
        feign_a_crowd();
        (cluster.group(2).into_iter()).for_each(|key| cluster.nodes.pause(key));
        let lines = commands(&format!("incr {near};get {far};incr {near}"));
        let answers = redis.exchange(&lines, Duration::from_secs(20)).await;
        (cluster.group(2).into_iter()).for_each(|key| cluster.nodes.resume(key));
        assert!(
            matches!(answers[1], Err(Failure::Refused(_))),
            "{answers:?}"
        );
        assert_eq!(answers[0], Ok(Reply::Integer(1)));
        assert_eq!(answers[2], Ok(Reply::Integer(2)));
        at_sites(None);
    })
    .await;
}
