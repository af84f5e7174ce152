//! A member of a group that is not bootstrapped yet: it takes entries in, but promises nothing.

use crate::support::solo::*;
use crate::support::{Cluster, membership};
use raft_protocol::*;

/// The answer to a heartbeat of node 2.
fn heartbeat(solo: &mut Solo) -> HeartbeatVerdict {
    let out = solo.heartbeat(2, 1, 7);
    match &out.messages[..] {
        [e] => match e.message {
            Message::HeartbeatReply { verdict, .. } => verdict,
            ref other => panic!("not an answer to a heartbeat: {other:?}"),
        },
        other => panic!("not one message: {other:?}"),
    }
}

#[test]
fn entries_are_acknowledged_only_after_the_bootstrap() {
    let mut start = start(3, &[1], 1);
    start.bootstrapped = false;
    let mut solo = Solo::from(start);

    // Before: entries 2 and 3 are stored and synced, but no answer says so.
    assert!(solo.append(1, (1, 1), 0, &[1, 1]).messages.is_empty());
    assert!(solo.persist().messages.is_empty());
    assert!(solo.append(1, (3, 1), 1, &[]).messages.is_empty());
    assert_eq!(solo.terms(), [1, 1, 1]);
    assert_eq!(solo.status().synced_index, 3);
    let (received, synced) = (3, 0);
    let matched = HeartbeatVerdict::Matched { received, synced };
    assert_eq!(heartbeat(&mut solo), matched);

    // After: both answers count the synced entries.
    solo.step(Input::Bootstrapped(crate::support::membership(3)));
    let synced = 3;
    let matched = HeartbeatVerdict::Matched { received, synced };
    assert_eq!(heartbeat(&mut solo), matched);
    let out = solo.append(1, (3, 1), 0, &[]);
    assert_eq!(verdict_in(&out), Some(AppendVerdict::Matched { index: 3 }));
}

/// Node 1 leads, node 2 is not bootstrapped, and node 3 is down. Nothing is committed before node 2
/// is bootstrapped. Then everything is, although nothing is sent again.
#[test]
fn a_group_commits_as_soon_as_the_member_is_bootstrapped() {
    let mut cluster = Cluster::new(3, crate::support::settings(), 1);
    let mut disk = cluster.node(2).disk.clone();
    disk.bootstrapped = false;
    cluster.place(2, disk);
    cluster.elect(1);
    let commit = cluster.core(1).status().commit;
    cluster.crash(3);

    for i in 0..20 {
        cluster.propose(1, &format!("entry {i}"));
        cluster.tick(1, 3);
        cluster.settle();
    }
    assert_eq!(cluster.core(1).status().role, Role::Leader);
    assert_eq!(cluster.core(1).status().commit, commit);
    assert!(cluster.core(2).status().last_index > commit);

    cluster.step(2, Input::Bootstrapped(crate::support::membership(3)));
    for _ in 0..3 {
        cluster.tick(1, 3);
        cluster.settle();
    }
    assert_eq!(cluster.core(1).status().commit, commit + 20);
}

#[test]
fn a_sole_voter_stands_at_its_first_tick_and_one_of_three_waits() {
    for (nodes, role) in [(1, Role::Candidate), (3, Role::Follower)] {
        let mut restarted = Solo::new(nodes, &[1], 1);
        let mut new = Solo::from(Start {
            base: SnapshotMeta::default(),
            bootstrapped: false,
            ..start(nodes, &[], 0)
        });
        new.step(Input::Bootstrapped(membership(nodes)));
        for solo in [&mut restarted, &mut new] {
            solo.step(Input::Tick);
            assert_eq!(solo.core.status().role, role);
        }
    }
}
