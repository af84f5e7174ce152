//! Stories about changes of the members and of the leader.

use crate::invariants::story::*;

/// Voters, outgoing voters, learners.
type Members = [&'static [u64]; 3];

const LEARNER: Members = [&[1, 2, 3], &[], &[4]];
const JOINT: Members = [&[1, 2], &[1, 2, 3], &[]];
const NEW: Members = [&[1, 2], &[], &[]];

/// Node 1 leads term 1, and has committed entry 1.
fn led() -> Vec<Reported> {
    with(new_leader(), [event(1, Event::Counted { commit: 1 })])
}

/// A node writes a membership of term 1. With the last event it is in force there.
fn change(node: u64, index: u64, nodes: Members) -> [Reported; 4] {
    let members = members(nodes);
    let entry = Event::Membership {
        number: 100 + index,
        index,
        term: 1,
        members: members.clone(),
    };
    [
        write(node, 100 + index, 1, 1),
        append(node, 1, index, index, 2),
        event(node, entry),
        event(node, Event::Members { members }),
    ]
}

/// After [`led`], this membership is committed as entry 2.
fn committed(members: Members) -> Vec<Reported> {
    let mut story = led();
    for node in 1..=3 {
        story.extend(change(node, 2, members));
        story.push(sync(node, 102));
    }
    with(story, [event(1, Event::Counted { commit: 2 })])
}

#[test]
fn i23_a_number_is_committed_before_it_is_told() {
    let admit = || [event(1, Event::Admit { node: 4 })];
    holds(with(committed(LEARNER), admit()));
    breaks("I23", with(with(led(), change(1, 2, LEARNER)), admit()));
}

#[test]
fn i24_members_change_one_step_at_a_time() {
    holds(with(committed(JOINT), change(1, 3, NEW)));
    // Without a joint membership, and before that is committed.
    breaks("I24", with(led(), change(1, 2, NEW)));
    breaks(
        "I24",
        with(with(led(), change(1, 2, JOINT)), change(1, 3, NEW)),
    );
    // Before the leader has committed an entry of its term.
    breaks("I24", with(new_leader(), change(1, 2, JOINT)));
    // By a leader that it removes.
    let leaves = committed([&[2, 3], &[1, 2, 3], &[]]);
    breaks("I24", with(leaves, change(1, 3, [&[2, 3], &[], &[]])));
}

#[test]
fn i24_a_node_acts_by_the_newest_members_in_its_log() {
    holds(with(committed(JOINT), [ack(2, 1, 1, 2)]));
    breaks("I24", with(committed(JOINT), [voters(2), ack(2, 1, 1, 2)]));
}

#[test]
fn i25_only_voters_get_what_is_not_committed() {
    let send = |to, index| [event(1, Event::ToNonVoter { to, index })];
    holds(with(committed(LEARNER), send(4, 2)));
    breaks("I25", with(with(led(), change(1, 2, LEARNER)), send(4, 2)));
    breaks(
        "I25",
        with(with(committed(JOINT), change(1, 3, NEW)), send(3, 3)),
    );
}

#[test]
fn i5_a_follower_that_takes_over_has_the_whole_log() {
    let take_over = || {
        [event(
            1,
            Event::TimeoutNow {
                to: 2,
                term: 0,
                index: 0,
            },
        )]
    };
    holds(with(committed(LEARNER), take_over()));
    breaks("I5", with(with(led(), change(1, 2, LEARNER)), take_over()));
}
