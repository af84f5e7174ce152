//! What an operator does in an upgrade. The previous release is this code, which then says that it
//! reads no higher level than that release.

pub use super::kv_cluster::PREVIOUS;

use super::kv_cluster::{KvCluster, hello};
use ctrler_client::config::GroupId;
use kv_admin::upgrade::{Finished, UpgradeError};
use std::sync::Arc;
use std::time::Duration;
use world::{Event, Site};

/// Limit for one request, and for the wait until the groups have followed.
const DEADLINE: Duration = Duration::from_secs(5);

impl KvCluster {
    /// Runs `kvctl upgrade finish` once. The caller must be on a machine.
    pub async fn finish_upgrade(&self) -> Result<Finished, UpgradeError> {
        world::observe(Site { group: 0, node: 0 }, Event::Finish);
        kv_admin::upgrade::finish(&self.controller(), DEADLINE).await
    }

    /// The level of a server's state. `None`: it does not answer, or has none.
    pub async fn level(&self, group: GroupId, place: u64) -> Option<u32> {
        let address = self.address(group, place);
        let ask =
            async move { ctrler_client::level::build(&address, Arc::new(hello), DEADLINE).await };
        self.nodes.at_desk(ask).await.ok()?.1.level
    }
}
