//! Stories about requests for votes, and about members that delay their group.

use crate::invariants::story::*;
use sim_tests::sim::trace;
use std::time::Duration;
use world::observe::VoteRequest;

const ELECTION: usize = 10;

/// Ticks of node 1, which sends heartbeats at every one.
fn ticks(count: usize) -> Vec<Reported> {
    vec![
        event(
            1,
            Event::Tick {
                election: ELECTION as u64,
                heartbeat: 1
            }
        );
        count
    ]
}

/// The same, and node 2 answers before each.
fn answered_ticks(count: usize) -> Vec<Reported> {
    let answered = |tick| [event(1, Event::Reply { from: 2 }), tick];
    ticks(count).into_iter().flat_map(answered).collect()
}

/// Node 1 decides on a request of node 2 for term 2. `last`: term and index at the end of that
/// node's log. `set`: the flags that are true.
fn request(last: (u64, u64), set: &[&str]) -> [Reported; 1] {
    let is = |flag| set.contains(&flag);
    let request = VoteRequest {
        from: 2,
        term: 2,
        last_term: last.0,
        last: last.1,
        pre_vote: is("pre_vote"),
        transfer: is("transfer"),
        abstains: is("abstains"),
        granted: is("granted"),
        replied: is("replied"),
    };
    [event(1, Event::VoteRequest(request))]
}

#[test]
fn i3_a_vote_is_for_a_log_that_is_up_to_date() {
    holds(with(group(&[1]), request((1, 1), &["granted"])));
    breaks("I3", with(group(&[1]), request((0, 9), &["granted"])));
}

#[test]
fn i29_nobody_helps_to_depose_a_live_leader() {
    let heard = |ago| {
        let heartbeat = event(1, Event::Heartbeat { term: 1 });
        with(with(group(&[1]), [heartbeat]), ticks(ago))
    };
    let granted = || request((1, 1), &["granted"]);
    holds(with(heard(ELECTION), granted()));
    holds(with(heard(0), request((1, 1), &["granted", "transfer"])));
    breaks("I29", with(heard(ELECTION - 1), granted()));
    breaks("I29", with(new_leader(), granted()));
    let closed = |ago| {
        with(
            with(heard(0), [event(1, Event::Closed { leader: 3 })]),
            ticks(ago),
        )
    };
    holds(with(closed(2), granted()));
    breaks("I29", with(closed(1), granted()));
    let heard_again = with(closed(2), [event(1, Event::Heartbeat { term: 1 })]);
    breaks("I29", with(heard_again, granted()));
}

#[test]
fn i29_a_refusal_has_a_reason_and_is_sent() {
    holds(with(group(&[1]), request((1, 1), &["abstains"])));
    breaks("I29", with(group(&[1]), request((1, 1), &[])));
    holds(with(new_leader(), request((1, 1), &[])));
    breaks("I29", with(new_leader(), request((1, 1), &["transfer"])));
    holds(with(group(&[1]), request((0, 0), &["pre_vote", "replied"])));
    breaks("I29", with(group(&[1]), request((0, 0), &["pre_vote"])));
}

#[test]
fn i29_a_lease_is_a_reason_only_while_it_may_last() {
    let granted = |ago| {
        let withhold = event(1, Event::Withhold { ticks: 5 });
        with(with(group(&[1]), [withhold]), ticks(ago))
    };
    holds(with(granted(4), request((1, 1), &[])));
    breaks("I29", with(granted(5), request((1, 1), &[])));
    breaks("I29", with(granted(0), request((1, 1), &["transfer"])));
}

#[test]
fn i29_a_pre_candidate_asks_again() {
    let stands = with(group(&[]), [role(1, PRE_CANDIDATE, 0, 0)]);
    let asks = vec![event(1, Event::PreVote { to: 2 })];
    breaks("I29", [stands, ticks(3), asks, ticks(4)].concat());
}

#[test]
fn i29_a_leader_commits_what_a_quorum_has() {
    let matched = |index| vec![event(1, Event::Match { follower: 2, index })];
    breaks(
        "I29",
        [new_leader(), matched(0), ticks(1), matched(1), ticks(1)].concat(),
    );
}

#[test]
fn i29_a_transfer_is_short_and_the_log_rests() {
    let transfer = |to| vec![event(1, Event::Transfer { to })];
    let entry = || vec![write(1, 99, 1, 1), append(1, 1, 2, 2, 8)];
    holds([new_leader(), transfer(2), transfer(0), entry()].concat());
    breaks("I29", [new_leader(), transfer(2), entry()].concat());
    // The next target does not get a timeout of its own.
    let first = [new_leader(), transfer(2), ticks(ELECTION)].concat();
    breaks("I29", [first, transfer(3), ticks(2)].concat());
}

#[test]
fn i29_a_leader_whose_disk_hangs_steps_down() {
    let writes = with(new_leader(), [write(1, 98, 1, 1), write(1, 99, 1, 1)]);
    let slow = with(with(writes, answered_ticks(11 * ELECTION)), [sync(1, 98)]);
    breaks("I29", with(slow, answered_ticks(11 * ELECTION + 2)));
}

#[test]
fn i29_a_leader_that_nobody_answers_steps_down() {
    let heard = with(new_leader(), answered_ticks(3 * ELECTION));
    breaks("I29", with(heard, ticks(2 * ELECTION + 1)));
}

/// Ticks are not kept for the report, but a violation at one is shown at its time.
#[test]
fn a_tick_counts_as_the_last_event() {
    madsim::runtime::Runtime::new().block_on(async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        holds(ticks(1));
        assert!(trace::events().is_empty());
        assert_eq!(trace::last_us(), trace::now_us());
    });
}
