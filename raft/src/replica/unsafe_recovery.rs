//! Continues a group that has lost the majority of its members for good, from the directory of one
//! that is left.
//!
//! This is unsafe: what only the lost members had is lost, and that may include acknowledged
//! writes. Nothing in Raft allows it; the operator decides. The survivor's log gets one entry that
//! makes it the only voter, as if the leader of a later term had appended it. The entry also begins
//! a new *era*, which rises by the number of the survivor. So if an operator makes two members the
//! only one, their eras differ.
//!
//! - Members of an earlier era are not heard. When one of them hears of the later one, from the
//!   group or from the controllers, it ends ([`Fatal::LeftBehind`]). Until then the others may
//!   still be a majority of the old members, so they must not be started again.
//! - The survivor may lack what its group has settled with other groups, such as a shard that it
//!   handed off. It serves nothing until it has caught up: see
//!   [`Replica::is_catching_up`](super::Replica::is_catching_up).

use super::error::Fatal;
use super::options::Options;
use super::start::{self, Found};
use crate::identity;
use crate::log::Batch;
use raft_protocol::{Body, Entry, HardState, Index, Membership, NodeId, Term};
use std::collections::BTreeMap;
use world::Boxed;
use world::disk::Disk;

/// Terms and numbers of members that are left out: the lost members may have used them.
const SKIPPED: u64 = 1024;

/// What a member that is left has on its disk. Of several, the group should continue from the one
/// with the highest last entry: compare `last_term` first, then `last_index`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The replica group; 0 is the group of controllers.
    pub group: u64,
    /// Its number in the group.
    pub node: NodeId,
    /// Term of the last entry of its log.
    pub last_term: Term,
    /// Index of the last entry of its log.
    pub last_index: Index,
    /// Entries through this index were certainly committed. Later ones may have been.
    pub commit: Index,
    /// Synced entries of its log were damaged and are lost.
    pub is_damaged: bool,
    /// The members by the newest entry that names them.
    pub membership: Membership,
}

/// Reads what a stopped member has. Opens the directory as a start of the server does, so an
/// unfinished write is cut off its log, and the start is counted.
///
/// # Errors
///
/// The directory is that of no member, a server uses it, or its state is lost.
pub fn examine(disk: &Disk) -> Boxed<'_, Result<Survivor, Fatal>> {
    Box::pin(async move { Ok(open(disk).await?.1) })
}

/// Makes a stopped member the only one of its group. All of it takes effect with one write. To
/// repeat it changes nothing.
///
/// If the group had continued from another member, which is lost as well, `after_era` is the era in
/// which it did; otherwise 0. The new era is later. [`Fatal::LeftBehind`] names it.
///
/// # Errors
///
/// As [`examine`], or the disk failed.
pub fn recover(disk: &Disk, after_era: u64) -> Boxed<'_, Result<Survivor, Fatal>> {
    Box::pin(async move {
        let (found, survivor) = open(disk).await?;
        if survivor.is_alone() && survivor.membership.era >= after_era {
            return Ok(survivor);
        }
        let term = found.core.status().term + SKIPPED;
        let entry = Entry {
            term,
            index: survivor.last_index + 1,
            body: Body::Members(Box::new(survivor.alone(after_era))),
        };
        let batch = Batch {
            hard_state: HardState {
                term,
                vote: Some(survivor.node),
                abstain: None,
            },
            commit: survivor.commit,
            runs: vec![vec![entry]],
        };
        let Found { mut log, lock, .. } = found;
        disk.job(move || {
            let _lock = lock;
            log.append(&batch)
        })
        .await?;
        Ok(survivor)
    })
}

impl Survivor {
    /// Whether it can elect itself already.
    fn is_alone(&self) -> bool {
        let voters = self.membership.voters.keys();
        voters.eq([&self.node]) && !self.membership.is_joint() && !self.is_damaged
    }

    /// The membership with which the group continues.
    fn alone(&self, after_era: u64) -> Membership {
        let Membership {
            voters: _,
            outgoing: _,
            learners: _,
            goals: _,
            next: _,
            addresses,
            era,
        } = &self.membership;
        let own_disk = self.membership.disk(self.node).unwrap_or_default();
        let mut addresses = addresses.clone();
        addresses.retain(|node, _| *node == self.node);
        Membership {
            voters: BTreeMap::from([(self.node, own_disk)]),
            outgoing: BTreeMap::new(),
            learners: BTreeMap::new(),
            goals: BTreeMap::new(),
            next: self.membership.next_number() + SKIPPED,
            addresses,
            era: after_era.max(*era).saturating_add(self.node),
        }
    }
}

async fn open(disk: &Disk) -> Result<(Found, Survivor), Fatal> {
    let read = disk.clone();
    let identity = disk.job(move || identity::read(&read)).await?;
    let (group, node) = (identity.group, identity.node);
    if !identity.bootstrapped {
        return Err(Fatal::Other(format!(
            "{}: this server is no member of group {group} yet, and has nothing to continue from",
            disk.path("").display()
        )));
    }
    let peers = identity.initial.keys().map(|node| (*node, String::new()));
    let mut options = Options::new(group, identity.id(), peers.collect());
    let found = start::recover(&mut options, disk).await?;
    let status = found.core.status();
    if found.core.base().index > found.store.stamp().index {
        return Err(Fatal::Other(format!(
            "{}: the state of this member is lost, and its log does not reach back to the beginning: \
             continue from another one",
            disk.path("").display()
        )));
    }
    let membership = found.core.membership().clone();
    if !membership.is_member(node) {
        return Err(Fatal::Other(format!(
            "{}: node {node} was removed from group {group} by entry {}: continue from another one",
            disk.path("").display(),
            found.core.membership_index()
        )));
    }
    let last_term = found.core.term_at(status.last_index).unwrap_or_default();
    let survivor = Survivor {
        group,
        node,
        last_term,
        last_index: status.last_index,
        commit: status.commit,
        is_damaged: status.abstain.is_some(),
        membership,
    };
    Ok((found, survivor))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_protocol::Goal;

    /// Three members are lost in the middle of a change. A majority of the old voters and the goals
    /// of learners would still be asked for, and nobody is there.
    #[test]
    fn only_the_survivor_remains_of_a_joint_membership() {
        let disks = |nodes: &[u64]| {
            nodes
                .iter()
                .map(|node| (*node, u128::from(*node)))
                .collect()
        };
        let address = |node: u64| (node, format!("host{node}:7000"));
        let survivor = Survivor {
            group: 1,
            node: 2,
            last_term: 3,
            last_index: 9,
            commit: 8,
            is_damaged: true,
            membership: Membership {
                voters: disks(&[1, 2, 4]),
                outgoing: disks(&[1, 2, 3]),
                learners: disks(&[5]),
                goals: [(5, Goal::Vote)].into(),
                next: 6,
                addresses: [2, 4, 5].map(address).into(),
                era: 1,
            },
        };
        assert!(!survivor.is_alone());
        let alone = Survivor {
            membership: survivor.alone(0),
            is_damaged: false,
            ..survivor
        };
        let expected = Membership {
            voters: disks(&[2]),
            next: 6 + SKIPPED,
            addresses: [address(2)].into(),
            era: 1 + 2,
            ..Membership::default()
        };
        assert_eq!(alone.membership, expected);
        assert!(alone.is_alone());
        assert_eq!(
            alone.alone(9).era,
            9 + 2,
            "another one had continued in era 9"
        );
    }
}
