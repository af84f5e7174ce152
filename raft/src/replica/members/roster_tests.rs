//! What a member concludes about its own removal.

use super::*;
use crate::identity::{Identity, Later};
use world::disk::Disk;

/// Member 3 of a group of three.
fn third_member() -> Roster {
    let peers = (1..=3).map(|node| (node, format!("host{node}:1")));
    let identity = Identity {
        disk: 3,
        cluster: None,
        group: 1,
        node: 3,
        boot: 1,
        nonce: 0,
        bootstrapped: true,
        initial: BTreeMap::new(),
        met: BTreeMap::new(),
        boots: BTreeMap::new(),
        before: Vec::new(),
        later: Later::default(),
        first_release: false,
    };
    let file = IdentityFile::new(identity, Disk::overlay("unused"), Arc::default());
    Roster {
        options: Options::new(1, 3, peers.collect()).into(),
        identity: file.into(),
        own_address: String::new(),
        known: log_names(&[1, 2, 3], 0, true).into(),
        levels: Mutex::default(),
        registered: Mutex::default(),
        successors: Mutex::default(),
    }
}

/// A log whose newest entry about members is at `index`.
fn log_names(voters: &[NodeId], index: Index, committed: bool) -> Known {
    let membership = Membership {
        voters: voters.iter().map(|node| (*node, (*node).into())).collect(),
        next: 5,
        ..Membership::default()
    };
    Known {
        membership,
        index,
        committed,
        ..Known::default()
    }
}

#[test]
fn a_removal_outlasts_the_next_change_of_members() {
    let roster = third_member();
    roster.publish(log_names(&[1, 2], 10, false));
    assert!(!roster.is_removed());
    roster.publish(log_names(&[1, 2], 10, true));
    assert!(roster.is_removed());
    roster.publish(log_names(&[1, 2, 4], 11, false));
    assert!(roster.is_removed());
}

#[test]
fn others_can_say_that_the_removal_at_the_end_of_the_log_is_committed() {
    let roster = third_member();
    roster.publish(log_names(&[1, 2], 10, false));
    roster.heard_of(0, 9, &[1, 2].into(), BTreeMap::new());
    assert!(!roster.is_removed());
    roster.heard_of(0, 10, &[1, 2].into(), BTreeMap::new());
    assert!(roster.is_removed());
}

#[test]
fn a_learner_whose_log_lacks_its_admission_believes_a_peer_that_calls_it_removed() {
    let roster = third_member();
    let mut before = log_names(&[1, 2], 0, true);
    before.membership.next = 0;
    roster.publish(before);
    roster.heard_of(0, 12, &[1, 2].into(), BTreeMap::new());
    roster.heard_refusal(&format!("refused: {}12", removed_by_entry(1, 13)));
    assert!(!roster.is_removed());
    roster.heard_refusal(&format!("refused: {}12", removed_by_entry(1, 3)));
    assert_eq!(roster.successors().map(|(index, _)| index), Some(12));
}
