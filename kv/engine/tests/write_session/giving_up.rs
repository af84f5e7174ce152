//! Callers that give up: what happens to their writes, and to those of others.

use super::caller::{Caller, State, numbers, put, sends, sent, written};
use kv_engine::answer::{Answer, RouteError};
use kv_engine::write_session::Step;
use raft_api::Refusal;

fn unreachable() -> Answer {
    Answer::RouteError(RouteError::Unreachable("down".into()))
}

fn silent() -> Answer {
    Answer::RouteError(RouteError::Silent("lost".into()))
}

#[test]
fn a_caller_that_gave_up_before_its_write_had_a_number() {
    let (mut write_session, _callers, _out) = sent(1);
    let (gone, stays) = (Caller::new(), Caller::new());
    write_session.submit(put(2), gone.clone());
    write_session.submit(put(3), stays.clone());
    gone.gives_up();
    let out = sends(&mut write_session);
    assert_eq!((numbers(&out), &*out[0].ops), (vec![2], &put(3)));
}

/// A write that does nothing uses the number, so that later writes are not stuck after a hole.
#[test]
fn a_caller_that_gave_up_before_its_numbered_write_was_sent() {
    let (mut write_session, callers, out) = sent(2);
    for sending in &out {
        write_session.answer(sending.attempt, unreachable());
    }
    callers[0].gives_up();
    write_session.resume();

    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [1, 2]);
    assert!(again[0].ops.is_empty(), "a filler");
    assert_eq!(*again[1].ops, put(2));

    write_session.answer(again[0].attempt, Answer::Written(vec![]));
    write_session.answer(again[1].attempt, written());
    assert_eq!(callers[0].result(), None);
    assert!(callers[1].succeeded());
}

#[test]
fn a_caller_that_gave_up_after_its_write_was_sent_stalls_nobody() {
    let (mut write_session, callers, out) = sent(2);
    callers[0].gives_up();
    write_session.answer(out[0].attempt, silent());
    write_session.resume();
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [1, 2]);
    assert!(
        again[0].ops.is_empty(),
        "a copy could overwrite what its caller has written since"
    );
}

#[test]
fn a_write_that_is_out_of_time_is_not_sent_again_and_its_filler_tells_the_outcome() {
    for (answer, took_effect) in [(written(), true), (Answer::Written(vec![]), false)] {
        let (mut write_session, callers, out) = sent(1);
        write_session.answer(out[0].attempt, silent());
        callers[0].runs_out_of_time();
        write_session.resume();
        let again = sends(&mut write_session);
        assert!(again[0].ops.is_empty(), "a filler");
        write_session.answer(again[0].attempt, answer);
        assert_eq!(callers[0].succeeded(), took_effect);
        assert!(callers[0].result().is_some() && !callers[0].got_unknown());
    }
}

#[test]
fn without_a_waiting_caller_nothing_is_sent_until_the_next_write() {
    let (mut write_session, callers, out) = sent(1);
    write_session.answer(out[0].attempt, silent());
    callers[0].gives_up();
    write_session.resume();
    assert_eq!(write_session.step(), Step::Idle);
    assert!(write_session.is_idle());
    write_session.submit(put(2), Caller::new());
    assert_eq!(numbers(&sends(&mut write_session)), [1, 2]);
}

#[test]
fn the_number_of_a_withdrawn_write_is_settled_without_a_next_write() {
    let (mut write_session, callers, out) = sent(1);
    write_session.answer(out[0].attempt, silent());
    callers[0].withdraws();
    write_session.resume();
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [1]);
    write_session.answer(again[0].attempt, written());
    assert!(callers[0].succeeded());
    assert_eq!(write_session.step(), Step::Idle);
}

/// An answer to an attempt, and whether the attempt then certainly had no effect.
const ANSWERS: [(fn() -> Answer, bool); 3] = [
    (|| Answer::Refused(Refusal::Gap(1)), true),
    (unreachable, true),
    (silent, false),
];

/// What may happen next to two writes.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// An attempt is answered: its index among those in flight, and the index of the answer. Each
    /// of these answers makes the session send the other write again, while its earlier attempt is
    /// in flight.
    Answered(usize, usize),
    /// The session continues after a halt.
    Resumed,
}

/// Counts of the situations in which the property was checked.
#[derive(Debug, Default)]
struct Counts {
    histories: u32,
    /// Writes without a possible effect.
    taken_back: u32,
    /// Writes with one.
    kept: u32,
    /// Writes with several attempts in flight.
    doubled: u32,
}

/// Replays the events. Afterwards each write counts as sent exactly when an attempt of it is in
/// flight or may have had an effect. Returns the number of attempts in flight.
fn check(history: &[Event], counts: &mut Counts) -> usize {
    let (mut write_session, callers, mut in_flight) = sent(2);
    let mut in_doubt = [false; 2];
    for event in history {
        match *event {
            Event::Answered(which, answer) => {
                let attempt = in_flight.remove(which).attempt;
                let (answer, harmless) = ANSWERS[answer];
                write_session.answer(attempt, answer());
                in_doubt[attempt.seq as usize - 1] |= !harmless;
            }
            Event::Resumed => {
                write_session.resume();
                if let Step::Send(out) = write_session.step() {
                    in_flight.extend(out);
                }
            }
        }
    }

    counts.histories += 1;
    for (seq, caller) in (1..).zip(&callers) {
        let attempts = in_flight.iter().filter(|s| s.attempt.seq == seq).count();
        let expected = match in_doubt[seq as usize - 1] || attempts > 0 {
            true => State::Sent,
            false => State::Waiting,
        };
        assert_eq!(caller.state(), expected, "write {seq} after {history:?}");
        match expected {
            State::Sent => counts.kept += 1,
            _ => counts.taken_back += 1,
        }
        counts.doubled += u32::from(attempts > 1);
    }
    in_flight.len()
}

/// A caller that gives up learns "no effect" only when that is certain, whatever is answered in
/// whatever order. Checks every history of up to six events.
#[test]
fn a_write_is_taken_back_only_when_no_attempt_of_it_may_have_an_effect() {
    const LONGEST: usize = 6;
    let mut counts = Counts::default();
    let mut pending: Vec<Vec<Event>> = vec![Vec::new()];
    while let Some(history) = pending.pop() {
        let in_flight = check(&history, &mut counts);
        if history.len() == LONGEST {
            continue;
        }
        let answered = (0..in_flight)
            .flat_map(|which| (0..ANSWERS.len()).map(move |answer| Event::Answered(which, answer)));
        for event in answered.chain([Event::Resumed]) {
            pending.push([&history[..], &[event]].concat());
        }
    }
    assert!(
        counts.histories > 10_000
            && counts.taken_back > 1000
            && counts.kept > 10_000
            && counts.doubled > 1000,
        "{counts:?}"
    );
}
