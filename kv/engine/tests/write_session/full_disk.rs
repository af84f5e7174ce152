//! A server refuses a write because its disk is nearly full. That says nothing about other copies
//! of the write: one may have been executed before, or may be executed later. So a write without
//! operations, the filler, uses the number, and the answer to the filler says what was executed.

use super::caller::{Caller, numbers, put, sends, sent, written};
use kv_engine::Failure;
use kv_engine::answer::{Answer, RouteError};
use kv_engine::write_handle::WriteResult;
use kv_engine::write_session::Step;
use kv_wire::api::{Op, Outcome};
use raft_api::Refusal;

fn full() -> Answer {
    Answer::Full("no space".into())
}

/// The answer to a filler that was executed.
fn nothing() -> Answer {
    Answer::Written(Vec::new())
}

fn given_up() -> Option<WriteResult> {
    Some(Err(Failure::Full("no space".into())))
}

fn done() -> Option<WriteResult> {
    Some(Ok(vec![Outcome::Written { len: 1 }]))
}

#[test]
fn a_write_is_given_up_when_a_filler_has_used_its_number() {
    for (answer, result) in [(nothing(), given_up()), (written(), done())] {
        let (mut write_session, callers, out) = sent(1);
        assert_eq!(write_session.answer(out[0].attempt, full()), None);
        assert_eq!(
            callers[0].result(),
            None,
            "another copy may still be executed"
        );

        let again = sends(&mut write_session);
        assert_eq!(numbers(&again), [1]);
        assert!(again[0].ops.is_empty(), "a filler");
        write_session.answer(again[0].attempt, answer);
        assert_eq!(callers[0].result(), result);
    }
}

#[test]
fn later_writes_are_given_up_with_it_unless_an_earlier_attempt_succeeded() {
    // The first attempt of write 1 gets no answer, and that of write 2 is still in flight.
    let (mut write_session, callers, out) = sent(2);
    let silent = Answer::RouteError(RouteError::Silent("lost".into()));
    assert!(write_session.answer(out[0].attempt, silent).is_some());
    write_session.resume();
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [1, 2]);

    // The disk is full for both.
    assert_eq!(write_session.answer(again[0].attempt, full()), None);
    let third = sends(&mut write_session);
    assert_eq!(
        write_session.answer(again[1].attempt, full()),
        None,
        "an earlier epoch"
    );
    assert_eq!(write_session.step(), Step::Idle);
    assert_eq!(numbers(&third), [1, 2]);
    assert!(third.iter().all(|sending| sending.ops.is_empty()));

    // The late answer shows that write 2 was executed.
    write_session.answer(out[1].attempt, written());
    assert_eq!(callers[1].result(), done());
    write_session.answer(third[0].attempt, nothing());
    assert_eq!(callers[0].result(), given_up());
}

#[test]
fn a_delete_is_not_given_up() {
    let (mut write_session, callers, out) = sent(1);
    let deleter = Caller::new();
    write_session.submit(vec![Op::Delete { key: "k".into() }], deleter.clone());
    sends(&mut write_session);

    write_session.answer(out[0].attempt, full());
    let again = sends(&mut write_session);
    let operations: Vec<usize> = again.iter().map(|sending| sending.ops.len()).collect();
    assert_eq!(operations, [0, 1], "a filler, and the delete");

    for sending in &again {
        write_session.answer(sending.attempt, nothing());
    }
    assert_eq!(callers[0].result(), given_up());
    assert_eq!(deleter.result(), Some(Ok(Vec::new())));
}

#[test]
fn a_session_that_expires_before_the_filler_is_answered_leaves_the_outcome_unknown() {
    let (mut write_session, callers, out) = sent(1);
    write_session.answer(out[0].attempt, full());
    let again = sends(&mut write_session);
    let expired = Answer::Refused(Refusal::SessionExpired);
    write_session.answer(again[0].attempt, expired);
    assert!(callers[0].got_unknown());

    // The next write opens another session.
    write_session.submit(put(2), Caller::new());
    assert_eq!(write_session.step(), Step::Open);
}
