//! What members promise each other: votes, acknowledgements, and the terms they speak of.

use super::{Group, TOUCHED};
use crate::log_model::LogModel;

impl Group {
    /// I6: no member speaks of a term that it has left. Its log may have changed since.
    pub(super) fn said(&mut self, group: u64, me: u64, term: u64) {
        let present = self.nodes.entry(me).or_default().memory.term;
        assert!(
            term >= present,
            "I6: {group}/{me} speaks of term {term} in term {present}"
        );
    }

    /// I1: a member that gave its vote gives it again when it is asked again, since its answer may
    /// have been lost.
    ///
    /// Not judged: a request from an earlier term, which is denied in the present one, and a
    /// request that arrives when its sender leads already, whose log is then ahead of what the
    /// request says.
    pub(super) fn denied(&self, group: u64, me: u64, term: u64, to: u64) {
        let touched = TOUCHED.with(|t| t.borrow().contains(&(group, me)));
        let only = self.asked.get(&(to, me)) == Some(&(term, true));
        assert!(
            touched
                || !only
                || self.led.contains(&term)
                || self.votes.get(&(me, term)) != Some(&to),
            "I1: {group}/{me} gave {to} its vote in term {term} and denies it that vote"
        );
    }

    /// I3: every later leader's log holds what a follower has applied (§5.4.3), and terms in a log
    /// never fall. So a follower refuses no append that begins within its applied entries, and its
    /// hint never points before them.
    pub(super) fn refused(&self, group: u64, me: u64, previous: u64, hint: u64) {
        let applied = self.nodes.get(&me).map_or(0, |n| n.applied);
        assert!(
            previous > applied && hint >= applied,
            "I3: {group}/{me} refuses entries behind {previous} and hints at {hint}, but has applied {applied}"
        );
    }

    /// I16 and I6: a vote is on disk before it is given, and is given once per term (§5.2, figure
    /// 2).
    pub(super) fn promised(&mut self, group: u64, me: u64, term: u64, to: u64) {
        let held = &self.nodes.entry(me).or_default().synced;
        assert!(
            held.term > term || (held.term, held.vote) == (term, to),
            "I16: {group}/{me} promised {to} its vote in term {term}; its disk has the vote for {} in term {}",
            held.vote,
            held.term
        );
        self.no_hole(group, me);
        let known = *self.votes.entry((me, term)).or_insert(to);
        assert!(
            known == to,
            "I6: {group}/{me} promised its vote in term {term} to {known} and to {to}"
        );
    }

    /// I16: a member that speaks of a term has it on disk.
    pub(super) fn revealed(&mut self, group: u64, me: u64, term: u64) {
        let held = &self.nodes.entry(me).or_default().synced;
        assert!(
            held.term >= term,
            "I16: {group}/{me} speaks of term {term} but has term {} on disk",
            held.term
        );
    }

    pub(super) fn acknowledged(&mut self, group: u64, me: u64, term: u64, to: u64, index: u64) {
        self.revealed(group, me, term);
        let node = self.nodes.entry(me).or_default();
        node.counted = node.counted.max(index);
        let held = &self.nodes[&me].synced;
        assert!(
            held.last() >= index,
            "I16: {group}/{me} acknowledged {index} but has synced only through {}",
            held.last()
        );
        // The log of a leader never shrinks while it leads, so its entry is the one acknowledged.
        let leader = self.nodes.get(&to).filter(|n| n.leads && n.term == term);
        if let Some(leader) = leader
            && let (Some(ours), Some(its)) = (held.term_at(index), leader.memory.term_at(index))
        {
            assert!(
                ours == its,
                "I2: {group}/{me} acknowledged {index} to {group}/{to}, which has another entry there"
            );
        }
    }

    /// I19: a member that lost entries through `index` in `term` votes again only when it has as
    /// many from the same leader, or an entry that a later leader has appended.
    pub(super) fn abstained(&self, group: u64, me: u64, term: u64, index: u64) {
        let node = &self.nodes[&me];
        // A snapshot that is being installed counts: every vote waits for that write.
        let resets = node.pending.iter().filter_map(|write| write.reset);
        let synced = (node.synced.last(), node.synced.last_term());
        let mut ends = resets.chain([synced]);
        let present = node.memory.term;
        assert!(
            ends.any(|(last, of)| if present > term {
                of == present
            } else {
                last >= index
            }),
            "I19: {group}/{me} lost entries through {index} in term {term}, and may vote again in \
             term {present} with a log that ends at (index, term) {synced:?}"
        );
    }

    /// I19: voters decide what is in the next leader's log, so a voter must hold all that it helped
    /// to commit.
    fn no_hole(&self, group: u64, me: u64) {
        let node = &self.nodes[&me];
        for (lost, counted) in &node.lost {
            let through = lost.last().min(*counted);
            for (first, last, term) in self.committed.between(lost.base.0 + 1, through) {
                // A run of one term is held from its beginning up to some index.
                let end = |held: &LogModel| (first..=last).rev().find(|i| held.holds(*i, term));
                assert!(
                    end(lost) <= end(&node.synced),
                    "I19: {group}/{me} votes; before its disk was damaged it held the committed entry \
                     {:?} of term {term}, and now it does not",
                    end(lost)
                );
            }
        }
    }
}
