//! Pipelines of writes to many shards, which share log entries.

use super::*;

/// Additions to keys of many shards, while one moves and leaders die. Each reply is the sum.
#[madsim::test]
async fn writes_that_share_an_entry_count_once_and_in_their_order() {
    let cluster = groups(2).await;
    let stop = Arc::new(AtomicBool::new(false));
    // A server of the group that nobody kills.
    let (address, stops) = (redis_address(RedisPort::Proxy, 2, 1), stop.clone());
    let client = cluster.nodes.client_node().spawn(async move {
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
#[madsim::test]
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
