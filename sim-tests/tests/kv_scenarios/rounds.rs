//! A shard that takes seconds to copy is served until its last rows. Times are simulated.

use kv_client::api::{GROUP_CHANNEL, ShardState};
use kv_redis::Reply;
use kv_thresholds::Threshold;
use sim_tests::sim::redis::command;
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::{Instant, now};
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};
use world::sync::lock;

/// The longest time without an acknowledgement that a move may cause.
const SILENCE: Duration = Duration::from_millis(100);

/// Two groups, of which the first has the only shard, with `keys` values of `bytes`. A delta has at
/// most `delta_bytes`, and takes 20 ms more than other messages.
async fn filled(keys: usize, bytes: usize, delta_bytes: usize) -> KvCluster {
    let options = KvOptions {
        groups: 2,
        shards: 1,
        adjust: Arc::new(move |options| options.store.chunk_bytes = delta_bytes),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let half = Duration::from_micros(500);
    cluster.nodes.network(0.0, half..2 * half);
    let c = cluster.clone();
    let fill = async move {
        let client = c.client();
        for n in 0..keys {
            let put = client.put(&c.key_of(0, n), &vec![b'v'; bytes]).await;
            put.expect("put");
        }
    };
    cluster.nodes.run(fill).await;
    cluster.join(&[2]).await;
    cluster.settled().await;
    set_judge(Some(Box::new(|passing| {
        let is_reply = passing.kind == Kind::Reply && passing.channel == GROUP_CHANNEL;
        match is_reply && passing.size > 1000 {
            true => Verdict::Delay(Duration::from_millis(20)),
            false => Verdict::Pass,
        }
    })));
    cluster
}

/// The acknowledgements of some writers.
#[derive(Clone, Default)]
struct Acks {
    times: Arc<Mutex<Vec<Instant>>>,
    stop: Arc<AtomicBool>,
}

impl Acks {
    /// Notes one. False: the writers are to stop.
    fn note(&self) -> bool {
        lock(&self.times).push(now());
        !self.stop.load(Relaxed)
    }

    fn longest_silence(&self, since: Instant) -> Duration {
        let times = lock(&self.times);
        let gaps = times.windows(2).filter(|two| two[1] > since);
        gaps.map(|two| two[1] - two[0]).max().expect("they write")
    }
}

/// Its group leaves, so it is in no configuration while it serves the shard.
#[simulated::test]
async fn no_client_feels_a_long_move() {
    Threshold::AnswerChunks.lower(1);
    let cluster = filled(200, 2000, 4 << 10).await;
    let ports = [RedisPort::Cluster, RedisPort::Proxy];
    let acks = ports.map(|_| Acks::default());
    let (c, all) = (cluster.clone(), acks.clone());
    let count = async move {
        let writers = ports.into_iter().zip(all).map(|(port, acks)| {
            let mut redis = c.redis(port);
            world::sync::spawn(async move {
                let key = format!("{port:?}").into_bytes();
                for n in 1.. {
                    // As real clients do, it follows a redirection at once.
                    let sum = loop {
                        let incr = [command(&[b"INCR", &key])];
                        match redis.pipeline(&key, &incr).await.remove(0) {
                            Err(failure) if failure.moved_to().is_some() => {}
                            answer => break answer,
                        }
                    };
                    assert_eq!(sum, Ok(Reply::Integer(n)));
                    if !acks.note() {
                        return;
                    }
                }
            })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.await.expect("it counts");
        }
    };
    let moving = async {
        sleep(Duration::from_secs(2)).await;
        let since = now();
        let left = cluster.leave(&[1]).await;
        cluster.left(1, left).await;
        assert!(since.elapsed() > 20 * SILENCE, "{:?}", since.elapsed());
        acks.iter().for_each(|acks| acks.stop.store(true, Relaxed));
        since
    };
    let ((), since) = tokio::join!(cluster.nodes.run(count), moving);
    for (port, acks) in ports.iter().zip(&acks) {
        let silence = acks.longest_silence(since);
        assert!(silence <= SILENCE, "{port:?}: {silence:?}");
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn short_chunks_share_their_round_trips() {
    let cluster = filled(200, 2000, 4 << 10).await;
    let answers = Arc::new(Mutex::new(0));
    let counted = answers.clone();
    set_judge(Some(Box::new(move |passing| {
        let is_reply = passing.kind == Kind::Reply && passing.channel == GROUP_CHANNEL;
        *lock(&counted) += usize::from(is_reply && passing.size > 1000);
        Verdict::Pass
    })));
    let left = cluster.leave(&[1]).await;
    cluster.left(1, left).await;
    let answers = *lock(&answers);
    assert!((7..=14).contains(&answers), "{answers} for 100 chunks");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn writers_that_are_faster_than_the_copy_are_slowed() {
    const KEYS: usize = 256;
    const BYTES: usize = 16_000;
    let cluster = filled(KEYS, BYTES, 240 << 10).await;
    let acks = Acks::default();
    let (c, all) = (cluster.clone(), acks.clone());
    let write = async move {
        let writers = (0..16).map(|first| {
            let (c, acks) = (c.clone(), all.clone());
            world::sync::spawn(async move {
                let (client, value) = (c.client(), vec![b'w'; BYTES]);
                for n in (first..KEYS).step_by(16).cycle() {
                    client.put(&c.key_of(0, n), &value).await.expect("put");
                    if !acks.note() {
                        return;
                    }
                }
            })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.await.expect("it writes");
        }
    };
    let moving = async {
        while lock(&acks.times).len() < 32 {
            sleep(Duration::from_millis(5)).await;
        }
        let since = now();
        cluster.move_shard(0, 2).await;
        cluster.settled().await;
        acks.stop.store(true, Relaxed);
        since
    };
    let ((), since) = tokio::join!(cluster.nodes.run(write), moving);
    // One copy of the shard takes more than 400 ms.
    let silence = acks.longest_silence(since);
    assert!(silence <= 2 * SILENCE, "{silence:?}");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_shard_is_served_while_its_new_owner_is_down_with_half_of_it() {
    Threshold::AnswerChunks.lower(1);
    let cluster = filled(100, 2000, 4 << 10).await;
    let new = cluster.leader(2).await;
    cluster.move_shard(0, 2).await;
    loop {
        let page = cluster.status(2, new).await.expect("it answers");
        if let [copy] = &page.shards[..]
            && copy.keys >= 50
        {
            assert_eq!(copy.state, ShardState::Arriving);
            break;
        }
        sleep(Duration::from_millis(5)).await;
    }
    cluster.kill_group(2);

    let c = cluster.clone();
    let change = async move {
        let client = c.client();
        for n in 0..100 {
            let key = c.key_of(0, n);
            match n % 2 {
                0 => client.put(&key, b"new").await.expect("put"),
                _ => assert!(client.delete(&key).await.expect("delete")),
            }
        }
    };
    cluster.nodes.run(change).await;
    cluster.start_group(2);
    cluster.settled().await;

    let c = cluster.clone();
    let read = async move {
        let client = c.client();
        for n in 0..100 {
            let value = client.get(&c.key_of(0, n)).await.expect("get");
            assert_eq!(value.as_deref(), (n % 2 == 0).then_some(&b"new"[..]));
        }
    };
    cluster.nodes.run(read).await;
    cluster.nodes.finish().await;
}

/// The copy takes more than 4 s.
#[simulated::test]
async fn the_new_owner_sends_a_client_to_the_old_one_while_it_copies() {
    Threshold::AnswerChunks.lower(1);
    let cluster = filled(200, 2000, 2 << 10).await;
    cluster.move_shard(0, 2).await;
    sleep(Duration::from_secs(1)).await;
    let mut redis = cluster.redis_of(RedisPort::Cluster, &[(2, cluster.leader(2).await)]);
    let write = async move {
        let since = now();
        let sum = redis.ask(b"n", &[command(&[b"INCR", b"n"])]).await;
        assert_eq!(sum, Ok(Reply::Integer(1)));
        assert!(since.elapsed() < 10 * SILENCE, "{:?}", since.elapsed());
    };
    cluster.nodes.run(write).await;
    cluster.nodes.finish().await;
}
