//! The client's write session: what it sends next, and what each answer means.

mod caller;
mod full_disk;
mod giving_up;

use bytes::Bytes;
use caller::{Caller, State, numbers, put, sends, sent, written};
use kv_engine::Failure;
use kv_engine::answer::{Answer, RouteError};
use kv_engine::write_session::{Attempt, Step, WINDOW, WriteSession};
use kv_wire::api::{Op, Outcome};
use raft_api::{Refusal, WINDOW_REPLIES};

#[test]
fn a_session_is_opened_only_when_there_is_something_to_write() {
    let mut write_session: WriteSession<Caller> = WriteSession::default();
    assert_eq!(write_session.step(), Step::Idle);
    write_session.submit(put(1), Caller::new());
    assert_eq!(write_session.step(), Step::Open);
}

/// For each answer to a single write: the caller's result or "in doubt" if the write may have been
/// executed; whether the session halts; and whether the next write opens a new session or is sent
/// with number 1 again.
#[test]
fn what_follows_each_answer() {
    use RouteError::{Busy, NotLeader, Silent, Unknown, Unreachable, Unreadable, WrongGroup};
    let (refused, failed) = (Answer::Refused, Answer::RouteError);
    let wrong_group = WrongGroup {
        config: 3,
        owner: None,
    };
    let rows = [
        (written(), "ok"),
        (refused(Refusal::SessionExpired), "unknown, new session"),
        (refused(Refusal::Stale), "unknown"),
        (refused(Refusal::Gap(0)), "again"),
        (refused(Refusal::Window), "halts, again"),
        (refused(Refusal::Busy), "halts, again"),
        (
            Answer::Invalid(Failure::Invalid("no".into())),
            "invalid, again",
        ),
        (Answer::Full("no space".into()), "in doubt, again"),
        (failed(wrong_group), "halts, again"),
        (failed(NotLeader(None)), "halts, again"),
        (failed(NotLeader(Some((2, "b:1".into())))), "halts, again"),
        (failed(Busy("full")), "halts, again"),
        (failed(Unreachable("x".into())), "halts, again"),
        (failed(Unknown), "in doubt, halts, again"),
        (failed(Silent("x".into())), "in doubt, halts, again"),
        (failed(Unreadable("x".into())), "in doubt, halts, again"),
        (Answer::Value(None), "in doubt, halts, again"),
    ];
    for (answer, expected) in rows {
        let (mut write_session, callers, out) = sent(1);
        let error = write_session.answer(out[0].attempt, answer.clone());

        let mut effects = Vec::new();
        match callers[0].result() {
            Some(Ok(_)) => effects.push("ok"),
            Some(Err(Failure::Unknown(..))) => effects.push("unknown"),
            Some(Err(Failure::Invalid(_))) => effects.push("invalid"),
            Some(Err(other)) => panic!("{answer:?}: {other:?}"),
            None if callers[0].state() == State::Sent => effects.push("in doubt"),
            None => {}
        }
        if error.is_some() {
            effects.push("halts");
            assert_eq!(write_session.step(), Step::Idle, "{answer:?}");
            write_session.resume();
        }
        // Another write, so that the session has a reason to continue.
        write_session.submit(put(2), Caller::new());
        match write_session.step() {
            Step::Open => effects.push("new session"),
            Step::Send(out) if numbers(&out) == [1, 2] => effects.push("again"),
            Step::Send(out) => assert_eq!(numbers(&out), [2], "{answer:?}"),
            Step::Idle => panic!("{answer:?}: the stream stands still"),
        }
        assert_eq!(effects.join(", "), expected, "{answer:?}");
    }
}

#[test]
fn acked_is_the_highest_number_below_which_all_are_answered() {
    let (mut write_session, _callers, out) = sent(3);
    for (answered, acked) in [(2, 0), (1, 2), (3, 3)] {
        write_session.answer(out[answered - 1].attempt, written());
        write_session.submit(put(9), Caller::new());
        let next = sends(&mut write_session);
        assert_eq!(next[0].acked, acked, "after the answer to {answered}");
    }
}

#[test]
fn at_most_a_window_is_unanswered() {
    let (mut write_session, _callers, out) = sent(WINDOW + 10);
    assert_eq!(write_session.step(), Step::Idle);
    // The server refuses more, because it could not store their replies.
    assert!(out.len() as u64 <= WINDOW_REPLIES);

    // An answer in the middle frees no place: its number is still above acked.
    write_session.answer(out[5].attempt, written());
    assert_eq!(write_session.step(), Step::Idle);

    write_session.answer(out[0].attempt, written());
    let next = sends(&mut write_session);
    assert_eq!(numbers(&next), [WINDOW + 1]);
    assert_eq!(next[0].acked, 1);
}

#[test]
fn large_writes_are_bounded_by_bytes() {
    let mut write_session = WriteSession::default();
    for _ in 0..4 {
        let value = Bytes::from(vec![0; 7 << 20]);
        write_session.submit(
            vec![Op::Put {
                key: Bytes::from_static(b"k"),
                value,
            }],
            Caller::new(),
        );
    }
    assert_eq!(write_session.step(), Step::Open);
    write_session.opened(1, Answer::Session(7));
    let out = sends(&mut write_session);
    assert_eq!(numbers(&out), [1, 2], "16 MiB hold two of 7 MiB");
    write_session.answer(out[0].attempt, written());
    assert_eq!(numbers(&sends(&mut write_session)), [3]);
}

#[test]
fn after_an_error_everything_unanswered_is_sent_again_in_order_with_the_newest_acked() {
    let (mut write_session, callers, out) = sent(4);
    write_session.answer(out[0].attempt, written());
    write_session.answer(out[2].attempt, written());
    assert!(
        write_session
            .answer(out[1].attempt, Answer::RouteError(RouteError::Unknown))
            .is_some()
    );
    write_session.resume();
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [2, 4]);
    assert!(again.iter().all(|s| s.acked == 1));
    assert_eq!(
        again[0].ops, out[1].ops,
        "the same write under the same number"
    );

    // The refusal of an earlier attempt means nothing. Its success settles the number.
    assert_eq!(
        write_session.answer(out[3].attempt, Answer::Refused(Refusal::Gap(1))),
        None
    );
    assert_eq!(write_session.step(), Step::Idle);
    assert_eq!(write_session.answer(out[1].attempt, written()), None);
    assert!(callers[1].succeeded());

    // A second answer to the same number is ignored.
    assert_eq!(write_session.answer(again[0].attempt, written()), None);
    write_session.answer(again[1].attempt, written());
    assert!(callers.iter().all(Caller::succeeded));
}

#[test]
fn after_a_gap_few_writes_are_in_flight_and_each_success_allows_one_more() {
    let (mut write_session, _callers, out) = sent(12);
    write_session.submit(put(13), Caller::new());
    write_session.answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)));
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), Vec::from_iter(1..=8));
    assert_eq!(write_session.step(), Step::Idle);

    for (answered, next) in [(0, &[9, 10][..]), (1, &[11, 12]), (2, &[13])] {
        write_session.answer(again[answered].attempt, written());
        assert_eq!(numbers(&sends(&mut write_session)), next);
    }
}

#[test]
fn a_small_window_of_writes_that_nobody_waits_for_lets_one_more_pass() {
    let (mut write_session, callers, out) = sent(8);
    write_session.answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)));
    assert_eq!(sends(&mut write_session).len(), 8);
    write_session.submit(put(9), Caller::new());
    write_session.submit(put(10), Caller::new());
    assert_eq!(write_session.step(), Step::Idle);

    callers.iter().for_each(Caller::gives_up);
    assert_eq!(numbers(&sends(&mut write_session)), [9]);
}

#[test]
fn the_first_gaps_are_repaired_at_once_and_later_ones_after_a_pause() {
    let (mut write_session, _callers, mut out) = sent(2);
    for _ in 0..3 {
        let second = out
            .iter()
            .find(|s| s.attempt.seq == 2)
            .expect("2 is in flight")
            .attempt;
        assert_eq!(
            write_session.answer(second, Answer::Refused(Refusal::Gap(0))),
            None
        );
        out = sends(&mut write_session);
        assert_eq!(numbers(&out), [1, 2]);
    }

    assert!(
        write_session
            .answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)))
            .is_some()
    );
    assert_eq!(write_session.step(), Step::Idle, "pauses");
    write_session.resume();
    let out = sends(&mut write_session);
    assert_eq!(numbers(&out), [1, 2]);

    // A success resets the count.
    write_session.answer(out[0].attempt, written());
    assert_eq!(
        write_session.answer(out[1].attempt, Answer::Refused(Refusal::Gap(1))),
        None
    );
    assert_eq!(numbers(&sends(&mut write_session)), [2]);
}

#[test]
fn expiry_reports_what_was_sent_as_unknown_and_keeps_the_rest_for_the_next_session() {
    let (mut write_session, callers, out) = sent(3);
    // 3 was never sent, because the link was down. 1 and 2 were.
    write_session.answer(
        out[2].attempt,
        Answer::RouteError(RouteError::Unreachable("down".into())),
    );
    write_session.resume();

    assert_eq!(
        write_session.answer(out[0].attempt, Answer::Refused(Refusal::SessionExpired)),
        None
    );
    assert!(callers[0].got_unknown() && callers[1].got_unknown());
    assert_eq!(callers[2].result(), None);

    assert_eq!(write_session.step(), Step::Open);
    write_session.opened(write_session.epoch(), Answer::Session(8));
    let next = sends(&mut write_session);
    assert_eq!(next.len(), 1);
    assert_eq!(next[0].ops, out[2].ops);
    let Attempt { session, seq, .. } = next[0].attempt;
    assert_eq!((session, seq, next[0].acked), (8, 1, 0));

    // An answer from the old session does not count in the new one.
    assert_eq!(write_session.answer(out[0].attempt, written()), None);
    assert_eq!(callers[2].result(), None);
}

#[test]
fn an_invalid_write_does_not_stop_those_after_it() {
    let (mut write_session, callers, out) = sent(2);
    write_session.answer(
        out[0].attempt,
        Answer::Invalid(Failure::Invalid("too large".into())),
    );
    assert_eq!(
        callers[0].result(),
        Some(Err(Failure::Invalid("too large".into())))
    );
    let again = sends(&mut write_session);
    assert_eq!(numbers(&again), [1, 2]);
    assert!(again[0].ops.is_empty());

    // If the server refuses even the filler, the session ends, and nothing is sent twice.
    write_session.answer(
        again[0].attempt,
        Answer::Invalid(Failure::Invalid("empty".into())),
    );
    assert!(callers[1].got_unknown());
}

/// The level may rise between two attempts, and the earlier one may arrive later.
#[test]
fn a_refusal_does_not_settle_a_write_that_has_another_attempt_in_flight() {
    let (mut write_session, callers, out) = sent(1);
    write_session.halt();
    write_session.resume();
    let second = sends(&mut write_session);
    write_session.answer(
        second[0].attempt,
        Answer::Invalid(Failure::Invalid("level".into())),
    );
    assert_eq!(callers[0].result(), None);
    let outcomes = vec![Outcome::Written { len: 1 }];
    write_session.answer(out[0].attempt, Answer::Written(outcomes.clone()));
    assert_eq!(callers[0].result(), Some(Ok(outcomes)));
}

#[test]
fn a_write_that_is_too_new_is_refused_only_when_its_filler_has_its_number() {
    let too_new = kv_engine::Failure::too_new("level");
    let executed = vec![Outcome::Written { len: 1 }];
    for (stored, result) in [
        (Vec::new(), Err(too_new.clone())),
        (executed.clone(), Ok(executed)),
    ] {
        let (mut write_session, callers, out) = sent(1);
        write_session.answer(out[0].attempt, Answer::Invalid(too_new.clone()));
        assert_eq!(callers[0].result(), None);
        let filler = sends(&mut write_session);
        write_session.answer(filler[0].attempt, Answer::Written(stored));
        assert_eq!(callers[0].result(), Some(result));
    }
}

#[test]
fn a_lost_open_is_asked_again_and_a_late_answer_is_used() {
    let mut write_session = WriteSession::default();
    write_session.submit(put(1), Caller::new());
    assert_eq!(write_session.step(), Step::Open);
    let first = write_session.epoch();
    let error = Answer::RouteError(RouteError::Silent("lost".into()));
    assert!(write_session.opened(first, error.clone()).is_some());
    assert_eq!(write_session.step(), Step::Idle);

    write_session.resume();
    assert_eq!(write_session.step(), Step::Open);
    assert_eq!(
        write_session.opened(first, error),
        None,
        "the error of an earlier epoch"
    );
    assert_eq!(write_session.opened(first, Answer::Session(3)), None);
    assert_eq!(sends(&mut write_session)[0].attempt.session, 3);
    assert_eq!(write_session.opened(first + 1, Answer::Session(4)), None);
    assert_eq!(write_session.session(), Some(3));
}
