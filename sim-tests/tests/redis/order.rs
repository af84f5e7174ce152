//! The reads of a pipeline take effect in their order, and before the writes behind them.

use super::*;
use sim_tests::sim::nodes::Launch;

#[simulated::test]
async fn a_long_read_does_not_see_the_write_behind_it() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let test = async move {
        let (mut redis, long) = (proxy(1).await, "v".repeat(40_000));
        for key in [&low, &high] {
            let fill = format!("set {low} {long};set {high} {long}");
            ask(&mut redis, &fill).await;
            let read = pipe(&mut redis, &format!("get {key};del {key}")).await;
            assert!(read[0] == Reply::bulk(long.clone()));
            ask(&mut redis, &fill).await;
            let read = pipe(&mut redis, &format!("mget {low} {high};ping;del {key}")).await;
            assert!(read[0] == Reply::Array(vec![Reply::bulk(long.clone()); 2]));
        }
        // No answer has room for this one. It is fetched in rounds, which the write would win.
        ask(
            &mut redis,
            &format!("setrange {low} {} v", kv_redis::MAX_VALUE),
        )
        .await;
        let read = pipe(&mut redis, &format!("get {low};del {low}")).await;
        assert!(matches!(&read[0], Reply::Bulk(all) if all.len() > kv_redis::MAX_VALUE));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// Its pages are fetched in several rounds, which a write behind it would win.
#[simulated::test]
async fn a_long_read_of_collections_does_not_either() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let test = async move {
        let mut redis = proxy(1).await;
        let numbers = |all: std::ops::Range<u32>| all.map(|n| format!(" {n}")).collect::<String>();
        ask(&mut redis, &format!("sadd {high}{}", numbers(0..2000))).await;
        for _ in 0..3 {
            ask(&mut redis, &format!("sadd {low}{}", numbers(2000..4000))).await;
            let read = pipe(&mut redis, &format!("sunion {low} {high};del {low}")).await;
            assert!(matches!(&read[0], Reply::Array(all) if all.len() == 4000));
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// The reads of one group are on their way while both keys are written.
#[simulated::test]
async fn a_read_that_is_held_up_is_not_overtaken() {
    reads_beside_writes(2).await;
}

/// So many are read at one moment.
#[simulated::test]
async fn a_read_that_is_held_up_is_not_overtaken_in_a_long_pipeline() {
    reads_beside_writes(12).await;
}

async fn reads_beside_writes(pairs: usize) {
    let cluster = groups(2).await;
    let mut keys = two_keys(&cluster).await;
    if cluster.config().await.shards[0] != Some(1) {
        keys.reverse();
    }
    let ([data, flag], at) = (keys, cluster.clone());
    let test = async move {
        let (mut redis, client) = (proxy(1).await, at.client());
        let lines = format!("get {flag};get {data};").repeat(pairs);
        let write = async |value: &str| {
            for key in [&data, &flag] {
                client
                    .put(key.as_bytes(), value.as_bytes())
                    .await
                    .expect("a put");
            }
        };
        write("1").await;
        pipe(&mut redis, &lines).await;
        let links = || at.group(2).into_iter().map(|to| (at.key(1, 1), to));
        links().for_each(|(from, to)| at.nodes.cut(from, to));
        let reading = world::sync::spawn(async move { pipe(&mut redis, &lines).await });
        sleep(Duration::from_millis(80)).await;
        write("2").await;
        links().for_each(|(from, to)| at.nodes.mend(from, to));
        let read = reading.await.expect("the reader panicked");
        assert_eq!(read, vec![Reply::bulk("2"); 2 * pairs]);
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// A writer counts up two keys in turn. So whoever reads them in turn sees no number fall by more
/// than the one step that the second is behind.
#[simulated::test]
async fn reads_do_not_overtake_each_other() {
    let cluster = groups(2).await;
    let [data, flag] = two_keys(&cluster).await;
    let stop = Arc::new(AtomicBool::new(false));
    let (lines, stopped) = (format!("incr {data};incr {flag}"), stop.clone());
    let writer = cluster.nodes.client_node().launch(async move {
        let mut redis = proxy(1).await;
        while !stopped.load(Relaxed) {
            pipe(&mut redis, &lines).await;
        }
    });
    let readers = (0..6).map(|n| {
        let (long, read) = (format!("{{{flag}}}long"), ["get", "get", "getrange"][n % 3]);
        let ends = if read == "get" { "" } else { " 0 -1" };
        // A long reply in between is read a second time.
        let between = ["", &format!("get {long};")][usize::from(n % 3 == 1)].to_owned();
        let lines =
            format!("{read} {flag}{ends};{between}{read} {data}{ends};").repeat(1 + 4 * (n / 3));
        cluster.nodes.client_node().launch(async move {
            let (mut redis, mut last) = (proxy(1 + n as u64 % 2).await, 0);
            ask(&mut redis, &format!("set {long} {}", "v".repeat(20_000))).await;
            for _ in 0..60 {
                let mut replies = pipe(&mut redis, &lines).await;
                replies.retain(|reply| reply.size() < 100);
                for pair in replies.chunks(2).filter(|pair| pair[0] != Reply::bulk("")) {
                    let (flag, data) = (number(&pair[0]), number(&pair[1]));
                    assert!(data >= flag && flag >= last - 1, "{lines}: {replies:?}");
                    last = data;
                }
            }
            assert!(last > 10, "the writer has hardly run");
        })
    });
    for reader in readers.collect::<Vec<_>>() {
        reader.await.expect("a reader panicked");
    }
    stop.store(true, Relaxed);
    writer.await.expect("the writer panicked");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn the_messages_of_one_publisher_arrive_in_their_order_whatever_their_channels() {
    super::counts::on(2, |_| async move {
let (mut publisher, mut by_pattern, mut by_name) = (proxy(1).await, proxy(2).await, proxy(1).await);
ask(&mut by_pattern, "psubscribe *").await;
for room in 0..20 { ask(&mut by_name, &format!("subscribe room{room}")).await; }
let message = |n: u32| [format!("room{}", n * 7 % 20), n.to_string()];
let all = (0..200).map(message).map(|[room, n]| command(&[b"publish", room.as_bytes(), n.as_bytes()]));
let counts = publisher.exchange(&Vec::from_iter(all), Duration::from_secs(10)).await;
assert_eq!(counts, vec![Ok(Reply::Integer(2)); 200]);
for subscriber in [&mut by_pattern, &mut by_name] {
for sent in (0..200).map(message) {
let got = subscriber.reply().await.expect("a message");
assert!(matches!(&got, Reply::Array(parts) if parts.ends_with(&sent.clone().map(Reply::bulk))), "{got:?}");
}
}
}).await;
}

#[simulated::test]
async fn the_message_of_a_transaction_is_sent_before_its_reply() {
    super::counts::on(2, |cluster| async move {
        let (mut publisher, mut subscriber) = (proxy(1).await, proxy(2).await);
        let message = |words: [&'static str; 3]| Reply::Array(words.map(Reply::bulk).into());
        let [low, high] = two_keys(&cluster).await;
        // The primary shard of the transaction is in one group, and then in the other.
        for group in [1, 2] {
            cluster.move_shard(0, group).await;
            cluster.wait_settled().await;
            ask(&mut subscriber, "subscribe a").await;
            ask(&mut subscriber, "subscribe b").await;
            for _ in 0..10 {
                let lines = format!("multi;incr {low};incr {high};publish a 1;exec;publish b 2");
                ask(&mut publisher, &lines).await;
                for sent in [["message", "a", "1"], ["message", "b", "2"]] {
                    assert_eq!(subscriber.reply().await.ok(), Some(message(sent)));
                }
            }
            ask(
                &mut publisher,
                &format!("multi;incr {low};publish a 3;exec"),
            )
            .await;
            let first = ask(&mut subscriber, "unsubscribe a").await;
            assert_eq!(first, message(["message", "a", "3"]));
            subscriber.reply().await.expect("the confirmation");
        }
    })
    .await;
}

/// The group of the channels stands still from a later moment in each attempt. In between, a
/// transaction commits at the other group, and is answered before its message is sent.
#[simulated::test]
async fn a_message_does_not_overtake_that_of_a_transaction_which_was_answered_first() {
    counts::on(2, |cluster| async move {
        let (key, mut late) = (two_keys(&cluster).await[0].clone(), 0);
        let lines = commands(&format!("multi;incr {key};publish a 1;exec"));
        for (paused, well) in [(1, 2), (2, 1)] {
            cluster.move_shard(0, well).await;
            cluster.wait_settled().await;
            for steps in 0.. {
                let (mut publisher, mut subscriber) = (proxy(well).await, proxy(well).await);
                ask(&mut subscriber, "psubscribe *").await;
                let pause = async {
                    sleep(steps * Duration::from_micros(900)).await;
                    (cluster.group(paused).into_iter()).for_each(|key| cluster.nodes.pause(key));
                };
                let began = world::clock::now();
                let sent = publisher.exchange(&lines, Duration::from_secs(60));
                let (mut replies, ()) = tokio::join!(sent, pause);
                (cluster.group(paused).into_iter()).for_each(|key| cluster.nodes.resume(key));
                let is_late = began.elapsed() > Duration::from_secs(2);
                if replies.pop().is_some_and(|reply| reply.is_ok()) {
                    if !is_late {
                        break;
                    }
                    late += 1;
                    ask(&mut publisher, "publish b 2").await;
                    for sent in [["a", "1"], ["b", "2"]] {
                        let got = subscriber.reply().await.expect("a message");
                        let end = sent.map(Reply::bulk);
                        assert!(
                            matches!(&got, Reply::Array(all) if all.ends_with(&end)),
                            "{got:?}"
                        );
                    }
                }
                sleep(Duration::from_secs(5)).await;
            }
        }
        assert!(late > 0, "no reply came before its message");
    })
    .await;
}

#[simulated::test]
async fn a_read_of_more_keys_than_a_transaction_can_have_shows_one_moment() {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(|replica| replica.limits.large_memory = 8 << 20),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    let [low, high] = two_keys(&cluster).await;
    let test = async move {
        let absent = String::from_iter((0..17_000).map(|n| format!(" k{n}")));
        let (mut reader, mut writer) = (proxy(1).await, proxy(2).await);
        let read = commands(&format!("mget {low} {high}{absent}"));
        let writing = async {
            for n in 0..u64::MAX {
                ask(&mut writer, &format!("mset {low} {n} {high} {n}")).await;
            }
        };
        // A read succeeds if the writer waits for a lock all the while.
        let until_refused = async {
            for _ in 0..5 {
                match &reader.exchange(&read, Duration::from_secs(60)).await[..] {
                    [Ok(Reply::Array(all))] => assert_eq!(all[0], all[1]),
                    [Err(Failure::Refused(why))] if why.contains("keep changing") => return,
                    other => panic!("{other:?}"),
                }
            }
            panic!("no read has noticed the writes");
        };
        tokio::select! {
            biased;
            () = until_refused => {}
            () = writing => unreachable!("it goes on for ever"),
        }
        sleep(Duration::from_secs(1)).await;
        // The first writer was dropped before it had read its last reply.
        let mut writer = proxy(2).await;
        let inserting = async {
            for n in 0..u64::MAX {
                ask(&mut writer, &format!("set other{n} v")).await;
            }
        };
        let beside_inserts = tokio::select! {
            biased;
            replies = reader.exchange(&read, Duration::from_secs(60)) => replies,
            () = inserting => unreachable!("it goes on for ever"),
        };
        let is_whole = |all: &[Reply]| all[0] == all[1] && all[0] != all[2];
        assert!(matches!(&beside_inserts[..], [Ok(Reply::Array(all))] if is_whole(all)));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_server_whose_group_has_not_joined_sends_its_messages_the_same_way() {
    let cluster = at_level(4, 1).await;
    let test = async move {
        sleep(Duration::from_secs(1)).await;
        let (mut publisher, mut subscriber) = (proxy(2).await, proxy(1).await);
        ask(&mut subscriber, "psubscribe *").await;
        let rooms = Vec::from_iter((0..20).map(|room| format!("room{room}")));
        let plain = String::from_iter(rooms.iter().map(|room| format!("publish {room} m;")));
        let script = "eval for\tn=0,19\tdo\tredis.call('publish','room'..n,'m')\tend 0";
        for lines in [&format!("multi;{plain}exec"), script] {
            ask(&mut publisher, lines).await;
            for room in &rooms {
                let got = subscriber.reply().await.expect("a message");
                let end = [Reply::bulk(room.clone()), Reply::bulk("m")];
                assert!(
                    matches!(&got, Reply::Array(parts) if parts.ends_with(&end)),
                    "{got:?}"
                );
            }
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn the_messages_of_a_staged_transaction_keep_their_order() {
    counts::on(2, |cluster| async move {
        let (mut redis, mut subscriber) = (proxy(1).await, proxy(2).await);
        let ([low, high], long) = (two_keys(&cluster).await, "v".repeat(20_000));
        ask(&mut redis, &format!("mset {low} {long} {high} {long}")).await;
        ask(&mut subscriber, "psubscribe *").await;
        // The second are many slices.
        for (count, padding) in [(5, 1), (1200, 3000)] {
            let message = |n| format!("{n:0padding$}");
            let messages = (0..count).map(|n| format!("publish c{} {};", 9 - n % 7, message(n)));
            let messages = String::from_iter(messages);
            pipe(
                &mut redis,
                &format!("multi;setbit {low} 7 1;setbit {high} 7 1;{messages}exec"),
            )
            .await;
            for n in 0..count {
                let got = subscriber.reply().await.expect("a message");
                assert!(
                    matches!(got, Reply::Array(parts) if parts[3] == Reply::bulk(message(n))),
                    "{n}"
                );
            }
        }
    })
    .await;
}

/// The script calls `TIME` to take locks. Its only shard is that of the channels.
#[simulated::test]
async fn a_message_does_not_overtake_those_that_a_primary_shard_has_staged() {
    kv_thresholds::Threshold::SliceBytes.lower(64);
    counts::on(1, |_| async move {
        let (mut redis, mut subscriber) = (proxy(1).await, proxy(1).await);
        ask(&mut subscriber, "psubscribe *").await;
        let script = "redis.call('time')for\tn=1,200\tdo\tredis.call('publish','a',n)end";
        pipe(
            &mut redis,
            &format!("publish b 0;eval {script} 0;publish b 201"),
        )
        .await;
        for n in 0..=201 {
            match subscriber.reply().await.expect("a message") {
                Reply::Array(parts) => assert_eq!(number(&parts[3]), n),
                other => panic!("{other:?}"),
            }
        }
    })
    .await;
}

#[simulated::test]
async fn a_confirmation_does_not_overtake_an_acknowledged_message() {
    counts::on(2, |_| async move {
        let (mut redis, mut subscriber) = (proxy(1).await, proxy(2).await);
        ask(&mut subscriber, "subscribe c0").await;
        for n in 0..50 {
            let published = ask(&mut redis, &format!("publish c{n} hello")).await;
            assert_eq!(published, Reply::Integer(1));
            let first = ask(&mut subscriber, &format!("subscribe c{}", n + 1)).await;
            assert!(
                matches!(&first, Reply::Array(parts) if parts[0] == Reply::bulk("message")),
                "{n}"
            );
            subscriber.reply().await.expect("the confirmation");
        }
        // More than the socket holds, so most of them still wait in the server.
        let long = format!("publish c0 {}", "m".repeat(20_000));
        for _ in 0..400 {
            assert_eq!(ask(&mut redis, &long).await, Reply::Integer(1));
        }
        let sent = subscriber.send(&commands("subscribe c0")).await;
        sent.expect("the connection is open");
        for n in 0..400 {
            let next = subscriber.reply().await.expect("a message");
            let is_message =
                matches!(&next, Reply::Array(parts) if parts[0] == Reply::bulk("message"));
            assert!(is_message, "the confirmation has overtaken message {n}");
        }
    })
    .await;
}
