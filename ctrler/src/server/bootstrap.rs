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

/// The command that bootstraps a cluster whose controllers all read the level `common`, where this
/// one `reads` more or the same. `None`: that level is not known yet.
fn first_command(common: u32, reads: u32, info: ClusterInfo) -> Option<CommandV1> {
    match common {
        0 => None,
        // The first two releases read no command that names the first level.
        _ if common < reads.min(3) => Some(CommandV1::Bootstrap(info)),
        _ => Some(CommandV1::BootstrapAt(info, common)),
    }
}

/// Waits until the cluster is bootstrapped, and stores its id on this server's disk. The leader
/// proposes the first command.
pub(super) async fn run(
    replica: Replica<Controller>,
    shards: u32,
    reads: u32,
) -> Result<(), Fatal> {
    let (cluster, fixed) = until_known(&replica, shards, reads).await;
    // The default has differed between releases, and nobody has asked for it.
    if fixed != shards && shards != ctrler_client::config::DEFAULT_SHARDS {
        warn!(
            fixed,
            given = shards,
            "the cluster has another number of shards; the flag is ignored"
        );
    }
    info!(cluster = %format_args!("{cluster:032x}"), shards = fixed, "cluster known");
    replica.set_cluster(cluster).await.map_err(Fatal::Other)
}

/// The cluster's id and number of shards, once it has them.
async fn until_known(replica: &Replica<Controller>, shards: u32, reads: u32) -> (u128, u32) {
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
            match first_command(replica.common_level(), reads, info) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_command_is_one_that_all_controllers_read() {
        let (cluster, shards) = (7, 10);
        let info = ClusterInfo { cluster, shards };
        let first = |common| first_command(common, 4, info);
        assert_eq!(first(0), None);
        assert_eq!(first(1), Some(CommandV1::Bootstrap(info)));
        assert_eq!(first(2), Some(CommandV1::Bootstrap(info)));
        assert_eq!(first(3), Some(CommandV1::BootstrapAt(info, 3)));
        assert_eq!(first(4), Some(CommandV1::BootstrapAt(info, 4)));
    }
}
