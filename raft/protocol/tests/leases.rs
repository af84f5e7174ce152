//! Leader leases (thesis §6.4.1).

use crate::support::solo::*;
use crate::support::{Cluster, settings};
use raft_protocol::*;

const LEASE: Time = 200;
const GRANT: Time = 250;

fn with_times() -> Settings {
    Settings {
        lease_time: LEASE,
        grant_time: GRANT,
        ..settings()
    }
}

/// Steps as the driver does: the core learns the time only if it asks.
fn at(solo: &mut Solo, time: Time, input: Input) -> Output {
    if solo.core.needs_clock(&input) {
        solo.step(Input::Clock(time));
    }
    solo.step(input)
}

fn from(from: NodeId, message: Message) -> Input {
    Input::Receive { from, message }
}

fn node(nodes: u64, term: Term) -> Solo {
    let mut start = start(nodes, &[], term);
    start.settings = with_times();
    Solo::from(start)
}

/// The leader of term 1, with leases on and entry 1 committed, if it `commits`.
fn leader(nodes: u64, commits: bool) -> Solo {
    let mut solo = node(nodes, 0);
    solo.step(Input::Leases(true));
    solo.campaign();
    (2..=nodes).for_each(|from| drop(solo.pre_vote_granted(from, 1)));
    solo.persist();
    (2..=nodes).for_each(|from| drop(solo.vote_granted(from, 1)));
    solo.persist();
    if commits {
        (2..=nodes).for_each(|from| drop(solo.acknowledge(from, 1, 1)));
    }
    solo
}

/// Lets a heartbeat come due at `time`. Returns whether it asks for a lease.
fn asks(solo: &mut Solo, time: Time) -> bool {
    let request = Message::LeaseRequest {
        term: 1,
        sent: time,
    };
    let sent = (0..settings().heartbeat_ticks).flat_map(|_| at(solo, time, Input::Tick).messages);
    sent.filter(|e| e.message == request).count() > 0
}

fn grant(solo: &mut Solo, from: NodeId, sent: Time) {
    solo.receive(from, Message::LeaseGrant { term: 1, sent });
}

/// A leader of three with a lease from time 1000.
fn holder() -> Solo {
    let mut solo = leader(3, true);
    assert!(asks(&mut solo, 1000));
    grant(&mut solo, 2, 1000);
    solo
}

/// Whether a leased read is answered at once, with no message.
fn reads(solo: &mut Solo, time: Time) -> bool {
    let out = at(solo, time, Input::LeasedRead(time));
    out.messages.is_empty() && out.reads.iter().any(|read| read.result == Ok(1))
}

/// A follower of node 2 that has granted a lease at time 1000, and has given that leader up.
fn granter() -> Solo {
    let mut solo = node(3, 0);
    let request = Message::LeaseRequest { term: 1, sent: 7 };
    let out = at(&mut solo, 1000, from(2, request));
    assert!(out.messages.is_empty(), "the term is not on disk");
    let message = Message::LeaseGrant { term: 1, sent: 7 };
    assert_eq!(solo.persist().messages, [Envelope { to: 2, message }]);
    solo.step(Input::Closed(2));
    for _ in 0..100 {
        let out = at(&mut solo, 1001, Input::Tick);
        assert!(out.messages.is_empty(), "it does not campaign");
    }
    solo
}

/// Whether node 3 gets the pre-vote, and the vote, for term 5.
fn supports(solo: &mut Solo, time: Time, transfer: bool) -> [bool; 2] {
    let (term, last_index, last_term) = (5, 9, 1);
    let pre_vote = Message::PreVote {
        term,
        last_index,
        last_term,
    };
    let vote = Message::Vote {
        term,
        last_index,
        last_term,
        transfer,
    };
    let would = vote_in(&at(solo, time, from(3, pre_vote)));
    at(solo, time, from(3, vote));
    [would, vote_in(&solo.persist())].map(|granted| granted == Some(true))
}

#[test]
fn a_lease_counts_from_its_request_and_ends_without_a_tick() {
    let mut solo = leader(3, true);
    assert!(asks(&mut solo, 1000));
    assert!(!reads(&mut solo, 1100));
    grant(&mut solo, 2, 1000);
    assert!(reads(&mut solo, 1000 + LEASE - 1));
    assert!(!reads(&mut solo, 1000 + LEASE));
}

#[test]
fn a_lease_needs_the_grants_of_a_quorum() {
    let mut solo = leader(5, true);
    asks(&mut solo, 1000);
    grant(&mut solo, 2, 1000);
    assert!(!reads(&mut solo, 1001));
    grant(&mut solo, 5, 1000);
    assert!(reads(&mut solo, 1002));
}

#[test]
fn only_a_leased_read_is_answered_by_a_lease() {
    let mut solo = holder();
    assert!(at(&mut solo, 1001, Input::Read(1)).reads.is_empty());
    assert!(reads(&mut solo, 1001));
    // The round of the first read shows that the leader was replaced in spite of its lease.
    let out = solo.acknowledge(3, 2, 0);
    let (id, result) = (1, Err(ReadRefusal::Deposed));
    assert_eq!(out.reads, [ReadOutcome { id, result }]);
}

#[test]
fn a_forwarded_read_is_not_answered_by_a_lease() {
    let mut solo = leader(5, true);
    asks(&mut solo, 1000);
    (2..=5).for_each(|from| grant(&mut solo, from, 1000));
    assert!(reads(&mut solo, 1001));
    let (term, incarnation, id) = (1, 1, 1);
    let request = Message::ReadIndex {
        term,
        incarnation,
        id,
    };
    let out = at(&mut solo, 1001, from(3, request));
    let is_answer = |e: &Envelope| matches!(e.message, Message::ReadIndexReply { .. });
    assert!(!out.messages.is_empty() && !out.messages.iter().any(is_answer));
}

#[test]
fn a_lease_serves_no_read_before_the_term_has_committed_an_entry() {
    let mut solo = leader(3, false);
    asks(&mut solo, 1000);
    grant(&mut solo, 2, 1000);
    assert!(at(&mut solo, 1001, Input::LeasedRead(1)).reads.is_empty());
}

#[test]
fn a_lease_is_counted_by_the_members_in_force() {
    let mut solo = holder();
    solo.step(Input::Change(Change::Remove(2)));
    assert!(solo.core.membership().is_joint());
    assert!(!reads(&mut solo, 1001));
    grant(&mut solo, 3, 1000);
    assert!(reads(&mut solo, 1002));
}

#[test]
fn without_the_setting_a_lease_is_neither_used_nor_asked_for() {
    let mut solo = holder();
    solo.step(Input::Leases(false));
    assert!(!reads(&mut solo, 1001) && !asks(&mut solo, 1000));
}

#[test]
fn a_grant_of_a_time_that_has_not_come_is_ignored() {
    let mut solo = leader(3, true);
    asks(&mut solo, 1000);
    grant(&mut solo, 2, 5000);
    assert!(!reads(&mut solo, 1001));
}

#[test]
fn a_transfer_ends_the_lease_for_the_rest_of_the_term() {
    let mut solo = holder();
    solo.step(Input::Transfer(Some(3)));
    assert!(!reads(&mut solo, 1001));
    solo.receive(3, Message::TimeoutRefused { term: 1 });
    assert_eq!(solo.status().transfer, None);
    grant(&mut solo, 2, 1000);
    assert!(!reads(&mut solo, 1002) && !asks(&mut solo, 1003));
}

#[test]
fn a_grant_withholds_the_vote_but_not_from_a_transfer() {
    assert_eq!(supports(&mut granter(), 999 + GRANT, false), [false; 2]);
    assert_eq!(supports(&mut granter(), 1000 + GRANT, false), [true; 2]);
    assert_eq!(supports(&mut granter(), 1001, true), [false, true]);
}

#[test]
fn a_grant_outlasts_its_term() {
    let mut solo = granter();
    solo.acknowledge(3, 2, 0);
    solo.persist();
    assert_eq!(solo.status().term, 2);
    assert_eq!(supports(&mut solo, 1002, false), [false; 2]);
}

#[test]
fn a_restarted_node_withholds_its_vote_unless_it_is_new_or_alone() {
    assert_eq!(supports(&mut node(3, 1), GRANT - 1, false), [false; 2]);
    assert_eq!(supports(&mut node(3, 1), GRANT, false), [true; 2]);
    assert_eq!(supports(&mut node(3, 0), 0, false), [true; 2]);
    assert!(at(&mut node(1, 1), 0, Input::Tick).write.is_some());
}

#[test]
fn a_node_that_abstains_grants_nothing() {
    let mut start = start(3, &[], 1);
    start.hard_state.abstain = Some(Abstain { term: 1, index: 5 });
    let out = Solo::from(start).receive(2, Message::LeaseRequest { term: 1, sent: 0 });
    assert!(out.messages.is_empty());
}

#[test]
fn the_highest_voter_succeeds_a_dead_leader_two_ticks_after_the_grants() {
    let mut cluster = Cluster::new(3, with_times(), 1);
    cluster.step(1, Input::Leases(true));
    cluster.elect(1);
    cluster.tick(1, settings().heartbeat_ticks);
    cluster.settle();
    cluster.crash(1);
    for id in [2, 3] {
        cluster.step(id, Input::Closed(1));
    }
    // The grants end at the fifth tick, before any election timeout.
    let elected = (1..10).find(|tick| {
        for id in [2, 3] {
            cluster.step(id, Input::Clock(tick * GRANT / 5));
            cluster.tick(id, 1);
        }
        cluster.settle();
        cluster.leader().is_some()
    });
    assert_eq!((elected, cluster.leader()), (Some(6), Some(3)));
}
