//! Pipelines cost round trips by the batch, whatever they mix, and keep their order.

use super::*;
use crate::redis::counts::cost;
use crate::redis::sharing::lock;
use world::clock::now;
use world::observe::sink::hits;

const LOGGED: &str = "read: it goes into the entry of the writes beside it";
const TRANSACTION: &str = "write: a pipeline becomes a transaction";

/// The round trips of a pipeline, once its sessions are open, and its replies.
async fn measured(redis: &mut Connection, lines: &str) -> (u64, Vec<Reply>) {
    pipe(redis, lines).await;
    sleep(10 * ROUND_TRIP).await;
    let mut replies = Vec::new();
    let count = trips(async { replies = pipe(redis, lines).await }).await;
    (count, replies)
}

/// A tag of group 1, and one of group 2.
async fn two_tags(zones: &Zones) -> [String; 2] {
    [
        tags(zones, 1).await.remove(0),
        tags(zones, 2).await.remove(0),
    ]
}

/// So many lines for each tag in turn. `?` stands for the tag, and `#` for the line's number.
fn in_turns(tags: &[String], count: usize, line: &str) -> String {
    let line = |n: usize| {
        line.replace('?', &tags[n % tags.len()])
            .replace('#', &n.to_string())
    };
    (0..count).map(line).collect()
}

fn shard_of(key: &str) -> ShardId {
    kv_client::slot::shard(key.as_bytes(), KvOptions::default().shards)
}

#[simulated::test]
async fn reads_between_writes_of_one_group_share_their_entry() {
    across(1, |zones| async move {
        let tags = tags(&zones, 1).await;
        // The second kind of pipeline is no burst.
        for line in ["set ?k #;get ?k;", "set ?k #;ping;get ?k;"] {
            for (zone, expected) in [(1, 1), (3, 2)] {
                let (mut redis, lines) = (client(zone).await, in_turns(&tags[..1], 5, line));
                let (count, mut replies) = measured(&mut redis, &lines).await;
                assert_eq!(count, expected, "{line} in zone {zone}");
                replies.retain(|reply| matches!(reply, Reply::Bulk(_)));
                assert_eq!(Vec::from_iter(replies.iter().map(number)), [0, 1, 2, 3, 4]);
                assert_eq!(cost(&zones.cluster, pipe(&mut redis, &lines)).await, 1);
            }
        }
    })
    .await;
}

#[simulated::test]
async fn many_reads_beside_a_write_stay_out_of_the_log() {
    across(1, |_| async move {
        let (mut redis, reads) = (client(1).await, "get k;".repeat(100));
        ask(&mut redis, "set k 0").await;
        let before = hits(LOGGED);
        let replies = pipe(&mut redis, &format!("{reads}incr k;{reads}")).await;
        let seen = Vec::from_iter(replies.iter().map(number));
        assert_eq!(seen, [vec![0; 100], vec![1; 101]].concat());
        assert_eq!(hits(LOGGED), before);
        pipe(&mut redis, "get k;incr k;get k").await;
        assert_eq!(hits(LOGGED), before + 1);
    })
    .await;
}

#[simulated::test]
async fn a_long_reply_between_writes_is_whole_and_in_its_place() {
    across(2, |zones| async move {
        let (tags, mut redis) = (two_tags(&zones).await, client(1).await);
        for tags in [&tags[..1], &tags[..]] {
            // An entry has room for the first of these, and none for the second.
            for length in [20_000, 100_000] {
                let fill = format!("set ?long {};", "v".repeat(length));
                pipe(&mut redis, &in_turns(tags, tags.len(), &fill)).await;
                let replies =
                    pipe(&mut redis, &in_turns(tags, 6, "append ?long x;get ?long;")).await;
                for pair in replies.chunks(2) {
                    let appended = number(&pair[0]) as usize;
                    assert!(matches!(&pair[1], Reply::Bulk(value) if value.len() == appended));
                }
                // The connection tries its reads in the log again.
                sleep(Duration::from_secs(2)).await;
            }
        }
    })
    .await;
}

/// All writes of one entry or transaction give a key the same version.
#[simulated::test]
async fn getv_between_writes_shows_a_higher_version_for_each_value() {
    across(2, |zones| async move {
        let (tags, mut redis) = (two_tags(&zones).await, client(1).await);
        let version = |pair: &[Reply]| match &pair[1] {
            Reply::Array(both) => number(&both[1]),
            other => panic!("{other:?} has no version"),
        };
        for tags in [&tags[..1], &tags[..]] {
            let (_, replies) = measured(&mut redis, &in_turns(tags, 6, "set ?k #;getv ?k;")).await;
            let versions = Vec::from_iter(replies.chunks(2).step_by(tags.len()).map(version));
            assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_read_in_an_entry_of_unknown_outcome_is_refused() {
    across(2, |zones| async move {
        let (far, nodes) = (tags(&zones, 2).await.remove(0), &zones.cluster.nodes);
        let (mut redis, lines) = (client(1).await, format!("incr {far};get {far};incr {far}"));
        pipe(&mut redis, &lines).await;
        (zones.cluster.group(2).into_iter()).for_each(|key| nodes.pause(key));
        let answers = (redis.exchange(&commands(&lines), Duration::from_secs(20))).await;
        (zones.cluster.group(2).into_iter()).for_each(|key| nodes.resume(key));
        let is_unknown = |at: usize| matches!(answers[at], Err(Failure::Unknown(_)));
        let is_refused = matches!(answers[1], Err(Failure::Refused(_)));
        assert!(is_unknown(0) && is_refused && is_unknown(2), "{answers:?}");
    })
    .await;
}

#[simulated::test]
async fn reads_over_groups_take_two_passes_and_no_entry() {
    across(2, |zones| async move {
        let tags = two_tags(&zones).await;
        pipe(&mut client(1).await, &in_turns(&tags, 10, "set ?# #;")).await;
        let [near, far] = &tags;
        let lines = in_turns(&tags, 10, "get ?#;")
            + &format!("mget {far}3 {near}none {near}4;exists {far}1 {near}none {near}0");
        let mut expected = Vec::from_iter((0..10).map(|n| Reply::bulk(n.to_string())));
        let values = vec![Reply::bulk("3"), Reply::Null, Reply::bulk("4")];
        expected.extend([Reply::Array(values), Reply::Integer(2)]);
        for zone in [1, 3] {
            let mut redis = client(zone).await;
            let (count, replies) = measured(&mut redis, &lines).await;
            assert!(count <= 4, "{count} round trips in zone {zone}");
            assert_eq!(replies, expected);
            assert_eq!(cost(&zones.cluster, pipe(&mut redis, &lines)).await, 0);
        }
    })
    .await;
}

#[simulated::test]
async fn any_mix_over_groups_takes_the_round_trips_of_one_transaction() {
    across(2, |zones| async move {
        let tags = two_tags(&zones).await;
        let [near, far] = &tags;
        let spanning = format!("mset {near}m # {far}m #;mget {near}m {far}m;");
        let block = "multi;incr ?a;incr ?b;exec;get ?a;";
        for line in [
            "set ?# 1;",
            "incr ?n;expire ?n 999;",
            "set ?k #;get ?k;",
            block,
            &spanning,
        ] {
            for (zone, most) in [(1, 5), (3, 6)] {
                let (count, _) =
                    measured(&mut client(zone).await, &in_turns(&tags, 10, line)).await;
                assert!(
                    count <= most,
                    "{count} round trips for {line} in zone {zone}"
                );
            }
        }
        let lines = in_turns(&tags, 10, "get ?sum;incr ?sum;");
        let replies = pipe(&mut client(1).await, &lines).await;
        let expected = Vec::from_iter((0..10).flat_map(|n| [n / 2, n / 2 + 1]));
        assert_eq!(Vec::from_iter(replies.iter().map(number)), expected);
    })
    .await;
}

/// The connections begin at different moments, and their keys collide.
#[simulated::test]
async fn a_crowd_of_pipelines_shares_one_transaction() {
    const ROUNDS: u64 = 4;
    across(2, |zones| async move {
        let tags = two_tags(&zones).await;
        let sets = |n: usize, mut redis| {
            let line = format!("set ?{n}-# v;");
            let lines = in_turns(&tags, 30, &line) + &in_turns(&tags, 2, "incr ?common;");
            async move {
                sleep(n as u32 * ROUND_TRIP / 4).await;
                for _ in 0..3 {
                    pipe(&mut redis, &lines).await;
                }
                let rounds = async {
                    for _ in 0..ROUNDS {
                        pipe(&mut redis, &lines).await;
                    }
                };
                trips(rounds).await
            }
        };
        let counts = crowd(16, |_| redis_address(RedisPort::Proxy, 1, 1), sets).await;
        assert!(
            counts.iter().all(|count| *count <= 6 * ROUNDS),
            "{counts:?}"
        );
        let sums = pipe(&mut client(1).await, &in_turns(&tags, 2, "get ?common;")).await;
        assert!(
            sums.iter()
                .all(|sum| number(sum) == 16 * (3 + ROUNDS as i64))
        );
    })
    .await;
}

/// If the runs of a pipeline went side by side, the near key would be ahead of the far one.
#[simulated::test]
async fn no_reader_sees_a_later_write_of_a_pipeline_without_the_earlier() {
    across(2, |zones| async move {
        let [near, far] = two_tags(&zones).await;
        let (mut writer, mut reader) = (client(1).await, client(1).await);
        let (mut other, pair) = (client(2).await, format!("incr {far};incr {near};"));
        let is_done = AtomicBool::new(false);
        let write = async {
            for pairs in [1, 5].repeat(4) {
                pipe(&mut writer, &pair.repeat(pairs)).await;
            }
            is_done.store(true, Relaxed);
        };
        let read = async {
            while !is_done.load(Relaxed) {
                let later = number(&ask(&mut reader, &format!("get {near}")).await);
                let earlier = number(&ask(&mut other, &format!("get {far}")).await);
                assert!(earlier >= later, "{later} before {earlier}");
                let both = pipe(&mut reader, &format!("get {near};get {far};").repeat(2)).await;
                assert!(both.chunks(2).all(|of| number(&of[1]) >= number(&of[0])));
            }
        };
        tokio::join!(write, read);
    })
    .await;
}

#[simulated::test]
async fn a_locked_key_holds_up_only_the_commands_from_it_on() {
    across(2, |zones| async move {
        let (tags, mut unlucky, mut other) =
            (two_tags(&zones).await, client(1).await, client(1).await);
        let (held, own) = (
            format!("{}held", tags[1]),
            in_turns(&tags, 40, "incr ?own;"),
        );
        let (lines, others) = (
            format!("{own}incr {held};{own}"),
            in_turns(&tags, 80, "incr ?n;"),
        );
        pipe(&mut unlucky, &lines).await;
        sleep(10 * ROUND_TRIP).await;
        let id = lock(&zones.cluster, shard_of(&held), &held).await;
        let before = hits(TRANSACTION);
        let meanwhile = async {
            let count = trips(pipe(&mut other, &others)).await;
            assert!(count <= 40, "{count} round trips for 80 commands");
            let abort = kv_wire::txn::Call::Tell(id, kv_wire::txn::Notice::Abort);
            let client = zones.cluster.client();
            let told = client.cluster().call(shard_of(&held), abort).await;
            told.expect("its group is up");
            now()
        };
        let (replies, released) = tokio::join!(pipe(&mut unlucky, &lines), meanwhile);
        assert!(
            released.elapsed() <= 25 * ROUND_TRIP,
            "{:?}",
            released.elapsed()
        );
        assert!(hits(TRANSACTION) >= before + 2);
        let sums = |from: i64| (0..40).map(move |n| from + n / 2);
        let expected = Vec::from_iter(sums(41).chain([2]).chain(sums(61)));
        assert_eq!(Vec::from_iter(replies.iter().map(number)), expected);
    })
    .await;
}

#[simulated::test]
async fn a_group_that_is_down_fails_no_pipeline_on_the_others() {
    across(3, |zones| async move {
        let well = two_tags(&zones).await;
        let stalled = [well[0].clone(), tags(&zones, 3).await.remove(0)];
        let (mut unlucky, mut other) = (client(1).await, client(1).await);
        let (doomed, lines) = (
            in_turns(&stalled, 10, "incr ?d;"),
            in_turns(&well, 40, "incr ?n;"),
        );
        tokio::join!(pipe(&mut unlucky, &doomed), pipe(&mut other, &lines));
        sleep(10 * ROUND_TRIP).await;
        let nodes = &zones.cluster.nodes;
        (zones.cluster.group(3).into_iter()).for_each(|key| nodes.pause(key));
        let (doomed, began) = (commands(&doomed), now());
        let meanwhile = async {
            assert_eq!(ask(&mut other, &lines).await, Reply::Integer(40));
            assert!(began.elapsed() < Duration::from_millis(1500));
            let (count, _) = measured(&mut other, &lines).await;
            assert!(count <= 5, "{count} round trips");
        };
        let (answers, ()) = tokio::join!(
            unlucky.exchange(&doomed, Duration::from_secs(20)),
            meanwhile
        );
        assert!(began.elapsed() < Duration::from_secs(5));
        assert_eq!(answers[0], Ok(Reply::Integer(6)));
        assert!(answers[1..].iter().all(Result::is_err), "{answers:?}");
        (zones.cluster.group(3).into_iter()).for_each(|key| nodes.resume(key));
    })
    .await;
}
