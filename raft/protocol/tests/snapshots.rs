//! Snapshots, compaction and eviction (§7), and membership as a value in logs and snapshots (§6).

use crate::support::solo::*;
use raft_protocol::*;

fn meta(index: Index, term: Term) -> SnapshotMeta {
    SnapshotMeta {
        index,
        term,
        membership: crate::support::membership(3),
    }
}

/// Node 2 offers a snapshot in `term`.
fn offered(solo: &mut Solo, term: Term, meta: SnapshotMeta) -> Option<bool> {
    let from = 2;
    let offer = Input::SnapshotOffered { from, term, meta };
    solo.step(offer).snapshot_accepted
}

// A follower installs a snapshot.

/// ```text
/// index       1  2  3  4
/// follower   [1  1  1  1]
/// snapshot    . (1)          entry 2 matches: entries 3 and 4 stay
/// snapshot    . (2)          entry 2 differs: they go
/// ```
#[test]
fn a_snapshot_keeps_a_suffix_that_matches_and_drops_one_that_does_not() {
    for (term, kept) in [(1, 2), (2, 0)] {
        let mut solo = Solo::follower(3, &[1, 1, 1, 1], 2);
        let out = solo.step(Input::SnapshotReady(meta(2, term)));
        let write = out.write.expect("a reset is written");
        assert_eq!(write.reset, Some(meta(2, term)));
        assert_eq!(write.entries.len(), kept);
        assert_eq!((solo.status().base_index, solo.status().commit), (2, 2));
        assert_eq!(solo.terms().len(), kept);

        // Snapshot and suffix are durable with that write, and not before.
        assert!(solo.append(2, (2, term), 2, &[]).messages.is_empty());
        let verdict = verdict_in(&solo.persist());
        assert_eq!(verdict, Some(AppendVerdict::Matched { index: 2 }));
        assert_eq!(solo.status().synced_index, 2 + kept as u64);
    }
}

#[test]
fn a_snapshot_that_is_not_ahead_is_neither_accepted_nor_installed() {
    let mut solo = Solo::follower(3, &[1, 1, 1], 1);
    solo.append(1, (3, 1), 3, &[]);
    assert_eq!(offered(&mut solo, 1, meta(3, 1)), Some(false), "applied");
    assert_eq!(offered(&mut solo, 1, meta(4, 1)), Some(true));
    assert_eq!(offered(&mut solo, 0, meta(9, 1)), Some(false), "old term");
    assert_eq!(solo.step(Input::SnapshotReady(meta(3, 1))).write, None);
}

#[test]
fn an_offer_of_a_later_term_is_heard_and_written() {
    let mut solo = Solo::leader(3, &[1], 1);
    let out = solo.step(Input::SnapshotOffered {
        from: 3,
        term: 5,
        meta: meta(9, 4),
    });
    assert_eq!(out.snapshot_accepted, Some(true));
    assert_eq!(out.write.map(|w| w.hard_state.term), Some(5));
    assert_eq!(solo.status().role, Role::Follower);
    assert_eq!(solo.status().leader, Some(3));
}

/// The node has acknowledged entries 5 and 6. A snapshot below its base, 4, would lose them.
#[test]
fn a_node_that_lost_its_state_asks_for_a_snapshot_and_takes_one_at_its_base() {
    let mut lost = start(3, &[], 3);
    lost.base = meta(4, 2);
    lost.applied = 4;
    lost.entries = vec![crate::support::entry(2, 5), crate::support::entry(3, 6)];
    lost.state_lost = true;
    let mut solo = Solo::from(lost);
    let verdict = verdict_in(&solo.append(3, (6, 3), 6, &[]));
    assert_eq!(verdict, Some(AppendVerdict::NeedSnapshot));

    assert_eq!(offered(&mut solo, 3, meta(3, 2)), Some(false));
    assert_eq!(offered(&mut solo, 3, meta(4, 2)), Some(true));
    let out = solo.step(Input::SnapshotReady(meta(4, 2)));
    assert_eq!(out.write.expect("a reset").entries.len(), 2);
    solo.persist();
    let verdict = verdict_in(&solo.append(3, (6, 3), 6, &[]));
    assert_eq!(verdict, Some(AppendVerdict::Matched { index: 6 }));
}

/// Its requests for votes describe the log that the snapshot replaced.
#[test]
fn a_candidate_whose_log_is_replaced_becomes_a_follower() {
    let mut solo = Solo::new(3, &[1, 1, 1, 1], 2);
    solo.campaign();
    solo.pre_vote_granted(2, 3);
    solo.step(Input::SnapshotReady(meta(2, 2)));
    assert_eq!(solo.status().role, Role::Follower);
    assert!(solo.persist().messages.is_empty());
    solo.vote_granted(2, 3);
    assert_eq!(solo.status().role, Role::Follower);
}

#[test]
fn nothing_after_a_snapshot_is_applied_before_the_reset_is_durable() {
    let mut solo = Solo::follower(3, &[1, 1, 1, 1], 2);
    solo.step(Input::SnapshotReady(meta(2, 1)));
    let out = solo.append(2, (4, 1), 4, &[]);
    assert_eq!((solo.status().commit, out.apply_through), (4, None));
    assert_eq!(solo.persist().apply_through, Some(4));
}

// A leader compacts its log.

#[test]
fn compaction_stops_at_the_applied_index() {
    let mut solo = Solo::follower(3, &[1, 1, 1], 1);
    solo.append(1, (3, 1), 2, &[]);
    solo.step(Input::Compact(3));
    assert_eq!(solo.core.base().index, 0);
    solo.step(Input::Compact(2));
    assert_eq!((solo.core.base().index, solo.core.base().term), (2, 1));
    assert_eq!(solo.terms(), [1]);
    assert!(solo.core.entries(2, 3, 1000).is_empty());
}

#[test]
fn a_follower_behind_the_base_is_named_once() {
    // Entries 1 to 5 are committed, and 1 to 4 compacted. Node 3 has none of them.
    let mut solo = Solo::leader(3, &[], 0);
    solo.step(Input::Propose((0..4).map(|n| Payload::from([n])).collect()));
    solo.persist();
    solo.acknowledge(2, 1, 1);
    solo.acknowledge(2, 1, 5);
    solo.step(Input::Compact(4));
    assert_eq!(solo.append_refused(3, 1, 0, 0, 0).snapshots, [3]);

    // While the transfer runs, node 3 answers heartbeats. That asks for no second transfer.
    for round in 1..4 {
        (0..3).for_each(|_| drop(solo.step(Input::Tick)));
        assert_eq!(solo.answer(3, 1, round).snapshots, [0u64; 0]);
    }

    // After the transfer the leader continues with entry 6. Only an acknowledgement raises the
    // match index.
    let installed = Some(5);
    let out = solo.step(Input::SnapshotSent { to: 3, installed });
    let Message::Append { prev_index: 5, .. } = out.messages[0].message else {
        panic!("{out:?}");
    };
    assert_eq!(solo.status().matched[1], (3, 0));
}

// A leader reads evicted entries from its disk.

/// Entries 1 to 10 are committed and evicted. Node 3 keeps losing entries, so what was read for it
/// may no longer be what it needs. The leader then asks again from the right index.
#[test]
fn what_was_read_for_another_place_is_not_sent() {
    let mut solo = Solo::leader(3, &[], 0);
    solo.step(Input::Propose((0..9).map(|n| Payload::from([n])).collect()));
    solo.persist();
    solo.acknowledge(2, 1, 1);
    solo.acknowledge(2, 1, 10);
    solo.acknowledge(3, 1, 5);
    let after_3 = solo.core.entries(4, 9, usize::MAX).to_vec();
    let after_5 = solo.core.entries(6, 9, usize::MAX).to_vec();
    solo.step(Input::Evict(10));
    assert_eq!(solo.status().evicted_index, 10);

    let lost = |hint_index| {
        let verdict = HeartbeatVerdict::Lost {
            hint_index,
            hint_term: 1,
        };
        Message::HeartbeatReply {
            term: 1,
            round: 0,
            verdict,
        }
    };
    let asked = |out: &Output| -> Vec<(NodeId, Index)> {
        out.fetches.iter().map(|f| (f.to, f.after)).collect()
    };
    let fetched = |entries| Input::Fetched { to: 3, entries };

    // Node 3 has entries 1 to 5, and then only 1 to 3. One request is open at a time.
    assert_eq!(asked(&solo.receive(3, lost(5))), [(3, 5)]);
    assert_eq!(asked(&solo.receive(3, lost(3))), []);

    // The first answer is of no use. The second one is.
    let out = solo.step(fetched(after_5.clone()));
    assert_eq!((appends_in(&out), asked(&out)), (vec![], vec![(3, 3)]));
    let out = solo.step(fetched(after_3));
    let Message::Append {
        prev_index: 3,
        prev_term: 1,
        entries,
        ..
    } = &out.messages[0].message
    else {
        panic!("{out:?}");
    };
    assert_eq!(entries[0].index, 4);

    // Nobody waits for this answer.
    let mut out = solo.step(fetched(after_5));
    out.reasons.clear();
    assert_eq!(out, Output::default());

    // This entry has another term than the log. And without any entries only a snapshot helps.
    assert_eq!(asked(&solo.receive(3, lost(2))), [(3, 2)]);
    let out = solo.step(fetched(vec![crate::support::entry(9, 3)]));
    assert_eq!((appends_in(&out), asked(&out)), (vec![], vec![(3, 2)]));
    let out = solo.step(fetched(vec![]));
    assert_eq!((out.snapshots, out.fetches), (vec![3], vec![]));
}

// Membership is a value in the log (§6).

#[test]
fn the_newest_membership_in_the_log_is_in_force_until_it_is_overwritten() {
    let mut solo = Solo::new(3, &[1], 1);
    let asked = |solo: &mut Solo| {
        let messages = solo.campaign().messages.into_iter();
        let is_request = |e: &Envelope| matches!(e.message, Message::PreVote { .. });
        messages.filter(is_request).count()
    };

    // Entry 2 makes it a group of five. It is not committed.
    let five = Entry {
        term: 1,
        index: 2,
        body: Body::Membership(Box::new(crate::support::membership(5))),
    };
    let append = Message::Append {
        term: 1,
        prev_index: 1,
        prev_term: 1,
        commit: 0,
        entries: vec![five],
    };
    solo.receive(2, append);
    assert_eq!(asked(&mut solo), 4);

    // A later leader overwrites entry 2.
    solo.append(2, (1, 1), 0, &[2]);
    assert_eq!(asked(&mut solo), 2);
}

#[test]
fn a_joint_membership_needs_both_majorities_and_learners_do_not_count() {
    let mut start = start(3, &[], 0);
    let disk = |n: NodeId| (n, u128::from(n));
    start.base.membership = Membership {
        voters: [1, 2, 3].map(disk).into(),
        outgoing: [4, 5, 6].map(disk).into(),
        learners: [7, 8].map(disk).into(),
        ..Membership::default()
    };
    let mut solo = Solo::from(start);

    // Pre-votes: node 5 completes the majority of the outgoing voters.
    assert_eq!(solo.campaign().messages.len(), 5);
    for from in [2, 3, 4, 7, 8] {
        solo.pre_vote_granted(from, 1);
        assert_eq!(solo.status().role, Role::PreCandidate, "{from}");
    }
    solo.pre_vote_granted(5, 1);
    assert_eq!(solo.status().role, Role::Candidate);
    solo.persist();

    // Votes: the same. The new leader sends its no-op to everybody, also to the learners.
    solo.vote_granted(2, 1);
    solo.vote_granted(4, 1);
    let out = solo.vote_granted(5, 1);
    assert_eq!(appends_in(&out), [2, 3, 4, 5, 6, 7, 8]);
}
