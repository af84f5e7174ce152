//! Leader leases (thesis §6.4.1): reads without a round, at the price of an assumption about
//! clocks. A leader asks for one only after [`Input::Leases`]; every member grants one when asked.
//!
//! ```text
//!  leader    sent ├───────── lease_time ─────────┤ counts the follower for its reads
//!                  ╲ LeaseRequest   ╱ LeaseGrant
//!  follower         ├──────────── grant_time ────────────┤ neither votes nor campaigns
//! ```
//!
//! While a quorum withholds its votes, no other leader is elected. The assumption: while a member's
//! clock advances by [`grant_time`](crate::Settings::grant_time), that of its leader advances by at
//! least [`lease_time`](crate::Settings::lease_time).
//!
//! - Only the leader's own [`Input::LeasedRead`] uses a lease. No other read depends on a clock.
//! - A grant binds its member whatever becomes of its term, its leader or its membership. The
//!   leader counts the grants anew for each read, by the membership in force.
//! - Grants are not written to disk. So a member that restarts acts as if it had just made one.
//! - An election that a leader has asked for is exempt. That leader has given its lease up for the
//!   rest of its term, because its request may arrive at any later time.

use crate::core::Core;
use crate::input::Input;
use crate::message::Message;
use crate::types::{HardState, NodeId, Term, Time};

impl Core {
    /// Whether an [`Input::Clock`] has to precede this input. The driver reads its clock for that
    /// after the input has arrived.
    pub fn needs_clock(&self, input: &Input) -> bool {
        match input {
            // Any read may begin a round, which asks for a lease.
            Input::Read(_) | Input::LeasedRead(_) => self.uses_leases,
            Input::Tick => self.uses_leases || self.withholds_vote(),
            Input::Receive { message, .. } => match message {
                Message::LeaseRequest { .. } => true,
                Message::ReadIndex { .. } => self.uses_leases,
                Message::PreVote { .. } | Message::Vote { .. } => self.withholds_vote(),
                _ => false,
            },
            _ => false,
        }
    }

    /// The last value of [`Input::Leases`].
    pub fn uses_leases(&self) -> bool {
        self.uses_leases
    }

    /// Whether a lease that this node has granted may last, as of the last [`Input::Clock`].
    pub fn withholds_vote(&self) -> bool {
        self.clock < self.granted_until
    }

    /// Honours a grant that this node may have made just before it restarted. A new node has made
    /// none, and the only voter of a group has no other leader.
    pub(crate) fn assume_grant(&mut self) {
        let is_alone = self.log.membership().all_voters() == [self.id].into();
        if self.hard != HardState::default() && !is_alone {
            self.granted_until = self.settings.grant_time;
        }
    }

    /// Whether this node leads, and may ask for a lease and use it.
    pub(crate) fn may_hold_lease(&self) -> bool {
        self.uses_leases && (self.leader_state.as_ref()).is_some_and(|l| !l.lease_given_up)
    }

    /// Asks the voters for a lease that begins now.
    pub(crate) fn request_lease(&mut self) {
        if !self.may_hold_lease() {
            return;
        }
        let (term, sent) = (self.hard.term, self.clock);
        for to in self.other_voters() {
            self.send(to, Message::LeaseRequest { term, sent });
        }
    }

    /// Ends the lease for the rest of this term, before this leader asks for an election.
    pub(crate) fn give_up_lease(&mut self) {
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.lease_given_up = true;
        }
    }

    pub(crate) fn on_lease_request(&mut self, from: NodeId, term: Term, sent: Time) {
        if !self.on_leader_contact(from, term) {
            return;
        }
        // What such a node remembers of its votes and grants is in doubt.
        if let Some(reason) = self.not_voting_reason() {
            return why!(self, "{from} asks for a lease: {reason} -> ignore");
        }
        self.granted_until = self.clock.saturating_add(self.settings.grant_time);
        why!(self, "{from} asks for a lease -> grant");
        self.send_durable(from, Message::LeaseGrant { term, sent });
    }

    pub(crate) fn on_lease_grant(&mut self, from: NodeId, sent: Time) {
        if sent > self.clock {
            return self.malformed(from, "a lease that was not asked for");
        }
        let until = sent.saturating_add(self.settings.lease_time);
        if let Some(p) = self.progress(from) {
            p.leased_until = p.leased_until.max(until);
        }
    }
}
