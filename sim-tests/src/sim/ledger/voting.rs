//! Which requests for votes and pre-votes a member must refuse, and which it must grant. Each is
//! judged by what the member was before it.

use super::Node;
use crate::sim::trace::field;
use world::Site;
use world::observe::Event;

impl Node {
    pub(super) fn decided(&self, event: &Event) {
        let Site { group, node: me } = event.site;
        let (get, is) = (|name| field(event, name), |name| field(event, name) == 1);
        let (from, term, log) = (get("from"), get("term"), &self.memory);
        if !is("pre_vote") && (log.term, log.vote) == (term, from) {
            return; // It was judged when it was given.
        }
        let (theirs, ours) = (
            (get("last_term"), get("last")),
            (log.last_term(), log.last()),
        );
        if is("granted") {
            // §5.4.1.
            assert!(
                theirs >= ours,
                "I3: {group}/{me} supports {from}, whose log ends at (term, index) {theirs:?}, \
                 before {ours:?}"
            );
            // Thesis §4.2.3.
            assert!(
                is("transfer") || !(self.leads || self.duties.hears_leader_of(log.term)),
                "I29: {group}/{me} supports {from} against the live leader of term {}",
                log.term
            );
            return;
        }
        // Learners vote too: they may be voters by an entry that they lack.
        let votes = self.members.contains(me) && !is("abstains");
        let is_free = is("transfer") || !self.duties.knows_leader;
        let is_tie = is("pre_vote") && self.duties.is_pre_candidate() && theirs == ours;
        assert!(
            !(votes && is_free && term > log.term && theirs >= ours) || is_tie,
            "I29: {group}/{me} has no reason to refuse {from} for term {term}"
        );
        // Only a refusal tells a pre-candidate of a higher term. It may have to wait for a sync.
        assert!(
            !is("pre_vote") || is("replied") || !self.pending.is_empty(),
            "I29: {group}/{me} does not answer the pre-vote of {from} for term {term}"
        );
    }
}
