//! Elections won, what a leader believes of its followers, and what is called committed.

use super::{Group, Node};
use std::collections::BTreeSet;

impl Group {
    pub(super) fn role(&mut self, group: u64, me: u64, term: u64, leads: bool) {
        let node = self.nodes.entry(me).or_default();
        assert!(
            term >= node.term,
            "I6: {group}/{me}: the term went from {} to {term}",
            node.term
        );
        let begins = leads && !(node.leads && node.term == term);
        (node.term, node.leads) = (term, leads);
        if !begins {
            return;
        }
        // I1, election safety (§5.2): the votes are of this very term, and each was on its voter's
        // disk when it was given.
        let node = &self.nodes[&me];
        let own = (node.synced.term, node.synced.vote) == (term, me);
        let promised = |voter: &&u64| self.votes.get(&(**voter, term)) == Some(&me);
        let others = self.nodes.keys().filter(|n| **n != me).filter(promised);
        let votes: BTreeSet<u64> = others.copied().chain(own.then_some(me)).collect();
        assert!(
            node.is_quorum(&votes),
            "I1: {group}/{me} leads term {term} with the votes of {votes:?} of {:?}",
            node.members
        );
        // I3, leader completeness (§5.4): a leader holds every entry committed in earlier terms. (A
        // candidate that was paused may come to lead an old term after later terms have committed
        // entries.)
        let log = &node.memory;
        let through = self.committed_in.range(..term).map(|(_, last)| *last).max();
        let committed = self.committed.between(log.base.0 + 1, through.unwrap_or(0));
        for (first, last, of) in committed {
            for index in [first, last] {
                assert!(
                    log.holds(index, of),
                    "I3: {group}/{me} leads term {term} without the committed entry {index} of term {of}"
                );
            }
        }
    }

    /// I5: what a leader's match index says of a follower is on that follower's disk (`matchIndex`,
    /// figure 2).
    pub(super) fn believed(&self, group: u64, me: u64, follower: u64, index: u64) {
        let (Some(leader), Some(node)) = (self.nodes.get(&me), self.nodes.get(&follower)) else {
            return;
        };
        let Some(term) = leader.memory.term_at(index).filter(|_| index > 0) else {
            return;
        };
        assert!(
            node.held(index, term) || node.held_before(leader.term, index, term),
            "I5: {group}/{me} believes that {follower} holds {index} of term {term}, but its disk ends \
             at {} of term {:?}",
            node.synced.last(),
            node.synced.term_at(node.synced.last())
        );
    }

    /// I16: a node applies only entries of its own synced log.
    pub(super) fn handed(&mut self, group: u64, me: u64, index: u64, term: u64) {
        let node = self.nodes.entry(me).or_default();
        assert!(
            node.synced.term_at(index) == Some(term),
            "I16: {group}/{me} applies {index} beyond its own synced log"
        );
    }

    /// I3, I5 and I6: the commit index never falls; a committed entry is synced by a quorum and is
    /// the same for every member.
    pub(super) fn commit(&mut self, group: u64, me: u64, index: u64) {
        let node = self.nodes.entry(me).or_default();
        assert!(
            index >= node.commit,
            "I6: {group}/{me}: commit went from {} to {index}",
            node.commit
        );
        node.commit = index;
        let known = self.committed.last();
        let log = &self.nodes[&me].memory;
        // Entries that others saw committed before.
        for (first, last, term) in log.between(log.base.0 + 1, index.min(known)) {
            for i in [first, last] {
                assert!(
                    self.committed.holds(i, term),
                    "I3: {group}/{me} calls {i} of term {term} committed, but another entry was committed there"
                );
            }
        }
        if index <= known {
            return;
        }
        let term = log.term_at(index);
        let term = term.unwrap_or_else(|| panic!("I6: {group}/{me} has no entry {index}"));
        let node = &self.nodes[&me];
        // §5.4.2: a leader commits only entries of its own term by counting.
        assert!(
            !node.leads || term == node.term,
            "I5: {group}/{me} leads term {} and committed {index} of term {term} by counting",
            node.term
        );
        let holds = |(id, n): (&u64, &Node)| n.held(index, term).then_some(*id);
        let holders: BTreeSet<u64> = self.nodes.iter().filter_map(holds).collect();
        assert!(
            node.is_quorum(&holders),
            "I5: entry {group}/{index} is called committed by {me}, but only {holders:?} of {:?} have it \
             on disk",
            node.members
        );
        let newest = node.memory.term;
        let last = self.committed_in.entry(newest).or_default();
        *last = index.max(*last);
        let from = (known + 1).max(log.base.0 + 1);
        if from > known + 1 {
            // No event covers the gap: those entries came with a snapshot.
            self.committed.reset(log.base);
        }
        let news: Vec<_> = log.between(from, index).collect();
        for (first, last, term) in news {
            self.committed.append(term, first, last);
        }
    }
}
