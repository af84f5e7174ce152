//! Stories about sessions, and about who serves a shard.

use crate::invariants::story::*;
use kv_client::api::ShardState;

#[test]
fn i9_once_and_in_order() {
    let opened = || vec![enter(1, 1), owner(1, 1, true, 1), open(1, 1, 2)];
    breaks("I9", with(opened(), [open(1, 1, 3)]));
    breaks("I9", with(opened(), [serve(1, 3, 1, 2, 1)]));
    let written = || with(opened(), [serve(1, 3, 1, 1, 1)]);
    breaks("I9", with(written(), [serve(1, 4, 1, 1, 1)]));
}

#[test]
fn i9_the_controllers_make_a_change_once() {
    let change = |node, index| {
        [
            event(
                node,
                Event::ChangeRequest {
                    session: 1,
                    seq: 1,
                    index,
                },
            ),
            event(node, Event::Change),
        ]
    };
    breaks("I9", [change(1, 5), change(2, 5), change(1, 6)].concat());
}

#[test]
fn i10_never_in_a_session_that_is_gone() {
    let served = vec![enter(1, 1), owner(1, 1, true, 1)];
    breaks("I10", with(served.clone(), [serve(1, 3, 1, 1, 1)]));
    let expired = event(
        1,
        Event::Expired {
            shard: 0,
            session: 1,
            index: 3,
        },
    );
    breaks(
        "I10",
        with(served, [open(1, 1, 2), expired, serve(1, 4, 1, 1, 1)]),
    );
}

#[test]
fn i11_one_owner() {
    breaks("I11", vec![owner(1, 1, true, 1), owner(2, 1, true, 2)]);
    let opened = || vec![owner(1, 1, true, 1), open(1, 1, 2)];
    breaks("I11", with(opened(), [serve(2, 3, 1, 1, 1)]));
    let given = [owner(1, 3, false, 1), serve(1, 4, 1, 1, 1)];
    breaks("I11", with(opened(), given));
    // The old owner stops serving as soon as it enters the configuration.
    let leaves = owner(1, 3, false, 1);
    breaks("I11", with(opened(), [enter(1, 3), leaves]));
}

/// A member that has not applied the arrival of a shard may still refuse it.
#[test]
fn i11_the_owner_serves() {
    let refuses = |node| event(node, Event::WrongGroup { shard: 0 });
    breaks(
        "I11",
        vec![
            owner(1, 1, true, 1),
            apply(1, 1, [0; 3]),
            refuses(2),
            refuses(1),
        ],
    );
}

#[test]
fn i12_the_only_whole_copy_is_kept() {
    let released = |new_owner| {
        let frozen = vec![owner(1, 1, true, 1), owner(1, 2, false, 1)];
        with(
            frozen,
            [
                shard(2, 1, new_owner, 2),
                shard(1, 3, ShardState::Absent, 0),
            ],
        )
    };
    holds(released(ShardState::Serving));
    breaks("I12", released(ShardState::Arriving));
}

#[test]
fn i12_a_shard_arrives_with_its_size() {
    let mut grown = owner(2, 1, true, 2);
    let Reported::Event(_, Event::Ownership(arrived)) = &mut grown else {
        panic!("an ownership")
    };
    arrived.bytes = 1;
    breaks(
        "I12",
        vec![owner(1, 1, true, 1), owner(1, 2, false, 1), grown],
    );
}

#[test]
fn i13_what_was_given_away_is_not_seen_again() {
    let given = vec![
        owner(1, 1, true, 1),
        owner(1, 2, false, 1),
        owner(2, 1, true, 2),
        owner(2, 2, false, 2),
    ];
    breaks("I13", with(given, [owner(1, 3, true, 1)]));
    let other_copy = [owner(1, 1, true, 2), open(1, 1, 2), serve(1, 3, 1, 1, 1)];
    breaks("I13", other_copy.into());
}

#[test]
fn i15_no_configuration_is_skipped() {
    breaks("I15", vec![enter(1, 1), enter(3, 2)]);
    // Nor is one entered at two places.
    breaks("I15", vec![enter(1, 1), enter(1, 2)]);
}
