//! Backups while clients write, shards move and servers die. Each that succeeds must equal one
//! moment of the history (I33).

use kv_admin::backup::{BackupOptions, Progress, RestoreOptions, Taken};
use kv_machine::backup::{BackupStepReply, Step};
use kv_machine::wire::backups::{CHANNEL, Request, Response};
use kv_redis::Reply;
use sim_tests::history::{Answer, Call};
use sim_tests::sim::backups::Shelf;
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::redis::{Connection, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix, Recorder, RedisPort, trace};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use world::net::{Hello, Limits, Link};

const OPTIONS: BackupOptions = BackupOptions {
    deadline: Duration::from_secs(20),
    max_hold: Duration::from_millis(200),
    rate: None,
};
/// Keys of [`fill`].
const KEYS: u64 = 40;

async fn cluster() -> KvCluster {
    with_shards(4).await
}

async fn with_shards(shards: u32) -> KvCluster {
    let options = KvOptions {
        ctrlers: 1,
        groups: 2,
        shards,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster
}

fn busy(cluster: &KvCluster) -> Load {
    let mix = Mix {
        keys: 8,
        pause: Duration::from_millis(10),
        ..Mix::default()
    };
    Load::start(cluster, mix)
}

/// Takes a backup. `watch` sees its progress.
async fn back_up(
    cluster: &KvCluster,
    shelf: &Arc<Shelf>,
    recorder: &Recorder,
    options: BackupOptions,
    watch: impl Fn(Progress) + Send + Sync + 'static,
) -> Taken {
    let (at, shelf, recorder) = (cluster.clone(), shelf.clone(), recorder.clone());
    let backup = async move { at.back_up(&shelf, options, &recorder, &watch).await };
    cluster.nodes.run(backup).await.expect("a backup")
}

/// The value of the n-th key of [`fill`]. Some are in pieces.
fn value(n: u64) -> bytes::Bytes {
    vec![n as u8; if n.is_multiple_of(8) { 40_000 } else { 100 }].into()
}

async fn fill(cluster: &KvCluster, recorder: &Recorder, call: fn(u64) -> Call) {
    let (at, recorder) = (cluster.clone(), recorder.clone());
    let fill = async move {
        let client = recorder.recording(at.client(), 99);
        for n in 0..KEYS {
            assert!(client.perform(format!("n{n}").as_bytes(), call(n)).await);
        }
    };
    cluster.nodes.run(fill).await;
}

#[simulated::test]
async fn backups_among_moves_are_each_of_one_moment() {
    let cluster = cluster().await;
    let load = busy(&cluster);
    for round in 0..12 {
        cluster
            .move_shard(round % 4, 1 + u64::from(round / 4 % 2))
            .await;
        sleep(between(0, 150)).await;
        back_up(&cluster, &Arc::default(), load.recorder(), OPTIONS, drop).await;
    }
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.nodes.finish().await;
}

/// The old owner has sent the shard, and cannot learn that it has arrived.
#[simulated::test]
async fn the_frozen_copy_of_a_shard_is_not_taken_for_the_served_one() {
    let cluster = cluster().await;
    let old = cluster.config().await.shards[0].expect("an owner");
    let (new, key, recorder) = (3 - old, cluster.key_of(0, 0), Recorder::default());
    let put = async |value: &'static str| {
        let (at, key, recorder) = (cluster.clone(), key.clone(), recorder.clone());
        let put = async move {
            let client = recorder.recording(at.client(), 1);
            client.ask(&key, Call::Put(value.into())).await
        };
        assert_eq!(cluster.nodes.run(put).await, Some(Answer::Written));
    };
    put("old").await;
    let at = cluster.clone();
    trace::check(move |site, event| {
        if let world::Event::Ownership(now) = event
            && (site.group, now.shard, now.accepts) == (new, 0, true)
        {
            let others = [at.group(0), at.group(new)].concat();
            at.nodes.partition(&[&at.group(old), &others]);
        }
    });
    cluster.move_shard(0, new).await;
    sleep(Duration::from_secs(2)).await;
    put("new").await;
    back_up(&cluster, &Arc::default(), &recorder, OPTIONS, drop).await;
    assert!(trace::marks().contains_key("backup: a shard has two copies at the cut"));
    recorder.judge();
    cluster.nodes.finish().await;
}

/// One group takes long for each commit, so the other's hold has ended when it holds.
#[simulated::test]
async fn a_cut_does_not_count_if_a_group_went_on() {
    let cluster = cluster().await;
    let load = busy(&cluster);
    load.recorder().progress(20).await;
    for key in cluster.group(2) {
        let disk = cluster.nodes.disk(key);
        let mut options = disk.options();
        options.latency = (Duration::from_millis(60), Duration::from_millis(90));
        disk.set_options(options);
    }
    let options = BackupOptions {
        deadline: Duration::from_secs(1),
        max_hold: Duration::from_millis(60),
        ..OPTIONS
    };
    let (at, recorder) = (cluster.clone(), load.recorder().clone());
    let backups = async move {
        for _ in 0..6 {
            let _ = at
                .back_up(&Shelf::default(), options, &recorder, &drop)
                .await;
        }
    };
    cluster.nodes.run(backups).await;
    assert!(trace::marks().contains_key("backup: a hold ends by itself"));
    load.finish().await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn holds_are_short_and_no_pipeline_notices_them() {
    let cluster = cluster().await;
    let ms = Duration::from_millis;
    cluster.nodes.network(0.0, ms(1)..ms(2));
    let recorder = Recorder::default();
    let idle = back_up(&cluster, &Arc::default(), &recorder, OPTIONS, drop).await;
    assert!(idle.manifest.hold_us <= 50_000, "{:?}", idle.manifest);

    let owner = cluster.config().await.shards[0].expect("an owner");
    let (leader, stop) = (
        cluster.leader(owner).await,
        Arc::new(AtomicBool::new(false)),
    );
    let ports = [RedisPort::Cluster, RedisPort::Cluster, RedisPort::Proxy];
    let clients = ports.into_iter().enumerate().map(|(n, port)| {
        let (incr, stop) = (command(&[b"incr", &cluster.key_of(0, n)]), stop.clone());
        cluster.nodes.client_node().launch(async move {
            let address = redis_address(port, owner, leader);
            let mut connection = Connection::open(&address).await.expect("it is up");
            let (pipeline, mut count) = (vec![incr; 20], 0);
            while !stop.load(Relaxed) {
                for reply in connection.exchange(&pipeline, ms(5000)).await {
                    count += 1;
                    assert_eq!(reply.expect("no error"), Reply::Integer(count));
                }
            }
        })
    });
    let clients: Vec<_> = clients.collect();
    for _ in 0..6 {
        sleep(between(10, 30)).await;
        back_up(&cluster, &Arc::default(), &recorder, OPTIONS, drop).await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("its replies were in order");
    }
    assert!(trace::marks().contains_key("backup: a change waits until the hold ends"));
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_leader_or_the_backup_may_die_in_the_hold() {
    let cluster = cluster().await;
    let load = busy(&cluster);
    load.recorder().progress(20).await;

    // A hold, and nothing after it.
    let address = cluster.address(1, cluster.leader(1).await);
    let hold = Request::Step(Step::Hold {
        id: 1,
        unix_ms: 0,
        limit_ms: 200,
    });
    let held = cluster.nodes.run(async move {
        let (hello, check) = (Arc::new(Hello::operator), Arc::new(|_: &Hello| Ok(())));
        let link = Link::new(address, Limits::default(), hello, check);
        link.call(CHANNEL, hold.to_bytes(), OPTIONS.deadline).await
    });
    let held = Response::from_bytes(&held.await.expect("an answer"));
    assert!(matches!(
        held,
        Some(Response::StepReply(BackupStepReply::Held(_)))
    ));
    load.recorder().progress(100).await;
    let (slowest, which) = load.recorder().slowest(true);
    assert!(slowest < Duration::from_millis(600), "{which}");
    assert!(trace::marks().contains_key("backup: a hold ends by itself"));

    let (at, first) = (cluster.clone(), AtomicBool::new(true));
    let leader = cluster.key(1, cluster.leader(1).await);
    let watch = move |progress| {
        if matches!(progress, Progress::AllHold(_)) && first.swap(false, Relaxed) {
            at.nodes.kill(leader);
        }
    };
    back_up(&cluster, &Arc::default(), load.recorder(), OPTIONS, watch).await;
    cluster.nodes.start(leader);
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn another_member_continues_and_a_lost_cut_is_made_again() {
    // Each group is read in many batches, over about ten seconds.
    let (cluster, recorder) = (with_shards(24).await, Recorder::default());
    fill(&cluster, &recorder, |n| {
        Call::Put(vec![n as u8; 500].into())
    })
    .await;
    let options = BackupOptions {
        rate: NonZeroU64::new(2000),
        ..OPTIONS
    };
    for (members, expected_cuts) in [(2, 1), (3, 2)] {
        let cuts = Arc::new(AtomicU32::new(0));
        let counted = cuts.clone();
        let watch = move |progress| {
            counted.fetch_add(u32::from(matches!(progress, Progress::Cut(_))), Relaxed);
        };
        let restarts = async {
            sleep(Duration::from_millis(500)).await;
            // Followers first: they are read. After a graceful stop the hold is not applied again.
            let leader = cluster.leader(1).await;
            let mut nodes = cluster.members(1);
            nodes.sort_by_key(|node| *node == leader);
            for node in &nodes[..members] {
                cluster.nodes.stop(cluster.key(1, *node)).await;
                cluster.nodes.start(cluster.key(1, *node));
            }
        };
        let shelf = Arc::default();
        let backup = back_up(&cluster, &shelf, &recorder, options, watch);
        let (taken, ()) = tokio::join!(backup, restarts);
        assert_eq!(taken.manifest.totals().keys, KEYS);
        assert_eq!(cuts.load(Relaxed), expected_cuts);
    }
    assert!(trace::marks().contains_key("backup: another member is asked for the keys"));
    recorder.judge();
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_restore_goes_on_while_shards_move_and_a_leader_dies() {
    let (cluster, recorder) = (cluster().await, Recorder::default());
    fill(&cluster, &recorder, |n| Call::Put(value(n))).await;
    let shelf = Arc::default();
    back_up(&cluster, &shelf, &recorder, OPTIONS, drop).await;
    fill(&cluster, &recorder, |_| Call::Delete).await;
    let at = cluster.clone();
    let restore = cluster.nodes.run(async move {
        let options = RestoreOptions {
            deadline: OPTIONS.deadline,
            selection: Default::default(),
            is_dry: false,
            keep_existing: false,
            rate: NonZeroU64::new(50_000),
        };
        let client = at.client();
        let restored = kv_admin::backup::restore(&client, &shelf.disk, &options, &drop).await;
        assert_eq!(restored.expect("a restore").keys.stored, KEYS);
        for n in 0..KEYS {
            let found = client.get(format!("n{n}").as_bytes()).await;
            assert!(found.expect("a read") == Some(value(n)), "key {n}");
        }
    });
    let trouble = async {
        for shard in 0..4 {
            sleep(between(100, 400)).await;
            cluster.move_shard(shard, 2 - u64::from(shard / 2)).await;
        }
        cluster
            .nodes
            .restart(cluster.key(2, cluster.leader(2).await));
    };
    tokio::join!(restore, trouble);
    cluster.nodes.finish().await;
}
