//! Early elections when the connections of the leader end.

use crate::support::{Cluster, settings};
use raft_protocol::*;

/// `leader` leads, all have its whole log, and nothing is in flight.
fn cluster(nodes: u64, leader: NodeId, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, settings(), seed);
    cluster.elect(leader);
    cluster.settle();
    cluster
}

fn followers(cluster: &Cluster, leader: NodeId) -> Vec<NodeId> {
    Vec::from_iter(cluster.up().into_iter().filter(|node| *node != leader))
}

fn tell(cluster: &mut Cluster, leader: NodeId, input: fn(NodeId) -> Input) {
    for node in followers(cluster, leader) {
        cluster.step(node, input(leader));
    }
}

/// Lets the followers tick together. Returns the first tick at which one of them leads, and that
/// one.
fn successor(cluster: &mut Cluster, leader: NodeId) -> Option<(u32, NodeId)> {
    let followers = followers(cluster, leader);
    (1..settings().election_ticks).find_map(|tick| {
        followers.iter().for_each(|node| cluster.tick(*node, 1));
        cluster.settle();
        let leads = |node: &&NodeId| cluster.core(**node).status().role == Role::Leader;
        Some((tick, *followers.iter().find(leads)?))
    })
}

#[test]
fn the_highest_voter_succeeds_a_dead_leader_after_five_ticks() {
    for (nodes, leader, next) in [(3, 1, 3), (3, 3, 2), (5, 2, 5), (5, 5, 4)] {
        let mut cluster = cluster(nodes, leader, nodes + leader);
        cluster.crash(leader);
        tell(&mut cluster, leader, Input::Closed);
        assert_eq!(successor(&mut cluster, leader), Some((5, next)));
        assert_eq!(cluster.core(next).status().term, 2);
    }
}

#[test]
fn each_lower_voter_asks_a_tick_later() {
    for node in 2..=5 {
        let mut cluster = cluster(5, 1, 1);
        cluster.step(node, Input::Closed(1));
        let asks = (1..10).find(|_| {
            cluster.tick(node, 1);
            cluster.core(node).status().role == Role::PreCandidate
        });
        assert_eq!(asks, Some(10 - node));
    }
}

#[test]
fn a_voter_that_is_behind_costs_one_tick() {
    let mut cluster = cluster(3, 1, 1);
    cluster.propose(1, "x");
    cluster.mail.retain(|mail| mail.to == 2);
    cluster.deliver_all();
    cluster.crash(1);
    cluster.settle();
    tell(&mut cluster, 1, Input::Closed);
    assert_eq!(successor(&mut cluster, 1), Some((6, 2)));
}

#[test]
fn a_leader_that_is_heard_or_connects_again_stays() {
    for connects in [false, true] {
        let mut cluster = cluster(3, 1, 1);
        tell(&mut cluster, 1, Input::Closed);
        if connects {
            tell(&mut cluster, 1, Input::Reopened);
        } else {
            cluster.tick(1, settings().heartbeat_ticks);
            cluster.settle();
        }
        assert_eq!(successor(&mut cluster, 1), None);
    }
}

#[test]
fn one_follower_that_has_lost_its_connection_deposes_nobody() {
    let mut cluster = cluster(3, 1, 1);
    cluster.step(3, Input::Closed(1));
    cluster.step(2, Input::Closed(3));
    assert_eq!(successor(&mut cluster, 1), None);
    assert_eq!(cluster.core(3).status().term, 1);
}

#[test]
fn nobody_helps_before_a_heartbeat_is_missed() {
    let mut cluster = cluster(3, 1, 1);
    cluster.crash(1);
    tell(&mut cluster, 1, Input::Closed);
    cluster.tick(2, settings().heartbeat_ticks);
    cluster.tick(3, 5);
    cluster.settle();
    assert_eq!(cluster.core(3).status().role, Role::PreCandidate);
}
