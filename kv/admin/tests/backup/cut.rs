//! Which holds make a cut, and which copies it takes.

use ctrler_client::config::{Group, GroupId, Record};
use kv_admin::backup::cut::{Records, check_nobody_joined, newest_copies, participants};
use kv_machine::backup::{Held, ShardCopy};
use std::collections::BTreeMap;

/// Groups, each with a copy of shard 0: its incarnation, whether it is complete, and its peer.
fn holds(copies: &[(GroupId, u64, bool, Option<GroupId>)]) -> BTreeMap<GroupId, Held> {
    let held = |&(group, incarnation, complete, peer): &(GroupId, u64, bool, Option<GroupId>)| {
        let copy = ShardCopy {
            shard: 0,
            incarnation,
            complete,
            peer,
            version: 0,
            keys: 1,
            bytes: 1,
        };
        let (index, unix_ms, copies) = (1, 0, vec![copy]);
        let held = Held {
            index,
            unix_ms,
            copies,
        };
        (group, held)
    };
    copies.iter().map(held).collect()
}

fn chosen(copies: &[(GroupId, u64, bool, Option<GroupId>)]) -> Result<GroupId, String> {
    newest_copies(&holds(copies)).map(|newest| newest[&0].0)
}

#[test]
fn of_a_moving_shard_the_newest_complete_copy_is_taken() {
    for (old, new) in [(1, 2), (2, 1)] {
        let leaving = (old, 3, true, Some(new));
        assert_eq!(chosen(&[leaving, (new, 7, false, Some(old))]), Ok(old));
        // The new owner serves it, and the old one has not heard of that.
        assert_eq!(chosen(&[leaving, (new, 7, true, None)]), Ok(new));
    }
    let lost = chosen(&[(1, 3, false, Some(2)), (2, 7, false, Some(1))]);
    assert!(lost.unwrap_err().contains("no group has all of it"));
}

#[test]
fn a_cut_needs_every_group_that_a_shard_names() {
    let frozen = chosen(&[(1, 3, true, Some(2))]);
    assert!(frozen.unwrap_err().contains("did not take part"));
}

#[test]
fn a_cut_does_not_count_if_a_group_has_joined_meanwhile() {
    let record = |left: Option<u64>, holds| Record {
        group: Group {
            servers: Vec::new(),
            uid: 1,
        },
        settled: 9,
        holds,
        left,
    };
    let before = Records::from([
        (1, record(None, true)),
        (2, record(Some(4), true)),
        (3, record(Some(4), false)),
    ]);
    assert_eq!(participants(&before), [1, 2]);
    let holds = holds(&[(1, 1, true, None), (2, 1, true, None)]);
    assert_eq!(check_nobody_joined(&holds, &before, &before), Ok(()));
    // A new group; one that is back; and one that was back and has left again.
    for (group, left) in [(4, None), (3, None), (3, Some(8))] {
        let mut after = before.clone();
        after.insert(group, record(left, false));
        let refused = check_nobody_joined(&holds, &before, &after);
        assert_eq!(refused, Err(format!("group {group} has joined meanwhile")));
    }
}
