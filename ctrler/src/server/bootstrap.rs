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

/// The lower half of the id of a cluster that begins at level 2. A build of that level reads no
/// command that both bootstraps and sets a level, so it takes two. The id tells every later leader
/// that the second is due, which it never is in a cluster that began at level 1.
const BEGINS_AT_2: u64 = u64::from_be_bytes(*b"level 2.");

/// The command that bootstraps a cluster whose controllers all read `level`. `None`: that level is
/// not known yet.
fn first_command(level: u32, random: u128, shards: u32) -> Option<CommandV1> {
    let info = |cluster| ClusterInfo { cluster, shards };
    Some(match level {
        0 => return None,
        1 => CommandV1::Bootstrap(info(random)),
        2 => CommandV1::Bootstrap(info(random << 64 | u128::from(BEGINS_AT_2))),
        _ => CommandV1::BootstrapAt(info(random), level),
    })
}

fn begins_at_2(cluster: u128) -> bool {
    cluster as u64 == BEGINS_AT_2
}

/// Waits until the cluster is bootstrapped, and stores its id on this server's disk. The leader
/// proposes the first command.
pub(super) async fn run(replica: Replica<Controller>, shards: u32) -> Result<(), Fatal> {
    let (cluster, fixed) = until_known(&replica, shards).await;
    if fixed != shards {
        warn!(
            fixed,
            given = shards,
            "the cluster has another number of shards; the flag is ignored"
        );
    }
    info!(cluster = %format_args!("{cluster:032x}"), shards = fixed, "cluster known");
    replica.set_cluster(cluster).await.map_err(Fatal::Other)?;
    while begins_at_2(cluster) && super::level::applied(&replica).await < Some(2) {
        let command = Command::encode(CommandV1::Level(2));
        if !replica.is_leader() || replica.propose(command, DEADLINE).await.is_err() {
            sleep(PAUSE).await;
        }
    }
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
            let random = world::random::random_u128();
            match first_command(replica.common_level(), random, shards) {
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
        let first = |level| first_command(level, u128::MAX, 10);
        assert_eq!(first(0), None);
        for level in [1, 2] {
            let Some(CommandV1::Bootstrap(info)) = first(level) else {
                panic!("level {level}: {:?}", first(level));
            };
            assert_eq!(begins_at_2(info.cluster), level == 2);
        }
        assert!(matches!(first(3), Some(CommandV1::BootstrapAt(_, 3))));
    }
}
