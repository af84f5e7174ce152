//! The operator of a run, who wants every machine to be a voter again.

use super::Machines;
use crate::campaign::fault::Down;
use crate::sim::nodes::Key;
use raft::protocol::Role;
use raft_api::{Goal, Member, MemberChange, MemberKind};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;
use world::disk::SimDiskOptions;

/// How long after healing an operator waits before a disk is enlarged.
const PATIENCE: Duration = Duration::from_secs(30);

impl Machines {
    /// Empties the disk of a server that is down. From now on an operator wants it replaced.
    pub fn lose(&self, key: Key) {
        self.cluster.nodes.disk(key).wipe();
        self.spoil(key, true);
        let (_, node) = self.site(key);
        self.state().to_admit.insert(key, Goal::Replace(node));
    }

    /// Gives a server that is down another address, which its group must be told.
    pub fn readdress(&self, key: Key) {
        let (group, node) = self.site(key);
        self.cluster.readdress(group, node);
        self.state().to_admit.insert(key, Goal::Vote);
    }

    /// From now on an operator wants a member removed, and its server added as a new one.
    pub fn want_removed(&self, key: Key) {
        let mut state = self.state();
        state.to_remove.insert(key);
        state.to_admit.insert(key, Goal::Vote);
    }

    /// Asks once that a member be removed. Fails until that is committed. Then its server starts
    /// with an empty disk.
    async fn remove(&self, key: Key) -> Result<(), String> {
        let (group, node) = self.site(key);
        self.cluster
            .try_change(group, &MemberChange::Remove(node))
            .await?;
        let members = self.cluster.membership(group).await;
        if !members.is_some_and(|m| m.committed && m.members.iter().all(|m| m.node != node)) {
            return Err(format!("node {node} is still a member"));
        }
        if self.state().to_remove.remove(&key) {
            self.hold(key, Down::Power).await;
            self.cluster.nodes.disk(key).wipe();
            self.spoil(key, true);
            self.release(key);
        }
        Ok(())
    }

    /// Machines that an operator has not admitted yet.
    pub fn to_admit(&self) -> BTreeSet<Key> {
        self.state().to_admit.keys().copied().collect()
    }

    /// Machines that may not count for a majority: those with a damaged disk, or with an address
    /// that their group does not know.
    pub fn lost(&self) -> BTreeSet<Key> {
        &self.spoiled() | &self.to_admit()
    }

    /// Asks once that the server of a machine be admitted, as a new member if it lost its disk.
    /// Fails until it is a voter. The group takes the steps to there alone.
    pub async fn admit(&self, key: Key) -> Result<(), String> {
        let (group, node) = self.site(key);
        let Some(goal) = self.state().to_admit.get(&key).copied() else {
            return Ok(());
        };
        if self.state().to_remove.contains(&key) {
            self.remove(key).await?;
        }
        let change = MemberChange::Add {
            address: Some(self.cluster.address(group, node)),
            goal: Some(goal),
        };
        let new = match self.cluster.try_change(group, &change).await {
            // Its disk was lost before any peer had met it, so the group was born with the new one.
            Err(why) if why.starts_with(&format!("node {node} runs at ")) => node,
            new => new?,
        };
        let members = self.cluster.membership(group).await;
        let votes = |m: &Member| m.node == new && m.kind == MemberKind::Voter;
        if !members.is_some_and(|m| m.committed && m.members.iter().any(votes)) {
            return Err(format!("node {new} is not a voter yet"));
        }
        let mut state = self.state();
        state.to_admit.remove(&key);
        state.spoiled.remove(&key);
        Ok(())
    }

    /// Admits all that wait for it, again and again. Runs forever.
    pub async fn admit_all(self) {
        loop {
            for key in self.to_admit() {
                let _ = self.admit(key).await;
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Enlarges to `capacity` bytes each disk that its group has outgrown, if that group has lost
    /// another member too. Runs forever.
    ///
    /// A group outgrows the disk of a member that is away. That member is of no use until keys are
    /// deleted, and with a second loss no majority is left to delete them. The operator acts only
    /// on what the member's status says, and only when the group has had time to mend itself.
    pub async fn enlarge_outgrown(self, capacity: u64) {
        sleep(PATIENCE).await;
        loop {
            for key in self.all() {
                let (group, node) = self.site(key);
                let mut lost = self.lost().into_iter();
                let disk = self.cluster.nodes.disk(key);
                if disk.options().capacity >= capacity
                    || !lost.any(|other| other != key && self.site(other).0 == group)
                {
                    continue;
                }
                let status = self.cluster.replica(group, node).await;
                if status.is_some_and(|s| s.role != Role::Leader && s.writes_limited.is_some()) {
                    disk.set_options(SimDiskOptions {
                        capacity,
                        size: disk.options().size.map(|_| capacity),
                        ..disk.options()
                    });
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}
