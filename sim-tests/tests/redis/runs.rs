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
