//! What `WATCH` and the polls of streams cost, and that the reads which spare their log entries
//! change no reply.

use super::*;
use crate::redis::counts::cost;
use world::net::inject::{Verdict, set_judge};

/// A key of group 1, and one of group 2.
async fn key_of_each(zones: &Zones) -> [String; 2] {
    [
        tags(zones, 1).await.remove(0),
        tags(zones, 2).await.remove(0),
    ]
}

/// A connection to the cluster port of group 1's leader.
async fn cluster_port() -> Connection {
    let address = redis_address(RedisPort::Cluster, 1, 1);
    Connection::open(&address).await.expect("the port is open")
}

/// Keys with a prefix and these numbers, each after a space.
fn numbered(prefix: &str, numbers: std::ops::Range<usize>) -> String {
    String::from_iter(numbers.map(|n| format!(" {prefix}{n}")))
}

/// Sends commands, and checks that they write no log entry and that the last has this reply.
async fn assert_free(zones: &Zones, redis: &mut Connection, lines: &str, expected: Reply) {
    let work = async { assert_eq!(ask(redis, lines).await, expected, "{lines:.99}") };
    assert_eq!(cost(&zones.cluster, work).await, 0, "{lines:.99}");
}

#[simulated::test]
async fn an_exec_whose_watch_is_broken_writes_no_entry() {
    across(2, |zones| async move {
        let ([own, far], mut other) = (key_of_each(&zones).await, client(1).await);
        let script = format!("eval return(redis.call('incr',KEYS[1])) 1 {own}n");
        let (in_own, in_far) = (format!("incr {own}n"), format!("incr {far}n"));
        let in_both = format!("{in_own};{in_far}");
        for zone in [1, 2] {
            let mut redis = client(zone).await;
            for (watched, change, queued) in [
                (own.clone(), format!("set {own} 1"), &in_own),
                (own.clone(), format!("set {own} 2"), &in_both),
                (own.clone(), format!("del {own}"), &script),
                (far.clone(), format!("set {far} 1;del {far}"), &in_far),
                (format!("{own} {far}"), format!("set {far} 1"), &in_both),
                (format!("{own} {far}"), format!("del {far}"), &in_own),
            ] {
                ask(&mut redis, &format!("watch {watched}")).await;
                ask(&mut other, &change).await;
                let exec = format!("multi;{queued};exec");
                assert_free(&zones, &mut redis, &exec, Reply::NullArray).await;
            }
        }
        let mut redis = cluster_port().await;
        ask(&mut redis, &format!("watch {own};set {own} 3")).await;
        let exec = format!("multi;{in_own};exec");
        assert_free(&zones, &mut redis, &exec, Reply::NullArray).await;
        let counters = ask(&mut other, &format!("exists {own}n {far}n")).await;
        assert_eq!(counters, Reply::Integer(0));
    })
    .await;
}

#[simulated::test]
async fn a_watched_transaction_that_only_reads_writes_no_entry() {
    across(2, |zones| async move {
        let [own, far] = key_of_each(&zones).await;
        let both = format!("{own} {far}");
        for (mut redis, watched) in [
            (client(1).await, &own),
            (client(2).await, &both),
            (cluster_port().await, &own),
        ] {
            let read = format!("multi;strlen {own};exec");
            ask(&mut redis, &format!("set {own} abc;watch {watched}")).await;
            assert_free(&zones, &mut redis, &read, integers(&[3])).await;
            ask(&mut redis, &format!("watch {watched};set {own} abcd")).await;
            assert_free(&zones, &mut redis, &read, Reply::NullArray).await;
        }
    })
    .await;
}

#[simulated::test]
async fn a_consumer_group_does_not_break_the_watch_of_a_transaction_that_only_reads() {
    across(1, |_| async move {
        let mut other = client(1).await;
        let fresh = "del s;xadd s 1 f v;xgroup create s g 0;xreadgroup group g c streams s >";
        for mut redis in [client(1).await, client(2).await, cluster_port().await] {
            for (between, exec, expected) in [
                ("xack s g 1", "multi;xlen s;exec", integers(&[1])),
                ("xack s g 1", "multi;exec", integers(&[])),
                ("xadd s 2 f v", "multi;xlen s;exec", Reply::NullArray),
            ] {
                ask(&mut other, fresh).await;
                ask(&mut redis, "watch s").await;
                ask(&mut other, between).await;
                assert_eq!(ask(&mut redis, exec).await, expected, "{between};{exec}");
            }
        }
    })
    .await;
}

#[simulated::test]
async fn on_the_cluster_port_a_watched_read_is_redirected_and_needs_no_controllers() {
    across(1, |zones| async move {
        let address = redis_address(RedisPort::Cluster, 1, 2);
        let mut follower = Connection::open(&address).await.expect("the port is open");
        let read = "watch k;multi;strlen k;exec";
        let lines = commands(&format!("readonly;{read}"));
        let reply = follower
            .exchange(&lines, Duration::from_secs(60))
            .await
            .pop();
        let is_moved =
            matches!(&reply, Some(Err(Failure::Refused(text))) if text.starts_with("MOVED"));
        assert!(is_moved, "{reply:?}");

        zones.cluster.kill_group(0);
        assert_eq!(ask(&mut cluster_port().await, read).await, integers(&[0]));
    })
    .await;
}

#[simulated::test]
async fn a_watch_in_the_servers_own_group_adds_no_round_trip_to_its_exec() {
    across(2, |zones| async move {
        let [own, _] = key_of_each(&zones).await;
        let exec = format!("multi;set {own} v;exec");
        for zone in [1, 2] {
            let mut redis = client(zone).await;
            ask(&mut redis, &exec).await;
            let unwatched = trips(ask(&mut redis, &exec)).await;
            ask(&mut redis, &format!("watch {own} {own}absent")).await;
            let commits = async {
                assert_eq!(
                    ask(&mut redis, &exec).await,
                    Reply::Array(vec![Reply::ok()])
                );
            };
            assert_eq!(trips(commits).await, unwatched, "zone {zone}");
        }
    })
    .await;
}

#[simulated::test]
async fn an_exec_that_is_repeated_after_its_commit_does_not_answer_nil() {
    across(1, |_| async move {
        let mut redis = client(2).await;
        ask(&mut redis, "set n 0;watch n").await;
        let until = world::clock::now() + Duration::from_millis(300);
        let lost = Arc::<AtomicU64>::default();
        let counted = lost.clone();
        set_judge(Some(Box::new(move |frame| {
            let is_answer = frame.kind == world::net::Kind::Reply
                && frame.channel == kv_client::api::CHANNEL
                && frame.from.group == Some(1);
            if is_answer && world::clock::now() < until {
                counted.fetch_add(1, Relaxed);
                return Verdict::Reset;
            }
            Verdict::Pass
        })));
        assert_eq!(ask(&mut redis, "multi;incr n;exec").await, integers(&[1]));
        assert!(lost.load(Relaxed) > 0);
        assert_eq!(number(&ask(&mut redis, "get n").await), 1);
    })
    .await;
}

#[simulated::test]
async fn thousands_of_keys_are_watched_in_few_round_trips_and_guard_their_exec() {
    across(2, |zones| async move {
        let ([own, _], mut other) = (key_of_each(&zones).await, client(2).await);
        for (mut redis, prefix) in [
            (client(1).await, "k".to_owned()),
            (client(1).await, format!("{own}p")),
            (cluster_port().await, format!("{own}c")),
        ] {
            let exec = format!("multi;incr {prefix}0;exec");
            // The server finds the leaders, and connects to them.
            let few = numbered(&prefix, 0..100);
            ask(&mut redis, &format!("watch{few};unwatch")).await;
            let watch = format!("watch{}", numbered(&prefix, 0..5000));
            let spent = trips(ask(&mut redis, &watch)).await;
            assert!(spent <= 4, "{prefix}: {spent} round trips");
            assert_eq!(ask(&mut redis, &exec).await, integers(&[1]), "{prefix}");

            for first in [0, 1000, 2000] {
                let watch = format!("watch{}", numbered(&prefix, first..first + 1500));
                assert_eq!(ask(&mut redis, &watch).await, Reply::ok());
            }
            ask(&mut other, &format!("set {prefix}3499 new")).await;
            assert_free(&zones, &mut redis, &exec, Reply::NullArray).await;
        }
    })
    .await;
}

#[simulated::test]
async fn a_watch_of_more_keys_than_a_transaction_can_have_fails_its_exec() {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(|replica| replica.limits.large_memory = 8 << 20),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let test = async move {
        let mut redis = proxy(1).await;
        let all = format!("watch k0{}", numbered("k", 0..16_384));
        assert_eq!(ask(&mut redis, &all).await, Reply::ok());
        assert_eq!(ask(&mut redis, "watch k7").await, Reply::ok());
        for (keys, limit) in [
            (" another".to_owned(), "16384 keys"),
            (numbered("k", 0..16_385), "16384 keys"),
            // The parser skips this request, whose arguments are too many.
            (" k".repeat(65_536), "limit is 65536"),
        ] {
            let replies = pipe(&mut redis, &format!("watch{keys};multi;set k0 lost;exec")).await;
            assert!(
                matches!(&replies[..], [Reply::Error(refusal), .., Reply::Error(exec)]
                    if refusal.contains(limit) && exec.starts_with("EXECABORT")),
                "{replies:?}"
            );
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The fields of the only consumer of the group `g`.
async fn only_consumer(redis: &mut Connection, stream: &str) -> Vec<Reply> {
    match ask(redis, &format!("xinfo consumers {stream} g")).await {
        Reply::Array(ref all) if let [Reply::Array(fields)] = &all[..] => fields.clone(),
        other => panic!("{other:?}"),
    }
}

#[simulated::test]
async fn most_polls_that_find_nothing_write_no_entry_and_their_consumer_is_seen() {
    across(2, |zones| async move {
        let [own, far] = key_of_each(&zones).await;
        for (mut redis, stream) in [(client(2).await, &far), (cluster_port().await, &own)] {
            for poll in [
                format!("xreadgroup group g c streams {stream} >"),
                format!("xreadgroup group g c block 30 streams {stream} >"),
                format!("xreadgroup group g c streams {stream} 0"),
                format!("xautoclaim {stream} g c 60000 0"),
                format!("xclaim {stream} g c 60000 1-1"),
            ] {
                let fresh = format!("del {stream};xgroup create {stream} g $ mkstream");
                ask(&mut redis, &fresh).await;
                let nothing = ask(&mut redis, &poll).await;
                let polls = async {
                    for _ in 0..50 {
                        assert_eq!(ask(&mut redis, &poll).await, nothing, "{poll}");
                    }
                    let idle = number(&only_consumer(&mut redis, stream).await[5]);
                    assert!(idle < 800, "{poll}: idle for {idle} ms");
                };
                let spent = cost(&zones.cluster, polls).await;
                assert!(spent <= 12, "{poll}: {spent} entries");
            }
        }
    })
    .await;
}

#[simulated::test]
async fn a_quiet_poll_finds_what_has_changed_since_the_last_one() {
    across(1, |_| async move {
        let (mut redis, mut other) = (client(2).await, client(1).await);
        let (read, claim) = (
            "xreadgroup group g c streams s >",
            "xautoclaim s g c 0 0 justid",
        );
        let steal = "xreadgroup group g d streams s >";
        for (poll, change, pending) in [
            (read, "xadd s 1 f v".to_owned(), 1),
            (claim, format!("xadd s 1 f v;{steal}"), 1),
            (read, "xgroup delconsumer s g c".to_owned(), 0),
            (claim, "xgroup delconsumer s g c".to_owned(), 0),
        ] {
            ask(&mut other, "del s;xgroup create s g $ mkstream").await;
            for _ in 0..4 {
                ask(&mut redis, poll).await;
            }
            ask(&mut other, &change).await;
            ask(&mut redis, poll).await;
            ask(&mut other, "xgroup delconsumer s g d").await;
            let consumer = only_consumer(&mut other, "s").await;
            assert_eq!(number(&consumer[3]), pending, "{poll} after {change}");
        }
    })
    .await;
}

#[simulated::test]
async fn the_polls_of_a_busy_worker_cost_the_round_trips_of_a_write() {
    across(1, |_| async move {
        for zone in [1, 2] {
            let mut redis = client(zone).await;
            ask(&mut redis, "del s;xgroup create s g $ mkstream").await;
            let poll = format!("xreadgroup group g c{zone} streams s >");
            // The stream is empty once between any two entries.
            for _ in 0..5 {
                let write = trips(ask(&mut redis, "xadd s * f v")).await;
                let finds = async { assert_ne!(ask(&mut redis, &poll).await, Reply::NullArray) };
                assert_eq!(trips(finds).await, write, "zone {zone}");
                assert_eq!(ask(&mut redis, &poll).await, Reply::NullArray);
            }
        }
    })
    .await;
}
