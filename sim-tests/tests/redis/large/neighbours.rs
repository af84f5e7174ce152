//! What a large write costs the jobs on other keys.

use super::*;
use tokio::task::JoinHandle;
use world::observe::sink::hits;

const SLICE_KEPT: &str = "staged: its coordinator hears that a slice is kept";

/// Waits until a mark is reached once more, which must happen before the job ends.
async fn reaches(job: &JoinHandle<Reply>, mark: &str) {
    let before = hits(mark);
    while hits(mark) == before {
        assert!(!job.is_finished(), "the job has ended before {mark:?}");
        sleep(Duration::from_millis(1)).await;
    }
}

/// Sends a job that runs into a lock on `key`, and so waits for a batch.
async fn in_batch(cluster: &KvCluster, key: &str, lines: &'static str) -> JoinHandle<Reply> {
    let shard = kv_client::slot::shard(key.as_bytes(), KvOptions::default().shards);
    let (holder, client) = (lock(cluster, shard, key).await, cluster.client());
    let job = world::sync::spawn(async move { ask(&mut proxy(1).await, lines).await });
    reaches(&job, "txn: it waits for a lock").await;
    let abort = Call::Tell(holder, Notice::Abort);
    client.cluster().call(shard, abort).await.expect("an abort");
    job
}

/// The request of a `COPY` is short, so it joins a transaction batch like any other job.
#[simulated::test]
async fn a_batch_that_stages_a_large_value_holds_up_no_job_on_other_keys() {
    tiny_slices();
    on(1, |cluster| async move {
        let value = "x".repeat(500_000);
        ask(&mut proxy(1).await, &format!("set {{t}}source {value}")).await;
        let slices = || hits(SLICE_KEPT);
        let large = in_batch(&cluster, "{t}copy", "multi;copy {t}source {t}copy;exec").await;
        reaches(&large, SLICE_KEPT).await;
        let small = in_batch(&cluster, "{t}count", "multi;incr {t}count;exec").await;
        assert_eq!(small.await.expect("it panicked"), integers(&[1]));
        let beside = slices();
        assert_eq!(large.await.expect("it panicked"), integers(&[1]));
        assert!(slices() > beside, "the small job has waited for all slices");
    })
    .await;
}
