//! The end of an upgrade in a healed cluster.

use super::machines::Machines;
use crate::campaign::fault::Down;
use kv_machine::command::LEVEL;
use std::time::Duration;
use tokio::time::sleep;

/// Limit for it.
const LIMIT: Duration = Duration::from_secs(60);

/// Starts all servers with this build. Those with a damaged disk get an empty one and are to be
/// replaced, because every member has to answer before an upgrade is finished.
pub(super) async fn install_everywhere(machines: &Machines) {
    let spoiled = machines.spoiled();
    for key in machines.all() {
        let (group, place) = machines.site(key);
        machines.hold(key, Down::Process).await;
        machines.cluster.install(group, place, LEVEL);
        if spoiled.contains(&key) {
            machines.lose(key);
        }
        machines.release(key);
    }
}

/// Starts the members of the oldest protocol with this build. That protocol carries no clocks, so
/// as leaders they refuse what needs the time of day. A real cluster with one stays below level 3.
pub(super) async fn install_on_old_members(machines: &Machines) {
    for key in machines.all() {
        if let (group, place @ 1) = machines.site(key) {
            machines.hold(key, Down::Process).await;
            machines.cluster.install(group, place, LEVEL);
            machines.release(key);
        }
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
