//! Messages that no correct member sends: they overflow nothing, crash nothing, and change nothing.
//!
//! Plausible lies are out of scope, because Raft trusts its members.

use crate::support::solo::*;
use raft_protocol::*;

/// Terms and indices that are out of range.
const BAD: [u64; 3] = [MAX_NUMBER + 1, u64::MAX - 1, u64::MAX];

/// The position of the append in [`kinds`].
const APPEND: usize = 5;

/// A message of every kind. `n` gives each term and each index in turn.
fn kinds(mut n: impl FnMut() -> u64) -> Vec<Message> {
    let mut one = |kind: usize| match kind {
        0 => Message::PreVote {
            term: n(),
            last_index: n(),
            last_term: n(),
        },
        1 => Message::PreVoteReply {
            term: n(),
            granted: false,
        },
        2 => Message::PreVoteReply {
            term: n(),
            granted: true,
        },
        3 => Message::Vote {
            term: n(),
            last_index: n(),
            last_term: n(),
            transfer: true,
        },
        4 => Message::VoteReply {
            term: n(),
            granted: true,
        },
        5 => Message::Append {
            term: n(),
            prev_index: n(),
            prev_term: n(),
            commit: n(),
            entries: Vec::new(),
        },
        6 => Message::AppendReply {
            term: n(),
            verdict: AppendVerdict::Matched { index: n() },
        },
        7 => Message::AppendReply {
            term: n(),
            verdict: AppendVerdict::Conflict {
                prev_index: n(),
                hint_index: n(),
                hint_term: n(),
            },
        },
        8 => Message::Heartbeat {
            term: n(),
            round: 1,
            prev_index: n(),
            prev_term: n(),
            commit: n(),
        },
        9 => Message::HeartbeatReply {
            term: n(),
            round: 1,
            verdict: HeartbeatVerdict::Matched {
                received: n(),
                synced: n(),
            },
        },
        10 => Message::HeartbeatReply {
            term: n(),
            round: 1,
            verdict: HeartbeatVerdict::Lost {
                hint_index: n(),
                hint_term: n(),
            },
        },
        11 => Message::ReadIndex {
            term: n(),
            incarnation: 1,
            id: 1,
        },
        12 => Message::ReadIndexReply {
            term: n(),
            incarnation: 1,
            id: 1,
            index: Some(n()),
        },
        13 => Message::TimeoutNow { term: n() },
        14 => Message::TimeoutRefused { term: n() },
        15 => Message::LeaseRequest { term: n(), sent: 0 },
        16 => Message::LeaseGrant { term: n(), sent: 0 },
        _ => Message::AppendReply {
            term: n(),
            verdict: AppendVerdict::NeedSnapshot,
        },
    };
    (0..18).map(&mut one).collect()
}

/// A follower, a leader, a pre-candidate and a node that lost its state, all with the log [1 1 2]
/// and in term 2 or, for the leader, 3.
fn roles() -> Vec<Solo> {
    let mut campaigns = Solo::new(3, &[1, 1, 2], 2);
    campaigns.campaign();
    let mut lost = start(3, &[1, 1, 2], 2);
    lost.state_lost = true;
    vec![
        Solo::follower(3, &[1, 1, 2], 2),
        Solo::leader(3, &[1, 1, 2], 2),
        campaigns,
        Solo::from(lost),
    ]
}

fn meta(index: Index, term: Term) -> SnapshotMeta {
    SnapshotMeta {
        index,
        term,
        membership: crate::support::membership(3),
    }
}

/// Lets the node work for several election timeouts. It counts on from the numbers that it
/// accepted.
fn work(solo: &mut Solo) {
    for _ in 0..60 {
        solo.step(Input::Tick);
        solo.persist();
        solo.step(Input::Propose(vec![Payload::from("x")]));
    }
    solo.core.check_invariants().expect("invariants");
}

#[test]
fn a_message_with_a_number_out_of_range_is_ignored() {
    // Each number in each kind of message is the bad one once.
    let mut numbers = 0;
    kinds(|| {
        numbers += 1;
        0
    });
    for (at, bad) in (0..numbers).flat_map(|at| BAD.map(|bad| (at, bad))) {
        for mut solo in roles() {
            let mut count = 0;
            let messages = kinds(|| {
                count += 1;
                if count == at + 1 { bad } else { 2 }
            });
            let is_bad = |m: &&Message| format!("{m:?}").contains(&bad.to_string());
            let message = messages
                .iter()
                .find(is_bad)
                .expect("one contains it")
                .clone();
            let before = solo.status();
            let out = solo.receive(2, message.clone());
            assert!(out.malformed.is_some(), "{message:?} is reported");
            assert_eq!(solo.status(), before, "{message:?} changes nothing");
            assert!(out.messages.is_empty() && out.write.is_none());
            work(&mut solo);
        }
    }
}

#[test]
fn the_highest_number_in_range_overflows_nothing() {
    for at in 0..14 {
        for mut solo in roles() {
            let message = kinds(|| MAX_NUMBER)[at].clone();
            assert_eq!(solo.receive(2, message).malformed, None);
            work(&mut solo);
        }
    }
}

#[test]
fn entries_out_of_range_are_ignored() {
    let mut solo = Solo::follower(3, &[1, 1, 2], 2);
    for (term, index) in [(2, u64::MAX), (u64::MAX, 4), (2, 5), (1, 4), (3, 4)] {
        let out = solo.receive(
            2,
            Message::Append {
                term: 2,
                prev_index: 3,
                prev_term: 2,
                commit: 0,
                entries: vec![crate::support::entry(term, index)],
            },
        );
        assert!(out.malformed.is_some(), "({index}, t{term})");
        assert_eq!(solo.terms(), [1, 1, 2]);
    }
}

#[test]
fn a_snapshot_out_of_range_is_refused() {
    // The term of the sender, and the position of the snapshot.
    for (term, meta) in [
        (u64::MAX, meta(9, 2)),
        (2, meta(u64::MAX, 2)),
        (2, meta(MAX_NUMBER + 1, 2)),
        (2, meta(9, u64::MAX)),
        (2, meta(9, 3)), // a later term than the sender's
    ] {
        let mut solo = Solo::follower(3, &[1, 1, 2], 2);
        let from = 2;
        let out = solo.step(Input::SnapshotOffered { from, term, meta });
        assert_eq!(out.snapshot_accepted, Some(false));
        assert!(out.malformed.is_some());
        assert_eq!(solo.status().term, 2);
        work(&mut solo);
    }
}

#[test]
fn a_snapshot_that_contradicts_a_committed_entry_is_dropped() {
    let mut solo = Solo::follower(3, &[1, 1, 2], 2);
    let offer = Input::SnapshotOffered {
        from: 2,
        term: 2,
        meta: meta(4, 1),
    };
    assert_eq!(solo.step(offer).snapshot_accepted, Some(true));

    // During the transfer entries 4 and 5 are committed, in term 2. They are not synced here yet.
    solo.append(2, (3, 2), 5, &[2, 2]);
    assert_eq!(solo.status().commit, 5);
    assert_eq!(solo.step(Input::SnapshotReady(meta(4, 1))).write, None);
    assert_eq!(solo.terms(), [1, 1, 2, 2, 2]);
    work(&mut solo);
}

/// Random numbers near the ones that matter to a core: its own indices and terms, and the limits.
struct Babble(u64);

impl Babble {
    fn draw(&mut self, below: u64) -> u64 {
        let state = &mut self.0;
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        (*state >> 11) % below
    }

    fn number(&mut self, near: &[u64; 7]) -> u64 {
        // The last one is out of range, and rare.
        let choices = if self.draw(8) == 0 { 7 } else { 6 };
        let near = near[self.draw(choices) as usize];
        match self.draw(3) {
            0 => near,
            1 => near.saturating_add(1),
            _ => near.saturating_sub(1),
        }
    }

    /// The numbers that matter to a core in this state.
    fn near(&mut self, status: &Status) -> [u64; 7] {
        [
            status.term,
            status.last_index,
            status.commit,
            status.base_index,
            2,
            if self.draw(20) == 0 { MAX_NUMBER } else { 3 },
            BAD[self.draw(3) as usize],
        ]
    }

    /// One message of a random kind. An append has up to three entries.
    fn message(&mut self, near: &[u64; 7]) -> Message {
        let mut messages = kinds(|| self.number(near));
        let count = self.number(near) % 4;
        if let Message::Append {
            prev_index,
            prev_term,
            entries,
            ..
        } = &mut messages[APPEND]
        {
            for i in 1..=count {
                let term = prev_term.saturating_add(self.draw(2));
                entries.push(crate::support::entry(term, prev_index.saturating_add(i)));
            }
        }
        messages.swap_remove(self.draw(14) as usize)
    }
}

/// Feeds random inputs to many cores, in every role. The core asserts its invariants after each
/// step.
#[test]
fn no_babble_breaks_an_invariant() {
    for seed in 0..4000 {
        let mut babble = Babble(0x9e37_79b9_7f4a_7c15u64 ^ (seed + 1));
        let mut solo = roles().swap_remove(babble.draw(4) as usize);
        // Snapshots that the core accepted.
        let mut arriving = Vec::new();
        for _ in 0..150 {
            let near = babble.near(&solo.status());
            let (index, term) = (babble.number(&near), babble.number(&near));
            let from = 2 + babble.draw(2);
            match babble.draw(10) {
                0 => (0..babble.draw(25)).for_each(|_| drop(solo.step(Input::Tick))),
                1 => drop(solo.persist()),
                2 => drop(solo.step(Input::Compact(index))),
                3 => {
                    let meta = meta(index, term);
                    let offer = Input::SnapshotOffered {
                        from,
                        term: solo.status().term.saturating_add(babble.draw(2)),
                        meta: meta.clone(),
                    };
                    if solo.step(offer).snapshot_accepted == Some(true) {
                        arriving.push(meta);
                    }
                }
                4 => {
                    let installed = Some(index);
                    solo.step(Input::SnapshotSent {
                        to: from,
                        installed,
                    });
                }
                5 => drop(solo.step(Input::Propose(vec![Payload::from("x")]))),
                6 => {
                    if let Some(meta) = arriving.pop() {
                        solo.step(Input::SnapshotReady(meta));
                    }
                }
                7 => drop(solo.step(Input::Evict(index))),
                8 => {
                    let indices = (0..babble.draw(3)).map(|i| index.saturating_add(i));
                    let entries = indices.map(|i| crate::support::entry(term, i)).collect();
                    solo.step(Input::Fetched { to: from, entries });
                }
                _ => drop(solo.receive(from, babble.message(&near))),
            }
            solo.core.check_invariants().expect("invariants");
        }
    }
}
