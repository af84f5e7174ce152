//! Keys with a deadline, and the locks that clients build on them.

use super::{PORTS, a_shard, another_leader, groups};
use kv_redis::Reply;
use sim_tests::history::{Answer, Call};
use sim_tests::sim::faults::between;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::redis::command;
use sim_tests::sim::{Recorder, RedisPort};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;
use world::sync::lock;

/// Clients read a key with a deadline from all servers, while leaders die, the group loses its
/// power, and the shard moves. The history has one moment from which on the key is gone, and that
/// is not before its deadline.
#[simulated::test]
async fn a_key_with_a_deadline_goes_at_one_moment_and_never_early() {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let recorder = Recorder::default();
    for round in 0..8 {
        let key = cluster.key_of(shard, round);
        let owner = cluster.config().await.shards[shard as usize].expect("it has one");
        let (c, r, k) = (cluster.clone(), recorder.clone(), key.clone());
        let lives = 1000 + 400 * round as u64;
        let set = async move {
            let mut redis = r.redis(c.redis(RedisPort::Proxy), 1, false);
            let set = redis.perform(&k, Call::PutFor("value".into(), lives)).await;
            assert_eq!(set, Ok(Answer::Written));
        };
        cluster.nodes.run(set).await;

        // Each reader begins at another server, and reads until it has seen several times that the
        // key is gone.
        let readers = (2..8).map(|number| {
            let (cluster, recorder, key) = (cluster.clone(), recorder.clone(), key.clone());
            let node = cluster.nodes.client_node();
            node.launch(async move {
                let port = PORTS[number as usize % 2];
                let server = (1 + number % 2, 1 + number / 2 % 3);
                let mut redis = recorder.redis(cluster.redis_of(port, &[server]), number, false);
                let (since, mut gone) = (now(), 0);
                while gone < 10 {
                    let read = redis.perform(&key, Call::Get).await;
                    gone += u64::from(read == Ok(Answer::Value(None)));
                    assert!(since.elapsed() < Duration::from_secs(40), "it never goes");
                    sleep(between(5, 60)).await;
                }
            })
        });
        let readers: Vec<_> = readers.collect();

        match round % 4 {
            0 => another_leader(&cluster, owner).await,
            1 => drop(cluster.move_shard(shard, 3 - owner).await),
            2 => {
                sleep(Duration::from_millis(lives / 2)).await;
                cluster.kill_group(owner);
                sleep(Duration::from_millis(300)).await;
                cluster.start_group(owner);
            }
            _ => {
                sleep(Duration::from_millis(lives - 100)).await;
                another_leader(&cluster, owner).await;
            }
        }
        for reader in readers {
            reader.await.expect("a reader panicked");
        }
        cluster.settled().await;
    }
    recorder.judge();
    cluster.nodes.finish().await;
}

/// Who holds a lock, by the promise that its key stays until its deadline.
#[derive(Default)]
struct Lock {
    /// The owner, and the first moment at which another one may take it.
    held: Option<(u64, world::clock::Instant)>,
    taken: u64,
}

/// Clients take a lock by `SET lock id NX PX 400`, and some give it back. Leaders die, and the
/// shard of the lock moves.
#[simulated::test]
async fn a_lock_is_never_held_by_two() {
    const TIME: Duration = Duration::from_millis(400);
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let (key, stop) = (cluster.key_of(shard, 0), Arc::new(AtomicBool::new(false)));
    let held: Arc<Mutex<Lock>> = Arc::default();
    let clients = (1..=6u64).map(|number| {
        let (cluster, key) = (cluster.clone(), key.clone());
        let (held, stop) = (held.clone(), stop.clone());
        let node = cluster.nodes.client_node();
        node.launch(async move {
            let mut redis = cluster.redis(PORTS[number as usize % 2]);
            let id = number.to_string();
            let ms = TIME.as_millis().to_string();
            let take = command(&[b"SET", &key, id.as_bytes(), b"NX", b"PX", ms.as_bytes()]);
            while !stop.load(Relaxed) {
                sleep(between(1, 50)).await;
                let called = now();
                match redis.ask(&key, std::slice::from_ref(&take)).await {
                    Ok(Reply::Simple(_)) => {}
                    // It may have been taken in this client's name, which then does not use it.
                    Ok(Reply::Null) | Err(_) => continue,
                    other => panic!("{other:?}"),
                }
                {
                    let mut lock = lock(&held);
                    // Log time counts whole milliseconds.
                    let until = called + TIME - Duration::from_millis(2);
                    if let Some((other, until)) = lock.held.replace((number, until)) {
                        assert!(
                            now() >= until,
                            "{number} has the lock while {other} holds it"
                        );
                    }
                    lock.taken += 1;
                }
                if number.is_multiple_of(3) {
                    sleep(between(1, 100)).await;
                    {
                        let mut lock = lock(&held);
                        if lock.held.is_some_and(|(owner, _)| owner == number) {
                            lock.held = None;
                        }
                    }
                    let free = command(&[b"DELIFEQ", &key, id.as_bytes()]);
                    let _ = redis.pipeline(&key, &[free]).await;
                }
            }
        })
    });
    let clients: Vec<_> = clients.collect();

    for owner in [2, 1, 2, 1] {
        sleep(between(500, 1500)).await;
        cluster.move_shard(shard, owner).await;
        sleep(between(0, 100)).await;
        another_leader(&cluster, owner).await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }
    let taken = lock(&held).taken;
    assert!(taken > 20, "the lock was taken only {taken} times");
    cluster.nodes.finish().await;
}

/// Nobody writes to a group while the time of a key runs. When the leader then dies, the key does
/// not begin to live anew.
#[simulated::test]
async fn an_idle_group_keeps_its_time_when_the_leader_dies() {
    let cluster = groups(1).await;
    let key = cluster.key_of(0, 0);
    let (c, k) = (cluster.clone(), key.clone());
    let set = async move {
        let set = command(&[b"SET", &k, b"value", b"PX", b"20000"]);
        c.redis(RedisPort::Proxy).ask(&k, &[set]).await
    };
    assert_eq!(cluster.nodes.run(set).await, Ok(Reply::ok()));
    let since = now();
    sleep(Duration::from_secs(18)).await;
    another_leader(&cluster, 1).await;

    // Time stood still for the election, and for a second before it at most.
    let c = cluster.clone();
    let gone = async move {
        let mut redis = c.redis(RedisPort::Proxy);
        let get = command(&[b"GET", &key]);
        while redis.ask(&key, std::slice::from_ref(&get)).await != Ok(Reply::Null) {
            sleep(Duration::from_millis(20)).await;
        }
        since.elapsed()
    };
    let lived = cluster.nodes.run(gone).await;
    let bounds = Duration::from_millis(19_900)..Duration::from_secs(25);
    assert!(bounds.contains(&lived), "it lived for {lived:?}");
    cluster.nodes.finish().await;
}
