//! Raises the level of this group to that of the cluster, as far as the programs of all its members
//! read it.
//!
//! A member that the leader has never reached may run the previous release, so it keeps the group
//! at that level for a while. It must not do so for ever: shards with rows of the cluster's level
//! cannot move to the group, and all later configurations wait for that move.

use super::Mover;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::{Ack, Command};
use std::time::Duration;
use tracing::info;
use world::clock::sleep;

/// How often the leader of a group below the level of its builds asks for that of the cluster.
const POLL: Duration = Duration::from_millis(250);
/// How long a leader waits to reach a member before it raises the level without asking that one.
const UNREACHED_MEMBER_WAIT: Duration = Duration::from_secs(30);
/// Time limit for one request to the controllers.
const CONTROL: Duration = Duration::from_secs(5);

impl Mover {
    /// Follows the level of the cluster while this member leads. Never returns, and does nothing
    /// once the group is at the highest level that this member reads.
    pub(crate) async fn follow_level(&self) {
        let mut waited = Duration::ZERO;
        while self.shared.level() < self.replica.reads_level() {
            sleep(POLL).await;
            let readable = match waited < UNREACHED_MEMBER_WAIT {
                true => self.replica.readable_level(),
                false => self.replica.level_of_reached_members(),
            };
            if self.replica.is_leader() {
                waited += POLL;
            }
            // Before its first configuration, a group is not of this cluster.
            if self.replica.is_leader()
                && self.may_rise(readable)
                && self.pending_work().await.is_some_and(|w| w.config > 0)
            {
                self.take_cluster_level(readable).await;
            }
        }
        std::future::pending().await
    }

    fn may_rise(&self, readable: u32) -> bool {
        (LOWEST_SERVED..readable).contains(&self.shared.level())
    }

    /// Raises the level as far as the cluster allows, and at most to `readable`. Returns false if
    /// that has to be repeated.
    pub(super) async fn take_cluster_level(&self, readable: u32) -> bool {
        if !self.may_rise(readable) {
            return true;
        }
        let Ok(Some(cluster)) = self.ctrlers.level(CONTROL).await else {
            return false;
        };
        let level = cluster.min(readable);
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
