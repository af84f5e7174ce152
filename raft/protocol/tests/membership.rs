//! Changes of the members (§6; thesis §4). The transcripts `members*.txt` show the same step by
//! step, and `walk` changes members at random.

use crate::support::{Cluster, settings};
use raft_protocol::*;

/// Node 1 leads, all have its whole log, and nothing is in flight.
fn cluster(nodes: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, settings(), 1);
    cluster.elect(1);
    heartbeats(&mut cluster, 1);
    cluster
}

/// Lets the clock of a leader run for some heartbeats, and starts members that are admitted.
fn heartbeats(cluster: &mut Cluster, leader: NodeId) {
    for _ in 0..12 {
        cluster.tick(leader, 1);
        cluster.settle();
        cluster.start_new_members();
    }
}

fn change(cluster: &mut Cluster, change: Change) -> Result<Changed, ChangeRefusal> {
    let out = cluster.step(1, Input::Change(change));
    out.changed.expect("every change is answered")
}

fn add(disk: DiskId, goal: Option<Goal>) -> Change {
    let address = format!("server-{disk}:7000");
    Change::Add {
        disk,
        address,
        goal,
    }
}

fn voters(cluster: &Cluster) -> Vec<NodeId> {
    let leader = cluster.leader().expect("there is a leader");
    let membership = cluster.core(leader).membership();
    assert!(!membership.is_joint() && membership.goals.is_empty());
    membership.voters.keys().copied().collect()
}

#[test]
fn a_group_of_one_grows_to_three_and_shrinks_again() {
    let mut cluster = cluster(1);
    for disk in [2, 3] {
        let added = change(&mut cluster, add(disk, Some(Goal::Vote))).expect("it is possible");
        assert_eq!(added.node, disk as NodeId);
        heartbeats(&mut cluster, 1);
    }
    assert_eq!(voters(&cluster), [1, 2, 3]);
    for node in [2, 3] {
        change(&mut cluster, Change::Remove(node)).expect("it is possible");
        heartbeats(&mut cluster, 1);
    }
    assert_eq!(voters(&cluster), [1]);
    let last = change(&mut cluster, Change::Remove(1));
    assert_eq!(last, Err(ChangeRefusal::LastVoter));
}

/// Admits a learner that completes a group of three. Returns the number of voters after that.
fn complete(cluster: &mut Cluster, disk: DiskId) -> usize {
    change(cluster, add(disk, Some(Goal::Complete(3)))).expect("it is possible");
    heartbeats(cluster, 1);
    cluster.core(1).membership().voters.len()
}

#[test]
fn one_voter_becomes_three_in_one_step() {
    let mut cluster = cluster(1);
    assert_eq!(complete(&mut cluster, 2), 1);
    let second = change(&mut cluster, add(3, Some(Goal::Complete(3)))).expect("it is possible");
    heartbeats(&mut cluster, 1);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    // One joint membership, and its end.
    assert_eq!(cluster.core(1).membership_index(), second.index + 2);
}

#[test]
fn a_learner_that_completes_a_group_waits_for_a_second_one_that_answers() {
    let mut cluster = cluster(1);
    complete(&mut cluster, 2);
    cluster.crash(2);
    heartbeats(&mut cluster, 1);
    assert_eq!(complete(&mut cluster, 3), 1);
    // The goal is in the log, so it outlasts the leader's term.
    cluster.crash(1);
    cluster.restart(1);
    heartbeats(&mut cluster, 1);
    heartbeats(&mut cluster, 1);
    assert_eq!(complete(&mut cluster, 4), 3);
    cluster.restart(2);
    heartbeats(&mut cluster, 1);
    let membership = cluster.core(1).membership();
    assert_eq!(Vec::from_iter(membership.voters.keys().copied()), [1, 3, 4]);
    assert_eq!(Vec::from_iter(membership.learners.keys().copied()), [2]);
}

#[test]
fn one_learner_completes_a_group_of_two_and_none_a_group_of_three() {
    let mut cluster = cluster(2);
    assert_eq!(complete(&mut cluster, 3), 3);
    assert_eq!(complete(&mut cluster, 4), 3);
}

#[test]
fn a_number_is_never_given_twice() {
    let mut cluster = cluster(3);
    let first = change(&mut cluster, add(10, None)).expect("it is possible");
    heartbeats(&mut cluster, 1);
    change(&mut cluster, Change::Remove(first.node)).expect("it is possible");
    heartbeats(&mut cluster, 1);
    let again = change(&mut cluster, add(10, None)).expect("it is possible");
    assert_eq!((first.node, again.node), (4, 5));
}

#[test]
fn a_repeated_change_is_confirmed() {
    let mut cluster = cluster(3);
    let replace = || add(10, Some(Goal::Replace(3)));
    let first = change(&mut cluster, replace());
    assert_eq!(change(&mut cluster, replace()), first, "under way");
    heartbeats(&mut cluster, 1);
    assert_eq!(voters(&cluster), [1, 2, 4]);
    let after = cluster.core(1).status().last_index;
    assert_eq!(change(&mut cluster, replace()).map(|c| c.node), Ok(4));
    assert_eq!(
        change(&mut cluster, Change::Remove(3)).map(|c| c.node),
        Ok(3)
    );
    assert_eq!(
        cluster.core(1).status().last_index,
        after,
        "nothing is left to do"
    );
}

/// A member may move to another address. Its disk tells who it is.
#[test]
fn a_known_disk_at_another_address_is_the_same_member() {
    let mut cluster = cluster(3);
    let moved = Change::Add {
        disk: 2,
        address: "elsewhere:7000".to_owned(),
        goal: None,
    };
    assert_eq!(change(&mut cluster, moved).map(|c| c.node), Ok(2));
    heartbeats(&mut cluster, 1);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    for node in 1..=3 {
        let addresses = &cluster.core(node).membership().addresses;
        assert_eq!(addresses[&2], "elsewhere:7000");
    }
}

#[test]
fn changes_that_make_no_sense_are_refused() {
    let mut cluster = cluster(3);
    let mut refusal = |c| change(&mut cluster, c).expect_err("it is refused");
    assert_eq!(refusal(Change::Remove(9)), ChangeRefusal::NoMember(9));
    let stranger = add(10, Some(Goal::Replace(9)));
    assert_eq!(refusal(stranger), ChangeRefusal::NoMember(9));
    change(&mut cluster, add(10, Some(Goal::Replace(3)))).expect("it is possible");
    let second = change(&mut cluster, add(11, Some(Goal::Replace(3))));
    assert_eq!(second, Err(ChangeRefusal::ReplacedBy(4)));
    assert_eq!(
        change(&mut cluster, add(11, None)),
        Err(ChangeRefusal::Busy)
    );
}

#[test]
fn a_group_has_a_limited_size() {
    let mut cluster = cluster(1);
    for disk in 2..=MAX_MEMBERS as DiskId {
        change(&mut cluster, add(disk, None)).expect("there is space");
        cluster.settle();
    }
    let last = change(&mut cluster, add(100, None));
    assert_eq!(last, Err(ChangeRefusal::TooMany));
}

#[test]
fn a_change_that_leaves_no_majority_is_refused() {
    let mut cluster = cluster(3);
    cluster.crash(3);
    for _ in 0..2 * settings().election_ticks {
        cluster.tick(1, 1);
        cluster.settle();
    }
    let removed = change(&mut cluster, Change::Remove(2));
    assert_eq!(removed, Err(ChangeRefusal::NoMajority([3].into())));
    change(&mut cluster, Change::Remove(3)).expect("1 and 2 are a majority");
    heartbeats(&mut cluster, 1);
    assert_eq!(voters(&cluster), [1, 2]);
}

/// It answers, and acknowledged everything before it lost its state. But until it has a snapshot,
/// it acknowledges nothing more.
#[test]
fn a_member_that_waits_for_a_snapshot_is_no_part_of_a_majority() {
    let mut cluster = cluster(3);
    let message = Message::AppendReply {
        term: cluster.core(1).status().term,
        verdict: AppendVerdict::NeedSnapshot,
    };
    cluster.step(1, Input::Receive { from: 2, message });
    let removed = change(&mut cluster, Change::Remove(3));
    assert_eq!(removed, Err(ChangeRefusal::NoMajority([2].into())));
}

/// After damage it abstains until it has an entry of the leader's term again.
#[test]
fn a_member_that_lost_entries_is_no_part_of_a_majority() {
    let mut cluster = cluster(3);
    let lost = Message::HeartbeatReply {
        term: cluster.core(1).status().term,
        round: 0,
        verdict: HeartbeatVerdict::Lost {
            hint_index: 0,
            hint_term: 0,
        },
    };
    let lost = Input::Receive {
        from: 2,
        message: lost,
    };
    cluster.step(1, lost);
    let removed = change(&mut cluster, Change::Remove(3));
    assert_eq!(removed, Err(ChangeRefusal::NoMajority([2].into())));
    cluster.settle();
    change(&mut cluster, Change::Remove(3)).expect("2 has all entries again");
}

#[test]
fn a_learner_that_does_not_answer_gets_no_vote() {
    let mut cluster = cluster(3);
    let added = change(&mut cluster, add(10, Some(Goal::Vote))).expect("it is possible");
    cluster.settle();
    cluster.start_new_members();
    cluster.crash(added.node);
    heartbeats(&mut cluster, 1);
    let membership = cluster.core(1).membership();
    assert_eq!(membership.voters.len(), 3);
    assert_eq!(membership.goals.get(&added.node), Some(&Goal::Vote));
    cluster.restart(added.node);
    heartbeats(&mut cluster, 1);
    assert_eq!(voters(&cluster), [1, 2, 3, 4]);
}

#[test]
fn only_a_leader_changes_the_members() {
    let mut cluster = cluster(3);
    let out = cluster.step(2, Input::Change(Change::Remove(3)));
    assert_eq!(out.changed, Some(Err(ChangeRefusal::NotLeader(Some(1)))));
}

/// The initial members become the base of the log, also below a membership in it: a later leader
/// may cut that one off.
#[test]
fn the_first_members_are_known_after_a_cut() {
    let entry = |term, index, body| Entry { term, index, body };
    let mut core = Core::new(Start {
        id: 1,
        settings: settings(),
        seed: 1,
        hard_state: HardState::default(),
        base: SnapshotMeta::default(),
        entries: vec![entry(
            1,
            1,
            Body::Members(Box::new(crate::support::membership(5))),
        )],
        applied: 0,
        commit: 0,
        bootstrapped: false,
        state_lost: false,
    });
    core.step(Input::Bootstrapped(crate::support::membership(3)));
    assert_eq!(core.membership(), &crate::support::membership(5));
    let append = Message::Append {
        term: 2,
        prev_index: 0,
        prev_term: 0,
        commit: 0,
        entries: vec![entry(2, 1, Body::Noop)],
    };
    core.step(Input::Receive {
        from: 2,
        message: append,
    });
    assert_eq!(core.membership(), &crate::support::membership(3));
}

#[test]
fn the_removal_of_a_learner_that_comes_after_its_promotion_is_refused() {
    let mut cluster = cluster(3);
    for (disk, goal) in [(4, Some(Goal::Replace(3))), (5, None)] {
        change(&mut cluster, add(disk, goal)).expect("it is possible");
        heartbeats(&mut cluster, 1);
        heartbeats(&mut cluster, 1);
    }
    let late = change(&mut cluster, Change::RemoveLearner(4));
    assert_eq!(late, Err(ChangeRefusal::Votes(4)));
    for _ in 0..2 {
        change(&mut cluster, Change::RemoveLearner(5)).expect("it may be repeated");
        heartbeats(&mut cluster, 1);
    }
    assert_eq!(voters(&cluster), [1, 2, 4]);
    assert!(cluster.core(1).membership().learners.is_empty());
}

/// Commits a command, and compacts the leader's log through it.
fn compact(cluster: &mut Cluster) {
    cluster.propose(1, "x").expect("it leads");
    heartbeats(cluster, 1);
    let leader = cluster.nodes.get_mut(&1).expect("it exists");
    let index = leader.flush();
    leader.disk.compact(index);
    cluster.step(1, Input::Compact(index));
    assert_eq!(cluster.core(1).base().index, index);
}

#[test]
fn a_compaction_neither_outdates_an_admission_nor_hides_a_change() {
    let mut cluster = cluster(3);
    let seen = cluster.core(1).membership_index();
    let late = || Change::Since(seen, Box::new(add(4, None)));
    for step in [late(), Change::RemoveLearner(4)] {
        compact(&mut cluster);
        change(&mut cluster, step).expect("it is possible");
    }
    compact(&mut cluster);
    assert_eq!(change(&mut cluster, late()), Err(ChangeRefusal::Outdated));
}

#[test]
fn an_admission_that_comes_after_another_change_is_refused() {
    let mut cluster = cluster(3);
    let seen = cluster.core(1).membership_index();
    let late = || Change::Since(seen, Box::new(add(4, None)));
    for step in [late(), Change::RemoveLearner(4)] {
        change(&mut cluster, step).expect("it is possible");
        heartbeats(&mut cluster, 1);
    }
    assert_eq!(change(&mut cluster, late()), Err(ChangeRefusal::Outdated));
    assert!(cluster.core(1).membership().learners.is_empty());
}
