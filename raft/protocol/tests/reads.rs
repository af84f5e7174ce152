//! Linearizable reads (thesis §6.4), and the rules that keep a live leader in office and a cut-off
//! one out of it (thesis §4.2.3, §6.2, §9.6).

use crate::support::solo::*;
use crate::support::{Cluster, settings};
use raft_protocol::*;

/// The leader of term 1 of three nodes. Its no-op, entry 1, is committed.
fn leader() -> Solo {
    let mut solo = Solo::leader(3, &[], 0);
    solo.persist();
    solo.acknowledge(2, 1, 1);
    assert_eq!(solo.status().commit, 1);
    solo
}

/// The reads that were answered or refused: id and result.
fn answers(out: &Output) -> Vec<(u64, Result<Index, ReadRefusal>)> {
    out.reads.iter().map(|r| (r.id, r.result)).collect()
}

// A leader answers reads.

#[test]
fn before_an_entry_of_its_term_is_committed_a_leader_does_not_know_the_commit_index() {
    let mut solo = Solo::leader(3, &[1, 1], 1);
    solo.persist();

    // Rounds begin and are answered, but serve no read.
    assert!(rounds_in(&solo.step(Input::Read(1))).is_empty());
    for round in 1..5 {
        (0..3).for_each(|_| drop(solo.step(Input::Tick)));
        assert!(solo.answer(2, 2, round).reads.is_empty());
    }

    // The commit of the no-op, entry 3, begins a round for the read.
    let out = solo.acknowledge(2, 2, 3);
    let round = rounds_in(&out)[0];
    assert_eq!(answers(&solo.answer(2, 2, round)), [(1, Ok(3))]);
}

#[test]
fn the_read_index_is_the_commit_index_when_the_round_begins() {
    let mut solo = leader();
    let round = rounds_in(&solo.step(Input::Read(1)))[0];
    solo.step(Input::Propose(vec![Payload::from("a")]));
    solo.persist();
    solo.acknowledge(2, 1, 2);
    assert_eq!(solo.status().commit, 2);
    assert_eq!(answers(&solo.answer(2, 1, round)), [(1, Ok(1))]);
}

#[test]
fn a_leader_answers_only_after_a_majority_acknowledged_a_heartbeat() {
    let mut solo = Solo::leader(5, &[], 0);
    solo.persist();
    solo.acknowledge(2, 1, 1);
    solo.acknowledge(3, 1, 1);
    let round = rounds_in(&solo.step(Input::Read(1)))[0];

    // Node 2 answers twice and counts once.
    assert!(solo.answer(2, 1, round).reads.is_empty());
    assert!(solo.answer(2, 1, round).reads.is_empty());
    assert_eq!(answers(&solo.answer(3, 1, round)), [(1, Ok(1))]);
}

#[test]
fn a_round_serves_only_reads_that_arrived_before_it_was_sent() {
    let mut solo = leader();
    let early = rounds_in(&solo.step(Input::Read(1)))[0];
    let late = rounds_in(&solo.step(Input::Read(2)))[0];
    assert!(early < late);
    assert_eq!(answers(&solo.answer(2, 1, early)), [(1, Ok(1))]);
    assert_eq!(answers(&solo.answer(3, 1, late)), [(2, Ok(1))]);
}

#[test]
fn an_answer_to_a_round_confirms_earlier_rounds() {
    let mut solo = leader();
    solo.step(Input::Read(1));
    let late = rounds_in(&solo.step(Input::Read(2)))[0];
    assert_eq!(answers(&solo.answer(2, 1, late)), [(1, Ok(1)), (2, Ok(1))]);
}

#[test]
fn an_answer_to_a_round_that_was_not_sent_is_ignored() {
    let mut solo = leader();
    solo.answer(2, 1, 100);
    let round = rounds_in(&solo.step(Input::Read(1)))[0];
    assert!(solo.step(Input::Tick).reads.is_empty());
    assert_eq!(answers(&solo.answer(2, 1, round)), [(1, Ok(1))]);
}

#[test]
fn an_answer_that_overtook_appends_confirms_a_read_and_repeats_no_append() {
    let mut solo = leader();
    solo.step(Input::Propose(vec![Payload::from("a")]));
    let round = rounds_in(&solo.step(Input::Read(1)))[0];
    let out = solo.answer(2, 1, round | OVERTAKES);
    assert_eq!(answers(&out), [(1, Ok(1))]);
    assert!(appends_in(&out).is_empty());
    assert_eq!(appends_in(&solo.answer(2, 1, round)), [2]);
}

#[test]
fn reads_gather_while_rounds_are_in_flight() {
    let mut solo = leader();
    let reads = 1..=20;
    let sent: Vec<u64> = reads
        .flat_map(|id| rounds_in(&solo.step(Input::Read(id))))
        .collect();
    assert_eq!(sent.len(), 12, "the number of rounds is limited");

    // The answer to the first round frees a place. The next round serves all the reads that wait,
    // and confirms the eleven rounds before it.
    let next = rounds_in(&solo.answer(2, 1, sent[0]));
    assert_eq!(next.len(), 1);
    let out = solo.answer(2, 1, next[0]);
    assert_eq!(out.reads.len(), 19);
}

#[test]
fn a_group_of_one_needs_no_answers() {
    let mut solo = Solo::leader(1, &[], 0);
    assert!(solo.step(Input::Read(1)).reads.is_empty());
    assert_eq!(answers(&solo.persist()), [(1, Ok(1))]);
    assert_eq!(answers(&solo.step(Input::Read(2))), [(2, Ok(1))]);
}

#[test]
fn a_deposed_leader_answers_nothing() {
    let mut solo = leader();
    let round = rounds_in(&solo.step(Input::Read(1)))[0];
    let out = solo.heartbeat(3, 2, 1);
    assert_eq!(answers(&out), [(1, Err(ReadRefusal::Deposed))]);
    assert!(solo.answer(2, 1, round).reads.is_empty());
}

// A follower forwards reads to its leader.

#[test]
fn a_follower_asks_its_leader() {
    let mut solo = Solo::follower(3, &[1], 1);
    let request = solo.step(Input::Read(7)).messages.remove(0);
    assert_eq!(request.to, 2);
    let Message::ReadIndex {
        term: 1,
        incarnation,
        id: 7,
    } = request.message
    else {
        panic!("{request:?}");
    };

    let mut reply = |incarnation, index| {
        let reply = Message::ReadIndexReply {
            term: 1,
            incarnation,
            id: 7,
            index: Some(index),
        };
        answers(&solo.receive(2, reply))
    };
    assert_eq!(reply(incarnation + 1, 0), [], "for another run");
    assert_eq!(reply(incarnation, 4), [(7, Ok(4))]);
    assert_eq!(reply(incarnation, 4), [], "answered already");
}

/// The ids of reads may repeat after a restart. The incarnation tells the runs apart.
#[test]
fn incarnations_differ_between_runs_of_a_node() {
    let incarnation = |seed| {
        let mut start = start(3, &[], 1);
        start.seed = seed;
        let mut solo = Solo::from(start);
        solo.heartbeat(2, 1, 0);
        match solo.step(Input::Read(1)).messages[0].message {
            Message::ReadIndex { incarnation, .. } => incarnation,
            ref other => panic!("{other:?}"),
        }
    };
    assert_ne!(incarnation(1), incarnation(2));
}

#[test]
fn a_follower_gives_up_after_an_election_timeout() {
    let mut solo = Solo::follower(3, &[1], 1);
    solo.step(Input::Read(7));
    let ticks = 0..settings().election_ticks;
    let out: Vec<_> = ticks
        .flat_map(|_| answers(&solo.step(Input::Tick)))
        .collect();
    assert_eq!(out, [(7, Err(ReadRefusal::NoLeader))]);
}

#[test]
fn a_follower_gives_up_when_the_term_is_over() {
    let mut solo = Solo::follower(3, &[1], 1);
    solo.step(Input::Read(7));
    let out = solo.heartbeat(3, 2, 0);
    assert_eq!(answers(&out), [(7, Err(ReadRefusal::NoLeader))]);
}

#[test]
fn without_a_leader_a_read_is_refused_at_once() {
    let mut solo = Solo::new(3, &[1], 1);
    let out = solo.step(Input::Read(1));
    assert_eq!(answers(&out), [(1, Err(ReadRefusal::NoLeader))]);
}

/// Node 3 forwards a read to `solo`, as read 9 of its run 5.
fn forward(solo: &mut Solo) -> Output {
    let (term, incarnation, id) = (1, 5, 9);
    let request = Message::ReadIndex {
        term,
        incarnation,
        id,
    };
    solo.receive(3, request)
}

/// The answer to [`forward`].
fn forwarded_reply(index: Option<Index>) -> Envelope {
    let message = Message::ReadIndexReply {
        term: 1,
        incarnation: 5,
        id: 9,
        index,
    };
    Envelope { to: 3, message }
}

#[test]
fn a_follower_that_is_a_quorum_with_its_leader_is_answered_at_once() {
    let mut solo = leader();
    assert_eq!(forward(&mut solo).messages, [forwarded_reply(Some(1))]);
}

#[test]
fn a_follower_of_five_waits_for_a_round() {
    let mut solo = Solo::leader(5, &[], 0);
    solo.persist();
    solo.acknowledge(2, 1, 1);
    solo.acknowledge(3, 1, 1);
    let round = rounds_in(&forward(&mut solo))[0];
    let reply = forwarded_reply(Some(1));
    assert!(!solo.answer(2, 1, round).messages.contains(&reply));
    assert!(solo.answer(4, 1, round).messages.contains(&reply));
}

#[test]
fn a_follower_waits_until_the_term_has_committed_an_entry() {
    let mut solo = Solo::leader(3, &[], 0);
    solo.persist();
    assert!(forward(&mut solo).messages.is_empty());
    let round = rounds_in(&solo.acknowledge(2, 1, 1))[0];
    let out = solo.answer(2, 1, round);
    assert!(out.messages.contains(&forwarded_reply(Some(1))));
}

#[test]
fn a_learner_waits_for_a_round() {
    let mut start = start(2, &[], 0);
    start.base.membership.learners.insert(3, 3);
    let mut solo = Solo::from(start);
    solo.campaign();
    solo.pre_vote_granted(2, 1);
    solo.persist();
    solo.vote_granted(2, 1);
    solo.persist();
    solo.acknowledge(2, 1, 1);
    let round = rounds_in(&forward(&mut solo))[0];
    let out = solo.answer(2, 1, round);
    assert!(out.messages.contains(&forwarded_reply(Some(1))));
}

#[test]
fn a_voter_of_only_one_half_of_a_joint_membership_waits_for_a_round() {
    let mut solo = leader();
    solo.step(Input::Change(Change::Remove(3)));
    let round = rounds_in(&forward(&mut solo))[0];
    let out = solo.answer(2, 1, round);
    assert!(out.messages.contains(&forwarded_reply(Some(1))));
}

#[test]
fn the_reply_tells_a_follower_what_is_committed_and_nothing_waits_for_a_sync() {
    let mut cluster = Cluster::new(3, settings(), 1);
    cluster.elect(1);
    cluster.propose(1, "a");
    cluster.settle();
    assert_eq!(cluster.core(3).status().commit, 1);
    cluster.step(3, Input::Read(1));
    cluster.deliver_all();
    cluster.deliver_all();
    assert_eq!(cluster.node(3).applied, 2);

    // Entry 3 is on no disk.
    cluster.propose(1, "b");
    cluster.deliver_all();
    cluster.checker.read_asked(3, 2);
    cluster.step(3, Input::Read(2));
    cluster.deliver_all();
    cluster.deliver_all();
    assert_eq!(cluster.checker.answered, 1);
}

#[test]
fn a_follower_refuses_forwarded_reads() {
    let mut solo = Solo::follower(3, &[1], 1);
    assert_eq!(forward(&mut solo).messages, [forwarded_reply(None)]);
}

// A leader steps down when it cannot do its work (thesis §6.2).

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut solo = leader();
    let mut roles = (0..25).filter_map(|_| solo.step(Input::Tick).role);
    assert_eq!(roles.next().map(|r| r.role), Some(Role::Follower));
    assert_eq!(solo.status().term, 1, "the term stays");
}

#[test]
fn a_leader_with_a_quorum_stays() {
    let mut solo = leader();
    for _ in 0..100 {
        solo.step(Input::Tick);
        solo.acknowledge(3, 1, 1);
        assert_eq!(solo.status().role, Role::Leader);
    }
}

/// Otherwise it would commit with the disks of its followers forever, apply nothing and answer
/// nobody.
#[test]
fn a_leader_whose_disk_stands_still_steps_down() {
    /// The followers commit an entry that the leader's disk does not have.
    fn commit(solo: &mut Solo) {
        solo.step(Input::Propose(vec![Payload::from("a")]));
        let last = solo.status().last_index;
        solo.acknowledge(2, 1, last);
        solo.acknowledge(3, 1, last);
        assert_eq!(solo.status().commit, last);
    }
    let steps_down = |solo: &mut Solo, ticks: u32| {
        (0..ticks).any(|_| {
            solo.step(Input::Tick);
            solo.acknowledge(2, 1, 1);
            solo.status().role == Role::Follower
        })
    };

    // It stays for 7 election timeouts, and for 7 more after its disk has moved.
    let mut solo = leader();
    commit(&mut solo);
    assert!(!steps_down(&mut solo, 75));
    solo.persist();
    commit(&mut solo);
    assert!(!steps_down(&mut solo, 75));
    // After more than 10 timeouts without a completed write it steps down.
    assert!(steps_down(&mut solo, 40));
    assert_eq!(solo.status().term, 1, "the term stays");

    // The same holds if nothing is committed, because a follower that would help needs a snapshot.
    let mut solo = leader();
    solo.step(Input::Propose(vec![Payload::from("a")]));
    assert!(steps_down(&mut solo, 115));

    // If the log has nothing to write, the driver can ask for a write. It contains no entry.
    let mut solo = leader();
    let write = solo.step(Input::CheckDisk).write.expect("a write");
    assert!(write.entries.is_empty());
    assert!(solo.step(Input::CheckDisk).write.is_none(), "one at a time");
    solo.persist();
    assert!(!steps_down(&mut solo, 115));
    solo.step(Input::CheckDisk);
    assert!(steps_down(&mut solo, 115));
    assert!(solo.step(Input::CheckDisk).write.is_none(), "a follower");
}

#[test]
fn a_leader_with_nothing_to_write_stays() {
    let mut solo = leader();
    for _ in 0..300 {
        solo.step(Input::Tick);
        solo.acknowledge(3, 1, 1);
    }
    assert_eq!(solo.status().role, Role::Leader);
}

// Nobody helps to depose a live leader (thesis §4.2.3, §9.6).

#[test]
fn with_a_live_leader_neither_vote_nor_pre_vote_nor_term_is_given() {
    let mut solo = Solo::follower(3, &[1], 1);
    assert_eq!(vote_in(&solo.pre_vote(3, 2, (9, 1))), Some(false));
    assert!(solo.vote(3, 2, (9, 1)).messages.is_empty());
    assert_eq!(solo.status().term, 1);

    // The leader counts as live for 10 ticks.
    (0..9).for_each(|_| drop(solo.step(Input::Tick)));
    assert_eq!(vote_in(&solo.pre_vote(3, 2, (9, 1))), Some(false));
    solo.step(Input::Tick);
    assert_eq!(vote_in(&solo.pre_vote(3, 2, (9, 1))), Some(true));
    assert_eq!(solo.status().term, 1, "a pre-vote changes no term");
}

/// It has given up its leader. So it names none to clients, and does not refuse others for its
/// sake.
#[test]
fn a_pre_candidate_follows_nobody() {
    let mut solo = Solo::follower(3, &[1], 1);
    assert_eq!(solo.status().leader, Some(2));
    solo.campaign();
    assert_eq!(solo.status().role, Role::PreCandidate);
    assert_eq!(solo.status().leader, None);
    assert_eq!(vote_in(&solo.pre_vote(3, 3, (9, 1))), Some(true));

    // It follows the same leader again when it hears from it.
    solo.heartbeat(2, 1, 1);
    assert_eq!(solo.status().role, Role::Follower);
    assert_eq!(solo.status().leader, Some(2));
}

/// The timeouts of two survivors pass within one tick. Without precedence each would vote for
/// itself, and nobody would lead before another timeout.
#[test]
fn of_two_that_ask_for_pre_votes_at_once_one_is_elected() {
    let mut cluster = Cluster::new(3, settings(), 1);
    cluster.crash(3);
    for id in [1, 2] {
        cluster.campaign(id);
        assert_eq!(cluster.core(id).status().role, Role::PreCandidate);
    }
    cluster.settle();
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.core(2).status().term, 1, "in the first attempt");
}

/// Node 2 asked for pre-votes itself, and is asked for one. It refuses only a lower node that asks
/// for the same term with an equal log, and only for half of the shortest election timeout.
#[test]
fn precedence_among_pre_candidates_is_narrow_and_short() {
    let node_2 = || {
        let mut start = start(3, &[1, 1], 1);
        start.id = 2;
        let mut solo = Solo::from(start);
        solo.campaign();
        solo
    };
    let asked = |from, term, last| vote_in(&node_2().pre_vote(from, term, last));
    assert_eq!(asked(1, 2, (2, 1)), Some(false));
    assert_eq!(asked(3, 2, (2, 1)), Some(true), "a higher node");
    assert_eq!(asked(1, 2, (3, 1)), Some(true), "a longer log");
    assert_eq!(asked(1, 3, (2, 1)), Some(true), "a higher term");

    let mut solo = node_2();
    (0..5).for_each(|_| drop(solo.step(Input::Tick)));
    assert_eq!(vote_in(&solo.pre_vote(1, 2, (2, 1))), Some(false));
    solo.step(Input::Tick);
    assert_eq!(solo.status().role, Role::PreCandidate);
    assert_eq!(vote_in(&solo.pre_vote(1, 2, (2, 1))), Some(true));
}

/// A leadership transfer (thesis §3.10).
#[test]
fn a_live_leader_is_no_reason_against_an_election_that_it_asked_for() {
    let mut solo = Solo::follower(3, &[1], 1);
    let vote = Message::Vote {
        term: 2,
        last_index: 1,
        last_term: 1,
        transfer: true,
    };
    solo.receive(3, vote);
    assert_eq!(vote_in(&solo.persist()), Some(true));
}

#[test]
fn a_pre_vote_of_a_lower_term_is_told_the_term() {
    let refusal = Message::PreVoteReply {
        term: 5,
        granted: false,
    };
    let mut solo = Solo::new(3, &[1], 5);
    let out = solo.pre_vote(2, 2, (9, 1));
    assert_eq!(out.messages[0].message, refusal);

    let mut asker = Solo::new(3, &[1, 1], 1);
    asker.campaign();
    asker.receive(2, refusal);
    assert_eq!(asker.status().term, 5);
    assert_eq!(asker.status().role, Role::Follower);
}
