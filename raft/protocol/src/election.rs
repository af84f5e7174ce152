//! Elections, from the side of the node that campaigns (§5.2; thesis §9.6):
//!
//! ```text
//!           timeout               quorum would vote            quorum voted
//! Follower ─────────▶ PreCandidate ─────────────────▶ Candidate ────────────▶ Leader
//! ```
//!
//! Any role returns to follower when it learns of a higher term. `voting` has the other side: the
//! answers to requests for votes.

use crate::core::Core;
use crate::leader_state::LeaderState;
use crate::message::Message;
use crate::types::{Body, Entry, NodeId, Role, Term};

impl Core {
    /// Handles [`Input::Tick`](crate::Input::Tick).
    pub(crate) fn tick(&mut self) {
        self.expire_forwarded();
        if self.role == Role::Leader {
            return self.leader_tick();
        }
        self.elapsed = self.elapsed.saturating_add(1);
        self.suspicion_tick();
        let is_due = self.elapsed >= self.timeout || self.has_its_turn();
        if !is_due || self.withholds_vote() {
            let heartbeat = self.settings.heartbeat_ticks.max(1);
            if self.elapsed.is_multiple_of(heartbeat) {
                self.resend_requests();
            }
            return;
        }
        self.election_timeout();
    }

    /// Campaigns, unless something speaks against it.
    fn election_timeout(&mut self) {
        (self.elapsed, self.suspicion) = (0, None);
        self.draw_timeout();
        if self.role == Role::Candidate && !self.votes.contains(&self.id) {
            return why!(
                self,
                "election timeout, but this node's own vote is not synced yet -> wait"
            );
        }
        // It was silent for a whole timeout. A node that does not campaign itself must not keep
        // others from it.
        self.leader = None;
        if let Some(reason) = self.not_leading_reason() {
            return why!(self, "election timeout, but {reason} -> do not campaign");
        }
        if !self.log.membership().is_voter(self.id) {
            return why!(
                self,
                "election timeout, but this node is no voter -> do not campaign"
            );
        }
        self.pre_campaign();
    }

    /// Draws an election timeout from one to two times `election_ticks`. Random timeouts make split
    /// votes rare (§5.2).
    pub(crate) fn draw_timeout(&mut self) {
        let ticks = self.settings.election_ticks.max(1);
        self.timeout = ticks + (self.rng.next_u64() % u64::from(ticks)) as u32;
    }

    /// Lets the only voter of a group campaign at its next tick. It has no leader to wait for.
    pub(crate) fn hasten_sole_voter(&mut self) {
        if self.log.membership().all_voters() == [self.id].into() {
            self.timeout = 1;
        }
    }

    /// Asks the others whether they would vote for this node. Nobody's term changes, so a node that
    /// cannot win does not disturb a live leader (thesis §9.6).
    fn pre_campaign(&mut self) {
        let term = self.hard.term + 1;
        why!(self, "election timeout -> pre-vote for term {term}");
        self.role = Role::PreCandidate;
        self.by_transfer = false;
        self.votes.clear();
        self.votes.insert(self.id);
        for to in self.other_voters() {
            let message = self.pre_vote_request();
            self.send(to, message);
        }
        self.count_votes();
    }

    /// Begins a new term and requests votes in it (§5.2). `by_transfer`: the leader
    /// handed over to this node.
    pub(crate) fn campaign(&mut self, by_transfer: bool) {
        self.set_term(self.hard.term + 1);
        self.hard.vote = Some(self.id);
        let term = self.hard.term;
        self.by_transfer = by_transfer;
        let reason = match by_transfer {
            true => "the leader hands over",
            false => "a quorum would vote for this node",
        };
        why!(self, "{reason} -> stand in term {term}");
        self.role = Role::Candidate;
        self.leader = None;
        // This node's own vote counts, and the requests leave, once term and vote are durable.
        self.votes.clear();
        self.elapsed = 0;
        self.draw_timeout();
        for to in self.other_voters() {
            let message = self.vote_request();
            self.send_durable(to, message);
        }
    }

    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        let voters = self.log.membership().all_voters().into_iter();
        voters.filter(|n| *n != self.id).collect()
    }

    fn pre_vote_request(&self) -> Message {
        Message::PreVote {
            term: self.hard.term + 1,
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
        }
    }

    fn vote_request(&self) -> Message {
        Message::Vote {
            term: self.hard.term,
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
            transfer: self.by_transfer,
        }
    }

    /// Repeats the request, once per heartbeat interval, to every voter that has not granted it
    /// (§5.1).
    ///
    /// Requests get lost, in particular right after the link to a peer broke. And a voter that
    /// refused may grant the same request later, once its own leader has been silent for long
    /// enough. Repetition is safe: a voter gives its vote to the same candidate again.
    fn resend_requests(&mut self) {
        let message = match self.role {
            Role::PreCandidate => self.pre_vote_request(),
            // Before this node's own vote is durable, the first requests have not left either.
            Role::Candidate if self.votes.contains(&self.id) => self.vote_request(),
            Role::Candidate | Role::Follower | Role::Leader => return,
        };
        let others = self.other_voters().into_iter();
        let silent: Vec<NodeId> = others.filter(|n| !self.votes.contains(n)).collect();
        if !silent.is_empty() {
            why!(self, "no answer that helps from {silent:?} -> ask again");
        }
        for to in silent {
            self.send(to, message.clone());
        }
    }

    pub(crate) fn on_pre_vote_reply(&mut self, from: NodeId, term: Term, granted: bool) {
        if !granted {
            if term > self.hard.term {
                why!(self, "{from} refuses a pre-vote from term {term} -> follow");
                self.become_follower(term, None);
            }
            return;
        }
        if self.role == Role::PreCandidate && term == self.hard.term + 1 {
            why!(self, "{from} would vote for this node");
            self.votes.insert(from);
            self.count_votes();
        }
    }

    pub(crate) fn on_vote_reply(&mut self, from: NodeId, granted: bool) {
        if self.role == Role::Candidate && granted {
            why!(self, "{from} votes for this node");
            self.votes.insert(from);
            self.count_votes();
        }
    }

    /// Counts a candidate's vote for itself once it is durable.
    pub(crate) fn count_own_vote(&mut self) {
        let synced = self.outbox.is_persisted(self.outbox.hard());
        if self.role == Role::Candidate && synced && self.votes.insert(self.id) {
            // The requests leave only now. The voters get the whole timeout to answer, however long
            // the sync took.
            self.elapsed = 0;
            self.count_votes();
        }
    }

    /// Takes the next step of the election if a quorum supports it.
    fn count_votes(&mut self) {
        if !self.log.membership().is_quorum(&self.votes) {
            return;
        }
        match self.role {
            Role::PreCandidate => self.campaign(false),
            Role::Candidate => self.become_leader(),
            Role::Follower | Role::Leader => {}
        }
    }

    /// Adopts a higher term, in which this node has not voted yet (§5.1).
    fn set_term(&mut self, term: Term) {
        debug_assert!(term > self.hard.term, "terms only rise");
        self.hard.term = term;
        self.hard.vote = None;
        self.verified = 0;
        self.hard_state_changed();
        self.drop_forwarded();
    }

    /// Becomes a follower in `term`, which is at least the current one. `leader` is the leader of
    /// `term`, if known.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        // §5.2: each election has new timeouts. Otherwise the node with the longest one never
        // campaigns, so it keeps that timeout, and later elections wait for the others alone.
        if term > self.hard.term || self.role != Role::Follower {
            self.draw_timeout();
        }
        if term > self.hard.term {
            self.set_term(term);
        }
        if self.role != Role::Follower {
            self.elapsed = 0;
        }
        self.role = Role::Follower;
        (self.leader, self.suspicion) = (leader, None);
        self.votes.clear();
        self.by_transfer = false;
        if let Some(leader_state) = self.leader_state.take() {
            self.refuse_reads(leader_state);
        }
    }

    /// Becomes the leader of the current term and appends its no-op.
    fn become_leader(&mut self) {
        let term = self.hard.term;
        why!(self, "a quorum voted for this node -> lead term {term}");
        self.role = Role::Leader;
        self.leader = Some(self.id);
        self.votes.clear();
        self.by_transfer = false;
        let index = self.log.last_index() + 1;
        let uncommitted = self.log.bytes_between(self.commit, index);
        self.leader_state = Some(LeaderState::new(index, uncommitted));
        self.track_members();
        let noop = Entry {
            term,
            index,
            body: Body::Noop,
        };
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.uncommitted += noop.size();
        }
        // §8: a leader learns what is committed by committing an entry of its own term.
        self.append([noop]);
        self.replicate_all();
    }
}
