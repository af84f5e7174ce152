//! A leader sends at once only to as many followers as a majority needs. The others get their
//! messages in batches, and so sync and wake far less often. Pure.
//!
//! It only delays messages, and keeps their order. So no safety rule depends on it.

use raft_protocol::{AppendVerdict, Index, Membership, Message, NodeId, OVERTAKES};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use world::clock::{Duration, Instant};

/// Least time between two batches to a follower that the majority does not need.
const INTERVAL: Duration = Duration::from_millis(5);
/// The time between two while the followers that it needs answer within [`INTERVAL`].
const RELAXED: Duration = Duration::from_millis(20);
/// A batch leaves early when it has this many bytes.
const BYTES: usize = 256 << 10;

#[derive(Default)]
struct Follower {
    /// The index and the round that it has answered last.
    reached: (Index, u64),
    is_spare: bool,
    sent: Option<Instant>,
    /// Since when it has been sent something, and has not come further.
    owes: Option<Instant>,
}

/// The voters that this member leads. Empty while all get their messages at once.
#[derive(Default)]
pub(super) struct Pacing(BTreeMap<NodeId, Follower>);

impl Pacing {
    /// Takes in the members that `own` leads. `None`: it does not, or it hands over.
    pub(super) fn lead(&mut self, own: NodeId, members: Option<&Membership>) {
        let is_steady = |all: &&Membership| !all.is_joint() && all.is_voter(own);
        let Some(voters) = members.filter(is_steady).map(|all| &all.voters) else {
            return self.0.clear();
        };
        let others = || voters.keys().filter(|node| **node != own);
        if !others().eq(self.0.keys()) {
            self.0 = others().map(|node| (*node, Follower::default())).collect();
        }
    }

    pub(super) fn heard(&mut self, from: NodeId, message: &Message) {
        let Some(follower) = self.0.get_mut(&from) else {
            return;
        };
        let before = follower.reached;
        match *message {
            Message::AppendReply {
                verdict: AppendVerdict::Matched { index },
                ..
            } => follower.reached.0 = index,
            Message::HeartbeatReply { round, .. } if round & OVERTAKES == 0 => {
                follower.reached.1 = round;
            }
            _ => {}
        }
        follower.owes.take_if(|_| follower.reached != before);
        // A spare one that is ahead in spite of its delays takes the place of the slowest.
        if follower.reached != before && (follower.is_spare || before == (0, 0)) {
            let needed = self.0.len().div_ceil(2);
            let mut all: Vec<_> = self.0.values_mut().collect();
            all.sort_by_key(|one| (Reverse(one.reached), one.is_spare));
            for (rank, one) in all.into_iter().enumerate() {
                one.is_spare = rank >= needed;
            }
        }
    }

    pub(super) fn is_spare(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|one| one.is_spare)
    }

    /// Until when the messages for a member wait. `None`: they leave now.
    pub(super) fn held_until(
        &mut self,
        to: NodeId,
        messages: &[Message],
        bytes: usize,
        now: Instant,
    ) -> Option<Instant> {
        let prompt = self.0.values().filter(|one| !one.is_spare);
        let late = prompt.filter_map(|one| Some(one.owes? + INTERVAL)).min();
        let follower = self.0.get_mut(&to)?;
        // Anything else is awaited by the follower itself, such as the index for its reads. It
        // takes along what was held before it, such as the entries that those reads need.
        let can_wait = |one: &Message| {
            matches!(
                one,
                Message::Append { .. } | Message::Heartbeat { .. } | Message::LeaseRequest { .. }
            )
        };
        let due = |sent| {
            let latest = sent + RELAXED;
            late.map_or(latest, |late| late.clamp(sent + INTERVAL, latest))
        };
        let due = follower.sent.map(due).filter(|due| *due > now);
        let held =
            due.filter(|_| follower.is_spare && bytes < BYTES && messages.iter().all(can_wait));
        if held.is_none() {
            follower.sent = Some(now);
            if messages.iter().any(can_wait) {
                follower.owes.get_or_insert(now);
            }
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matched(index: Index) -> Message {
        let verdict = AppendVerdict::Matched { index };
        Message::AppendReply { term: 1, verdict }
    }

    /// Until when an append waits.
    fn append(pacing: &mut Pacing, to: NodeId, at: Instant) -> Option<Instant> {
        let (term, prev_index, prev_term, commit, entries) = (1, 0, 0, 0, Vec::new());
        let append = [Message::Append {
            term,
            prev_index,
            prev_term,
            commit,
            entries,
        }];
        pacing.held_until(to, &append, 10, at)
    }

    /// The followers for which an append waits, a moment after the last.
    fn held(pacing: &mut Pacing, at: Instant) -> Vec<NodeId> {
        let mut holds = |to, at| append(pacing, to, at).is_some();
        (2..=5)
            .filter(|to| !holds(*to, at) && holds(*to, at + INTERVAL / 2))
            .collect()
    }

    fn voters(count: NodeId) -> Membership {
        Membership {
            voters: (1..=count).map(|node| (node, node.into())).collect(),
            ..Membership::default()
        }
    }

    #[test]
    fn a_spare_follower_waits_long_only_while_the_other_answers() {
        let (mut pacing, start) = (Pacing::default(), world::clock::now());
        pacing.lead(1, Some(&voters(3)));
        for node in [2, 3] {
            append(&mut pacing, node, start);
            pacing.heard(node, &matched(1));
        }
        let next = start + INTERVAL;
        assert_eq!(append(&mut pacing, 2, next), None);
        assert_eq!(append(&mut pacing, 3, next), Some(next + INTERVAL));
        pacing.heard(2, &matched(2));
        assert_eq!(append(&mut pacing, 3, next), Some(start + RELAXED));
    }

    fn read_index() -> [Message; 1] {
        let (term, incarnation, id, index) = (1, 1, 1, Some(9));
        [Message::ReadIndexReply {
            term,
            incarnation,
            id,
            index,
        }]
    }

    #[test]
    fn a_follower_owes_no_answer_to_a_read_index() {
        let (mut pacing, start) = (Pacing::default(), world::clock::now());
        pacing.lead(1, Some(&voters(3)));
        for node in [2, 3] {
            append(&mut pacing, node, start);
            pacing.heard(node, &matched(1));
        }
        assert_eq!(pacing.held_until(2, &read_index(), 10, start), None);
        let next = start + INTERVAL;
        assert_eq!(append(&mut pacing, 3, next), Some(start + RELAXED));
    }

    #[test]
    fn only_those_wait_that_a_majority_can_spare_and_a_late_one_becomes_such() {
        let members = voters(5);
        let (mut pacing, start) = (Pacing::default(), world::clock::now());
        pacing.lead(1, Some(&members));
        assert!(held(&mut pacing, start).is_empty());
        (2..=5).for_each(|from| pacing.heard(from, &matched(1)));
        assert_eq!(held(&mut pacing, start + 2 * RELAXED), [4, 5]);

        [3, 5]
            .into_iter()
            .for_each(|from| pacing.heard(from, &matched(9)));
        assert_eq!(held(&mut pacing, start + 4 * RELAXED), [2, 4]);
        let read = read_index();
        assert_eq!(pacing.held_until(4, &read, 10, start + 4 * RELAXED), None);

        pacing.lead(1, None);
        assert!(held(&mut pacing, start + 6 * RELAXED).is_empty());
    }
}
