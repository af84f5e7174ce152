//! Workers that wait: in their order, without log entries, and across failovers and moves.

use super::*;
use sim_tests::campaign::fault::Sickness;
use sim_tests::sim::campaign::network::{self, Vanish};
use sim_tests::sim::nodes::Launch;
use std::sync::Mutex;
use tokio::task::JoinHandle;
use world::disk::SimDiskOptions;

/// Sends lines to a proxy of group 2, and gives up after `patience_ms`.
async fn worker(cluster: &KvCluster, lines: &str, patience_ms: u64) -> JoinHandle<Option<Reply>> {
    let words = |line: &str| command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let commands: Vec<Bytes> = lines.split(';').map(words).collect();
    let task = cluster.nodes.client_node().launch(async move {
        let mut connection = Connection::open(&redis_address(RedisPort::Proxy, 2, 1))
            .await
            .ok()?;
        connection
            .exchange(&commands, Duration::from_millis(patience_ms))
            .await
            .remove(0)
            .ok()
    });
    sleep(Duration::from_millis(500)).await;
    task
}

/// A cluster, and a shard and a key of group 1.
async fn queue() -> (KvCluster, ShardId, String) {
    let cluster = groups(2).await;
    let shard = a_shard(&cluster).await;
    let key = String::from_utf8(cluster.key_of(shard, 0)).expect("text");
    (cluster, shard, key)
}

fn job(key: &str, job: &str) -> Option<Reply> {
    Some(Reply::Array(vec![Reply::bulk(key), Reply::bulk(job)]))
}

#[simulated::test]
async fn they_are_served_in_their_order_after_a_failover_and_a_move() {
    let ((cluster, shard, key), mut workers) = (queue().await, Vec::new());
    for _ in 0..3 {
        workers.push(worker(&cluster, &format!("blpop {key} 0"), 60_000).await);
    }
    another_leader(&cluster, 1).await;
    for (n, worker) in workers.into_iter().enumerate() {
        sleep(Duration::from_secs(2)).await;
        say(&cluster, RedisPort::Proxy, &format!("rpush {key} {n}")).await;
        let served = tokio::time::timeout(Duration::from_secs(1), worker).await;
        assert_eq!(
            served.expect("it is woken").unwrap(),
            job(&key, &n.to_string())
        );
        cluster.move_shard(shard, 2 - n as u64 % 2).await;
        cluster.settled().await;
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn one_on_two_keys_that_times_out_in_an_outage_gets_nil_after_it() {
    let cluster = groups(2).await;
    let [low, high] = two_keys(&cluster).await;
    let blocked = worker(&cluster, &format!("blpop {low} {high} 1"), 60_000).await;
    let members = cluster.group(1);
    members.iter().for_each(|key| cluster.nodes.pause(*key));
    sleep(Duration::from_secs(7)).await;
    members.iter().for_each(|key| cluster.nodes.resume(*key));
    assert_eq!(blocked.await.expect("no panic"), Some(Reply::NullArray));
    cluster.nodes.finish().await;
}

/// A worker of Celery stops at an error. In a pipeline, silence would make a client send the
/// earlier commands again.
#[simulated::test]
async fn one_that_arrives_in_an_outage_waits_unless_it_is_in_a_pipeline() {
    let cluster = groups(2).await;
    let (shard, members) = (a_shard(&cluster).await, cluster.group(1));
    let [empty, full] = [0, 1].map(|n| String::from_utf8(cluster.key_of(shard, n)).expect("text"));
    say(&cluster, RedisPort::Proxy, &format!("rpush {full} a")).await;
    members.iter().for_each(|key| cluster.nodes.pause(*key));
    let served = worker(&cluster, &format!("brpop {empty} {full} 1"), 60_000).await;
    let unserved = worker(&cluster, &format!("brpop {empty} 1"), 60_000).await;
    let pipeline = commands(&format!("ping;brpop {full} 1"));
    cluster
        .nodes
        .run(async move {
            let address = redis_address(RedisPort::Proxy, 2, 1);
            let mut redis = Connection::open(&address).await.expect("it listens");
            let reply = redis
                .exchange(&pipeline, Duration::from_secs(5))
                .await
                .pop();
            assert!(format!("{reply:?}").contains("UNAVAILABLE"), "{reply:?}");
        })
        .await;
    sleep(Duration::from_secs(10)).await;
    members.iter().for_each(|key| cluster.nodes.resume(*key));
    assert_eq!(served.await.expect("no panic"), job(&full, "a"));
    assert_eq!(unserved.await.expect("no panic"), Some(Reply::NullArray));
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_new_wait_does_not_begin_at_a_silent_former_leader() {
    after_a_silent_member(groups(2).await).await;
}

async fn after_a_silent_member(cluster: KvCluster) {
    let key = cluster.key_of(a_shard(&cluster).await, 0);
    let key = String::from_utf8(key).expect("text");
    network::install();
    // Any member may hold such a request.
    for node in 1..=3 {
        let early = worker(&cluster, &format!("blpop {key} 1"), 60_000).await;
        assert_eq!(early.await.unwrap(), Some(Reply::NullArray));
        // The request at the group outlasts its waiter.
        sleep(kv_wire::feed::HOLD).await;
        // It still answers pings, or the link would give it up.
        network::black_hole(0, Some(((1, node), Vanish::Heard)));
        sleep(Duration::from_secs(5)).await;
        let asked = worker(&cluster, &format!("llen {key}"), 60_000).await;
        assert_eq!(asked.await.unwrap(), Some(Reply::Integer(0)));
        let late = worker(&cluster, &format!("blpop {key} 2"), 60_000).await;
        worker(&cluster, &format!("rpush {key} x"), 60_000).await;
        assert_eq!(late.await.unwrap(), job(&key, "x"));
        network::heal(&cluster.nodes);
        sleep(Duration::from_secs(2)).await;
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn those_that_wait_or_have_left_write_nothing() {
    let ((cluster, _, key), writes) = (queue().await, Arc::new(Mutex::new(0)));
    say(&cluster, RedisPort::Proxy, "xgroup create s g $ mkstream").await;
    sleep(Duration::from_secs(1)).await;
    let counted = writes.clone();
    sim_tests::sim::trace::check(move |_, event| {
        *counted.lock().unwrap() += u64::from(matches!(event, world::Event::Serve { .. }));
    });
    for lines in [
        format!("blpop {key} other 0"),
        format!("blpop {key} 0;ping"),
    ] {
        assert_eq!(worker(&cluster, &lines, 1000).await.await.unwrap(), None);
    }
    assert_eq!(*writes.lock().unwrap(), 0);
    let reader = worker(
        &cluster,
        "xreadgroup group g c block 12000 streams s >",
        60_000,
    )
    .await;
    assert_eq!(reader.await.unwrap(), Some(Reply::NullArray));
    // Each of the three members notes the new consumer, once.
    assert_eq!(*writes.lock().unwrap(), 3);
    let last = worker(&cluster, &format!("blpop {key} 5"), 60_000).await;
    say(&cluster, RedisPort::Proxy, &format!("rpush {key} x")).await;
    assert_eq!(last.await.unwrap(), job(&key, "x"));
    assert!(*writes.lock().unwrap() > 3);
    cluster.nodes.finish().await;
}

/// The followers stand still when the pop is in the leader's log, for longer than a command's time.
#[simulated::test]
async fn a_pop_that_is_under_way_waits_for_its_outcome() {
    let (cluster, _, key) = queue().await;
    for port in PORTS {
        say(&cluster, RedisPort::Proxy, &format!("rpush {key} warm job")).await;
        let leader = cluster.leader(1).await;
        let (lines, at) = (format!("blpop {key} 0"), cluster.clone());
        let last = async move || at.replica(1, leader).await.expect("it answers").last;
        let (popped, warm) = tokio::sync::oneshot::channel();
        let worker = cluster.nodes.client_node().launch(async move {
            let mut redis = Connection::open(&redis_address(port, 1, leader))
                .await
                .expect("open");
            ask(&mut redis, &lines).await;
            sleep(Duration::from_secs(1)).await;
            popped.send(()).expect("the test waits");
            sleep(Duration::from_secs(1)).await;
            ask(&mut redis, &lines).await
        });
        warm.await.expect("the first pop opens the session");
        let followers = (1..=3).filter(|node| *node != leader);
        let followers: Vec<_> = followers.map(|node| cluster.key(1, node)).collect();
        // They answer the read in front of the pop, and do not get its entry to their disks.
        let before = last().await;
        let stall = |latency| {
            for disk in followers.iter().map(|key| cluster.nodes.disk(*key)) {
                disk.set_options(SimDiskOptions {
                    latency,
                    ..disk.options()
                });
            }
        };
        let usual = cluster.nodes.disk(followers[0]).options().latency;
        stall((Duration::from_secs(6), Duration::from_millis(6001)));
        sleep(Duration::from_secs(3)).await;
        stall(usual);
        assert!(last().await > before && !worker.is_finished());
        assert_eq!(worker.await.ok(), job(&key, "job"));
        sleep(Duration::from_secs(10)).await;
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_consumer_that_waits_at_a_quiet_stream_is_seen_and_not_active() {
    counts::on(1, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "xgroup create jobs g $ mkstream").await;
        for _ in 0..10 {
            ask(&mut redis, "xreadgroup group g c block 300 streams jobs >").await;
        }
        let Reply::Array(all) = ask(&mut redis, "xinfo consumers jobs g").await else {
            panic!("no list")
        };
        assert!(
            matches!(&all[..], [Reply::Array(of)] if matches!(of[5..], [Reply::Integer(300..1000), _, Reply::Integer(-1)])),
            "{all:?}"
        );
    })
    .await;
}

/// Three workers pop at three jobs, and group 1 goes down with their pops on no disk. The first
/// has a step to itself, the others may share one. Those hang up that do not `stay`. Returns the
/// number of jobs that are left in the end.
async fn jobs_left(cluster: &KvCluster, stay: [bool; 3]) -> Reply {
    let key = String::from_utf8(cluster.key_of(a_shard(cluster).await, 0)).expect("text");
    let (mut redis, mut workers) = (proxy(2).await, Vec::new());
    ask(&mut redis, &format!("del {key};rpush {key} job job job")).await;
    let hang = |member| cluster.sicken(member, Sickness::Hangs, Duration::from_secs(86_400));
    let cures = Vec::from_iter(cluster.group(1).into_iter().map(hang));
    for stays in stay {
        workers.push((proxy(2).await, stays));
    }
    for (worker, _) in &mut workers {
        let pop = commands(&format!("blpop {key} 0"));
        worker.send(&pop).await.expect("it is open");
    }
    sleep(Duration::from_millis(100)).await;
    cluster.kill_group(1);
    workers.retain(|(_, stays)| *stays);
    sleep(Duration::from_secs(2)).await;
    for (member, cure) in cluster.group(1).into_iter().zip(cures) {
        cluster.nodes.disk(member).set_options(cure);
        cluster.nodes.start(member);
    }
    sleep(Duration::from_secs(20)).await;
    for (worker, _) in &mut workers {
        assert_eq!(worker.reply().await.ok(), job(&key, "job"));
    }
    // The next write of the session takes along all that has no answer yet.
    ask(&mut redis, &format!("rpush {key} last")).await;
    Reply::Integer(number(&ask(&mut redis, &format!("llen {key}")).await) - 1)
}

#[simulated::test]
async fn a_pop_is_not_sent_again_for_a_worker_that_has_hung_up() {
    counts::on(2, |cluster| async move {
        assert_eq!(jobs_left(&cluster, [false; 3]).await, Reply::Integer(3));
        let stats = format!("{:?}", ask(&mut proxy(2).await, "info stats").await);
        assert!(stats.contains("abandoned_pops:0"), "none was made: {stats}");
    })
    .await;
}

#[simulated::test]
async fn nor_does_it_go_along_with_that_of_a_worker_who_stays() {
    counts::on(2, |cluster| async move {
        for stay in [[true, false, true], [false, true, false]] {
            let gone = stay.iter().filter(|stays| !**stays).count();
            assert_eq!(jobs_left(&cluster, stay).await, Reply::count(gone));
        }
    })
    .await;
}

#[simulated::test]
async fn a_server_that_has_stood_still_pops_nothing_for_a_worker_who_has_left_meanwhile() {
    counts::on(2, |cluster| async move {
        let key = String::from_utf8(cluster.key_of(a_shard(&cluster).await, 0)).expect("text");
        let (mut redis, mut worker) = (proxy(1).await, proxy(2).await);
        ask(&mut worker, &format!("llen {key}")).await;
        cluster.nodes.pause(cluster.key(2, 1));
        let pop = commands(&format!("brpop {key} 0"));
        worker.send(&pop).await.expect("it is open");
        sleep(Duration::from_secs(1)).await;
        drop(worker);
        ask(&mut redis, &format!("rpush {key} job")).await;
        sleep(Duration::from_secs(2)).await;
        cluster.nodes.resume(cluster.key(2, 1));
        sleep(Duration::from_secs(5)).await;
        assert_eq!(number(&ask(&mut redis, &format!("llen {key}")).await), 1);
    })
    .await;
}
