//! The members of a group: a value that is replicated in the log (§6; thesis §4.3).

use crate::ids::{DiskId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The members of a group. Every quorum is computed from this value and from nothing else.
///
/// It is replicated as an entry of the log and stored in snapshots (§6).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// Voting members, each with the disk it was admitted with.
    pub voters: BTreeMap<NodeId, DiskId>,
    /// The voters of the old configuration while the membership is joint (§6); empty otherwise.
    pub outgoing: BTreeMap<NodeId, DiskId>,
    /// Members that receive entries but do not count for quorums.
    pub learners: BTreeMap<NodeId, DiskId>,
    /// What becomes of learners once they are in step. One without a goal stays a learner.
    pub goals: BTreeMap<NodeId, Goal>,
    /// No member ever had this number or a higher one. 0 before the first change: then only the
    /// numbers above are taken.
    pub next: NodeId,
    /// Where members are reached, "host:port". Initial members may have no address here: the
    /// servers' own settings have it. The core does not read these texts.
    pub addresses: BTreeMap<NodeId, String>,
    /// Rises each time that the group continues without a majority, by a decision of its operator.
    pub era: u64,
}

/// What becomes of a learner once it is in step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Goal {
    /// It becomes a voter.
    Vote,
    /// It becomes a voter in place of this one.
    Replace(NodeId),
    /// It becomes a voter in one step with so many other learners of this goal that the group has
    /// this number of voters. It waits while too few are in step, or while no voter is missing.
    Complete(u32),
}

impl Membership {
    /// True when `nodes` contain a majority of the voters and, while the membership is joint, also
    /// a majority of the outgoing voters. Always false without voters.
    pub fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.is_quorum_of(|node| nodes.contains(&node))
    }

    /// The same for the nodes that satisfy `holds`.
    pub(crate) fn is_quorum_of(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        let majority = |members: &BTreeMap<NodeId, DiskId>| {
            members.is_empty() || members.keys().filter(|n| holds(**n)).count() > members.len() / 2
        };
        !self.voters.is_empty() && majority(&self.voters) && majority(&self.outgoing)
    }

    /// Whether the members are the initial ones, with nothing else to say about them.
    pub fn is_unchanged(&self) -> bool {
        let Membership {
            voters: _,
            outgoing: _,
            learners: _,
            goals,
            next,
            addresses,
            era,
        } = self;
        goals.is_empty() && addresses.is_empty() && (*next, *era) == (0, 0)
    }

    /// The disk of a member.
    pub fn disk(&self, node: NodeId) -> Option<DiskId> {
        let all = [&self.voters, &self.outgoing, &self.learners];
        all.into_iter().find_map(|some| some.get(&node).copied())
    }

    /// Whether the change of voters that this membership is part of has not ended.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether this node's vote counts.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains_key(&node) || self.outgoing.contains_key(&node)
    }

    /// Whether this node belongs to the group.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains_key(&node)
    }

    /// Everyone whose vote counts: the voters, and the outgoing voters while joint.
    pub(crate) fn all_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.voters.keys().chain(self.outgoing.keys());
        voters.copied().collect()
    }

    /// Everyone who receives entries: all voters and the learners.
    pub fn members(&self) -> BTreeSet<NodeId> {
        let mut members = self.all_voters();
        members.extend(self.learners.keys());
        members
    }

    /// The member with this disk.
    pub fn with_disk(&self, disk: DiskId) -> Option<NodeId> {
        let mut all = [&self.voters, &self.outgoing, &self.learners]
            .into_iter()
            .flatten();
        all.find(|(_, d)| **d == disk).map(|(node, _)| *node)
    }

    /// The number of the next new member. A number is never given twice: it stands for one disk,
    /// and for the votes and acknowledgements on it.
    pub fn next_number(&self) -> NodeId {
        let highest = self.members().last().copied().unwrap_or(0);
        self.next.max(highest + 1)
    }

    /// The voters once a learner has reached its goal. `None`: it cannot reach that with the
    /// learners that are `in_step`, of which it is one.
    pub(crate) fn voters_with(
        &self,
        learner: NodeId,
        in_step: &[NodeId],
    ) -> Option<BTreeMap<NodeId, DiskId>> {
        let (goal, mut voters) = (self.goals.get(&learner)?, self.voters.clone());
        let mut promoted = vec![learner];
        match goal {
            Goal::Vote => {}
            Goal::Replace(old) => _ = voters.remove(old),
            Goal::Complete(size) => {
                let missing = (*size as usize).checked_sub(voters.len() + 1)?;
                let is_alike =
                    |other: &NodeId| *other != learner && self.goals.get(other) == Some(goal);
                let others = Vec::from_iter(in_step.iter().copied().filter(is_alike));
                promoted.extend_from_slice(others.get(..missing)?);
            }
        }
        for node in promoted {
            voters.extend(self.learners.get(&node).map(|disk| (node, *disk)));
        }
        Some(voters)
    }

    /// The joint membership that leads from these voters to others.
    pub(crate) fn joint(&self, voters: BTreeMap<NodeId, DiskId>) -> Membership {
        let mut joint = Membership {
            outgoing: self.voters.clone(),
            next: self.next_number(),
            ..self.clone()
        };
        joint.learners.retain(|node, _| !voters.contains_key(node));
        joint.goals.retain(|node, _| !voters.contains_key(node));
        joint.voters = voters;
        joint
    }

    /// The membership that ends this joint one.
    pub(crate) fn after_joint(&self) -> Membership {
        let mut after = Membership {
            outgoing: BTreeMap::new(),
            ..self.clone()
        };
        let members = after.members();
        after.addresses.retain(|node, _| members.contains(node));
        after
    }
}

/// The form of a membership before it could be changed. To write one that
/// [was changed](Membership::is_unchanged) is an error, not a loss.
pub mod unchanged {
    use super::{DiskId, Membership, NodeId};
    use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};
    use std::collections::BTreeMap;

    type Disks = BTreeMap<NodeId, DiskId>;

    /// Writes voters, outgoing voters and learners.
    pub fn serialize<S: Serializer>(membership: &Membership, to: S) -> Result<S::Ok, S::Error> {
        if !membership.is_unchanged() {
            return Err(S::Error::custom("this format has no place for a change"));
        }
        let Membership {
            voters,
            outgoing,
            learners,
            ..
        } = membership;
        (voters, outgoing, learners).serialize(to)
    }

    /// Reads what [`serialize`] has written.
    pub fn deserialize<'de, D, M>(from: D) -> Result<M, D::Error>
    where
        D: Deserializer<'de>,
        M: From<Membership>,
    {
        let (voters, outgoing, learners) = <(Disks, Disks, Disks)>::deserialize(from)?;
        Ok(M::from(Membership {
            voters,
            outgoing,
            learners,
            ..Membership::default()
        }))
    }
}
