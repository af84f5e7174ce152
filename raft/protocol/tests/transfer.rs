//! Leadership transfer (thesis §3.10). The transcripts `transfer*.txt` show the same step by step.

use crate::support::{Cluster, Parcel, settings};
use raft_protocol::*;

/// Node 1 leads, all have its whole log, and nothing is in flight.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(3, settings(), 1);
    cluster.elect(1);
    cluster.settle();
    cluster
}

/// Whether a request to take over is on its way to `to`.
fn is_told(cluster: &Cluster, to: NodeId) -> bool {
    let told = |parcel: &Parcel| matches!(parcel, Parcel::Message(Message::TimeoutNow { .. }));
    cluster.mail.iter().any(|m| m.to == to && told(&m.parcel))
}

#[test]
fn a_leader_that_hands_over_accepts_no_commands() {
    let mut cluster = cluster();
    cluster.step(1, Input::Transfer(Some(3)));
    let leader = Some(3);
    let proposed = cluster.propose(1, "x");
    assert_eq!(proposed, Some(Proposed::NotLeader { leader }));
}

#[test]
fn the_target_is_told_when_it_has_the_whole_log() {
    let mut cluster = cluster();
    cluster.propose(1, "x");
    cluster.mail.clear();
    cluster.step(1, Input::Transfer(Some(2)));
    assert!(!is_told(&cluster, 2), "it lacks the last entry");
    cluster.tick(1, 3); // a heartbeat finds out that the entry was lost
    while !is_told(&cluster, 2) {
        assert_eq!(cluster.leader(), Some(1));
        cluster.persist(2);
        assert!(!cluster.mail.is_empty(), "the target is never told");
        for mail in std::mem::take(&mut cluster.mail) {
            cluster.deliver(mail);
        }
    }
    assert_eq!(cluster.core(2).status().synced_index, 2);
}

#[test]
fn all_members_vote_for_the_target_though_a_leader_is_live() {
    let mut cluster = cluster();
    cluster.step(1, Input::Transfer(Some(2)));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(
        cluster.core(2).status().term,
        2,
        "the first attempt succeeds"
    );
}

#[test]
fn a_target_that_does_not_answer_is_given_up() {
    let mut cluster = cluster();
    cluster.crash(2);
    cluster.step(1, Input::Transfer(Some(2)));
    assert_eq!(cluster.core(1).status().transfer, Some(2));
    for _ in 0..settings().election_ticks {
        cluster.tick(1, 1);
        cluster.settle();
    }
    assert_eq!(cluster.core(1).status().transfer, None);
    let proposed = cluster.propose(1, "x");
    assert!(matches!(proposed, Some(Proposed::Accepted { .. })));
}
