//! Bootstraps a new cluster, at the newest level that the builds of all its controllers know.

use crate::machine::{ClusterInfo, Command, CommandV1, Controller};
use ctrler_client::api::{Request, Response};
use raft::replica::{Fatal, ReadError, Replica};
use std::time::Duration;
use tracing::{info, warn};
use world::clock::{now, sleep};
use world::codec::{decode, encode};
use world::log_backoff::LogBackoff;

/// Pause between two attempts to bootstrap the cluster, or to learn that it has been.
const PAUSE: Duration = Duration::from_millis(100);
/// Time for one attempt to bootstrap the cluster.
const DEADLINE: Duration = Duration::from_secs(2);
/// Time for which a sole initial controller waits before it begins a cluster. If it was emptied,
/// its former peers call every 250 ms, and their call stops it before any group can join.
const FORMER_PEERS: Duration = Duration::from_millis(350);

/// Waits until the cluster is bootstrapped, and stores its id on this server's disk. The leader
/// proposes the first command, or raises an old cluster to the lowest level that is served.
pub(super) async fn run(replica: Replica<Controller>, shards: u32) -> Result<(), Fatal> {
    let is_founder = replica.setup().0.peers.len() == 1 && replica.identity().id() != 0;
    if is_founder && replica.cluster().is_none() {
        sleep(FORMER_PEERS).await;
    }
    let (cluster, fixed) = until_known(&replica, shards).await;
    // The default has differed between releases, and nobody has asked for it.
    if fixed != shards && shards != ctrler_client::config::DEFAULT_SHARDS {
        warn!(
            fixed,
            given = shards,
            "the cluster has another number of shards; the flag is ignored"
        );
    }
    info!(cluster = %format_args!("{cluster:032x}"), shards = fixed, "cluster known");
    replica.set_cluster(cluster).await.map_err(Fatal::Other)?;
    super::level::rise_to_lowest_served(&replica).await;
    Ok(())
}

/// The cluster's id and number of shards, once it has them.
async fn until_known(replica: &Replica<Controller>, shards: u32) -> (u128, u32) {
    let query = encode(&Request::Cluster);
    let mut waits = LogBackoff::default();
    loop {
        // Before the query: only then does a leader's answer cover all that is committed.
        let leads = replica.is_leader();
        let known = match replica.inspect(query.clone()).await {
            Ok(reply) => decode::<Response>(&reply),
            Err(ReadError::Busy) => {
                sleep(PAUSE).await;
                continue;
            }
            // The replica is stopping, and the server returns its reason.
            Err(_) => return std::future::pending().await,
        };
        if let Some(Response::Cluster {
            cluster, shards, ..
        }) = known
        {
            return (cluster, shards);
        }
        if leads {
            let cluster = world::random::random_u128();
            let info = ClusterInfo { cluster, shards };
            let common = Some(replica.common_level()).filter(|level| *level > 0);
            match common.map(|level| CommandV1::BootstrapAt(info, level)) {
                Some(command) => match replica.propose(Command::encode(command), DEADLINE).await {
                    Ok(reply) => match decode(&reply) {
                        Some(Response::Invalid(reason)) => warn!(reason, "bootstrap refused"),
                        _ => continue,
                    },
                    Err(error) => info!(%error, "bootstrap not proposed"),
                },
                None if waits.is_due(now()) => {
                    info!("start all controllers: a new cluster takes the level that all know");
                }
                None => {}
            }
        }
        // Without a pause, a log that refuses proposals at once would make this a busy loop.
        sleep(PAUSE).await;
    }
}
