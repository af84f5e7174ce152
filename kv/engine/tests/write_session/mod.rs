//! The client's stream of writes: what it sends next, and what each answer means.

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
    let mut stream: WriteSession<Caller> = WriteSession::default();
    assert_eq!(stream.step(), Step::Idle);
    stream.submit(put(1), Caller::new());
    assert_eq!(stream.step(), Step::Open);
}

/// For each answer to a single write: the caller's result or "in doubt" if the write may have been
/// executed; whether the stream halts; and whether the next write opens a new session or is sent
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
        let (mut stream, callers, out) = sent(1);
        let error = stream.answer(out[0].attempt, answer.clone());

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
            assert_eq!(stream.step(), Step::Idle, "{answer:?}");
            stream.resume();
        }
        // Another write, so that the stream has a reason to continue.
        stream.submit(put(2), Caller::new());
        match stream.step() {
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
    let (mut stream, _callers, out) = sent(3);
    for (answered, acked) in [(2, 0), (1, 2), (3, 3)] {
        stream.answer(out[answered - 1].attempt, written());
        stream.submit(put(9), Caller::new());
        let next = sends(&mut stream);
        assert_eq!(next[0].acked, acked, "after the answer to {answered}");
    }
}

#[test]
fn at_most_a_window_is_unanswered() {
    let (mut stream, _callers, out) = sent(WINDOW + 10);
    assert_eq!(stream.step(), Step::Idle);
    // The server refuses more, because it could not store their replies.
    assert!(out.len() as u64 <= WINDOW_REPLIES);

    // An answer in the middle frees no place: its number is still above acked.
    stream.answer(out[5].attempt, written());
    assert_eq!(stream.step(), Step::Idle);

    stream.answer(out[0].attempt, written());
    let next = sends(&mut stream);
    assert_eq!(numbers(&next), [WINDOW + 1]);
    assert_eq!(next[0].acked, 1);
}

#[test]
fn large_writes_are_bounded_by_bytes() {
    let mut stream = WriteSession::default();
    for _ in 0..4 {
        let value = Bytes::from(vec![0; 7 << 20]);
        stream.submit(
            vec![Op::Put {
                key: Bytes::from_static(b"k"),
                value,
            }],
            Caller::new(),
        );
    }
    assert_eq!(stream.step(), Step::Open);
    stream.opened(1, Answer::Session(7));
    let out = sends(&mut stream);
    assert_eq!(numbers(&out), [1, 2], "16 MiB hold two of 7 MiB");
    stream.answer(out[0].attempt, written());
    assert_eq!(numbers(&sends(&mut stream)), [3]);
}

#[test]
fn after_an_error_everything_unanswered_is_sent_again_in_order_with_the_newest_acked() {
    let (mut stream, callers, out) = sent(4);
    stream.answer(out[0].attempt, written());
    stream.answer(out[2].attempt, written());
    assert!(
        stream
            .answer(out[1].attempt, Answer::RouteError(RouteError::Unknown))
            .is_some()
    );
    stream.resume();
    let again = sends(&mut stream);
    assert_eq!(numbers(&again), [2, 4]);
    assert!(again.iter().all(|s| s.acked == 1));
    assert_eq!(
        again[0].ops, out[1].ops,
        "the same write under the same number"
    );

    // The refusal of an earlier attempt means nothing. Its success settles the number.
    assert_eq!(
        stream.answer(out[3].attempt, Answer::Refused(Refusal::Gap(1))),
        None
    );
    assert_eq!(stream.step(), Step::Idle);
    assert_eq!(stream.answer(out[1].attempt, written()), None);
    assert!(callers[1].succeeded());

    // A second answer to the same number is ignored.
    assert_eq!(stream.answer(again[0].attempt, written()), None);
    stream.answer(again[1].attempt, written());
    assert!(callers.iter().all(Caller::succeeded));
}

#[test]
fn after_a_gap_few_writes_are_in_flight_and_each_success_allows_one_more() {
    let (mut stream, _callers, out) = sent(12);
    stream.submit(put(13), Caller::new());
    stream.answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)));
    let again = sends(&mut stream);
    assert_eq!(numbers(&again), Vec::from_iter(1..=8));
    assert_eq!(stream.step(), Step::Idle);

    for (answered, next) in [(0, &[9, 10][..]), (1, &[11, 12]), (2, &[13])] {
        stream.answer(again[answered].attempt, written());
        assert_eq!(numbers(&sends(&mut stream)), next);
    }
}

#[test]
fn a_small_window_of_writes_that_nobody_waits_for_lets_one_more_pass() {
    let (mut stream, callers, out) = sent(8);
    stream.answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)));
    assert_eq!(sends(&mut stream).len(), 8);
    stream.submit(put(9), Caller::new());
    stream.submit(put(10), Caller::new());
    assert_eq!(stream.step(), Step::Idle);

    callers.iter().for_each(Caller::gives_up);
    assert_eq!(numbers(&sends(&mut stream)), [9]);
}

#[test]
fn the_first_gaps_are_repaired_at_once_and_later_ones_after_a_pause() {
    let (mut stream, _callers, mut out) = sent(2);
    for _ in 0..3 {
        let second = out
            .iter()
            .find(|s| s.attempt.seq == 2)
            .expect("2 is in flight")
            .attempt;
        assert_eq!(
            stream.answer(second, Answer::Refused(Refusal::Gap(0))),
            None
        );
        out = sends(&mut stream);
        assert_eq!(numbers(&out), [1, 2]);
    }

    assert!(
        stream
            .answer(out[1].attempt, Answer::Refused(Refusal::Gap(0)))
            .is_some()
    );
    assert_eq!(stream.step(), Step::Idle, "pauses");
    stream.resume();
    let out = sends(&mut stream);
    assert_eq!(numbers(&out), [1, 2]);

    // A success resets the count.
    stream.answer(out[0].attempt, written());
    assert_eq!(
        stream.answer(out[1].attempt, Answer::Refused(Refusal::Gap(1))),
        None
    );
    assert_eq!(numbers(&sends(&mut stream)), [2]);
}

#[test]
fn expiry_reports_what_was_sent_as_unknown_and_keeps_the_rest_for_the_next_session() {
    let (mut stream, callers, out) = sent(3);
    // 3 was never sent, because the link was down. 1 and 2 were.
    stream.answer(
        out[2].attempt,
        Answer::RouteError(RouteError::Unreachable("down".into())),
    );
    stream.resume();

    assert_eq!(
        stream.answer(out[0].attempt, Answer::Refused(Refusal::SessionExpired)),
        None
    );
    assert!(callers[0].got_unknown() && callers[1].got_unknown());
    assert_eq!(callers[2].result(), None);

    assert_eq!(stream.step(), Step::Open);
    stream.opened(stream.epoch(), Answer::Session(8));
    let next = sends(&mut stream);
    assert_eq!(next.len(), 1);
    assert_eq!(next[0].ops, out[2].ops);
    let Attempt { session, seq, .. } = next[0].attempt;
    assert_eq!((session, seq, next[0].acked), (8, 1, 0));

    // An answer from the old session does not count in the new one.
    assert_eq!(stream.answer(out[0].attempt, written()), None);
    assert_eq!(callers[2].result(), None);
}

#[test]
fn an_invalid_write_does_not_stop_those_behind_it() {
    let (mut stream, callers, out) = sent(2);
    stream.answer(
        out[0].attempt,
        Answer::Invalid(Failure::Invalid("too large".into())),
    );
    assert_eq!(
        callers[0].result(),
        Some(Err(Failure::Invalid("too large".into())))
    );
    let again = sends(&mut stream);
    assert_eq!(numbers(&again), [1, 2]);
    assert!(again[0].ops.is_empty());

    // If the server refuses even the filler, the session ends, and nothing is sent twice.
    stream.answer(
        again[0].attempt,
        Answer::Invalid(Failure::Invalid("empty".into())),
    );
    assert!(callers[1].got_unknown());
}

/// The level may rise between two attempts, and the earlier one may arrive later.
#[test]
fn a_refusal_does_not_settle_a_write_that_has_another_attempt_in_flight() {
    let (mut stream, callers, out) = sent(1);
    stream.halt();
    stream.resume();
    let second = sends(&mut stream);
    stream.answer(
        second[0].attempt,
        Answer::Invalid(Failure::Invalid("level".into())),
    );
    assert_eq!(callers[0].result(), None);
    let outcomes = vec![Outcome::Written { len: 1 }];
    stream.answer(out[0].attempt, Answer::Written(outcomes.clone()));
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
        let (mut stream, callers, out) = sent(1);
        stream.answer(out[0].attempt, Answer::Invalid(too_new.clone()));
        assert_eq!(callers[0].result(), None);
        let filler = sends(&mut stream);
        stream.answer(filler[0].attempt, Answer::Written(stored));
        assert_eq!(callers[0].result(), Some(result));
    }
}

#[test]
fn a_lost_open_is_asked_again_and_a_late_answer_is_used() {
    let mut stream = WriteSession::default();
    stream.submit(put(1), Caller::new());
    assert_eq!(stream.step(), Step::Open);
    let first = stream.epoch();
    let error = Answer::RouteError(RouteError::Silent("lost".into()));
    assert!(stream.opened(first, error.clone()).is_some());
    assert_eq!(stream.step(), Step::Idle);

    stream.resume();
    assert_eq!(stream.step(), Step::Open);
    assert_eq!(
        stream.opened(first, error),
        None,
        "the error of an earlier epoch"
    );
    assert_eq!(stream.opened(first, Answer::Session(3)), None);
    assert_eq!(sends(&mut stream)[0].attempt.session, 3);
    assert_eq!(stream.opened(first + 1, Answer::Session(4)), None);
    assert_eq!(stream.session(), Some(3));
}
