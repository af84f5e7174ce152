//! Writes that wait for the same locked keys share one place in the leader's line.

use crate::cluster::Cluster;
use crate::failure::Failure;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use futures_util::future::{FutureExt, Shared};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::clock::{now, timeout};
use world::sync::{lock, spawn};

/// For each request that waits: whether it has got its turn.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<Vec<Bytes>, Shared<oneshot::Receiver<bool>>>>);

impl Turns {
    /// Waits, in the time of `cluster`, until it is the turn of a write at keys of a shard.
    pub(super) async fn wait(
        self: &Arc<Self>,
        cluster: Cluster,
        shard: ShardId,
        keys: Vec<Bytes>,
        ticket: u64,
    ) -> Result<(), Failure> {
        let deadline = now() + cluster.timeout();
        loop {
            let left = deadline.saturating_duration_since(now());
            let begin = |keys: &Vec<Bytes>| {
                let (own, cluster, keys) = (self.clone(), cluster.with_timeout(left), keys.clone());
                let (turn, receiver) = oneshot::channel();
                spawn(async move {
                    let waited = cluster.await_keys(shard, keys.clone(), ticket).await;
                    lock(&own.0).remove(&keys);
                    // Any other answer than a lack of time shows again in the next try.
                    let _ = turn.send(!matches!(waited, Err(Failure::Unavailable(_))));
                });
                receiver.shared()
            };
            let turn = lock(&self.0)
                .entry(keys.clone())
                .or_insert_with_key(begin)
                .clone();
            match timeout(left, turn).await {
                Ok(Ok(true)) => return Ok(()),
                // The request had the time of an earlier write.
                Ok(Ok(false)) if now() < deadline => {}
                _ => {
                    let reason = format!("a transaction has locked a key of shard {shard}");
                    return Err(Failure::Unavailable(reason));
                }
            }
        }
    }
}
