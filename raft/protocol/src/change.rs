//! Changes of the members (§6; thesis §4.2, §4.3).
//!
//! ```text
//!  Add ───▶ learner ─── in step ──▶ joint: C(old,new) ─── committed ──▶ C(new)
//!  Remove(voter) ──────────────────▲
//! ```
//!
//! A new member first catches up as a learner, so it never holds up a quorum. Voters then change by
//! a joint membership, which needs the majority of the old voters and of the new ones.
//!
//! What becomes of a learner is part of the membership. So whoever leads takes the next step, and
//! whoever asked for the change need not be there.
//!
//! - A leader appends a membership only when the one before it, and an entry of its own term, are
//!   committed. Otherwise two leaders could each change the group on their own, and have majorities
//!   without a common member.
//! - A leader that is no voter of the new membership hands over first. Otherwise it could be the
//!   only one that has the last step, and its log would keep all others from winning.
//! - What is not committed goes to voters only (see `replication`). A learner or a former voter
//!   does not stand, and if its log were longer than all others, nobody could win.

use crate::core::Core;
use crate::input::{Change, ChangeRefusal, Changed};
use crate::membership::{Goal, Membership};
use crate::progress::{Progress, ProgressState};
use crate::types::{Body, Entry, Index, NodeId, Role};
use std::collections::BTreeSet;

/// The most members of a group, learners included.
pub const MAX_MEMBERS: usize = 15;
/// A voter that lacks more of the log than this, in bytes, does not count when a change is judged.
const MAX_BEHIND: usize = 4 << 20;

impl Membership {
    /// The member that a change concerns, and the membership after it; `None` if it holds already.
    fn after(&self, change: &Change) -> Result<(NodeId, Option<Membership>), ChangeRefusal> {
        let mut next = Membership {
            next: self.next_number(),
            ..self.clone()
        };
        let (node, goal) = match change {
            Change::RemoveLearner(node) if self.voters.contains_key(node) => {
                return Err(ChangeRefusal::Votes(*node));
            }
            Change::RemoveLearner(node) => return self.after(&Change::Remove(*node)),
            Change::Since(_, change) => return self.after(change),
            Change::Remove(node) if self.learners.contains_key(node) => {
                next.learners.remove(node);
                next.goals.remove(node);
                next.addresses.remove(node);
                return Ok((*node, Some(next)));
            }
            Change::Remove(node) if self.voters.contains_key(node) => {
                let mut voters = self.voters.clone();
                voters.remove(node);
                if voters.is_empty() {
                    return Err(ChangeRefusal::LastVoter);
                }
                return Ok((*node, Some(self.joint(voters))));
            }
            // It was removed, or is being removed.
            Change::Remove(node) if *node < next.next => return Ok((*node, None)),
            Change::Remove(node) => return Err(ChangeRefusal::NoMember(*node)),
            Change::SetGoal { learner, goal } => (*learner, *goal),
            Change::Add {
                disk,
                address,
                goal,
            } => {
                let node = match self.with_disk(*disk) {
                    Some(node) => node,
                    None if self.members().len() >= MAX_MEMBERS => {
                        return Err(ChangeRefusal::TooMany);
                    }
                    None => {
                        next.learners.insert(next.next, *disk);
                        next.next += 1;
                        next.next - 1
                    }
                };
                if !address.is_empty() {
                    next.addresses.insert(node, address.clone());
                }
                (node, *goal)
            }
        };
        if self.voters.contains_key(&node) {
            let moved = next.addresses != self.addresses;
            return Ok((node, moved.then_some(next)));
        }
        if !next.learners.contains_key(&node) {
            return Err(ChangeRefusal::NoMember(node));
        }
        if let Some(Goal::Replace(old)) = goal {
            if !self.voters.contains_key(&old) {
                return Err(ChangeRefusal::NoMember(old));
            }
            let mut others = self.goals.iter().filter(|(other, _)| **other != node);
            if let Some((other, _)) = others.find(|(_, g)| **g == Goal::Replace(old)) {
                return Err(ChangeRefusal::ReplacedBy(*other));
            }
        }
        match goal {
            Some(goal) => next.goals.insert(node, goal),
            None => next.goals.remove(&node),
        };
        let before = Membership {
            next: next.next,
            ..self.clone()
        };
        let changes = next != before;
        Ok((node, changes.then_some(next)))
    }
}

impl Core {
    /// Handles [`Input::Change`](crate::Input::Change).
    pub(crate) fn change(&mut self, change: Change) {
        let result = self.begin_change(&change);
        match &result {
            Ok(changed) => why!(self, "{change:?} -> in entry {}", changed.index),
            Err(refusal) => why!(self, "{change:?}: {refusal:?} -> refuse"),
        }
        self.out.changed = Some(result);
    }

    fn begin_change(&mut self, change: &Change) -> Result<Changed, ChangeRefusal> {
        if self.role != Role::Leader {
            return Err(ChangeRefusal::NotLeader(self.leader));
        }
        if matches!(change, Change::Since(seen, _) if self.log.may_have_changed_after(*seen)) {
            return Err(ChangeRefusal::Outdated);
        }
        let term = self.hard.term;
        let membership = self.log.membership();
        let (node, next) = membership.after(change)?;
        let index = match next {
            None => self.log.membership_index(),
            Some(_) if membership.is_joint() || !self.may_append_membership() => {
                return Err(ChangeRefusal::Busy);
            }
            Some(next) => {
                if next.is_joint() {
                    self.has_majorities(&next)?;
                }
                self.append_membership(next)
            }
        };
        Ok(Changed { node, term, index })
    }

    /// Takes the next step towards what the membership in force says, if it is possible.
    pub(crate) fn continue_change(&mut self) {
        let membership = self.log.membership();
        let open = membership.is_joint() || !membership.goals.is_empty();
        if !open || !self.may_append_membership() {
            return;
        }
        if membership.is_joint() && !membership.voters.contains_key(&self.id) {
            why!(self, "this node is no voter any more -> hand over");
            return self.transfer(None);
        }
        if membership.is_joint() {
            let next = membership.after_joint();
            why!(self, "the joint membership is committed -> end it");
            self.append_membership(next);
            return;
        }
        let learners = membership.goals.keys().copied();
        let in_step = Vec::from_iter(learners.filter(|learner| self.is_in_step(*learner)));
        let next = in_step.iter().find_map(|&learner| {
            let joint = membership.joint(membership.voters_with(learner, &in_step)?);
            self.has_majorities(&joint).ok().map(|()| (learner, joint))
        });
        if let Some((learner, joint)) = next {
            why!(self, "learner {learner} is in step -> let it vote");
            self.append_membership(joint);
        }
    }

    /// Whether the membership before the next one, and an entry of this term, are committed.
    fn may_append_membership(&self) -> bool {
        let Some(leader_state) = &self.leader_state else {
            return false;
        };
        leader_state.transfer.is_none()
            && self.commit >= leader_state.noop_index.max(self.log.membership_index())
    }

    fn append_membership(&mut self, membership: Membership) -> Index {
        let (term, index) = (self.hard.term, self.log.last_index() + 1);
        let entry = Entry {
            term,
            index,
            body: Body::Members(Box::new(membership)),
        };
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.uncommitted += entry.size();
        }
        self.append([entry]);
        self.track_members();
        self.replicate_all();
        index
    }

    /// Whether a learner has answered recently, votes, and has synced what was committed when the
    /// last round that it answered was sent.
    fn is_in_step(&self, learner: NodeId) -> bool {
        let Some(leader_state) = &self.leader_state else {
            return false;
        };
        let Some(p) = leader_state.progress.get(&learner) else {
            return false;
        };
        let enough = p.answered_commit.map(|c| c.max(leader_state.noop_index));
        let synced = enough.is_some_and(|enough| p.matched >= enough);
        synced && self.works(p)
    }

    /// Whether a member answers, and can take the next entries. One that waits for a snapshot may
    /// have acknowledged much before it lost its state.
    fn works(&self, progress: &Progress) -> bool {
        progress.silent <= self.settings.election_ticks && progress.state != ProgressState::Snapshot
    }

    /// Whether each half of a membership has a majority that answers, votes, and has most of the
    /// log.
    ///
    /// A member that abstains after damage does not say so. It abstains no longer once it has
    /// synced an entry of this term.
    fn has_majorities(&self, membership: &Membership) -> Result<(), ChangeRefusal> {
        let Some(leader_state) = &self.leader_state else {
            return Err(ChangeRefusal::NotLeader(self.leader));
        };
        let enough = self.log.within(self.log.last_index(), MAX_BEHIND);
        let enough = enough.max(leader_state.noop_index);
        let works = |node: &NodeId| {
            let p = leader_state.progress.get(node);
            *node == self.id || p.is_some_and(|p| self.works(p) && p.matched >= enough)
        };
        let (work, fail): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            membership.all_voters().into_iter().partition(works);
        match membership.is_quorum(&work) {
            true => Ok(()),
            false => Err(ChangeRefusal::NoMajority(fail)),
        }
    }
}
