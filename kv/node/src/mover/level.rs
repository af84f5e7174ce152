//! Raises the level of this group to that of the cluster, as far as the programs of all its members
//! read it.

use super::Mover;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::{Ack, Command};
use std::time::Duration;
use tracing::info;
use world::clock::sleep;

/// How often the leader of a group below the level of its builds asks for that of the cluster.
const POLL: Duration = Duration::from_millis(250);
/// Time limit for one request to the controllers.
const CONTROL: Duration = Duration::from_secs(5);

impl Mover {
    /// Follows the level of the cluster while this member leads. Never returns, and does nothing
    /// once the group is at the highest level that this member reads.
    pub(crate) async fn follow_level(&self) {
        while self.shared.level() < self.replica.reads_level() {
            sleep(POLL).await;
            // Before its first configuration, a group is not of this cluster.
            if self.replica.is_leader()
                && self.may_rise()
                && self.pending_work().await.is_some_and(|w| w.config > 0)
            {
                self.take_cluster_level().await;
            }
        }
        std::future::pending().await
    }

    fn may_rise(&self) -> bool {
        (LOWEST_SERVED..self.replica.readable_level()).contains(&self.shared.level())
    }

    /// Raises the level as far as the cluster and the members allow. Returns false if that has to
    /// be repeated.
    pub(super) async fn take_cluster_level(&self) -> bool {
        if !self.may_rise() {
            return true;
        }
        let Ok(Some(cluster)) = self.ctrlers.level(CONTROL).await else {
            return false;
        };
        let level = cluster.min(self.replica.readable_level());
        if level <= self.shared.level() {
            return true;
        }
        let ack = self.propose(Command::Level { level }).await;
        if ack == Ok(Ack::Done) {
            info!(
                group = self.group,
                level, "the level of the group is raised"
            );
        }
        ack.is_ok()
    }
}
