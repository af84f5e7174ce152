//! Collections and scripts while shards move, leaders die and backups are taken (I37).

use super::*;
use kv_admin::backup::BackupOptions;
use sim_tests::sim::Recorder;
use sim_tests::sim::backups::Shelf;
use world::random::random_u64;

#[madsim::test]
async fn they_are_serializable() {
    let (cluster, recorder, stop) = (groups(2).await, Recorder::default(), Arc::default());
    let (clients, since) = (
        recorder.collections.start(&cluster, 100, &stop),
        world::clock::now(),
    );
    let options = BackupOptions {
        deadline: Duration::from_secs(20),
        max_hold: Duration::from_millis(200),
        rate: None,
    };
    while recorder.collections.committed() < 200 {
        assert!(
            since.elapsed().as_secs() < 300,
            "too few transactions commit"
        );
        let shards = cluster.config().await.shards.len() as u32;
        cluster
            .move_shard(random_u64() as u32 % shards, 1 + random_u64() % 2)
            .await;
        for _ in 0..5 {
            let (at, recorder) = (cluster.clone(), recorder.clone());
            let backup = async move {
                at.back_up(&Shelf::default(), options, &recorder, &|_| {})
                    .await
            };
            cluster.nodes.run(backup).await.expect("a backup");
        }
        another_leader(&cluster, 1 + random_u64() % 2).await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }
    let (at, ending) = (cluster.clone(), recorder.clone());
    cluster
        .nodes
        .run(async move { ending.collections.end(&at).await })
        .await;
    recorder.judge();
    cluster.nodes.finish().await;
}
