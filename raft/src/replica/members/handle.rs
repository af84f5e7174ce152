//! What the handle of a replica tells and changes about its identity and its group's members.

use super::{change, handshake};
use crate::identity::Identity;
use crate::machine::Machine;
use crate::replica::error::ChangeError;
use crate::replica::handle::Replica;
use crate::replica::options::Options;
use raft_api::{Goal, MemberChange, Members, Transfer};
use raft_protocol::{DiskId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use world::clock::Instant;
use world::disk::Disk;

impl<M: Machine> Replica<M> {
    /// The present identity of this member.
    pub fn identity(&self) -> Identity {
        self.shared.identity.read().clone()
    }

    /// The cluster to which this data directory belongs, once that is recorded.
    pub fn cluster(&self) -> Option<u128> {
        self.shared.identity.read().cluster
    }

    /// Records durably to which cluster this data directory belongs. An error if it belongs to
    /// another one.
    pub async fn set_cluster(&self, cluster: u128) -> Result<(), String> {
        match self.shared.identity.read().cluster {
            Some(known) if known == cluster => return Ok(()),
            Some(known) => {
                return Err(format!(
                    "this data directory belongs to cluster {known:032x}, not to {cluster:032x}"
                ));
            }
            None => {}
        }
        // Another call may record it at the same time. The first one counts.
        let stamp = |own: &mut Identity| {
            own.cluster.get_or_insert(cluster);
        };
        self.shared
            .identity
            .update(stamp)
            .await
            .map_err(|error| error.to_string())?;
        match self.shared.identity.read().cluster {
            Some(known) if known != cluster => Err(format!(
                "this data directory belongs to cluster {known:032x}, not to {cluster:032x}"
            )),
            _ => Ok(()),
        }
    }

    /// Whether this group has continued without a majority (see
    /// [`unsafe_recovery`](crate::replica::unsafe_recovery)) and may lack what it had settled with
    /// others. Until the application calls [`Replica::caught_up`] it should serve nothing, and no
    /// member can be added.
    pub fn is_catching_up(&self) -> bool {
        self.shared.members.is_catching_up()
    }

    /// Records durably that nothing is missing that the group had settled with others.
    pub async fn caught_up(&self) {
        let era = self.shared.members.era();
        // An error ends the replica by itself.
        let _ = self.shared.identity.update(|own| own.later.era = era).await;
    }

    /// Records durably where the controllers are reached, for later starts.
    pub async fn set_controllers(&self, controllers: Vec<String>) {
        if !controllers.is_empty() && self.shared.identity.read().later.controllers != controllers {
            // An error ends the replica by itself.
            let _ = self
                .shared
                .identity
                .update(|own| own.later.controllers = controllers)
                .await;
        }
    }

    /// Changes the members of the group, and waits until that is committed. Returns the number of
    /// the member that this concerns. Only the leader can do it. To repeat a change is safe.
    ///
    /// A member that is added starts as a learner. Whoever leads takes the further steps: see
    /// [`Replica::members`].
    pub async fn change_members(&self, change: MemberChange) -> Result<NodeId, ChangeError> {
        change::change(&self.shared, change, None).await
    }

    /// Adds a learner, if the server at the address has this disk and the members are still those
    /// of the era and the [index](Members::index) `seen`. So a late request has no effect.
    pub async fn admit(
        &self,
        disk: DiskId,
        address: String,
        goal: Goal,
        seen: (u64, u64),
    ) -> Result<NodeId, ChangeError> {
        let (address, goal) = (Some(address), Some(goal));
        let change = MemberChange::Add { address, goal };
        change::change(&self.shared, change, Some((disk, seen))).await
    }

    /// The options with which this member was started, and its disk.
    pub fn setup(&self) -> (&Options, &Disk) {
        (&self.shared.options, &self.shared.disk)
    }

    /// The number of forced recoveries that its group has had.
    pub fn era(&self) -> u64 {
        self.shared.members.era()
    }

    /// Where this member is reached.
    pub fn own_address(&self) -> &str {
        self.shared.members.own_address()
    }

    /// When a follower last answered while this member sent it a snapshot.
    pub fn snapshot_heard(&self) -> Option<Instant> {
        self.shared.transfers.receiver_heard()
    }

    /// The snapshots that this member is sending.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.shared.transfers.under_way()
    }

    /// The members of the group, as this one knows them.
    pub fn members(&self) -> Members {
        self.shared.members.list(self.leader().0)
    }

    /// The addresses of the members whose votes count, by number. An address that a member shares
    /// with the one that it replaces is listed once, under the new number.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.shared.members.voters()
    }

    /// The same from a leader, with an era and an index at which they were in force. The higher
    /// pair is newer, whichever member led then. `None` while this node does not lead, or while
    /// the newest membership is not committed.
    pub fn committed_addresses(&self) -> Option<((u64, u64), BTreeMap<NodeId, String>)> {
        let at = self.shared.committed_membership()?;
        let addresses = self.shared.members.voters();
        // It may have changed in between.
        (self.shared.committed_membership()? == at).then_some((at, addresses))
    }

    /// Tells this member who the members of its group were at an era and a committed index, and
    /// where the voters are. So it learns of its removal also if it was away then.
    pub fn heard_of_members(
        &self,
        at: (u64, u64),
        members: &BTreeSet<NodeId>,
        voters: BTreeMap<NodeId, String>,
    ) {
        self.shared.members.heard_of(at.0, at.1, members, voters);
    }

    /// If the removal of this member is committed: where the voters of its group are now.
    pub fn successors(&self) -> Option<BTreeMap<NodeId, String>> {
        Some(self.shared.members.successors()?.1)
    }

    /// Where to send a caller that needs the leader. A member that was removed knows none, and
    /// names a voter: each time any, because one may be down.
    pub fn referral(&self, leader: Option<NodeId>) -> Option<(NodeId, String)> {
        let Some(voters) = self.successors() else {
            return leader.and_then(|node| Some((node, self.address(node)?)));
        };
        let any = world::random::random_u64().checked_rem(voters.len() as u64)?;
        voters.into_iter().nth(any as usize)
    }

    /// Tells this member the era of its group, as others know it; see
    /// [`unsafe_recovery`](crate::replica::unsafe_recovery). If the group has continued without
    /// this member, the replica ends.
    pub fn continued_in(&self, era: u64) {
        // The reason ends the replica.
        let _ = handshake::continued_in(&self.shared, era);
    }

    /// The highest feature level that the builds of all members can read; 0 if one of them was not
    /// reached yet.
    pub fn common_level(&self) -> u32 {
        self.shared.members.common_level()
    }

    /// A feature level that all members can read, also those that were not reached: a program that
    /// is older than the previous release is refused.
    pub fn readable_level(&self) -> u32 {
        (self.common_level()).max(self.shared.options.least_peer_level())
    }

    /// The highest feature level that the builds of all members which were reached can read.
    pub fn level_of_reached_members(&self) -> u32 {
        self.shared.members.lowest_level(u32::MAX)
    }

    /// Where a member is reached, if this one knows it.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.shared.members.address(node)
    }
}
