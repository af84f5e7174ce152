//! How a leader notices that appends to a follower were lost.

use crate::support::solo::*;
use raft_protocol::*;

/// The leader of term 1 of three nodes. Both followers have its no-op.
fn leader() -> Solo {
    let mut solo = Solo::leader(3, &[], 0);
    solo.persist();
    for follower in [2, 3] {
        solo.acknowledge(follower, 1, 1);
    }
    solo
}

/// Node 3 answers a heartbeat round: it has the log through `index`.
fn has(solo: &mut Solo, index: Index, round: u64) -> Output {
    let verdict = HeartbeatVerdict::Matched {
        received: index,
        synced: index,
    };
    let reply = Message::HeartbeatReply {
        term: 1,
        round,
        verdict,
    };
    solo.receive(3, reply)
}

/// Ticks until the next heartbeat round begins, and returns its number.
fn next_round(solo: &mut Solo) -> u64 {
    loop {
        if let Some(round) = rounds_in(&solo.step(Input::Tick)).first() {
            // Node 2 answers, so that the leader keeps its quorum.
            solo.acknowledge(2, 1, 1);
            return *round;
        }
    }
}

/// All appends in flight are lost, together with their connection. And each answer to a heartbeat
/// takes longer than the next round takes to begin, so no answer is ever for the newest round.
#[test]
fn a_window_that_was_lost_is_noticed_however_late_heartbeats_are_answered() {
    let mut solo = leader();
    let mut sent = 0;
    for n in 0..10 {
        let out = solo.step(Input::Propose(vec![Payload::from(n.to_string().as_str())]));
        sent += appends_in(&out).iter().filter(|to| **to == 3).count();
    }
    assert_eq!(sent, 4, "the pipeline is full");

    let mut round = next_round(&mut solo);
    for _ in 0..5 {
        let newer = next_round(&mut solo);
        if appends_in(&has(&mut solo, 1, round)).contains(&3) {
            return;
        }
        round = newer;
    }
    panic!("the leader sends nothing more to the follower");
}

/// Appends that left after a round may still be on their way when the answer to the round arrives.
#[test]
fn appends_sent_after_a_round_do_not_count_as_lost() {
    let mut solo = leader();
    for _ in 0..5 {
        let round = next_round(&mut solo);
        let out = solo.step(Input::Propose(vec![Payload::from("a")]));
        assert!(appends_in(&out).contains(&3));
        let last = solo.terms().len() as Index;
        assert!(!appends_in(&has(&mut solo, last - 1, round)).contains(&3));
        solo.acknowledge(3, 1, last);
    }
}
