//! A promise waits for its sync; everything else may leave before it. Also the limits of a core,
//! and the abstention of a node whose disk lost synced entries.

use crate::support::solo::*;
use raft_protocol::*;

#[test]
fn a_vote_waits_for_term_and_vote() {
    let mut solo = Solo::new(3, &[], 0);
    let out = solo.vote(2, 1, (0, 0));
    assert!(out.messages.is_empty());
    let write = out.write.expect("term and vote are one write");
    assert_eq!((write.hard_state.term, write.hard_state.vote), (1, Some(2)));
    assert_eq!(vote_in(&solo.persist()), Some(true));
}

#[test]
fn a_refusal_that_reveals_a_new_term_waits_for_it() {
    let mut solo = Solo::new(3, &[2, 2], 2);

    // A refused vote.
    assert!(solo.vote(2, 3, (1, 1)).messages.is_empty());
    assert_eq!(vote_in(&solo.persist()), Some(false));

    // A refused append.
    assert!(solo.append(4, (5, 3), 0, &[]).messages.is_empty());
    let verdict = verdict_in(&solo.persist());
    assert!(matches!(verdict, Some(AppendVerdict::Conflict { .. })));
}

#[test]
fn an_acknowledgement_waits_for_its_entries() {
    let mut solo = Solo::follower(3, &[1], 1);
    assert!(solo.append(1, (1, 1), 0, &[1]).messages.is_empty());

    // The entry is in the log now, but not on disk. So the answers to a repeated append, and to an
    // empty one after the entry, wait as well.
    assert!(solo.append(1, (1, 1), 0, &[1]).messages.is_empty());
    assert!(solo.append(1, (2, 1), 0, &[]).messages.is_empty());

    let out = solo.persist();
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 2 }));
    assert_eq!(out.messages.len(), 1, "acknowledgements are cumulative");
}

#[test]
fn an_acknowledgement_of_synced_entries_waits_for_nothing() {
    let mut solo = Solo::follower(3, &[1, 1], 1);
    solo.append(1, (2, 1), 0, &[1]);
    let out = solo.append(1, (1, 1), 0, &[1]);
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 2 }));
}

#[test]
fn a_heartbeat_is_answered_during_a_sync_and_claims_only_synced_entries() {
    let mut solo = Solo::follower(3, &[1], 1);
    solo.append(1, (1, 1), 0, &[1]);
    let heartbeat = Message::Heartbeat {
        term: 1,
        round: 4,
        prev_index: 1,
        prev_term: 1,
        commit: 0,
    };
    let verdict = HeartbeatVerdict::Matched {
        received: 2,
        synced: 1,
    };
    let reply = Message::HeartbeatReply {
        term: 1,
        round: 4,
        verdict,
    };
    assert_eq!(solo.receive(2, heartbeat).messages[0].message, reply);
}

#[test]
fn a_candidate_counts_itself_when_its_vote_is_synced() {
    // An entry is being written when the node campaigns, so its vote is the second write.
    let mut solo = Solo::follower(2, &[], 1);
    solo.append(1, (0, 0), 0, &[1]);
    solo.persist();
    solo.append(1, (1, 1), 0, &[1]);
    let entry = solo.written;
    solo.campaign();
    solo.pre_vote_granted(2, 2);

    // The other node's vote is one of two. With the entry durable it is still the only one.
    solo.vote_granted(2, 2);
    solo.step(Input::Persisted(entry));
    assert_eq!(solo.status().role, Role::Candidate);

    solo.persist();
    assert_eq!(solo.status().role, Role::Leader);
}

#[test]
fn a_leader_counts_itself_when_its_entries_are_synced() {
    let mut solo = Solo::leader(3, &[], 0);
    solo.acknowledge(2, 1, 1);
    assert_eq!(solo.status().commit, 0);
    let out = solo.persist();
    assert_eq!((solo.status().commit, out.apply_through), (1, Some(1)));
}

#[test]
fn what_others_committed_is_applied_when_it_is_synced_here() {
    let mut leader = Solo::leader(3, &[], 0);
    leader.acknowledge(2, 1, 1);
    let out = leader.acknowledge(3, 1, 1);
    assert_eq!((leader.status().commit, out.apply_through), (1, None));
    assert_eq!(leader.persist().apply_through, Some(1));

    let mut follower = Solo::follower(3, &[], 1);
    let out = follower.append(1, (0, 0), 2, &[1, 1]);
    assert_eq!((follower.status().commit, out.apply_through), (2, None));
    assert_eq!(follower.persist().apply_through, Some(2));
}

/// Three leaders write entry 2 in turn, and the first write is still in flight. Writes 1 and 3 both
/// contain (2, t1), so only the number says which one is durable.
///
/// ```text
/// index      1  2  3
/// write 1       1        leader of term 1
/// write 2       2        leader of term 2
/// write 3       1  3     leader of term 3
/// ```
#[test]
fn an_index_is_durable_when_the_last_write_touching_it_is() {
    let mut solo = Solo::new(3, &[1], 1);
    solo.append(1, (1, 1), 0, &[1]);
    let overwrite = Message::Append {
        term: 2,
        prev_index: 1,
        prev_term: 1,
        commit: 0,
        entries: vec![crate::support::entry(2, 2)],
    };
    solo.receive(3, overwrite);
    solo.append(3, (1, 1), 0, &[1, 3]);
    assert_eq!(solo.written, 3);

    for number in 1..3 {
        let out = solo.step(Input::Persisted(number));
        assert!(out.messages.is_empty(), "write {number}");
        assert_eq!(solo.status().synced_index, 1);
    }
    let out = solo.step(Input::Persisted(3));
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 3 }));
    assert_eq!(solo.status().synced_index, 3);
}

#[test]
fn waiting_messages_of_an_earlier_term_are_dropped() {
    let mut solo = Solo::new(3, &[], 0);
    solo.vote(2, 1, (0, 0));
    solo.vote(3, 2, (0, 0));
    let (term, granted) = (2, true);
    let message = Message::VoteReply { term, granted };
    assert_eq!(solo.persist().messages, [Envelope { to: 3, message }]);
}

/// A crash may separate the hard state from the log: the term of an entry can be higher.
#[test]
fn the_term_after_a_restart_is_the_highest_one_found_and_its_vote_is_free() {
    let restart = |terms: &[Term], base: (Index, Term)| {
        let mut start = start(3, terms, 2);
        start.hard_state.vote = Some(3);
        (start.base.index, start.base.term) = base;
        start.applied = base.0;
        let status = Core::new(start).status();
        (status.term, status.vote)
    };
    assert_eq!(restart(&[1, 2], (0, 0)), (2, Some(3)), "the same term");
    assert_eq!(restart(&[1, 4], (0, 0)), (4, None), "the log's term");
    assert_eq!(restart(&[], (9, 6)), (6, None), "the base's term");
}

// Limits.

#[test]
fn a_node_with_uncommitted_bytes_at_the_limit_is_busy() {
    let mut solo = Solo::leader(3, &[], 0);
    // The limit is 4000 bytes.
    let propose = |solo: &mut Solo| {
        let big = Payload::from(vec![0u8; 3000]);
        solo.step(Input::Propose(vec![big]))
    };
    let accepted = |out: Output| matches!(out.proposed, Some(Proposed::Accepted { .. }));

    assert!(accepted(propose(&mut solo)));
    let out = propose(&mut solo);
    assert_eq!((out.proposed, out.write), (Some(Proposed::Busy), None));

    // A commit makes space.
    solo.persist();
    solo.acknowledge(2, 1, 2);
    assert!(accepted(propose(&mut solo)));
}

#[test]
fn the_pipeline_to_a_follower_is_bounded_in_appends_and_bytes() {
    // The limits are 4 appends and 1000 bytes.
    for (size, most) in [(1, 4), (300, 3)] {
        let mut solo = Solo::leader(3, &[], 0);
        solo.persist();
        solo.acknowledge(2, 1, 1);
        let mut sent = 0;
        for _ in 0..8 {
            let out = solo.step(Input::Propose(vec![Payload::from(vec![0u8; size])]));
            sent += appends_in(&out).iter().filter(|to| **to == 2).count();
        }
        assert_eq!(sent, most, "payloads of {size} bytes");
        let out = solo.acknowledge(2, 1, 2);
        assert!(!appends_in(&out).is_empty(), "an answer makes space");
    }
}

/// A disk hangs while the group continues. The messages that wait for it must not fill the memory.
#[test]
fn what_waits_for_a_write_that_never_ends_is_bounded() {
    // The first heartbeat has a new term, and the write of that term does not end.
    let mut solo = Solo::follower(3, &[1], 1);
    solo.persist();
    for round in 1..=10_000 {
        solo.heartbeat(2, 2, round);
    }

    // Reads are forwarded to the leader, and time out.
    for id in 1..=100_000 {
        solo.step(Input::Read(id));
        if id % 500 == 0 {
            (0..30).for_each(|_| drop(solo.step(Input::Tick)));
            solo.heartbeat(2, 2, 10_000 + id);
        }
    }

    // The leader sends its entry again and again.
    for _ in 0..10_000 {
        solo.append(2, (1, 1), 0, &[]);
    }

    // Some of the forwarded reads are kept, and only the newest answer to a heartbeat.
    let sent = solo.persist().messages;
    assert!(sent.len() <= 5000, "{} messages waited", sent.len());
    let is_beat = |e: &&Envelope| matches!(e.message, Message::HeartbeatReply { .. });
    assert!(sent.iter().filter(is_beat).count() <= 1);
}

// Abstention after damage.

/// ```text
/// index        1  2  3  4
/// damaged     [1]             in term 2, had at least 5 entries
/// append 1        1  2        entries of earlier terms do not end the abstention
/// append 2              3     an entry of the leader's own term does, once it is synced
/// ```
#[test]
fn abstention_ends_with_a_later_terms_entry_synced() {
    let mut damaged = start(3, &[1], 2);
    damaged.hard_state.abstain = Some(Abstain { term: 2, index: 5 });
    let mut solo = Solo::from(damaged);

    solo.append(3, (1, 1), 0, &[1, 2]);
    solo.persist();
    assert!(solo.hard.abstain.is_some());

    solo.append(3, (3, 2), 0, &[3]);
    assert!(solo.hard.abstain.is_some());
    let write = solo.persist().write.expect("its end is written");
    assert_eq!(write.hard_state.abstain, None);
}

#[test]
fn abstention_ends_in_its_own_term_with_all_entries_restored() {
    let mut damaged = start(3, &[1], 2);
    damaged.hard_state.abstain = Some(Abstain { term: 2, index: 3 });
    let mut solo = Solo::from(damaged);

    solo.append(2, (1, 1), 0, &[2]);
    solo.persist();
    assert!(solo.hard.abstain.is_some(), "entry 3 is missing");

    solo.append(2, (2, 2), 0, &[2]);
    solo.persist();
    assert_eq!(solo.hard.abstain, None);
}

#[test]
fn a_node_that_may_not_vote_does_not_campaign_either() {
    let damaged = |s: &mut Start| s.hard_state.abstain = Some(Abstain { term: 1, index: 1 });
    let not_bootstrapped = |s: &mut Start| s.bootstrapped = false;
    for reason in [&damaged as &dyn Fn(&mut Start), &not_bootstrapped] {
        let mut start = start(3, &[1], 1);
        reason(&mut start);
        let mut solo = Solo::from(start);
        (0..50).for_each(|_| assert!(solo.step(Input::Tick).messages.is_empty()));
        assert_eq!(vote_in(&solo.pre_vote(2, 2, (9, 9))), Some(false));
        solo.vote(2, 2, (9, 9));
        assert_eq!(vote_in(&solo.persist()), Some(false));
    }
}

/// A vote depends only on the log (§5.4.1). If the leader is gone too, the only node with the state
/// needs this vote.
#[test]
fn a_node_that_lost_its_state_votes_and_does_not_campaign() {
    let mut start = start(3, &[1], 1);
    start.state_lost = true;
    let mut solo = Solo::from(start);
    (0..50).for_each(|_| assert!(solo.step(Input::Tick).messages.is_empty()));
    assert_eq!(vote_in(&solo.pre_vote(3, 2, (0, 0))), Some(false), "behind");
    assert_eq!(vote_in(&solo.pre_vote(2, 2, (9, 9))), Some(true));
    solo.vote(2, 2, (9, 9));
    assert_eq!(vote_in(&solo.persist()), Some(true));
}

/// Its own timeout begins anew, though it does not campaign. If it counted from there on, it would
/// keep the others from an election for half of the time.
#[test]
fn a_silent_leader_is_given_up_by_who_does_not_campaign() {
    let mut start = start(3, &[1], 1);
    start.state_lost = true;
    let mut solo = Solo::from(start);
    solo.append(3, (1, 1), 1, &[]);
    solo.persist();
    let mut refusals = Vec::new();
    for tick in 1..=200 {
        solo.step(Input::Tick);
        match vote_in(&solo.pre_vote(2, 4, (9, 9))) {
            Some(true) => {}
            _ => refusals.push(tick),
        }
    }
    // The leader counts as live for the shortest timeout, 10 ticks.
    assert_eq!(refusals, Vec::from_iter(1..10));
}
