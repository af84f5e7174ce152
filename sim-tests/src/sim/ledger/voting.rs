//! Which requests for votes and pre-votes a member must refuse, and which it must grant. Each is
//! judged by what the member was before it.

use super::Node;
use world::observe::VoteRequest;

impl Node {
    pub(super) fn decided(&self, group: u64, me: u64, request: VoteRequest) {
        let (from, term, log) = (request.from, request.term, &self.memory);
        if !request.pre_vote && (log.term, log.vote) == (term, from) {
            return; // It was judged when it was given.
        }
        let (theirs, ours) = (
            (request.last_term, request.last),
            (log.last_term(), log.last()),
        );
        if request.granted {
            // §5.4.1.
            assert!(
                theirs >= ours,
                "I3: {group}/{me} supports {from}, whose log ends at (term, index) {theirs:?}, \
                 before {ours:?}"
            );
            // Thesis §4.2.3.
            assert!(
                request.transfer || !(self.leads || self.duties.hears_leader_of(log.term)),
                "I29: {group}/{me} supports {from} against the live leader of term {}",
                log.term
            );
            return;
        }
        // Learners vote too: they may be voters by an entry that they lack.
        let votes = self.members.contains(me) && !request.abstains;
        let is_bound = self.duties.knows_leader || self.duties.may_withhold_vote();
        let is_free = request.transfer || !is_bound;
        let is_tie = request.pre_vote && self.duties.is_pre_candidate() && theirs == ours;
        assert!(
            !(votes && is_free && term > log.term && theirs >= ours) || is_tie,
            "I29: {group}/{me} has no reason to refuse {from} for term {term}"
        );
        // Only a refusal tells a pre-candidate of a higher term. It may have to wait for a sync.
        assert!(
            !request.pre_vote || request.replied || !self.pending.is_empty(),
            "I29: {group}/{me} does not answer the pre-vote of {from} for term {term}"
        );
    }
}
