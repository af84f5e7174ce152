//! The memberships in each log, and the rules by which they change (§6; thesis §4.3).

use super::Group;
use std::collections::BTreeSet;
use world::observe;

/// The members of a group, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    voters: BTreeSet<u64>,
    /// The voters of the old membership, while this one is joint.
    outgoing: BTreeSet<u64>,
    learners: BTreeSet<u64>,
}

impl Members {
    pub(super) fn of(members: &observe::Members) -> Members {
        let set = |nodes: &[u64]| nodes.iter().copied().collect();
        Members {
            voters: set(&members.voters),
            outgoing: set(&members.outgoing),
            learners: set(&members.learners),
        }
    }

    /// Whether these nodes are a majority of the voters, and of the outgoing ones if there are any.
    pub(super) fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let majority = |half: &BTreeSet<u64>| 2 * half.intersection(nodes).count() > half.len();
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }

    /// Whether a node votes, and will when a change under way is over.
    pub(super) fn stays_voter(&self, node: u64) -> bool {
        self.voters.contains(&node)
    }

    pub(super) fn contains(&self, node: u64) -> bool {
        self.stays_voter(node) || self.outgoing.contains(&node) || self.learners.contains(&node)
    }

    /// Whether `leader` may append `next` after these. Voters change only by a joint membership,
    /// and only one of the new voters ends that.
    fn may_become(&self, next: &Members, leader: u64) -> bool {
        match (self.outgoing.is_empty(), next.outgoing.is_empty()) {
            (true, true) => next.voters == self.voters,
            (true, false) => next.outgoing == self.voters,
            (false, true) => next.voters == self.voters && next.voters.contains(&leader),
            (false, false) => false,
        }
    }
}

impl Group {
    /// Notes an entry (index and term) that changes the members. The first node to write it is its
    /// author.
    pub(super) fn membership(&mut self, me: u64, entry: (u64, u64), members: Members) {
        let is_new = self.memberships.insert(entry, members).is_none();
        let node = self.nodes.entry(me).or_default();
        // A start may find a new one too: an operator's recovery wrote it.
        if is_new && node.found.is_none() {
            node.authored = Some(entry);
        }
    }

    /// The memberships in a node's log with their indices, newest first.
    fn in_log(&self, me: u64) -> impl Iterator<Item = (u64, &Members)> {
        let log = &self.nodes[&me].memory;
        let all = self.memberships.range((log.base.0 + 1, 0)..).rev();
        let held = all.filter(|((index, term), _)| log.holds(*index, *term));
        held.map(|((index, _), members)| (*index, members))
    }

    /// Other members are in force at a node. I24, if it is their author: they are one step from
    /// those before, which are committed, and so is an entry of its own term.
    pub(super) fn in_force(&mut self, group: u64, me: u64, members: Members) {
        let node = self.nodes.entry(me).or_default();
        node.former_members = std::mem::replace(&mut node.members, members);
        let Some((index, term)) = node.authored.take() else {
            return;
        };
        let node = &self.nodes[&me];
        let (before, after, commit) = (&node.former_members, &node.members, node.commit);
        assert!(
            before.may_become(after, me),
            "I24: {group}/{me} appends {after:?} after {before:?}"
        );
        assert!(
            node.memory.term_at(commit) == Some(term),
            "I24: {group}/{me} changes the members at {index} before an entry of its term is committed"
        );
        let previous = self.in_log(me).nth(1).map_or(0, |(index, _)| index);
        assert!(
            previous <= commit,
            "I24: {group}/{me} changes the members at {index} before those at {previous} are committed"
        );
    }

    /// I24: a node acts by the newest membership in its log, committed or not.
    pub(super) fn follows_its_log(&self, group: u64, me: u64) {
        let members = &self.nodes[&me].members;
        if let Some((index, newest)) = self.in_log(me).next() {
            assert!(
                members == newest,
                "I24: {group}/{me} acts by {members:?}, but entry {index} of its log says {newest:?}"
            );
        }
    }

    /// I25: a node without a vote is sent only what is committed.
    pub(super) fn sent_to_non_voter(&self, group: u64, me: u64, to: u64, index: u64) {
        let node = &self.nodes[&me];
        // One step may send entries to an outgoing voter, and then end the joint membership.
        let newest = self.in_log(me).next().map_or(0, |(index, _)| index);
        let still_voted = index < newest && node.former_members.outgoing.contains(&to);
        assert!(
            index <= node.commit || still_voted,
            "I25: {group}/{me} sends entry {index} to {to}, which has no vote; only {} is committed",
            node.commit
        );
    }

    /// I23: a server is told its number only when that is committed. Otherwise another leader could
    /// give the number to another disk.
    pub(super) fn admitted(&self, group: u64, me: u64, new: u64) {
        let committed = self.memberships.iter().any(|((index, term), members)| {
            members.learners.contains(&new) && self.committed.holds(*index, *term)
        });
        assert!(
            committed,
            "I23: {group}/{me} tells a server that it is node {new} before that is committed"
        );
    }
}
