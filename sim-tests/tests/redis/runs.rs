//! Pipelines of writes to many shards, which share log entries.

use super::*;
use kv_client::{Event, Watched};
use sim_tests::sim::nodes::Launch;

/// Additions to keys of many shards, while one moves and leaders die. Each reply is the sum.
#[simulated::test]
async fn writes_that_share_an_entry_count_once_and_in_their_order() {
    let cluster = groups(2).await;
    let stop = Arc::new(AtomicBool::new(false));
    // A server of the group that nobody kills.
    let (address, stops) = (redis_address(RedisPort::Proxy, 2, 1), stop.clone());
    let client = cluster.nodes.client_node().launch(async move {
        let mut connection = Connection::open(&address).await.expect("the server runs");
        let mut sums = [0; 12];
        while !stops.load(Relaxed) {
            let keys: Vec<usize> = (0..30)
                .map(|_| world::random::random_u64() as usize % 12)
                .collect();
            let add = |key: &usize| command(&[b"INCR", format!("sum{key}").as_bytes()]);
            let commands: Vec<_> = keys.iter().map(add).collect();
            let replies = connection
                .exchange(&commands, Duration::from_secs(20))
                .await;
            for (key, reply) in keys.into_iter().zip(replies) {
                sums[key] += 1;
                assert_eq!(reply, Ok(Reply::Integer(sums[key])), "sum{key}");
            }
            sleep(between(0, 30)).await;
        }
        sums
    });
    let shard = a_shard(&cluster).await;
    for owner in [2, 1, 2, 1] {
        another_leader(&cluster, 1).await;
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    let sums = client.await.expect("the client panicked");
    assert!(sums.iter().all(|sum| *sum > 20), "{sums:?}");
    cluster.nodes.finish().await;
}

/// A write ends as unknown, and its session sends it again when another connection writes. By then
/// its own connection has written the key through the other session, and that value must stay.
#[simulated::test]
async fn a_write_of_unknown_outcome_does_not_follow_later_ones_of_its_connection() {
    let cluster = groups(2).await;
    let owners = cluster.config().await.shards;
    let shard = owners.iter().position(|owner| *owner == Some(1));
    let [key, other] = [0, 1].map(|n| cluster.key_of(shard.expect("it has a shard") as u32, n));
    let last = owners.iter().rposition(|owner| *owner == Some(1));
    let first = cluster.key_of(last.expect("it has a shard") as u32, 0);
    let c = cluster.clone();
    let client = async move {
        let (address, long) = (
            redis_address(RedisPort::Proxy, 2, 1),
            Duration::from_secs(20),
        );
        let open = async || Connection::open(&address).await.expect("the server runs");
        let (mut own, mut another) = (open().await, open().await);
        // Two are a run, in the session of the shard of its first key.
        let sets = |key: &[u8], value: &[u8], count: usize| {
            [&first[..], key].map(|key| command(&[b"SET", key, value]))[2 - count..].to_vec()
        };
        for (early, late) in [(2, 1), (1, 2)] {
            let opening = own.exchange(&sets(&key, b"first", early), long).await;
            assert!(opening.iter().all(Result::is_ok), "{opening:?}");
            c.group(1)
                .into_iter()
                .for_each(|member| c.nodes.pause(member));
            let lost = own.exchange(&sets(&key, b"early", early), long).await;
            assert!(matches!(lost[0], Err(Failure::Unknown(_))), "{lost:?}");
            for member in c.group(1) {
                c.nodes.kill(member);
                c.nodes.start(member);
            }
            sleep(Duration::from_secs(10)).await;
            let mut later = own.exchange(&sets(&key, b"late", late), long).await;
            later.extend(another.exchange(&sets(&other, b"", early), long).await);
            assert!(later.iter().all(Result::is_ok), "{later:?}");
            let found = own.exchange(&[command(&[b"GET", &key])], long).await;
            assert_eq!(found, [Ok(Reply::Bulk("late".into()))]);
        }
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}

/// A pipeline counts up two keys of different groups in turns, as a few runs or as many. No reader
/// finds the second ahead of the first, and a watcher sees every step.
#[simulated::test]
async fn pipelined_writes_take_effect_in_their_order_across_groups() {
    const LAST: u64 = 20 * (1 + 2 + 12);
    let cluster = groups(2).await;
    let at = cluster.clone();
    let clients = async move {
        let client = at.client();
        let mut watch = client.watch(Watched::key(b"b")).await.expect("a watch");
        let mut redis = at.redis(RedisPort::Proxy);
        let writer = world::sync::spawn(async move {
            for pairs in [1, 2, 12].repeat(20) {
                let commands: Vec<_> = [b"a", b"b"]
                    .repeat(pairs)
                    .into_iter()
                    .map(|key| command(&[b"INCR", key]))
                    .collect();
                let replies = redis.pipeline(b"", &commands).await;
                assert!(replies.iter().all(Result::is_ok), "{replies:?}");
            }
        });
        let number = |value: Option<Bytes>| {
            value.map_or(0, |digits| {
                String::from_utf8_lossy(&digits)
                    .parse::<u64>()
                    .expect("a number")
            })
        };
        let get = async |key| number(client.get(key).await.expect("a read"));
        let mut second = 0;
        while second < LAST {
            let first = get(b"a").await;
            assert!(
                first >= second,
                "{second} in the second key before {first} in the first"
            );
            second = get(b"b").await;
            assert!(
                second + 1 >= first,
                "{first} in the first key before {second} in the second"
            );
        }
        writer.await.expect("the writer panicked");
        for step in 1..=LAST {
            let Ok(Event::Put { value, .. }) = watch.next().await else {
                panic!("no put of {step}")
            };
            assert_eq!(number(value), step);
        }
    };
    cluster.nodes.run(clients).await;
    cluster.nodes.finish().await;
}

/// Connections that send at the same moment share steps. Each gets its own replies, also when a
/// step stops at a shard that has moved.
#[simulated::test]
async fn connections_that_share_a_step_get_their_own_replies() {
    let cluster = groups(2).await;
    let stop = Arc::new(AtomicBool::new(false));
    let client = |by: i64| {
        let (mut redis, stop) = (cluster.redis_of(RedisPort::Proxy, &[(2, 1)]), stop.clone());
        let add = |tag| {
            command(&[
                b"INCRBY",
                format!("{{{tag}}}{by}").as_bytes(),
                by.to_string().as_bytes(),
            ])
        };
        let commands: Vec<_> = "adbcef".chars().map(add).collect();
        cluster.nodes.client_node().launch(async move {
            for round in (1..).take_while(|_| !stop.load(Relaxed)) {
                assert_eq!(
                    redis.pipeline(b"", &commands).await,
                    vec![Ok(Reply::Integer(round * by)); 6]
                );
            }
        })
    };
    let clients: Vec<_> = (1..=12).map(client).collect();
    for (tag, owner) in [(b"d", 1), (b"d", 2), (b"c", 2), (b"c", 1)] {
        let shards = cluster.config().await.shards.len() as u32;
        cluster
            .move_shard(kv_client::slot::shard(tag, shards), owner)
            .await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_write_waits_for_the_slow_group_of_the_one_before_it() {
    waits_at(groups(2).await, 2).await;
}

#[simulated::test]
async fn a_write_waits_also_at_a_server_whose_group_has_never_joined() {
    let options = KvOptions {
        groups: 3,
        ..Default::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    waits_at(cluster, 3).await;
}

/// Sends a pipeline to a server of the group `proxy` while group 1 stands still.
async fn waits_at(cluster: KvCluster, proxy: u64) {
    let (at, owners) = (cluster.clone(), cluster.config().await.shards);
    let shard = |group| {
        owners
            .iter()
            .position(|owner| *owner == Some(group))
            .expect("a shard")
    };
    let [job, id] = [1, 2].map(|group| cluster.key_of(shard(group) as u32, 0));
    let clients = async move {
        let mut redis = at.redis_of(RedisPort::Proxy, &[(proxy, 1)]);
        let both = [&job, &id].map(|key| command(&[b"INCR", key]));
        redis.pipeline(b"", &both).await;
        at.group(1)
            .into_iter()
            .for_each(|member| at.nodes.pause(member));
        let writer = world::sync::spawn(async move { redis.pipeline(b"", &both).await });
        sleep(Duration::from_millis(300)).await;
        assert_eq!(at.client().get(&id).await, Ok(Some("1".into())));
        at.group(1)
            .into_iter()
            .for_each(|member| at.nodes.resume(member));
        assert_eq!(
            writer.await.expect("it ends"),
            vec![Ok(Reply::Integer(2)); 2]
        );
    };
    cluster.nodes.run(clients).await;
    cluster.nodes.finish().await;
}
