//! Elections, from the side of the node that is asked for its vote (§5.2, §5.4.1; thesis §4.2.3,
//! §9.6), and the reasons for which a node does not vote at all.

use crate::core::Core;
use crate::message::Message;
use crate::types::{Index, NodeId, Role, Term};

impl Core {
    /// Why this node may not become the leader; `None` if it may.
    pub(crate) fn not_leading_reason(&self) -> Option<&'static str> {
        match self.state_lost {
            // Its vote is as good as ever: that depends only on the log.
            true => Some("the state is lost"),
            false => self.not_voting_reason(),
        }
    }

    /// Why this node neither votes nor campaigns; `None` if it votes.
    pub(crate) fn not_voting_reason(&self) -> Option<&'static str> {
        if !self.bootstrapped {
            Some("the initial members have not met")
        } else if self.hard.abstain.is_some() {
            Some("abstaining after damage")
        } else if !self.log.membership().is_member(self.id) {
            // Learners do vote: a new voter may not have heard that it is one.
            Some("no member as far as it knows")
        } else {
            None
        }
    }

    /// §5.4.1: the log with the higher last term is more up to date. If the last terms are equal,
    /// the longer log is.
    fn is_up_to_date(&self, last_index: Index, last_term: Term) -> bool {
        (last_term, last_index) >= (self.log.last_term(), self.log.last_index())
    }

    /// True if this node leads, or heard from its leader within the shortest election timeout and
    /// has not given it up. Then it does not help to depose that leader (thesis §4.2.3). A leader
    /// checks its own quorum.
    fn leader_is_live(&self) -> bool {
        self.role == Role::Leader
            || self.leader.is_some()
                && self.elapsed < self.settings.election_ticks
                && !self.has_given_up()
    }

    /// Breaks the tie between two nodes that ask each other for pre-votes, for the same term and
    /// with equal logs: the higher node number wins. True if this node wins against `from`.
    ///
    /// If each granted the other's request, both would campaign and vote for themselves. Of two
    /// survivors none would win before the next timeout, and with timeouts of whole ticks that can
    /// happen again and again.
    ///
    /// The precedence lasts for half of the shortest timeout. That leaves time to repeat lost
    /// requests, and a node that asks without success, because it is partly cut off, does not block
    /// the others for longer.
    fn wins_tie(&self, from: NodeId, term: Term, last_index: Index, last_term: Term) -> bool {
        self.role == Role::PreCandidate
            && self.elapsed <= self.settings.election_ticks / 2
            && term == self.hard.term + 1
            && (last_term, last_index) == (self.log.last_term(), self.log.last_index())
            && self.id > from
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last_index: Index,
        last_term: Term,
    ) {
        let own = self.hard.term;
        let refusal = if term <= own {
            Some("its term is not above the own")
        } else if self.leader_is_live() {
            Some("a leader is live")
        } else if self.withholds_vote() {
            Some("a lease may last")
        } else if !self.is_up_to_date(last_index, last_term) {
            Some("its log is behind")
        } else if self.not_voting_reason().is_some() {
            self.not_voting_reason()
        } else if self.wins_tie(from, term, last_index, last_term) {
            Some("the own has just been asked for, and comes first")
        } else {
            None
        };
        let Some(reason) = refusal else {
            why!(
                self,
                "pre-vote of {from} for term {term}: nothing against it -> grant"
            );
            let granted = true;
            return self.send(from, Message::PreVoteReply { term, granted });
        };
        why!(
            self,
            "pre-vote of {from} for term {term}: {reason} -> refuse, own term {own}"
        );
        // A refusal carries this node's term. The sender may be in a lower term and have the only
        // log that can win: it must learn the higher term, or it would ask without success forever.
        let refusal = Message::PreVoteReply {
            term: own,
            granted: false,
        };
        self.send_durable(from, refusal);
    }

    pub(crate) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last_index: Index,
        last_term: Term,
        transfer: bool,
    ) {
        if term < self.hard.term {
            why!(
                self,
                "vote for {from} in term {term}, below {} -> refuse",
                self.hard.term
            );
            let message = Message::VoteReply {
                term: self.hard.term,
                granted: false,
            };
            return self.send_durable(from, message);
        }
        // Thesis §4.2.3: while a leader is live, a request for a vote does not even change the
        // term.
        if self.leader_is_live() && !transfer {
            return why!(
                self,
                "vote for {from} in term {term}: a leader is live -> ignore"
            );
        }
        // A leader that hands over has given its lease up.
        if self.withholds_vote() && !transfer {
            return why!(
                self,
                "vote for {from} in term {term}: a lease may last -> ignore"
            );
        }
        if term > self.hard.term {
            self.become_follower(term, None);
        }
        let refusal = match self.hard.vote {
            _ if self.not_voting_reason().is_some() => self.not_voting_reason(),
            Some(other) if other != from => Some("the vote is given"),
            _ if !self.is_up_to_date(last_index, last_term) => Some("its log is behind"),
            _ => None,
        };
        let granted = refusal.is_none();
        if let Some(reason) = refusal {
            why!(self, "vote for {from} in term {term}: {reason} -> refuse");
        } else {
            why!(
                self,
                "vote for {from} in term {term}: log up to date, vote free -> grant"
            );
            self.give_vote(from);
        }
        self.send_durable(from, Message::VoteReply { term, granted });
    }

    /// Votes for `candidate` in the current term. It may have this vote already.
    fn give_vote(&mut self, candidate: NodeId) {
        if self.hard.vote.is_none() {
            self.hard.vote = Some(candidate);
            self.hard_state_changed();
        }
        self.elapsed = 0;
    }

    /// Ends the abstention after damage once the synced log matches that of a leader far enough:
    /// see [`Abstain`](crate::Abstain) for the condition.
    pub(crate) fn end_abstention(&mut self) {
        let Some(abstain) = self.hard.abstain else {
            return;
        };
        let through = self.verified.min(self.log.synced());
        let term = self.hard.term;
        let over = if term > abstain.term {
            through > 0 && self.log.term(through) == Some(term)
        } else {
            term == abstain.term && through >= abstain.index && self.leader.is_some()
        };
        if over {
            why!(
                self,
                "the synced log equals the leader's of term {term} through {through} -> may vote again"
            );
            self.hard.abstain = None;
            self.hard_state_changed();
        }
    }

    /// Handles [`Input::StateRestored`](crate::Input::StateRestored).
    pub(crate) fn state_restored(&mut self) {
        if std::mem::take(&mut self.state_lost) {
            why!(
                self,
                "the state is present again -> may acknowledge and lead"
            );
        }
    }
}
