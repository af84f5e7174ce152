//! Transactions over three groups, while shards move, leaders die and backups are taken (I39), with
//! watchers and subscribers (I40).

use bytes::Bytes;
use kv_admin::backup::BackupOptions;
use kv_client::{Client, Op, WriteError};
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{TxnId, claims};
use sim_tests::campaign::crowd::{Crowd, Habit};
use sim_tests::history::End;
use sim_tests::keyspace::Kind;
use sim_tests::sim::backups::Shelf;
use sim_tests::sim::crowd::{self, Doubts};
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::{KvCluster, KvOptions, Recorder};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use world::random::random_u64;

const SHARDS: u32 = 6;

async fn cluster() -> KvCluster {
    let options = KvOptions {
        ctrlers: 1,
        groups: 3,
        shards: SHARDS,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2, 3]).await;
    cluster.settled().await;
    cluster
}

/// Runs `fault` again and again, while a crowd sends transactions and scripts on keys of all kinds.
async fn among(fault: impl AsyncFn(&KvCluster, &Recorder)) {
    use {Habit::*, Kind::*};
    let (cluster, recorder) = (cluster().await, Recorder::default());
    let crowd = Crowd {
        teams: 1,
        clients: 5,
        keys: 6,
        kinds: vec![String, String, List, SortedSet, Stream, Hash, Set],
        habits: vec![Transactions, Scripts, Messages, Watchers, Native],
        favourites: vec![Transactions],
        width: 230,
        pipeline: 1,
        pause_ms: 60,
        round_ops: 60,
        ops: 600,
        busy_ms: 300_000,
        ..Crowd::default()
    };
    let doubts = Doubts {
        joined: 3,
        shards: SHARDS,
        ..Doubts::default()
    };
    let rounds = recorder.rounds.clone();
    let running = crowd::start(&cluster, &crowd, doubts, rounds).await;
    let since = world::clock::now();
    while !running.has_ended() {
        assert!(since.elapsed().as_secs() < 300, "the crowd does not end");
        fault(&cluster, &recorder).await;
    }
    let ends = recorder.rounds.ends();
    let answered = ends.iter().filter(|end| matches!(end, End::Done(_)));
    assert!(2 * answered.count() > ends.len(), "most commands fail");
    recorder.judge();
    cluster.nodes.finish().await;
}

async fn move_any(cluster: &KvCluster) {
    cluster
        .move_shard(random_u64() as u32 % SHARDS, 1 + random_u64() % 3)
        .await;
}

#[simulated::test]
async fn they_are_serializable_while_shards_move_and_leaders_die() {
    among(async |cluster, _| {
        move_any(cluster).await;
        sleep(between(0, 300)).await;
        let group = 1 + random_u64() % 3;
        let leader = cluster.key(group, cluster.leader(group).await);
        cluster.nodes.crash(leader);
        sleep(between(500, 1500)).await;
        cluster.nodes.start(leader);
        sleep(between(1000, 3000)).await;
    })
    .await;
}

#[simulated::test]
async fn a_backup_has_each_whole_or_not_at_all() {
    among(async |cluster, recorder| {
        let options = BackupOptions {
            deadline: Duration::from_secs(20),
            max_hold: Duration::from_millis(200),
            rate: None,
        };
        move_any(cluster).await;
        sleep(between(0, 600)).await;
        let (at, recorder) = (cluster.clone(), recorder.clone());
        let backup = async move {
            at.back_up(&Shelf::default(), options, &recorder, &|_| {})
                .await
        };
        cluster.nodes.run(backup).await.expect("a backup");
    })
    .await;
}

/// A key of each shard.
fn keys(cluster: &KvCluster) -> Vec<Bytes> {
    (0..SHARDS)
        .map(|shard| cluster.key_of(shard, 0).into())
        .collect()
}

fn appends(keys: &[Bytes]) -> Vec<Op> {
    keys.iter()
        .map(|key| Op::Append {
            key: key.clone(),
            value: "x".into(),
        })
        .collect()
}

/// Locks keys as a coordinator does.
async fn lock(client: &Client, keys: &[Bytes]) -> TxnId {
    let mut begun = None;
    for (shard, claim) in claims(&appends(keys), SHARDS) {
        let step = match begun {
            None => Step::Begin(7, claim),
            Some(id) => Step::Lock(id, claim),
        };
        match client.cluster().step(shard, step.into()).await {
            Ok(StepReply::Granted(id, _)) => begun = Some(id),
            other => panic!("{other:?}"),
        }
    }
    begun.expect("there are keys")
}

#[simulated::test]
async fn the_locks_of_a_silent_coordinator_go_within_seconds_and_it_cannot_commit() {
    let cluster = cluster().await;
    let (at, keys) = (cluster.clone(), keys(&cluster));
    let test = async move {
        let client = at.client_within(Duration::from_secs(4));
        let id = lock(&client, &keys).await;
        let hasty = client.with_timeout(Duration::from_millis(300));
        assert!(hasty.get(&keys[5]).await.is_err(), "it is locked");
        for key in keys.iter().rev() {
            assert_eq!(client.append(key, b"y").await, Ok(1));
        }
        let commit = Step::Commit(id, Default::default());
        assert_eq!(
            client.cluster().step(id.primary, commit.into()).await,
            Ok(StepReply::Over)
        );
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// Eight transactions want all keys all the time. Every other kind of request gets its turn.
#[simulated::test]
async fn hot_keys_starve_nobody() {
    let cluster = cluster().await;
    let (stop, keys) = (Arc::new(AtomicBool::new(false)), keys(&cluster));
    let hogs = [0, 0, 1, 1, 2, 2, 0, 1].map(|from| {
        let (at, stop, ops) = (cluster.clone(), stop.clone(), appends(&keys[from..]));
        cluster.nodes.client_node().launch(async move {
            let client = at.client_within(Duration::from_secs(10));
            while !stop.load(Relaxed) {
                client.batch(ops.clone()).await.expect("its turn comes");
            }
        })
    });
    let at = cluster.clone();
    let others = async move {
        let (client, keys) = (at.client_within(Duration::from_secs(20)), &keys);
        for key in keys {
            client.get(key).await.expect("a read");
            client.append(key, b"y").await.expect("a write");
        }
        client.scan(2, 0, 10).await.expect("a scan");
        // Slower than the time after which a silent coordinator loses its locks.
        let slow = client.transaction(|tx| async move {
            let value = tx.get(&keys[2]).await?.unwrap_or_default();
            sleep(Duration::from_millis(2500)).await;
            tx.put(&keys[5], &value);
            Ok::<_, WriteError>(())
        });
        slow.await.expect("it takes locks in the end");
    };
    cluster.nodes.run(others).await;
    stop.store(true, Relaxed);
    for hog in hogs {
        hog.await.expect("a client panicked");
    }
    cluster.nodes.finish().await;
}

/// Three runs of the closure meet a change, and the fourth outlasts its locks.
#[simulated::test]
async fn a_reader_that_has_lost_its_locks_reads_again() {
    let cluster = cluster().await;
    let at = cluster.clone();
    let test = async move {
        let (client, mut runs) = (&at.client_within(Duration::from_secs(90)), 0);
        let found = client.transaction(|tx| {
            runs += 1;
            async move {
                let found = tx.get(b"k").await?;
                if runs <= 4 {
                    client.append(b"k", b"x").await?;
                }
                Ok::<_, WriteError>(found)
            }
        });
        assert_eq!(found.await, Ok(Some("xxxx".into())));
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
