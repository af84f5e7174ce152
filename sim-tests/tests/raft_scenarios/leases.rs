//! Reads without a heartbeat round: at a follower that is a quorum with its leader, and by a lease.
//! I8 judges the index of every read.

use crate::raft_scenarios::common::*;
use raft::replica::{LEASE, LEASE_GRANT, MAX_CLOCK_DRIFT_PPM};
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{RaftCluster, RaftOptions, trace, wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::net::inject::{Verdict, set_judge};

/// Far longer than a sync, and short enough for heartbeats to keep a lease.
const ROUND_TRIP: Duration = Duration::from_millis(60);
/// The deadline of a request that a fault may leave unanswered.
const SHORT: Duration = Duration::from_millis(100);
/// The rate of a clock that all but stands still.
const FROZEN_PPM: i64 = -999_999;

/// Waits for a leader that every member knows, and that has a lease if leases are on.
async fn steady_leader(c: &RaftCluster) -> u64 {
    let index = c.agree(b"steady", LONG).await;
    c.settle(&c.ids(), index).await;
    millis(500).await;
    c.wait_leader(&c.ids()).await
}

/// The same, with the members a round trip apart.
async fn distant_leader(c: &RaftCluster) -> u64 {
    steady_leader(c).await;
    let way = ROUND_TRIP / 2;
    c.nodes.network(0.0, way..way + Duration::from_micros(100));
    steady_leader(c).await
}

/// The round trips of a leased read at `node`, right after a write that it must see.
async fn trips(c: &RaftCluster, node: u64) -> u128 {
    let written = command("seen", c.applied().len());
    c.agree(&written, LONG).await;
    let since = world::clock::now();
    let all = c
        .read_leased(node, LONG)
        .await
        .expect("the group is healthy");
    assert_eq!(all.last(), Some(&written));
    (since.elapsed() + ROUND_TRIP / 2).as_micros() / ROUND_TRIP.as_micros()
}

/// Checks the round trips of reads at the leader, and at each follower.
async fn costs(c: &RaftCluster, leader: u64, at_leader: u128, at_follower: u128) {
    for _ in 0..4 {
        assert_eq!(trips(c, leader).await, at_leader, "at the leader");
        for node in c.others(&[leader]) {
            assert_eq!(trips(c, node).await, at_follower, "at follower {node}");
            millis(wire::below(100)).await;
        }
    }
}

#[simulated::test]
async fn a_follower_of_three_reads_in_one_round_trip() {
    scenario(RaftOptions::of(3), |c| async move {
        let leader = distant_leader(&c).await;
        costs(&c, leader, 1, 1).await;
    })
    .await;
}

#[simulated::test]
async fn a_lease_saves_the_leader_a_round_trip_until_it_is_switched_off() {
    scenario(RaftOptions::of(5), |c| async move {
        c.set_leases(true);
        let leader = distant_leader(&c).await;
        costs(&c, leader, 0, 2).await;
        c.set_leases(false);
        costs(&c, leader, 1, 2).await;
    })
    .await;
}

#[simulated::test]
async fn ten_readers_do_not_wait_for_each_others_rounds() {
    scenario(RaftOptions::of(3), |c| async move {
        let leader = distant_leader(&c).await;
        let mut readers = Vec::new();
        for _ in 0..10 {
            let c = c.clone();
            readers.push(world::sync::spawn(async move {
                let since = world::clock::now();
                c.read_leased(leader, LONG)
                    .await
                    .expect("the group is healthy");
                since.elapsed()
            }));
            millis(1).await;
        }
        for reader in readers {
            let took = reader.await.expect("not cancelled");
            assert!(took < ROUND_TRIP * 5 / 4, "{took:?}");
        }
    })
    .await;
}

/// One client that writes, and one at each member that reads.
struct Clients {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Clients {
    fn start(c: &RaftCluster) -> Clients {
        let (stop, written) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let writer = write_until(c.clone(), stop.clone(), written.clone());
        let mut tasks = vec![world::sync::spawn(writer)];
        for node in c.ids() {
            let reader = read_until(c.clone(), node, stop.clone(), written.clone());
            tasks.push(world::sync::spawn(reader));
        }
        Clients { stop, tasks }
    }

    async fn finish(self) {
        self.stop.store(true, Relaxed);
        for task in self.tasks {
            task.await.expect("no read is stale");
        }
        assert!(trace::marks().contains_key("lease: a read needs no round"));
    }
}

async fn write_until(c: RaftCluster, stop: Arc<AtomicBool>, written: Arc<AtomicUsize>) {
    while !stop.load(Relaxed) {
        if let Some(leader) = c.leader_among(&c.ids())
            && c.propose(leader, "w", SHORT).await.is_ok()
        {
            written.fetch_add(1, Relaxed);
        }
        millis(60).await;
    }
}

async fn read_until(c: RaftCluster, node: u64, stop: Arc<AtomicBool>, written: Arc<AtomicUsize>) {
    while !stop.load(Relaxed) {
        let before = written.load(Relaxed);
        if let Some(all) = c.read_leased(node, SHORT).await {
            let seen = all.iter().filter(|command| **command == b"w").count();
            assert!(seen >= before, "node {node} read {seen} of {before} writes");
        }
        millis(15).await;
    }
}

/// The worst that leases allow: the leader's clock is slow, and all others are fast.
fn drift_against(c: &RaftCluster, leader: u64) {
    for node in c.ids() {
        let sign = if node == leader { -1 } else { 1 };
        c.nodes.clock_rate(c.key(node), sign * MAX_CLOCK_DRIFT_PPM);
    }
}

/// A firewall ends the leader's connections at their next frame. Its followers suspect it, and
/// without a lease they would elect another one after five ticks.
fn reset_connections(leader: u64) {
    set_judge(Some(Box::new(move |passing| {
        match passing.from.node == leader {
            true => Verdict::Reset,
            false => Verdict::Pass,
        }
    })));
}

#[simulated::test]
async fn reads_by_a_lease_are_linearizable_while_clocks_keep_the_assumption() {
    scenario(RaftOptions::of(3), |c| async move {
        c.set_leases(true);
        let clients = Clients::start(&c);
        for round in 0..12 {
            let leader = steady_leader(&c).await;
            let rest = c.others(&[leader]);
            drift_against(&c, leader);
            millis(wire::below(100)).await;
            match round % 6 {
                0 => c.isolate(&[leader]),
                1 => {
                    reset_connections(leader);
                    millis(wire::below(120)).await;
                    c.isolate(&[leader]);
                }
                2 => {
                    c.nodes.pause(c.key(leader));
                    c.agree_among(&rest, b"while it is paused", LONG).await;
                    c.isolate(&[leader]);
                    c.nodes.resume(c.key(leader));
                }
                3 => {
                    // One follower keeps campaigning. The other restarts with a grant open.
                    c.nodes.partition(&[&[c.key(leader)], &[c.key(rest[0])]]);
                    millis(1500).await;
                    c.nodes.cut(c.key(leader), c.key(rest[1]));
                    c.crash(rest[1]);
                    c.start(rest[1]);
                }
                4 => {
                    // The leader does not hear that its target has won.
                    for node in &rest {
                        c.nodes.cut(c.key(*node), c.key(leader));
                    }
                    c.transfer(leader, rest[0]).await;
                }
                _ => wire::faults(wire::Faults::unreliable()),
            }
            millis(1200).await;
            wire::install();
            c.nodes.heal();
        }
        heal_and_settle(&c).await;
        clients.finish().await;
    })
    .await;
}

#[simulated::test]
async fn reads_by_a_lease_are_linearizable_while_members_are_removed() {
    scenario(RaftOptions::of(5), |c| async move {
        c.set_leases(true);
        steady_leader(&c).await;
        let (clients, mut members) = (Clients::start(&c), c.ids());
        for removes_leader in [false, true] {
            millis(1000).await;
            let leader = c.wait_leader(&members).await;
            drift_against(&c, leader);
            let is_next = |node: &&u64| (**node == leader) == removes_leader;
            let leaves = *members.iter().find(is_next).expect("there are several");
            eventually("the removal", LONG, || async {
                match c.leader_among(&members) {
                    Some(leader) => c.remove(leader, leaves).await,
                    None => false,
                }
            })
            .await;
            // The change is not over: its second entry may still be on its way.
            c.isolate(&[leader]);
            millis(1500).await;
            c.nodes.heal();
            members.retain(|node| *node != leaves);
            c.agree_among(&members, b"without it", LONG).await;
        }
        clients.finish().await;
    })
    .await;
}

#[simulated::test]
async fn a_dead_leader_is_replaced_soon_after_its_lease() {
    scenario(RaftOptions::of(3), |c| async move {
        c.set_leases(true);
        let mut times = Vec::new();
        for _ in 0..5 {
            let leader = steady_leader(&c).await;
            c.crash(leader);
            let died = world::clock::now();
            c.wait_leader(&c.others(&[leader])).await;
            times.push(died.elapsed());
            c.start(leader);
        }
        // Now and then two members split the vote. An election timeout is twice a grant.
        times.sort();
        assert!(times[0] > LEASE * 3 / 4, "{times:?}");
        assert!(times[2] < 2 * LEASE_GRANT, "{times:?}");
    })
    .await;
}

/// The leader is cut off and its clock stands still, until the others have committed an entry.
/// Returns that leader.
async fn replaced_while_its_clock_stands(c: &RaftCluster) -> u64 {
    let leader = steady_leader(c).await;
    c.nodes.pause(c.key(leader));
    c.nodes.clock_rate(c.key(leader), FROZEN_PPM);
    c.isolate(&[leader]);
    c.agree_among(&c.others(&[leader]), b"new", LONG).await;
    c.nodes.clock_rate(c.key(leader), 0);
    c.nodes.resume(c.key(leader));
    leader
}

#[simulated::test]
#[should_panic(expected = "I8")]
async fn a_clock_outside_the_assumption_gives_a_stale_read() {
    scenario(RaftOptions::of(3), |c| async move {
        c.set_leases(true);
        let old = replaced_while_its_clock_stands(&c).await;
        c.read_leased(old, SHORT).await;
    })
    .await;
}

/// In the same schedule, a read that has not chosen the lease waits for a quorum in vain.
#[simulated::test]
async fn a_clock_outside_the_assumption_makes_no_default_read_stale() {
    scenario(RaftOptions::of(3), |c| async move {
        c.set_leases(true);
        let old = replaced_while_its_clock_stands(&c).await;
        assert_eq!(c.read(old, SHORT).await, None);
    })
    .await;
}

#[simulated::test]
async fn without_leases_no_clock_gives_a_stale_read() {
    scenario(RaftOptions::of(3), |c| async move {
        let old = replaced_while_its_clock_stands(&c).await;
        assert_eq!(c.read_leased(old, SHORT).await, None);
    })
    .await;
}

/// The suspension is too short to end the term.
#[simulated::test]
async fn a_suspension_of_the_machine_counts_against_the_lease() {
    scenario(RaftOptions::of(3), |c| async move {
        c.set_leases(true);
        let old = replaced_while_its_clock_stands(&c).await;
        c.nodes.wake_after(c.key(old), 2 * LEASE_GRANT);
        assert_eq!(c.read_leased(old, SHORT).await, None);
    })
    .await;
}
