//! The Redis ports of a cluster whose leaders fail and whose shards move: the order of
//! pipelines, what counts once, scans and errors.

mod acl;
mod blocking;
mod collections;
mod connections;
mod counts;
mod deadlines;
mod eviction;
mod feeds;
mod fields;
mod flush;
mod keyless;
mod large;
mod leader_runs;
mod many_shards;
mod moments;
mod order;
mod outage;
mod redirects;
mod runs;
mod scripts;
mod sentinel;
mod sharing;
mod time_of_day;
mod tracking;
mod values;

use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use sim_tests::history::{Answer, Call};
use sim_tests::sim::faults::between;
use sim_tests::sim::recorder::token;
use sim_tests::sim::redis::{Connection, Failure, RedisClient, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions, Recorder, RedisPort};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;

const PORTS: [RedisPort; 2] = [RedisPort::Cluster, RedisPort::Proxy];

async fn groups(groups: u64) -> KvCluster {
    let options = KvOptions {
        groups,
        ..KvOptions::default()
    };
    let joined: Vec<u64> = (1..=groups).collect();
    let cluster = KvCluster::with_groups(options, &joined).await;
    cluster.settled().await;
    cluster
}

/// Two groups that stay at a lower feature level, of which the first `joined` have shards.
async fn at_level(level: u32, joined: usize) -> KvCluster {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(move |replica| replica.level = level),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2][..joined]).await;
    cluster.settled().await;
    cluster
}

/// The reply to a command, whose words are separated by spaces. It is sent again while it is
/// refused.
pub(crate) async fn say(cluster: &KvCluster, port: RedisPort, line: &str) -> Reply {
    say_to(cluster, cluster.redis(port), line).await
}

/// The same with a client that has no connection yet.
async fn say_to(cluster: &KvCluster, mut client: RedisClient, line: &str) -> Reply {
    let line = line.to_owned();
    let said = async move {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let key = words.get(1).copied().unwrap_or_default();
        let answer = client.ask(key, &[command(&words)]).await;
        answer.unwrap_or_else(|failure| panic!("{line}: {failure:?}"))
    };
    cluster.nodes.run(said).await
}

/// Commands that are separated by `;`, and their words by spaces. Lua has to use tabs.
fn commands(lines: &str) -> Vec<Bytes> {
    let words = |line: &str| command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    lines.split_terminator(';').map(words).collect()
}

/// A connection to the proxy port of the first member of a group. Only for the clients' node.
/// Gives all shards to one group.
async fn gather_in(cluster: &KvCluster, group: u64) {
    cluster.leave(&[3 - group]).await;
    cluster.wait_settled().await;
}

fn integers(all: &[i64]) -> Reply {
    Reply::Array(all.iter().copied().map(Reply::Integer).collect())
}

async fn proxy(group: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, group, 1);
    Connection::open(&address).await.expect("the port is open")
}

/// The replies to [`commands`] that are sent at once. None may be refused.
async fn pipe(connection: &mut Connection, lines: &str) -> Vec<Reply> {
    let answers = connection
        .exchange(&commands(lines), Duration::from_secs(60))
        .await;
    let reply =
        |answer: Result<_, Failure>| answer.unwrap_or_else(|why| panic!("{lines:.99}: {why:?}"));
    answers.into_iter().map(reply).collect()
}

/// The last of those.
async fn ask(connection: &mut Connection, lines: &str) -> Reply {
    pipe(connection, lines).await.pop().expect("a command")
}

/// A key of a shard of each of two groups. The first has the lower shard.
async fn two_keys(cluster: &KvCluster) -> [String; 2] {
    let owners = cluster.config().await.shards;
    let other = owners.iter().rposition(|owner| *owner != owners[0]);
    let shards = [0, other.expect("two groups") as ShardId];
    shards.map(|shard| String::from_utf8(cluster.key_of(shard, 0)).expect("text"))
}

/// The number in a reply. That of an absent key is 0.
fn number(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(number) => *number,
        Reply::Bulk(text) => kv_redis::number::integer(text).expect("digits"),
        Reply::Null => 0,
        other => panic!("{other:?} is no number"),
    }
}

/// Entries in the logs of all groups.
async fn entries(cluster: &KvCluster) -> u64 {
    let mut sum = 0;
    for group in 1..=cluster.groups() {
        let status = cluster.replica(group, cluster.leader(group).await).await;
        sum += status.expect("the leader answers").commit;
    }
    sum
}

/// Lets so many clients, each with its number and a connection to the address of that, do something
/// at once. Only for the clients' node.
async fn crowd<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    clients: usize,
    address: impl Fn(usize) -> String,
    client: impl Fn(usize, Connection) -> F,
) -> Vec<T> {
    let mut connections = Vec::new();
    for address in Vec::from_iter((0..clients).map(address)) {
        connections.push(Connection::open(&address).await.expect("the port is open"));
    }
    let spawn = |(n, connection)| tokio::spawn(client(n, connection));
    let running: Vec<_> = connections.into_iter().enumerate().map(spawn).collect();
    let mut all = Vec::new();
    for one in running {
        all.push(one.await.expect("a client panicked"));
    }
    all
}

/// A shard of group 1.
async fn a_shard(cluster: &KvCluster) -> ShardId {
    let owners = cluster.config().await.shards;
    let shard = owners.iter().position(|owner| *owner == Some(1));
    shard.expect("the first group has some") as ShardId
}

/// Kills the leader of a group, and starts it again when there is another.
async fn another_leader(cluster: &KvCluster, group: u64) {
    let key = cluster.key(group, cluster.leader(group).await);
    cluster.nodes.kill(key);
    sleep(between(1000, 3000)).await;
    cluster.nodes.start(key);
    cluster.leader(group).await;
}

#[madsim::test]
async fn a_pipeline_keeps_its_order_through_a_change_of_leader() {
    pipelines_through_changes_of_leader(groups(1).await).await;
}

#[madsim::test]
async fn a_pipeline_keeps_its_order_in_several_runs() {
    kv_thresholds::Threshold::RunWrites.lower(2);
    pipelines_through_changes_of_leader(groups(1).await).await;
}

#[madsim::test]
async fn a_pipeline_keeps_its_order_at_level_2() {
    pipelines_through_changes_of_leader(at_level(2, 1).await).await;
}

/// Clients send pipelines of writes and reads while leaders die. What was acknowledged is there
/// once, in the order in which it was sent, and a read sees all writes before it in its pipeline.
async fn pipelines_through_changes_of_leader(cluster: KvCluster) {
    let recorder = Recorder::default();
    let stop = Arc::new(AtomicBool::new(false));
    let clients = PORTS.into_iter().zip(1..).map(|(port, number)| {
        let (cluster, recorder, stop) = (cluster.clone(), recorder.clone(), stop.clone());
        let node = cluster.nodes.client_node();
        node.spawn(async move {
            let mut redis = recorder.redis(cluster.redis(port), number, false);
            let key = format!("list-{number}");
            for round in 1u64.. {
                if stop.load(Relaxed) {
                    return;
                }
                let append = |n| Call::Append(token(number, 20 * round + n));
                let mut calls: Vec<Call> = (0..12).map(append).collect();
                calls.insert(6, Call::Get);
                calls.push(Call::Get);
                let answers = redis.pipeline(key.as_bytes(), calls.clone()).await;
                let lengths = answers.iter().filter_map(|answer| match answer {
                    Ok(Answer::Length(length)) => Some(*length),
                    _ => None,
                });
                let lengths: Vec<u64> = lengths.collect();
                assert!(lengths.is_sorted(), "replies out of order: {lengths:?}");
                for (at, answer) in answers.iter().enumerate() {
                    let Ok(Answer::Value(value)) = answer else {
                        continue;
                    };
                    let value = value.clone().unwrap_or_default();
                    for (call, before) in calls[..at].iter().zip(&answers) {
                        if let (Call::Append(token), Ok(_)) = (call, before) {
                            let seen = value.windows(token.len()).any(|w| w == token);
                            assert!(
                                seen,
                                "a read does not see {token:?}, which was sent before it"
                            );
                        }
                    }
                }
            }
        })
    });
    let clients: Vec<_> = clients.collect();

    for _ in 0..5 {
        recorder.progress(100).await;
        another_leader(&cluster, 1).await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }

    // Every list as it is at the end, against all appends.
    let (c, r) = (cluster.clone(), recorder.clone());
    let last = async move {
        let mut redis = r.redis(c.redis(RedisPort::Proxy), 0, false);
        for number in 1..=PORTS.len() {
            let read = redis
                .perform(format!("list-{number}").as_bytes(), Call::Get)
                .await;
            assert!(read.is_ok(), "{read:?}");
        }
    };
    cluster.nodes.run(last).await;
    recorder.judge_tokens();
    cluster.nodes.finish().await;
}

/// Additions through the proxy port, while leaders die and the shard moves. Each is answered, and
/// counts once.
#[madsim::test]
async fn an_addition_through_the_proxy_port_counts_once() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = cluster.key_of(shard, 0);
    let (stop, sum) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let adding = (0..4).map(|_| {
        let (cluster, key) = (cluster.clone(), key.clone());
        let (stop, sum) = (stop.clone(), sum.clone());
        let node = cluster.nodes.client_node();
        node.spawn(async move {
            // Servers of the group that nobody kills.
            let mut redis = cluster.redis_of(RedisPort::Proxy, &[(2, 1), (2, 2), (2, 3)]);
            while !stop.load(Relaxed) {
                let answer = redis.ask(&key, &[command(&[b"INCR", &key])]).await;
                assert!(matches!(answer, Ok(Reply::Integer(_))), "{answer:?}");
                sum.fetch_add(1, Relaxed);
            }
        })
    });
    let adding: Vec<_> = adding.collect();

    for owner in [2, 1, 2, 1] {
        another_leader(&cluster, 1).await;
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    for client in adding {
        client.await.expect("a client panicked");
    }
    let c = cluster.clone();
    let read = async move { c.client().get(&key).await.expect("get") };
    let read = cluster.nodes.run(read).await.expect("it is there");
    assert_eq!(read, sum.load(Relaxed).to_string());
    assert!(sum.load(Relaxed) > 100, "only {sum:?} additions");
    cluster.nodes.finish().await;
}

/// A client scans all keys in small steps while shards move between groups, and other keys come and
/// go.
#[madsim::test]
async fn a_scan_through_moves_finds_every_key_that_stays() {
    const STAY: usize = 300;
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let stay: Vec<Vec<u8>> = (0..STAY).map(|n| cluster.key_of(shard, n)).collect();
    let (c, keys) = (cluster.clone(), stay.clone());
    let filled = async move {
        let mut redis = c.redis(RedisPort::Proxy);
        let set = |key: &Vec<u8>| command(&[b"SET", key, b"value"]);
        let commands: Vec<Bytes> = keys.iter().map(set).collect();
        let answers = redis.pipeline(b"", &commands).await;
        assert!(answers.iter().all(|a| *a == Ok(Reply::ok())));
    };
    cluster.nodes.run(filled).await;

    // Other keys of the shard come and go.
    let stop = Arc::new(AtomicBool::new(false));
    let (c, stopped) = (cluster.clone(), stop.clone());
    let others: Vec<Vec<u8>> = (STAY..STAY + 50)
        .map(|n| cluster.key_of(shard, n))
        .collect();
    let changing = cluster.nodes.client_node().spawn(async move {
        let mut redis = c.redis(RedisPort::Proxy);
        while !stopped.load(Relaxed) {
            for name in [&b"INCR"[..], b"DEL"] {
                let all = others.iter().map(|key| command(&[name, key]));
                redis.pipeline(b"", &all.collect::<Vec<_>>()).await;
            }
        }
    });

    let (c, stopped, keys) = (cluster.clone(), stop.clone(), stay.clone());
    let scanning = cluster.nodes.client_node().spawn(async move {
        let mut redis = c.redis(RedisPort::Proxy);
        let mut scans = 0;
        while !stopped.load(Relaxed) {
            let found = redis.scan(7).await.expect("every step is answered");
            let lost = keys.iter().filter(|key| !found.contains(&key[..]));
            let lost: Vec<String> = lost
                .map(|key| String::from_utf8_lossy(key).into())
                .collect();
            assert!(lost.is_empty(), "a scan did not find {lost:?}");
            scans += 1;
        }
        scans
    });
    for owner in [2, 1, 2, 1, 2, 1] {
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
        sleep(between(500, 2000)).await;
    }
    stop.store(true, Relaxed);
    let scans = scanning.await.expect("the scanning client panicked");
    changing.await.expect("the changing client panicked");
    assert!(scans > 2, "only {scans} scans");
    cluster.nodes.finish().await;
}

/// A transaction that watches a key fails when the key has changed, though its value is the same
/// again.
#[madsim::test]
async fn a_watched_key_that_has_its_old_value_again_has_changed() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = cluster.key_of(shard, 0);
    let c = cluster.clone();
    let watching = async move {
        let mut other = c.redis(RedisPort::Proxy);
        let mut redis = c.redis(RedisPort::Proxy);
        let limit = Duration::from_secs(20);
        let set = |value: &[u8]| command(&[b"SET", &key, value]);
        let commit = || [command(&[b"MULTI"]), set(b"mine"), command(&[b"EXEC"])];
        for round in 0..4 {
            other.ask(&key, &[set(b"a")]).await.expect("set");
            let mut connection = redis.take(&key).await.expect("a connection");
            let watch = [command(&[b"WATCH", &key])];
            connection.exchange(&watch, limit).await;
            // The key is changed there and back; or it only moves with its shard.
            let changed = round % 2 == 0;
            if changed {
                other.ask(&key, &[set(b"b")]).await.expect("set");
                other.ask(&key, &[set(b"a")]).await.expect("set");
            }
            c.controller()
                .move_shard(shard, 1 + (round + 1) % 2, limit)
                .await
                .expect("moved");
            c.wait_settled().await;
            let answer = connection.exchange(&commit(), limit).await.pop();
            match answer {
                Some(Ok(Reply::NullArray)) if changed => {}
                Some(Ok(Reply::Array(_))) if !changed => {}
                other => panic!("changed: {changed}, and EXEC is answered {other:?}"),
            }
            redis.give_back(&key, connection, &[]);
        }
    };
    cluster.nodes.run(watching).await;
    cluster.nodes.finish().await;
}

/// What a command on the cluster port answers when it was not carried out, or may not have been.
#[madsim::test]
async fn a_word_that_means_try_again_comes_only_without_effect() {
    let cluster = groups(1).await;
    let (stop, refused) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let adding = (0..6u64).map(|number| {
        let (cluster, stop, refused) = (cluster.clone(), stop.clone(), refused.clone());
        let node = cluster.nodes.client_node();
        node.spawn(async move {
            let mut redis = cluster.redis(RedisPort::Cluster);
            let key = format!("count-{number}");
            let key = key.as_bytes();
            let (mut least, mut unknown) = (0, 0);
            while !stop.load(Relaxed) {
                match redis.pipeline(key, &[command(&[b"INCR", key])]).await.pop() {
                    Some(Ok(Reply::Integer(sum))) => {
                        let most = least + 1 + unknown;
                        assert!(
                            (least + 1..=most).contains(&sum),
                            "{sum}, after {least} and {unknown} additions of unknown outcome"
                        );
                        (least, unknown) = (sum, 0);
                    }
                    Some(Err(Failure::Refused(_))) => {
                        refused.fetch_add(1, Relaxed);
                        sleep(between(1, 20)).await;
                    }
                    Some(Err(Failure::Unknown(_))) => unknown += 1,
                    other => panic!("{other:?}"),
                }
            }
        })
    });
    let adding: Vec<_> = adding.collect();
    for _ in 0..6 {
        // The leader is cut off while it has commands under way, and hears of its successor later.
        sleep(between(500, 1000)).await;
        let leader = cluster.key(1, cluster.leader(1).await);
        let others: Vec<_> = cluster
            .group(1)
            .into_iter()
            .filter(|key| *key != leader)
            .collect();
        cluster.nodes.partition(&[&[leader], &others]);
        sleep(between(1000, 3000)).await;
        cluster.nodes.heal();
    }
    sleep(Duration::from_secs(3)).await;
    stop.store(true, Relaxed);
    for client in adding {
        client.await.expect("a client panicked");
    }
    assert!(refused.load(Relaxed) > 0, "nothing was refused");
    cluster.nodes.finish().await;
}

/// A command on keys of two slots is refused on the cluster port, also when one shard has them.
#[madsim::test]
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
