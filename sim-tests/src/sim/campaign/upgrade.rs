//! The upgrade from the first release, and the end of another in a healed cluster.

use super::machines::Machines;
use crate::campaign::fault::Down;
use crate::sim::KvCluster;
use crate::sim::upgrades::PREVIOUS;
use kv_redis::level::NEWEST;
use std::time::Duration;
use tokio::time::sleep;

/// Limit for it.
const LIMIT: Duration = Duration::from_secs(60);

/// Lets the first group join at level 1, and convert its rows through power failures. Its short
/// keys stay. The long ones go, or they would slow down every move.
pub(super) async fn from_the_first_release(cluster: &KvCluster) {
    let long = 16_000 + world::random::random_u64() as usize % 60_000;
    let mut keys = cluster.begin_at_level_1(&[0, 100, 16_384, long]).await;
    cluster.start_group(1);
    tokio::select! {
        biased;
        () = cluster.are_whole(&mut keys) => {}
        () = async { cluster.interrupt_conversion().await; std::future::pending().await } => {}
    }
    cluster.start_group(1);
    let at = cluster.clone();
    let delete = async move {
        let client = at.client();
        for (key, _) in keys.iter().filter(|(_, value)| value.len() > 1000) {
            assert_eq!(client.delete(key).await, Ok(true), "I7: {key:?}");
        }
    };
    cluster.nodes.run(delete).await;
    let risen = async {
        while cluster.level(1, 1).await != Some(NEWEST) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let risen = tokio::time::timeout(LIMIT, risen).await;
    risen.expect("I17: the converted group does not take the level of the cluster");
}

/// Starts all servers with this build. Those with a damaged disk get an empty one and are to be
/// replaced, because every member has to answer before an upgrade is finished.
pub(super) async fn install_everywhere(machines: &Machines) {
    let spoiled = machines.spoiled();
    for key in machines.all() {
        let (group, place) = machines.site(key);
        machines.hold(key, Down::Process).await;
        machines.cluster.install(group, place, NEWEST);
        if spoiled.contains(&key) {
            machines.lose(key);
        }
        machines.release(key);
    }
}

/// Starts the controllers, which have begun the cluster at a lower level, with the previous
/// release. Nobody finishes that upgrade, so the cluster stays at its level.
pub(super) async fn to_the_previous_release(machines: &Machines) {
    for key in machines.cluster.group(0) {
        machines.hold(key, Down::Graceful).await;
        machines.cluster.install(0, machines.site(key).1, PREVIOUS);
        machines.release(key);
    }
}

/// Waits until the cluster and its groups are at the level of this build.
///
/// # Panics
/// When they are not in time (I17).
pub(super) async fn finishes(machines: &Machines) {
    let since = world::clock::now();
    while let Err(error) = machines.cluster.finish_upgrade().await {
        assert!(
            since.elapsed() < LIMIT,
            "I17: the upgrade is not finished within {LIMIT:?}: {error}"
        );
        sleep(Duration::from_millis(500)).await;
    }
}
