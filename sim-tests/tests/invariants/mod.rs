//! Every invariant that is judged on the events of servers can fail. For each there is the shortest
//! story that breaks it: a list of invented events that is refused at its last event, and not
//! before.

mod backups;
mod duties;
mod levels;
mod members;
mod shards;
mod story;
mod waits;

use sim_tests::sim::ledger;
use story::*;
use world::observe::Size;

#[test]
fn a_story_without_fault_is_believed() {
    let story = with(
        with(group(&[1, 2]), elected(1, 1, 0)),
        [
            ack(2, 1, 1, 1),
            event(
                1,
                Event::Match {
                    follower: 2,
                    index: 1,
                },
            ),
            commit(1, 1, 1, 1),
            apply(1, 1, [5, 5, 0]),
            apply(2, 1, [5, 5, 0]),
            enter(1, 1),
            owner(1, 1, true, 1),
            open(1, 1, 2),
            serve(1, 3, 1, 1, 1),
            serve(1, 4, 1, 2, 1),
        ],
    );
    assert_eq!(refused(true, &story), None);
}

#[test]
fn i1_one_leader_in_a_term() {
    let led = || with(group(&[]), elected(1, 1, 0));
    breaks("I1", with(led(), [role(2, LEADER, 1, 0)]));
    // Nor does anybody lead without the votes of a quorum, given in this very term.
    breaks("I1", with(group(&[]), [role(1, LEADER, 1, 0)]));
    breaks("I1", with(led(), [role(1, LEADER, 2, 0)]));
}

/// A member that is asked again gives the same vote again, since its first answer may have been
/// lost.
#[test]
fn i1_a_vote_is_given_again() {
    let asked = |terms: &[u64]| {
        let stand = |term: &u64| {
            event(
                1,
                Event::Stand {
                    to: 2,
                    term: *term,
                    index: 0,
                },
            )
        };
        let on_disk = [write(1, 1, 2, 1), sync(1, 1), write(2, 1, 2, 1), sync(2, 1)];
        let vote = event(
            2,
            Event::Vote {
                to: 1,
                term: 2,
                index: 0,
            },
        );
        let deny = event(
            2,
            Event::Deny {
                to: 1,
                term: 2,
                index: 0,
            },
        );
        let stands = with(with(group(&[]), on_disk), terms.iter().map(stand));
        with(stands, [vote, deny])
    };
    breaks("I1", asked(&[2]));
    let led = elected(1, 2, 0);
    let late = event(
        2,
        Event::Deny {
            to: 1,
            term: 2,
            index: 0,
        },
    );
    assert_eq!(refused(false, &with(with(group(&[]), led), [late])), None);
}

#[test]
fn i2_logs_match() {
    // Two logs have the same entry at index 2 and different ones before it.
    breaks(
        "I2",
        with(
            group(&[1]),
            [
                write(1, 2, 2, 0),
                append(1, 2, 2, 2, 8),
                write(2, 1, 2, 0),
                append(2, 2, 1, 2, 8),
            ],
        ),
    );
    // Two entries have the same index and term, but not the same content.
    breaks(
        "I2",
        with(group(&[1]), [write(2, 1, 1, 1), append(2, 1, 1, 1, 9)]),
    );
    // A member acknowledges an entry that the leader does not have.
    breaks(
        "I2",
        with(
            group(&[2]),
            [
                write(2, 2, 2, 1),
                sync(2, 2),
                write(1, 1, 2, 1),
                append(1, 2, 1, 1, 9),
            ]
            .into_iter()
            .chain(elected(1, 2, 0))
            .chain([ack(2, 1, 2, 1)]),
        ),
    );
    // An entry is replaced by itself.
    breaks(
        "I2",
        with(group(&[1]), [write(1, 2, 1, 1), append(1, 1, 1, 1, 7)]),
    );
    // A log has a gap.
    breaks(
        "I2",
        with(group(&[1]), [write(1, 2, 1, 1), append(1, 1, 3, 3, 9)]),
    );
}

#[test]
fn i3_a_leader_holds_what_was_committed() {
    let led = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(led, [commit(1, 1, 1, 1)]);
    breaks("I3", with(committed.clone(), elected(3, 2, 0)));
    // Nor does anybody commit another entry at that index.
    breaks(
        "I3",
        with(
            committed,
            [
                write(3, 1, 2, 0),
                append(3, 2, 1, 1, 9),
                sync(3, 1),
                commit(3, 1, 2, 1),
            ],
        ),
    );
}

/// Every later leader has the entries that a follower has applied, so the follower cannot refuse
/// them.
#[test]
fn i3_a_follower_refuses_nothing_that_it_has_applied() {
    let applied = || with(group(&[1, 2]), [apply(2, 1, [5, 5, 0])]);
    let refuse = |previous, hint| event(2, Event::Refuse { previous, hint });
    assert_eq!(refused(false, &with(applied(), [refuse(5, 1)])), None);
    breaks("I3", with(applied(), [refuse(1, 0)]));
    breaks("I3", with(applied(), [refuse(5, 0)]));
}

#[test]
fn i4_the_same_entry_makes_the_same_state() {
    for other in [[6, 5, 5], [5, 6, 5], [5, 5, 6]] {
        let applied = [apply(1, 1, [5, 5, 5]), apply(2, 1, other)];
        breaks("I4", with(group(&[1, 2]), applied));
    }
}

#[test]
fn i5_committed_is_synced_by_a_quorum() {
    let led = |with_entry: &[u64], term| with(group(with_entry), elected(1, term, 0));
    breaks("I5", with(led(&[1], 1), [commit(1, 1, 1, 1)]));
    // Figure 8: the leader commits an entry of an earlier term by counting.
    breaks("I5", with(led(&[1, 2], 2), [commit(1, 1, 1, 1)]));
    // The leader believes that a follower holds an entry that is not on its disk.
    let believed = event(
        1,
        Event::Match {
            follower: 2,
            index: 1,
        },
    );
    breaks("I5", with(led(&[1], 1), [believed]));
}

/// Members 1 and 2 have the entry. Only the third may remove its state.
#[test]
fn i5_a_state_is_removed_only_if_a_quorum_of_others_has_everything() {
    let committed = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(committed, [commit(1, 1, 1, 1)]);
    let remove = |node| event(node, Event::Remove { index: 1 });
    breaks("I5", with(committed, [remove(3), remove(2)]));
}

/// At the end of a run, only such a member may lack its state on a sound disk (I7).
#[test]
fn a_member_awaits_a_snapshot_from_the_removal_until_the_install() {
    let committed = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(committed, [commit(1, 1, 1, 1)]);
    let waiting = |story: &Vec<Reported>| {
        holds(story.clone());
        [1, 2, 3].map(|node| ledger::awaits_snapshot(1, node))
    };
    assert_eq!(waiting(&committed), [false; 3]);
    let removed = with(committed, [event(3, Event::Remove { index: 1 })]);
    assert_eq!(waiting(&removed), [false, false, true]);
    let reset = event(3, Event::Reset { index: 1, term: 1 });
    let installed = with(removed, [write(3, 1, 1, 0), reset, sync(3, 1)]);
    assert_eq!(waiting(&installed), [false; 3]);
}

/// While members change, the old voters and the new ones count, each on their own (§6).
#[test]
fn i1_and_i5_count_both_halves_of_a_joint_membership() {
    let joint = |old: &[u64]| {
        let members = story::members([&[1, 2], old, &[]]);
        event(1, Event::Members { members })
    };
    let stand = |old: &[u64]| with(with(group(&[1, 2]), [joint(old)]), elected(1, 1, 0));
    assert_eq!(refused(false, &stand(&[1, 2, 3])), None);
    breaks("I1", stand(&[1, 3]));
    let led = || with(group(&[1, 2]), elected(1, 1, 0));
    let counted = || event(1, Event::Counted { commit: 1 });
    let both = with(led(), [joint(&[1, 2, 3]), counted()]);
    assert_eq!(refused(false, &both), None);
    breaks("I5", with(led(), [joint(&[1, 3]), counted()]));
}

/// An acknowledgement is under way while the entry is replaced by one of a later term. Only a
/// leader of an earlier term may still believe it. (Campaign seed 1001340, with five members.)
#[test]
fn i5_a_late_acknowledgement_is_believed_by_an_older_leader_only() {
    let replaced = |vote| [write(2, 90, 2, vote), append(2, 2, 1, 1, 8), sync(2, 90)];
    let believed = event(
        1,
        Event::Match {
            follower: 2,
            index: 1,
        },
    );
    let led = |term| with(group(&[1, 2]), elected(1, term, 0));
    let late = with(with(led(1), replaced(0)), [believed.clone()]);
    assert_eq!(refused(false, &late), None);
    breaks("I5", with(with(led(2), replaced(1)), [believed]));
}

#[test]
fn i6_nothing_goes_back() {
    breaks(
        "I6",
        with(
            group(&[]),
            [role(1, FOLLOWER, 2, 0), role(1, FOLLOWER, 1, 0)],
        ),
    );
    // The vote of a term does not change.
    breaks("I6", with(group(&[1]), [write(1, 2, 1, 2)]));
    breaks(
        "I6",
        with(group(&[1, 2]), [commit(1, 1, 1, 1), commit(1, 1, 1, 0)]),
    );
    breaks(
        "I6",
        with(
            group(&[1, 2]),
            [apply(1, 2, [5, 5, 0]), apply(1, 1, [5, 5, 0])],
        ),
    );
    // No member speaks of a term that it has left.
    let say = |term| {
        event(
            1,
            Event::Say {
                to: 2,
                term,
                index: 0,
            },
        )
    };
    let later = [say(1), write(1, 2, 2, 0), say(1)];
    breaks("I6", with(group(&[1]), later));
    // A vote that was on disk survives a restart.
    let forgotten = [start(1, 2, 1, 2, false)].into_iter().flatten();
    breaks("I6", with(group(&[1]), forgotten));
    // In a strict run nobody may report damage that the harness did not do.
    let [_, claims, _] = start(1, 2, 1, 1, true);
    breaks_when(true, "I6", with(group(&[1]), [claims]));
}

#[test]
fn i7_what_was_synced_is_there() {
    let empty = [start(1, 2, 1, 1, false)].into_iter().flatten();
    breaks("I7", with(group(&[1]), empty));
    // The log is compacted only behind the durable state.
    let durable = event(1, Event::Durable { index: 1 });
    let cut = event(1, Event::Compact { index: 2 });
    breaks("I7", with(group(&[1]), [durable, cut]));
    breaks(
        "I7",
        with(group(&[1]), [event(1, Event::Purge { index: 1 })]),
    );
}

#[test]
fn i7_a_shared_sync_has_all_its_writes() {
    let shared = |vote, last| {
        let writes = [write(1, 2, 2, 0), append(1, 1, 2, 2, 8), write(1, 3, 2, 3)];
        with(
            with(group(&[1]), writes),
            [event(
                1,
                Event::Logged {
                    write: 3,
                    term: 2,
                    vote,
                    last,
                    last_term: 1,
                },
            )],
        )
    };
    holds(shared(3, 2));
    breaks("I7", shared(0, 2));
    breaks("I7", shared(3, 1));
}

#[test]
fn i8_a_read_sees_what_was_committed_before_it() {
    let ask = event(2, Event::Ask { read: 1 });
    let index = |index| event(2, Event::ReadIndex { read: 1, index });
    breaks(
        "I8",
        with(group(&[1, 2]), [commit(1, 1, 1, 1), ask, index(0)]),
    );
    let answer = event(
        2,
        Event::Answer {
            index: 2,
            applied: 1,
        },
    );
    breaks("I8", with(group(&[]), [answer]));
}

#[test]
fn i16_no_promise_before_its_sync() {
    let unsynced = || with(group(&[]), [write(1, 1, 1, 2), append(1, 1, 1, 1, 7)]);
    let vote = event(
        1,
        Event::Vote {
            to: 2,
            term: 1,
            index: 0,
        },
    );
    breaks("I16", with(unsynced(), [vote]));
    let stand = event(
        1,
        Event::Stand {
            to: 2,
            term: 1,
            index: 0,
        },
    );
    breaks("I16", with(unsynced(), [stand]));
    breaks("I16", with(unsynced(), [ack(1, 2, 1, 1)]));
    let say = event(
        1,
        Event::Say {
            to: 2,
            term: 1,
            index: 0,
        },
    );
    breaks("I16", with(unsynced(), [say]));
    // Nor is an un-synced entry applied.
    breaks("I16", with(unsynced(), [commit(1, 1, 1, 1)]));
    // The term is on disk and the entry is not.
    let voted = with(group(&[]), [write(1, 1, 1, 2), sync(1, 1)]);
    breaks("I16", with(voted, [ack(1, 2, 1, 1)]));
}

#[test]
fn i19_nobody_votes_with_a_hole() {
    // The harness damaged the disk of a member, which does not notice that its log is gone.
    let empty = || start(2, 2, 1, 1, false).into_iter();
    breaks_after_damage("I19", group(&[1, 2]), empty().collect());
    // It notices, but does not abstain.
    let [_, mut eager, _] = start(2, 2, 1, 1, true);
    let Reported::Event(_, Event::Start(found)) = &mut eager else {
        panic!("a start")
    };
    found.abstains = false;
    let acknowledged = with(with(group(&[1, 2]), elected(1, 1, 0)), [ack(2, 1, 1, 1)]);
    breaks_after_damage("I19", acknowledged, vec![eager]);
    // It abstains, but votes all the same.
    let led = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(led, [ack(2, 1, 1, 1), commit(1, 1, 1, 1)]);
    let damaged = start(2, 2, 1, 1, true).into_iter();
    let vote = event(
        2,
        Event::Vote {
            to: 3,
            term: 2,
            index: 0,
        },
    );
    let votes = [write(2, 90, 2, 3), sync(2, 90), vote];
    breaks_after_damage("I19", committed, damaged.chain(votes).collect());
}

#[test]
fn i19_abstention_lasts_until_the_hole_is_filled() {
    let ends = |index| event(2, Event::Abstained { term: 1, index });
    holds(with(group(&[2]), [ends(1)]));
    breaks("I19", with(group(&[2]), [ends(2)]));
    // Under a later leader only a synced entry of its term shows that.
    let later = || with(group(&[2]), [write(2, 2, 2, 0), append(2, 2, 2, 2, 8)]);
    holds(with(later(), [sync(2, 2), ends(9)]));
    breaks("I19", with(later(), [ends(1)]));
}

#[test]
fn i20_sizes_are_bounded() {
    let sizes = vec![Size {
        name: "messages",
        size: 11,
        limit: 10,
    }];
    breaks("I20", vec![event(1, Event::Sizes { sizes })]);
}

#[test]
fn i20_what_is_not_flushed_is_bounded() {
    let applies = |index| {
        event(
            1,
            Event::Applies {
                index,
                bytes: 6,
                limit: 10,
            },
        )
    };
    breaks("I20", vec![applies(1), applies(2), applies(3)]);
}

#[test]
fn i30_a_key_is_gone_at_its_deadline() {
    let found = |time| event(1, Event::Deadline { at: 100, time });
    breaks("I30", vec![found(99), found(100)]);
}
