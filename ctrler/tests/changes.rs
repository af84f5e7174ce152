//! The effect of every change. A refused change has none, and its text says what was expected.

use crate::common::{StateMachine, addresses, group, join, leave, settled};
use ctrler::machine::{ClusterInfo, CommandV1};
use ctrler_client::api::{Change, Request, Response};
use ctrler_client::config::{Group, MAX_GROUPS, MAX_RECORDS};
use std::collections::{BTreeMap, BTreeSet};

/// The join of one group.
fn one(id: u64, servers: &[&str], uid: u128) -> Change {
    let servers = servers.iter().map(|s| s.to_string()).collect();
    Change::Join(BTreeMap::from([(id, Group { servers, uid })]))
}

#[track_caller]
fn says(reason: String, parts: &[&str]) {
    for part in parts {
        assert!(reason.contains(part), "{reason:?} does not say {part:?}");
    }
}

#[test]
fn a_cluster_is_bootstrapped_once_and_serves_nothing_before() {
    let mut state = StateMachine::not_bootstrapped();
    assert_eq!(state.apply(CommandV1::Open), Response::Busy);
    assert_eq!(state.read(&Request::Query(None)), Response::Busy);

    // The number of shards has limits.
    let bad = ClusterInfo {
        cluster: 1,
        shards: 0,
    };
    assert!(matches!(
        state.apply(CommandV1::Bootstrap(bad)),
        Response::Invalid(_)
    ));
    let bad = ClusterInfo {
        cluster: 1,
        shards: 16_385,
    };
    assert!(matches!(
        state.apply(CommandV1::Bootstrap(bad)),
        Response::Invalid(_)
    ));

    // The first valid command counts, and later ones are refused.
    let info = ClusterInfo {
        cluster: 5,
        shards: 16_384,
    };
    assert_eq!(state.apply(CommandV1::Bootstrap(info)), Response::Done(0));
    let other = ClusterInfo {
        cluster: 6,
        shards: 10,
    };
    assert!(matches!(
        state.apply(CommandV1::Bootstrap(other)),
        Response::Invalid(_)
    ));
    let cluster = Response::Cluster {
        cluster: 5,
        shards: 16_384,
        latest: 0,
    };
    assert_eq!(state.read(&Request::Cluster), cluster);
    state.reload();
    assert_eq!(state.read(&Request::Cluster), cluster);
    assert_eq!(state.config(Some(0)).shards, vec![None; 16_384]);
}

#[test]
fn join_leave_and_move() {
    let mut state = StateMachine::new(10);
    assert_eq!(state.done(join(&[1, 2])), 1);
    let config = state.config(None);
    assert_eq!(
        config.groups,
        BTreeMap::from([(1, group(1)), (2, group(2))])
    );
    assert_eq!(config.shards.iter().filter(|s| **s == Some(1)).count(), 5);
    assert_eq!(config.holders, config.shards);

    assert_eq!(state.done(Change::Move(0, 2)), 2);
    let moved = state.config(None);
    assert_eq!(
        (moved.shards[0], moved.pins.clone()),
        (Some(2), BTreeSet::from([0]))
    );
    assert_eq!(
        moved.shards[1..],
        config.shards[1..],
        "a move moves one shard"
    );
    // A move to its current owner only pins the shard.
    assert_eq!(state.done(Change::Move(9, 2)), 3);
    assert_eq!(state.config(None).shards, moved.shards);
    assert_eq!(state.config(None).pins, BTreeSet::from([0, 9]));

    // A join moves other shards, and a leave ends the pins of its group.
    assert_eq!(state.done(join(&[3])), 4);
    let config = state.config(None);
    assert_eq!(
        (config.shards[0], config.shards[9]),
        (Some(2), Some(2)),
        "pins are kept"
    );
    assert_eq!(state.done(leave(&[2])), 5);
    let config = state.config(None);
    assert!(config.pins.is_empty(), "a pin ends with its group");
    assert_eq!(config.shards.iter().filter(|s| **s == Some(3)).count(), 5);
    assert_eq!(state.records()[&2].left, Some(5));
}

#[test]
fn an_unpinned_shard_moves_at_once_if_that_balances_the_groups() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));

    // Three moves give group 2 eight shards. Their pins keep them there.
    let of_one = state.config(None).shards;
    let of_one: Vec<u32> = (0..10).filter(|s| of_one[*s as usize] == Some(1)).collect();
    for shard in &of_one[..3] {
        state.done(Change::Move(*shard, 2));
    }
    let load = |state: &StateMachine, group| {
        let shards = state.config(None).shards;
        shards.iter().filter(|s| **s == Some(group)).count()
    };
    assert_eq!((state.config(None).num, load(&state, 2)), (4, 8));

    // One shard without a pin is enough to balance the groups again.
    assert_eq!(state.done(Change::Unpin(of_one[0])), 5);
    let config = state.config(None);
    assert_eq!(config.pins, BTreeSet::from([of_one[1], of_one[2]]));
    assert_eq!((load(&state, 1), load(&state, 2)), (5, 5));
    for pin in &config.pins {
        assert_eq!(config.shards[*pin as usize], Some(2), "the other two stay");
    }

    // In a balanced assignment, an unpin only removes the pin. Without a pin it does nothing.
    assert_eq!(state.done(Change::Unpin(of_one[1])), 6);
    assert_eq!(state.config(None).shards, config.shards);
    assert_eq!(state.done(Change::Unpin(of_one[1])), 6);
    let reason = state.refused(Change::Unpin(10));
    says(reason, &["shard 10", "from 0 to 9"]);
}

#[test]
fn a_move_that_changes_nothing_makes_no_configuration() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));
    let owner = state.config(None).shards[0];
    let (owner, other) = if owner == Some(1) { (1, 2) } else { (2, 1) };
    assert_eq!(
        state.done(Change::Move(0, owner)),
        2,
        "the shard was not pinned"
    );
    let pinned = state.config(None);
    for _ in 0..2 {
        assert_eq!(
            state.done(Change::Move(0, owner)),
            2,
            "it is pinned there already"
        );
        assert_eq!(state.config(None), pinned);
        assert!(matches!(
            state.read(&Request::Query(Some(3))),
            Response::Invalid(_)
        ));
    }

    // A move to another owner changes something, and so does the move back.
    assert_eq!(state.done(Change::Move(0, other)), 3);
    assert_eq!(state.done(Change::Move(0, other)), 3);
    assert_eq!(state.done(Change::Move(0, owner)), 4);

    // The pin ended when its group left, so a move pins the shard again.
    state.done(leave(&[owner]));
    assert_eq!(state.done(Change::Move(0, other)), 6);

    // An invalid move is refused, not ignored.
    state.refused(Change::Move(10, other));
    state.refused(Change::Move(0, owner));
}

#[test]
fn when_the_last_group_leaves_the_holders_keep_the_data() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));
    let owned = state.config(None).shards;
    state.done(leave(&[1, 2]));
    let nobody = state.config(None);
    assert_eq!(nobody.shards, vec![None; 10]);
    assert_eq!(nobody.holders, owned);
    assert!(nobody.groups.is_empty());

    // Group 2 comes back and keeps the shards it holds. Group 3 takes over those of group 1.
    state.done(join(&[2, 3]));
    let config = state.config(None);
    for (shard, holder) in owned.iter().enumerate() {
        match holder {
            Some(2) => assert_eq!(config.shards[shard], Some(2)),
            _ => assert_eq!(config.shards[shard], Some(3)),
        }
    }
    assert_eq!(state.records()[&2].left, None);
}

#[test]
fn bad_joins_are_refused() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1]));
    says(
        state.refused(Change::Join(BTreeMap::new())),
        &["without groups", "at least one"],
    );
    says(
        state.refused(one(0, &["a:1"], 5)),
        &["group 0", "controllers"],
    );
    says(state.refused(join(&[1])), &["group 1 is a member already"]);
    // One bad group makes the whole join fail.
    says(
        state.refused(join(&[1, 4])),
        &["group 1 is a member already"],
    );
}

#[test]
fn bad_addresses_are_refused() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1]));

    // The number of servers.
    says(
        state.refused(one(2, &[], 5)),
        &["group 2", "0 servers", "expected 1 to 15"],
    );
    let many: Vec<String> = (0..16).map(|n| format!("h{n}:1")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    says(state.refused(one(2, &many, 5)), &["16 servers", "1 to 15"]);

    // The form of an address.
    let bad = "|host|host:|:7|host:0|host:65536|host:+7|h st:1|[::1:7|[x]:7|a:b:1";
    for bad in bad.split('|') {
        says(
            state.refused(one(2, &[bad], 5)),
            &["group 2", "expected HOST:PORT"],
        );
    }
    let long = format!("{}:1", "a".repeat(254));
    says(
        state.refused(one(2, &[&long], 5)),
        &["256 bytes", "at most 255"],
    );

    // An address belongs to one server.
    says(
        state.refused(one(2, &["a:1", "a:1"], 5)),
        &["a:1 occurs twice in group 2"],
    );
    let group = |uid| Group {
        servers: vec!["a:1".into()],
        uid,
    };
    let both = Change::Join(BTreeMap::from([(2, group(2)), (3, group(3))]));
    says(state.refused(both), &["a:1", "group 2", "group 3"]);
    says(
        state.refused(one(2, &["g1-1.example:7000"], 5)),
        &["group 2", "belongs to group 1"],
    );

    let good = ["[::1]:7000", "10.0.0.1:65535", "a-b_c.d:1"];
    assert_eq!(state.done(one(2, &good, 5)), 2);
}

#[test]
fn a_group_number_is_never_used_with_another_birth_id() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));
    state.done(leave(&[2]));
    let reason = state.refused(one(2, &["new:1"], 9));
    says(
        reason,
        &[
            "group 2",
            "never given to another birth id",
            &format!("{:032x}", 1002),
        ],
    );

    // The same group comes back, with other addresses.
    state.done(one(2, &["new:1"], 1002));
    assert_eq!(state.records()[&2].group.servers, ["new:1"]);
    assert_eq!(
        state.config(Some(1)).groups[&2],
        group(2),
        "old configurations never change"
    );
    assert_eq!(state.config(None).groups[&2].servers, ["new:1"]);
}

#[test]
fn bad_leaves_moves_and_queries_are_refused() {
    let mut state = StateMachine::new(10);
    says(
        state.refused(leave(&[3])),
        &["group 3 is not a member", "no members"],
    );
    state.done(join(&[1, 2]));
    says(state.refused(leave(&[])), &["without groups"]);
    says(
        state.refused(leave(&[3])),
        &["group 3 is not a member", "1, 2"],
    );
    says(state.refused(leave(&[1, 3])), &["group 3 is not a member"]);
    says(state.refused(leave(&[1, 1])), &["named twice"]);
    says(state.refused(Change::Move(10, 1)), &["shard 10", "0 to 9"]);
    says(state.refused(Change::Move(u32::MAX, 1)), &["0 to 9"]);
    says(
        state.refused(Change::Move(0, 3)),
        &["group 3 is not a member", "1, 2"],
    );
    for num in [2, u64::MAX] {
        match state.read(&Request::Query(Some(num))) {
            Response::Invalid(reason) => says(reason, &[&num.to_string(), "the latest is 1"]),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(state.read(&Request::Record(9)), Response::Record(None));
    assert!(matches!(state.read(&Request::Open), Response::Malformed(_)));
}

#[test]
fn settled_raises_only_and_decides_when_a_group_has_left() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1, 2]));
    state.done(leave(&[2]));
    let left = |state: &StateMachine| state.records()[&2].has_left();
    assert!(!left(&state), "it has reported nothing");
    state.done(settled(2, 1, false));
    assert!(!left(&state), "its report is from before it left");
    state.done(settled(2, 2, true));
    assert!(!left(&state), "it still holds data");
    state.done(join(&[3]));
    assert_eq!(
        state.done(settled(2, 3, false)),
        3,
        "a report makes no configuration"
    );
    assert!(left(&state));

    // A late report changes nothing, not even the addresses.
    let before = state.records();
    let mut late = group(2);
    late.servers = vec!["old:1".into()];
    state.done(Change::Settled {
        group: 2,
        info: late.clone(),
        through: 2,
        holds: true,
    });
    assert_eq!(state.records(), before);
    late.servers = vec!["moved:1".into()];
    state.done(Change::Settled {
        group: 2,
        info: late,
        through: 3,
        holds: false,
    });
    assert_eq!(state.records()[&2].group.servers, ["moved:1"]);

    // Reports that cannot be true are refused.
    says(
        state.refused(settled(2, 4, false)),
        &["configuration 4", "the latest is 3"],
    );
    says(
        state.refused(settled(9, 1, false)),
        &["group 9 is not known"],
    );
    let other = Group { uid: 1, ..group(2) };
    let report = Change::Settled {
        group: 2,
        info: other,
        through: 3,
        holds: true,
    };
    says(state.refused(report), &["birth id", "ignored"]);
    let none = Group {
        servers: vec![],
        ..group(2)
    };
    let report = Change::Settled {
        group: 2,
        info: none,
        through: 3,
        holds: true,
    };
    says(state.refused(report), &["0 servers"]);
}

#[test]
fn the_numbers_of_groups_and_the_size_of_addresses_are_limited() {
    let mut state = StateMachine::new(10);
    let all: Vec<u64> = (1..=MAX_GROUPS as u64).collect();
    state.done(join(&all));
    says(
        state.refused(join(&[5000])),
        &["1025 groups", "at most 1024"],
    );

    // Four generations of groups use up all records. A known group may still join again.
    for round in 1..4 {
        let gone: Vec<u64> = all.iter().map(|id| (round - 1) * 10_000 + id).collect();
        state.done(leave(&gone));
        let new: Vec<u64> = all.iter().map(|id| round * 10_000 + id).collect();
        state.done(join(&new));
    }
    assert_eq!(state.records().len(), MAX_RECORDS);
    state.done(leave(&[30_001]));
    says(
        state.refused(join(&[5000])),
        &["4096 group numbers", "again"],
    );
    state.done(join(&[30_001]));

    // All addresses together must fit into one answer.
    let mut state = StateMachine::new(10);
    let long = |id: u64| {
        let servers = (0..15)
            .map(|n| format!("{}-{n}-{id}:1", "a".repeat(230)))
            .collect();
        (
            id,
            Group {
                servers,
                uid: u128::from(id),
            },
        )
    };
    state.done(Change::Join((1..=900).map(long).collect()));
    state.done(leave(&(1..=900).collect::<Vec<_>>()));
    says(
        state.refused(Change::Join((901..=1800).map(long).collect())),
        &["bytes", "4194304"],
    );
    // The addresses of a group that joins again count once.
    state.done(Change::Join((1..=900).map(long).collect()));
}

/// A report of the addresses may arrive late. By then all members that it names may be gone, and
/// nobody would find the group.
#[test]
fn addresses_are_those_of_the_newest_membership() {
    let mut state = StateMachine::new(10);
    state.done(join(&[1]));
    assert_eq!(state.apply(CommandV1::Level(2)), Response::Done(1));
    let known = |state: &StateMachine| state.records()[&1].group.servers.clone();
    let mut report = |server: &str, at, expected: &str| {
        let num = state.done(addresses(1, &[server], at));
        assert_eq!(num, 1, "a report makes no configuration");
        assert_eq!(known(&state), [expected]);
        state.reload();
        assert_eq!(known(&state), [expected]);
    };
    report("a:1", Some((0, 7)), "a:1");
    report("b:1", Some((0, 9)), "b:1");
    report("a:1", Some((0, 7)), "b:1");
    report("a:1", Some((0, 8)), "b:1");
    // Another leader of the same membership, or the same one with other flags.
    report("c:1", Some((0, 9)), "c:1");
    // After the group continued without its majority, its log may be shorter.
    report("d:1", Some((1, 3)), "d:1");
    report("c:1", Some((0, 9)), "d:1");
    // An operator knows better, until the group reports again.
    report("e:1", None, "e:1");
    report("c:1", Some((0, 9)), "e:1");
    report("d:1", Some((1, 3)), "d:1");

    // The addresses in other reports count only before the first of these.
    state.done(settled(1, 1, true));
    assert_eq!(known(&state), ["d:1"]);
    assert_eq!(state.records()[&1].settled, 1);

    // What cannot be true is refused.
    says(
        state.refused(addresses(9, &["a:1"], None)),
        &["group 9 is not known"],
    );
    let stranger = Change::Addresses {
        group: 1,
        info: Group { uid: 1, ..group(1) },
        at: None,
    };
    says(state.refused(stranger), &["birth id", "is ignored"]);
    says(state.refused(addresses(1, &[], None)), &["0 servers"]);
}
