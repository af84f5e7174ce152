//! The invariants of a core: what holds in every state, and what no step may do.
//!
//! Every step asserts the transition invariants, in production too. Debug builds also check the
//! state, but only the newest entries of the log; tests check all of it.

use crate::core::Core;
use crate::leader_state::LeaderState;
use crate::progress::Progress;
use crate::types::{Index, NodeId, Role, Term};

/// The part of a core's state that [`check_transition`] compares before and after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The role in `term`.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The candidate that received this node's vote in `term`.
    pub vote: Option<NodeId>,
    /// The leader of `term`, if known.
    pub leader: Option<NodeId>,
    /// The highest index known to be committed.
    pub commit: Index,
    /// The index through which the driver may apply entries.
    pub applied: Index,
    /// The base of the log.
    pub base: Index,
    /// The last index of the log.
    pub last: Index,
    /// Whether the node abstains from elections after damage to its log.
    pub abstains: bool,
    /// See [`Start::bootstrapped`](crate::Start::bootstrapped).
    pub bootstrapped: bool,
    /// While leading: the sum of the followers' match indices, and how often one was reset because
    /// a follower's disk lost entries.
    pub matched: (u64, u64),
    /// While leading: the number of nodes that receive entries.
    pub followers: usize,
    /// While leading: the follower that this node hands over to.
    pub transfer: Option<NodeId>,
}

/// The number of entries that debug builds check after every step.
const WINDOW: usize = 16;

impl Core {
    /// The facts that [`check_transition`] compares.
    pub fn facts(&self) -> Facts {
        let add = |(matched, losses): (u64, u64), p: &Progress| {
            (matched.wrapping_add(p.matched), losses + p.losses)
        };
        let sums = |l: &LeaderState| l.progress.values().fold((0, 0), add);
        Facts {
            role: self.role,
            term: self.hard.term,
            vote: self.hard.vote,
            leader: self.leader,
            commit: self.commit,
            applied: self.applied,
            base: self.log.base().index,
            last: self.log.last_index(),
            abstains: self.hard.abstain.is_some(),
            bootstrapped: self.bootstrapped,
            matched: self.leader_state.as_ref().map_or((0, 0), sums),
            followers: self.leader_state.as_ref().map_or(0, |l| l.progress.len()),
            transfer: self.transfer_target(),
        }
    }

    /// Panics if the step from `before` to `after` broke an invariant.
    pub(crate) fn assert_step(&self, before: &Facts, after: &Facts) {
        if let Err(broken) = check_transition(before, after) {
            panic!("node {}: {broken}: {before:?} -> {after:?}", self.id);
        }
        if cfg!(debug_assertions)
            && let Err(broken) = self.check(WINDOW)
        {
            panic!("node {}: {broken}", self.id);
        }
    }

    /// Checks every invariant of the state, with the whole log. The error names the broken
    /// invariant.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.check(usize::MAX)
    }

    fn check(&self, window: usize) -> Result<(), String> {
        self.log.check(window)?;
        let (last, base) = (self.log.last_index(), self.log.base().index);
        ensure(
            self.log.last_term() <= self.hard.term,
            "no entry has a higher term than the node",
        )?;
        ensure(base <= self.applied, "only applied entries are compacted")?;
        ensure(
            self.verified <= last,
            "the part verified against the leader is in the log",
        )?;
        ensure(
            (self.role == Role::Leader) == self.leader_state.is_some(),
            "exactly a leader has a leader state",
        )?;
        let campaigns = matches!(self.role, Role::PreCandidate | Role::Candidate);
        ensure(
            campaigns || self.votes.is_empty(),
            "only a candidate counts votes",
        )?;
        ensure(
            !campaigns || self.leader.is_none(),
            "a candidate follows no leader",
        )?;
        let own_vote = self.hard.vote == Some(self.id);
        ensure(
            self.role != Role::Candidate || own_vote,
            "a candidate votes for itself",
        )?;
        ensure(
            !self.by_transfer || self.role == Role::Candidate,
            "only a candidate was asked to take over",
        )?;
        ensure(
            self.not_leading_reason().is_none() || self.role == Role::Follower,
            "a node that may not lead does not campaign",
        )?;
        for envelope in self.outbox.waiting() {
            ensure(
                envelope.message.term() <= self.hard.term,
                "no message of a later term waits for a write",
            )?;
        }
        match &self.leader_state {
            Some(leader_state) => self.check_leader(leader_state),
            None => Ok(()),
        }
    }

    fn check_leader(&self, leader_state: &LeaderState) -> Result<(), String> {
        let last = self.log.last_index();
        ensure(self.hard.vote == Some(self.id), "a leader voted for itself")?;
        ensure(
            self.leader == Some(self.id),
            "a leader knows that it is the leader",
        )?;
        ensure(
            self.log.last_term() == self.hard.term,
            "the log of a leader ends in its term",
        )?;
        ensure(
            leader_state.noop_index <= last,
            "the log of a leader contains its no-op",
        )?;
        ensure(
            self.log.membership().is_voter(self.id),
            "a leader is a voter of the membership in its log",
        )?;
        ensure(
            !leader_state.progress.contains_key(&self.id),
            "a leader does not replicate to itself",
        )?;
        for p in leader_state.progress.values() {
            ensure(p.matched < p.next, "entries that match are not sent again")?;
            ensure(
                p.matched <= last,
                "a follower matches only existing entries",
            )?;
            ensure(
                p.round <= leader_state.round,
                "a follower answers only rounds that were sent",
            )?;
            let (count, bytes) = p.inflight();
            ensure(
                count <= self.settings.max_inflight.max(1),
                "the number of appends in flight is limited",
            )?;
            // A single append may exceed the limit, but only while nothing else is in flight.
            ensure(
                count <= 1 || bytes <= self.settings.max_inflight_bytes,
                "the size of the appends in flight is limited",
            )?;
        }
        Ok(())
    }
}

fn ensure(holds: bool, invariant: &str) -> Result<(), String> {
    if holds {
        Ok(())
    } else {
        Err(format!("broken invariant: {invariant}"))
    }
}

/// Checks what no single step may do, and how the numbers of one state relate. The error names the
/// broken invariant.
pub fn check_transition(before: &Facts, after: &Facts) -> Result<(), String> {
    let same_term = before.term == after.term;
    ensure(before.term <= after.term, "the term never falls")?;
    // §5.2: one vote per term.
    ensure(
        !same_term || before.vote.is_none() || before.vote == after.vote,
        "a vote does not change within its term",
    )?;
    ensure(
        before.commit <= after.commit,
        "the commit index never falls",
    )?;
    ensure(
        before.applied <= after.applied,
        "the applied index never falls",
    )?;
    ensure(before.base <= after.base, "the base never falls")?;
    ensure(
        after.applied <= after.commit,
        "only committed entries are applied",
    )?;
    ensure(
        after.commit <= after.last,
        "committed entries are in the log",
    )?;
    ensure(
        after.base <= after.commit,
        "only committed entries are compacted",
    )?;
    ensure(
        before.abstains || !after.abstains,
        "abstention begins only at a start, after damage",
    )?;
    let leads = before.role == Role::Leader && after.role == Role::Leader;
    // §5.3, leader append-only.
    ensure(
        !leads || before.last <= after.last,
        "a leader never deletes entries of its log",
    )?;
    ensure(!leads || same_term, "a leader leads one term only")?;
    // Thesis §3.10: the target must have the whole log.
    let hands_over = before.transfer.is_some() && after.transfer.is_some();
    ensure(
        !hands_over || before.last == after.last,
        "a leader that hands over appends nothing",
    )?;
    let no_losses = before.matched.1 == after.matched.1 && before.followers <= after.followers;
    ensure(
        !(leads && no_losses) || before.matched.0 <= after.matched.0,
        "match indices only rise",
    )?;
    let elected = after.role == Role::Leader && before.role != Role::Leader;
    ensure(
        !elected || before.role == Role::Candidate,
        "only a candidate becomes leader",
    )
}
