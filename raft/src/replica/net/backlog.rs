//! Notices that entries queue on the connection to a follower, and chooses the messages of which a
//! copy then takes the second connection. Pure.
//!
//! Every message still takes the first connection, in its order, because only a heartbeat that has
//! followed the appends shows whether they were lost. To the protocol a copy is a duplicate, which
//! any network may deliver. So no safety rule depends on this.

use raft_protocol::{AppendVerdict, Index, Message, OVERTAKES, Term};
use world::clock::{Duration, Instant};

/// A connection has a backlog when a heartbeat behind entries gets no answer for this long.
const LATE: Duration = Duration::from_millis(50);

/// What a leader knows, in one term, of its first connection to a follower.
#[derive(Default)]
pub(super) struct Backlog {
    term: Term,
    /// The newest round that was sent.
    round: u64,
    /// Entries were sent after this round, and no later round is answered.
    entries_after: Option<u64>,
    /// The round whose answer is being timed, and when it was sent.
    timed: Option<(u64, Instant)>,
    /// The answer that was timed last took longer than [`LATE`].
    was_late: bool,
    /// The follower has acknowledged the log through this index.
    matched: Index,
}

impl Backlog {
    /// Takes in the messages that leave on the first connection. Returns the copies for the second.
    pub(super) fn sent(&mut self, messages: &[Message], now: Instant) -> Vec<Message> {
        for message in messages {
            self.note(message, now);
        }
        let is_late = self.was_late || self.timed.is_some_and(|(_, sent)| now >= sent + LATE);
        if !is_late || self.entries_after.is_none() {
            return Vec::new();
        }
        messages.iter().filter_map(|one| self.copy(one)).collect()
    }

    fn note(&mut self, message: &Message, now: Instant) {
        let (Message::Append { term, .. } | Message::Heartbeat { term, .. }) = *message else {
            return;
        };
        if term != self.term {
            *self = Backlog {
                term,
                ..Backlog::default()
            };
        }
        if message.carries_entries() {
            self.entries_after = Some(self.round);
        } else if let Message::Heartbeat { round, .. } = *message
            && round > self.round
        {
            self.round = round;
            self.timed.get_or_insert((round, now));
        }
    }

    /// The copy of a message that is of use ahead of the entries.
    fn copy(&self, message: &Message) -> Option<Message> {
        match *message {
            Message::Heartbeat { .. } => {
                let mut copy = message.clone();
                if let Message::Heartbeat { round, .. } = &mut copy {
                    *round |= OVERTAKES;
                }
                Some(copy)
            }
            Message::LeaseRequest { .. } => Some(message.clone()),
            // A follower that lacks the entries gives its read up in time, and asks the leader.
            Message::ReadIndexReply { index, .. } if index.unwrap_or(0) <= self.matched => {
                Some(message.clone())
            }
            _ => None,
        }
    }

    /// Takes in a message of the follower. Few need the `clock`.
    pub(super) fn heard(&mut self, message: &Message, clock: impl FnOnce() -> Instant) {
        match *message {
            _ if message.term() != self.term => {}
            Message::AppendReply {
                verdict: AppendVerdict::Matched { index },
                ..
            } => self.matched = self.matched.max(index),
            Message::HeartbeatReply { round, .. } if round & OVERTAKES == 0 => {
                self.entries_after.take_if(|before| round > *before);
                if let Some((_, sent)) = self.timed.take_if(|(timed, _)| round >= *timed) {
                    self.was_late = clock() >= sent + LATE;
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_protocol::{Body, Entry, HeartbeatVerdict};

    fn append(index: Index) -> Message {
        let (term, body) = (1, Body::Noop);
        Message::Append {
            term,
            prev_index: index - 1,
            prev_term: term,
            commit: 0,
            entries: vec![Entry { term, index, body }],
        }
    }

    fn heartbeat(term: Term, round: u64) -> Message {
        Message::Heartbeat {
            term,
            round,
            prev_index: 0,
            prev_term: 0,
            commit: 0,
        }
    }

    fn answer(round: u64) -> Message {
        let (term, received, synced) = (1, 0, 0);
        Message::HeartbeatReply {
            term,
            round,
            verdict: HeartbeatVerdict::Matched { received, synced },
        }
    }

    #[test]
    fn heartbeats_are_copied_from_a_late_answer_until_the_entries_have_arrived() {
        let (mut backlog, start) = (Backlog::default(), world::clock::now());
        let is_copied = |backlog: &mut Backlog, round: u32| {
            let copies = backlog.sent(&[heartbeat(1, round.into())], start + LATE * round);
            assert!(copies.is_empty() || copies == [heartbeat(1, u64::from(round) | OVERTAKES)]);
            !copies.is_empty()
        };
        assert!(backlog.sent(&[append(5)], start).is_empty());
        assert!(!is_copied(&mut backlog, 1) && is_copied(&mut backlog, 2));
        backlog.heard(&answer(2 | OVERTAKES), || start + LATE * 2);
        assert!(is_copied(&mut backlog, 3));

        assert!(backlog.sent(&[append(6)], start + LATE * 3).is_empty());
        backlog.heard(&answer(3), || start + LATE * 4);
        assert!(is_copied(&mut backlog, 4));
        backlog.heard(&answer(4), || start + LATE * 5);
        assert!(!is_copied(&mut backlog, 5) && !is_copied(&mut backlog, 6));
    }

    #[test]
    fn a_read_index_overtakes_only_entries_that_it_does_not_need() {
        let (mut backlog, start) = (Backlog::default(), world::clock::now());
        backlog.sent(&[append(5), append(6), heartbeat(1, 1)], start);
        let verdict = AppendVerdict::Matched { index: 5 };
        backlog.heard(&Message::AppendReply { term: 1, verdict }, || start);
        let read = |index| Message::ReadIndexReply {
            term: 1,
            incarnation: 1,
            id: index,
            index: Some(index),
        };
        assert_eq!(backlog.sent(&[read(5), read(6)], start + LATE), [read(5)]);
        assert!(backlog.sent(&[heartbeat(2, 1)], start + LATE).is_empty());
    }
}
