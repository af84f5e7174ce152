//! The rules of the paper's §5 and §8, one test per rule, in the order of the paper.
//!
//! Each test drives one core, node 1, and plays all the others. Logs are drawn as the terms of
//! their entries: `[1 1 2]` has entries 1 and 2 of term 1, and entry 3 of term 2.

use crate::support::{asks_again, settings, solo::*};
use raft_protocol::*;
use std::collections::BTreeSet;

fn role_and_term(solo: &Solo) -> (Role, Term) {
    (solo.status().role, solo.status().term)
}

// §5.1: terms.

#[test]
fn a_smaller_term_is_updated_to_the_larger_one() {
    let mut solo = Solo::new(3, &[], 1);
    solo.heartbeat(2, 5, 0);
    assert_eq!(solo.status().term, 5);
    assert_eq!(solo.hard.term, 5, "the new term is written");
}

#[test]
fn a_candidate_or_leader_that_finds_its_term_out_of_date_becomes_a_follower() {
    let mut leader = Solo::leader(3, &[], 0);
    let verdict = AppendVerdict::Stale;
    leader.receive(3, Message::AppendReply { term: 7, verdict });
    assert_eq!(role_and_term(&leader), (Role::Follower, 7));

    let mut candidate = Solo::new(3, &[], 0);
    candidate.campaign();
    candidate.pre_vote_granted(2, 1);
    assert_eq!(candidate.status().role, Role::Candidate);
    let granted = false;
    candidate.receive(2, Message::VoteReply { term: 9, granted });
    assert_eq!(role_and_term(&candidate), (Role::Follower, 9));
}

#[test]
fn a_request_of_a_stale_term_is_rejected_with_the_current_term() {
    let mut solo = Solo::new(3, &[], 5);

    let out = solo.append(4, (0, 0), 0, &[4]);
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Stale));
    assert_eq!(out.messages[0].message.term(), 5);
    assert!(solo.terms().is_empty());

    let out = solo.vote(2, 4, (9, 4));
    assert_eq!(vote_in(&out), Some(false));
    assert_eq!(out.messages[0].message.term(), 5);
}

// §5.2: leader election.

#[test]
fn servers_start_as_followers_and_stay_so_while_they_hear_a_leader() {
    let mut solo = Solo::new(3, &[], 0);
    for round in 0..20 {
        // The shortest election timeout has 10 ticks.
        for _ in 0..9 {
            assert!(solo.step(Input::Tick).messages.is_empty());
        }
        solo.heartbeat(2, 1, round);
        assert_eq!(solo.status().role, Role::Follower);
    }
}

#[test]
fn leaders_send_heartbeats_to_all_followers() {
    let mut solo = Solo::leader(5, &[], 0);
    let ticks = 0..settings().heartbeat_ticks;
    let messages = ticks.flat_map(|_| solo.step(Input::Tick).messages);
    let to: Vec<NodeId> = messages.map(|e| e.to).collect();
    assert_eq!(to, [2, 3, 4, 5]);
}

#[test]
fn to_begin_an_election_a_follower_raises_its_term_votes_for_itself_and_asks_the_others() {
    let mut solo = Solo::new(3, &[], 3);
    solo.campaign();

    // With a quorum of pre-votes it writes its new term and its own vote, and asks nobody yet.
    let out = solo.pre_vote_granted(2, 4);
    let write = out.write.expect("term and vote are written");
    assert_eq!((write.hard_state.term, write.hard_state.vote), (4, Some(1)));
    assert!(out.messages.is_empty(), "nothing leaves before the sync");

    // Once the write is durable, it asks everybody.
    let out = solo.persist();
    let asked: Vec<NodeId> = out.messages.iter().map(|e| e.to).collect();
    assert_eq!(asked, [2, 3]);
    let is_request = |e: &Envelope| matches!(e.message, Message::Vote { term: 4, .. });
    assert!(out.messages.iter().all(is_request));
}

/// §5.1: servers repeat requests that are not answered in time. A candidate does not ask again
/// whoever granted its request. And it asks nobody before its term and its own vote are synced,
/// neither the first time nor later.
#[test]
fn requests_for_votes_are_repeated_within_the_timeout() {
    /// The requests of one heartbeat interval: whether it is a pre-vote, the term, the receiver.
    fn asked(solo: &mut Solo) -> Vec<(bool, Term, NodeId)> {
        let ticks = 0..settings().heartbeat_ticks;
        let messages = ticks.flat_map(|_| solo.step(Input::Tick).messages);
        let request = |e: Envelope| match e.message {
            Message::PreVote { term, .. } => (true, term, e.to),
            Message::Vote { term, .. } => (false, term, e.to),
            other => panic!("not a request for a vote: {other:?}"),
        };
        messages.map(request).collect()
    }
    let mut solo = Solo::new(5, &[1, 2], 2);

    // Pre-votes: everybody is asked again, then everybody but node 4, which granted.
    solo.campaign();
    assert_eq!(asked(&mut solo), [2, 3, 4, 5].map(|to| (true, 3, to)));
    solo.pre_vote_granted(4, 3);
    assert_eq!(asked(&mut solo), [2, 3, 5].map(|to| (true, 3, to)));

    // The second pre-vote makes a quorum. Its own vote is not synced, so nobody is asked.
    solo.pre_vote_granted(2, 3);
    assert_eq!(solo.status().role, Role::Candidate);
    assert_eq!(asked(&mut solo), []);

    // After the sync everybody is asked, and later everybody but node 5, which voted.
    assert_eq!(solo.persist().messages.len(), 4);
    assert_eq!(asked(&mut solo), [2, 3, 4, 5].map(|to| (false, 3, to)));
    solo.vote_granted(5, 3);
    assert_eq!(asked(&mut solo), [2, 3, 4].map(|to| (false, 3, to)));
    assert_eq!(role_and_term(&solo), (Role::Candidate, 3));
}

#[test]
fn a_repeated_request_is_granted_again() {
    let mut solo = Solo::new(3, &[], 3);

    // Both requests of node 2 arrive before the vote is synced. They get one answer.
    solo.vote(2, 4, (0, 0));
    let out = solo.vote(2, 4, (0, 0));
    assert!(out.write.is_none() && out.messages.is_empty(), "not synced");
    assert_eq!(vote_in(&solo.persist()), Some(true));

    // A later request of node 2 needs no write. Node 3 comes too late.
    let out = solo.vote(2, 4, (0, 0));
    assert_eq!((out.write.is_none(), vote_in(&out)), (true, Some(true)));
    assert_eq!(vote_in(&solo.vote(3, 4, (0, 0))), Some(false));
}

#[test]
fn a_candidate_wins_with_votes_from_a_majority_of_the_full_cluster() {
    // The size of the cluster, and how many votes of others make a majority.
    for (nodes, votes) in [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2), (7, 3)] {
        for given in 0..=votes {
            let mut solo = Solo::new(nodes, &[], 0);
            solo.campaign();
            for from in 2..2 + votes {
                solo.pre_vote_granted(from, 1);
            }
            solo.persist();
            for from in 2..2 + given {
                solo.vote_granted(from, 1);
            }
            let leads = solo.status().role == Role::Leader;
            assert_eq!(leads, given == votes, "{given} votes, {nodes} nodes");
        }
    }
}

#[test]
fn a_repeated_vote_counts_once_and_a_late_one_not_at_all() {
    let mut solo = Solo::new(5, &[], 4);
    solo.campaign();
    solo.pre_vote_granted(2, 5);
    solo.pre_vote_granted(3, 5);
    solo.persist();

    // It needs two votes of others. It has node 2's three times, and node 3's of an earlier term.
    for _ in 0..3 {
        solo.vote_granted(2, 5);
    }
    solo.vote_granted(3, 4);
    assert_eq!(solo.status().role, Role::Candidate);
}

#[test]
fn a_server_votes_for_one_candidate_per_term_first_come_first_served() {
    let mut solo = Solo::new(3, &[], 0);
    solo.vote(2, 1, (0, 0));
    assert_eq!(vote_in(&solo.persist()), Some(true));
    assert_eq!(vote_in(&solo.vote(3, 1, (0, 0))), Some(false));
    // The first candidate may ask again, because the answer may have been lost.
    assert_eq!(vote_in(&solo.vote(2, 1, (0, 0))), Some(true));
    assert_eq!(solo.hard.vote, Some(2));
}

#[test]
fn a_vote_is_remembered_over_a_restart() {
    let mut start = start(3, &[], 1);
    start.hard_state.vote = Some(2);
    let mut solo = Solo::from(start);
    assert_eq!(vote_in(&solo.vote(3, 1, (0, 0))), Some(false));
    assert_eq!(vote_in(&solo.vote(2, 1, (0, 0))), Some(true));
}

#[test]
fn a_candidate_that_hears_a_leader_of_its_term_recognises_it() {
    let mut solo = Solo::new(3, &[], 0);
    solo.campaign();
    solo.pre_vote_granted(2, 1);

    solo.heartbeat(3, 1, 0);
    assert_eq!(role_and_term(&solo), (Role::Follower, 1));
    assert_eq!(solo.status().leader, Some(3));
    assert_eq!(solo.status().vote, Some(1), "a vote stays for its term");

    // Its requests for votes were waiting for the sync. They are dropped.
    let is_request = |e: &Envelope| matches!(e.message, Message::Vote { .. });
    assert!(!solo.persist().messages.iter().any(is_request));
}

#[test]
fn a_candidate_ignores_a_leader_of_an_earlier_term() {
    let mut solo = Solo::new(3, &[], 4);
    solo.campaign();
    solo.pre_vote_granted(2, 5);
    solo.heartbeat(3, 4, 0);
    assert_eq!(role_and_term(&solo), (Role::Candidate, 5));
}

#[test]
fn election_timeouts_are_drawn_from_a_fixed_interval_anew_each_time() {
    let mut seen = BTreeSet::new();
    for seed in 0..100 {
        let mut start = start(3, &[], 0);
        start.seed = seed;
        let mut solo = Solo::from(start);
        for _ in 0..3 {
            let ticks = (1..100).find(|_| {
                let out = solo.step(Input::Tick);
                !out.messages.is_empty() && !asks_again(&out)
            });
            seen.insert(ticks.expect("it campaigns"));
        }
    }
    assert!(seen.into_iter().eq(10..20), "each from 10 to 19 ticks");
}

// §5.3: log replication.

#[test]
fn a_leader_appends_a_command_and_sends_it_to_all_in_parallel() {
    let mut solo = Solo::leader(3, &[], 0);
    solo.persist();
    solo.acknowledge(2, 1, 1);
    solo.acknowledge(3, 1, 1);

    let out = solo.step(Input::Propose(vec![Payload::from("a")]));
    assert_eq!(out.proposed, Some(Proposed::Accepted { term: 1, first: 2 }));
    assert_eq!(out.write.as_ref().expect("it is written").entries.len(), 1);
    assert_eq!(appends_in(&out), [2, 3], "before its own sync");
}

#[test]
fn an_entry_is_committed_once_a_majority_has_it() {
    // The size of the cluster, and how many followers make a majority with the leader.
    for (nodes, needed) in [(2, 1), (3, 1), (4, 2), (5, 2)] {
        let mut solo = Solo::leader(nodes, &[], 0);
        solo.persist();
        for from in 2..2 + needed {
            assert_eq!(solo.status().commit, 0);
            solo.acknowledge(from, 1, 1);
        }
        assert_eq!(solo.status().commit, 1, "{nodes} nodes");
    }
}

#[test]
fn committing_an_entry_commits_all_that_precede_it() {
    // [1 2] and the no-op of term 3.
    let mut solo = Solo::leader(3, &[1, 2], 2);
    solo.persist();
    let out = solo.acknowledge(2, 3, 3);
    assert_eq!((solo.status().commit, out.apply_through), (3, Some(3)));
}

#[test]
fn a_follower_learns_of_commits_and_applies_in_order() {
    let mut solo = Solo::follower(3, &[1, 1], 1);
    let out = solo.append(1, (2, 1), 2, &[]);
    assert_eq!(out.apply_through, Some(2));
}

/// ```text
/// index       1  2  3
/// follower   [1  1  1]     entries 2 and 3 may differ from the leader's
/// append      1            commit 3
/// ```
#[test]
fn a_follower_commits_no_further_than_what_the_append_verified() {
    let mut solo = Solo::follower(3, &[1, 1, 1], 2);
    solo.append(2, (1, 1), 3, &[]);
    assert_eq!(solo.status().commit, 1);
}

#[test]
fn a_commit_index_is_only_raised() {
    let mut solo = Solo::follower(3, &[1, 1], 1);
    solo.append(1, (2, 1), 2, &[]);
    solo.append(1, (2, 1), 1, &[]);
    assert_eq!(solo.status().commit, 2);
}

#[test]
fn an_append_is_refused_when_the_entry_before_it_is_missing() {
    let mut solo = Solo::follower(3, &[1, 1], 2);
    let conflict = |out: Output| matches!(verdict_in(&out), Some(AppendVerdict::Conflict { .. }));
    assert!(conflict(solo.append(2, (3, 2), 0, &[2])), "no entry 3");
    assert!(conflict(solo.append(2, (2, 2), 0, &[2])), "entry 2 differs");
    assert_eq!(solo.terms(), [1, 1], "a refusal deletes nothing");
}

/// ```text
/// index       1  2  3  4
/// follower   [1  1  1  1]
/// append      1 [2]
/// result     [1  2]
/// ```
#[test]
fn conflicting_entries_are_deleted_with_all_that_follow() {
    let mut solo = Solo::follower(3, &[1, 1, 1, 1], 2);
    let out = solo.append(2, (1, 1), 0, &[2]);
    assert_eq!(solo.terms(), [1, 2]);
    assert_eq!(out.write.expect("the new end is written").entries.len(), 1);
}

/// ```text
/// index       1  2  3  4
/// follower   [1  1  1  1]
/// append     [1  1]           an old one that arrives late
/// result     [1  1  1  1]
/// ```
#[test]
fn entries_that_match_are_left_alone_with_all_that_follow() {
    let mut solo = Solo::follower(3, &[1, 1, 1, 1], 1);
    let out = solo.append(1, (0, 0), 0, &[1, 1]);
    assert_eq!(solo.terms(), [1, 1, 1, 1]);
    assert_eq!(out.write, None);
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 2 }));
}

/// ```text
/// index       1  2  3  4
/// leader     [1  2  3  4]     entry 4 is its no-op
/// follower   [1  1]           so the logs can match through entry 1 at most
/// ```
#[test]
fn a_leader_starts_with_next_behind_its_log_and_goes_back_until_the_logs_match() {
    let mut solo = Solo::leader(3, &[1, 2, 3], 3);
    // The follower refuses the first append, which followed entry 3, and names its last entry.
    let out = solo.append_refused(2, 4, 3, 2, 1);
    let Message::Append {
        prev_index,
        prev_term,
        entries,
        ..
    } = &out.messages[0].message
    else {
        panic!("{out:?}");
    };
    assert_eq!((*prev_index, *prev_term, entries.len()), (1, 1, 3));
}

#[test]
fn a_leader_never_deletes_its_own_entries() {
    let mut solo = Solo::leader(3, &[1], 1);
    solo.append(2, (0, 0), 0, &[2]);
    assert_eq!(solo.terms(), [1, 2]);
    assert_eq!(solo.status().role, Role::Leader);
}

#[test]
fn match_indices_are_raised_by_late_answers_never_lowered() {
    let mut solo = Solo::leader(3, &[1, 1, 1], 1);
    solo.acknowledge(2, 2, 4);
    solo.acknowledge(2, 2, 2);
    solo.append_refused(2, 2, 3, 1, 1);
    assert_eq!(solo.status().matched[0], (2, 4));
}

#[test]
fn answers_of_an_earlier_term_are_not_counted() {
    let mut solo = Solo::leader(3, &[1, 1], 1);
    solo.persist();
    solo.acknowledge(2, 1, 3);
    assert_eq!(solo.status().commit, 0);
    assert_eq!(solo.status().matched[0], (2, 0));
}

#[test]
fn a_compacted_previous_entry_is_no_conflict() {
    // Entries 1 to 3 are committed and compacted.
    let mut solo = Solo::follower(3, &[1, 1, 1, 1], 1);
    solo.append(1, (4, 1), 3, &[]);
    solo.step(Input::Compact(3));
    assert_eq!(solo.core.base().index, 3);

    // An append follows entry 1 and brings entries 2 to 5.
    let out = solo.append(1, (1, 1), 3, &[1, 1, 1, 1]);
    solo.persist();
    assert_eq!(solo.terms(), [1, 1], "entries 4 and 5");
    assert!(verdict_in(&out).is_none_or(|v| v == AppendVerdict::Matched { index: 5 }));
    assert_eq!(solo.status().synced_index, 5);
}

// §5.4.1: election restriction.

#[test]
fn a_vote_is_denied_to_a_log_that_is_less_up_to_date() {
    // The voter's log is [1 2 2]. The candidate's last entry, as index and term, decides.
    let cases = [
        ((2, 2), false), // the same term, a shorter log
        ((3, 2), true),
        ((4, 2), true),
        ((9, 1), false), // an earlier term, however long the log
        ((1, 3), true),  // a later term, however short the log
    ];
    for (last, granted) in cases {
        let mut solo = Solo::new(3, &[1, 2, 2], 3);
        let out = solo.pre_vote(2, 4, last);
        assert_eq!(vote_in(&out), Some(granted), "pre-vote {last:?}");
        solo.vote(2, 4, last);
        assert_eq!(vote_in(&solo.persist()), Some(granted), "vote {last:?}");
    }
}

#[test]
fn a_refused_vote_leaves_the_vote_free() {
    let mut solo = Solo::new(3, &[1, 2, 2], 3);
    solo.vote(2, 4, (1, 1));
    solo.persist();
    solo.vote(3, 4, (3, 2));
    assert_eq!(vote_in(&solo.persist()), Some(true));
}

// §5.4.2: committing entries of earlier terms.

/// Figure 8 shows why. `transcripts/figure_8.txt` plays it.
///
/// ```text
/// index       1  2  3
/// leader     [1  2  3]     entry 3 is its no-op
/// follower   [1  2]        a majority has entry 2: it is not committed
/// follower   [1  2  3]     a majority has entry 3: all three are committed
/// ```
#[test]
fn entries_of_earlier_terms_are_not_committed_by_counting() {
    let mut solo = Solo::leader(3, &[1, 2], 2);
    solo.persist();
    solo.acknowledge(2, 3, 2);
    assert_eq!(solo.status().commit, 0);
    solo.acknowledge(2, 3, 3);
    assert_eq!(solo.status().commit, 3);
}

/// The search for a new commit index must not stop at what a dead follower has, whichever follower
/// it is and however far it got.
///
/// ```text
/// index       1  2  3  4  5
/// leader     [1  1  2  2  3]     entry 5 is its no-op
/// dead       [1 ..... ]          stopped at one of the entries 1 to 4
/// alive      [1  1  2  2  3]     entry 5 is on a majority
/// ```
#[test]
fn a_follower_that_died_within_an_old_tail_does_not_stop_the_commit() {
    for (dead, alive) in [(2, 3), (3, 2)] {
        for part in 1..=4 {
            let mut solo = Solo::leader(3, &[1, 1, 2, 2], 2);
            solo.persist();
            solo.acknowledge(dead, 3, part);
            assert_eq!(solo.status().commit, 0);
            solo.acknowledge(alive, 3, 5);
            assert_eq!(solo.status().commit, 5, "{dead} stopped at {part}");
        }
    }
}

/// Tries every combination of acknowledgements by four followers. The commit index is always the
/// newest entry that three of the five nodes have, if it is of the leader's term.
///
/// ```text
/// index       1  2  3  4  5  6
/// leader     [1  2  2  3  3  3]     entry 4 is its no-op
/// ```
#[test]
fn what_is_committed_is_what_a_quorum_has_in_any_order() {
    let (noop, last) = (4, 6);
    let reached = [2, 3, noop, last];
    for mut n in 0..reached.len().pow(4) {
        let mut solo = Solo::leader(5, &[1, 2, 2], 2);
        solo.step(Input::Propose(vec![Payload::from("a"), Payload::from("b")]));
        assert_eq!(solo.status().last_index, last);

        // The digits of `n` say how far each follower got.
        let mut held = vec![last];
        for from in 2..=5 {
            let index = reached[n % reached.len()];
            n /= reached.len();
            solo.acknowledge(from, 3, index);
            held.push(index);
        }
        solo.persist();

        held.sort_unstable();
        let quorum = held[2];
        let expected = if quorum >= noop { quorum } else { 0 };
        assert_eq!(solo.status().commit, expected, "{held:?}");
    }
}

// §5.5: crashes of followers and candidates.

#[test]
fn a_request_repeated_after_a_crash_changes_nothing() {
    let mut solo = Solo::follower(3, &[1], 1);
    solo.append(1, (1, 1), 0, &[1, 1]);
    solo.persist();
    let out = solo.append(1, (1, 1), 0, &[1, 1]);
    assert_eq!((out.write.is_none(), solo.terms().len()), (true, 3));
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 3 }));
}

// §8: client interaction.

#[test]
fn a_leader_begins_its_term_with_a_no_op() {
    let solo = Solo::leader(3, &[1, 1], 4);
    let last = solo.core.entries(3, 3, 0);
    assert_eq!((last[0].term, &last[0].body), (5, &Body::Noop));
}

/// §5.2: each election has new timeouts, also for a node that only ever votes.
#[test]
fn a_follower_draws_a_new_timeout_in_each_term() {
    let timeout_in = |term| {
        let mut node = Solo::new(3, &[], 0);
        for term in 1..=term {
            node.heartbeat(2, term, 1);
            node.persist();
        }
        (1..100).find(|_| !node.step(Input::Tick).messages.is_empty())
    };
    let timeouts: std::collections::BTreeSet<Option<u32>> = (1..=20).map(timeout_in).collect();
    assert!(timeouts.len() > 3, "{timeouts:?}");
}
