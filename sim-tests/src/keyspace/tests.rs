//! For each rule, a history that keeps it and one that breaks it.

use super::Seen::{Anything, Number, Popped};
use super::Step::*;
use super::*;

/// One that is called at a time, and answered 5 µs later.
fn op(called: u64, steps: &[(Step, Seen)]) -> Op {
    Op {
        called,
        end: End::Done(called + 5),
        steps: steps.to_vec(),
        ..Op::default()
    }
}

fn in_doubt(called: u64, step: Step) -> Op {
    Op {
        end: End::Unknown,
        ..op(called, &[(step, Anything)])
    }
}

fn behind(earlier: usize, op: Op) -> Op {
    let follows = vec![earlier];
    Op { follows, ..op }
}

fn add(called: u64, key: Key, token: Token) -> Op {
    op(called, &[(Add(key, token), Anything)])
}

fn has(key: Key, tokens: &[Token]) -> (Step, Seen) {
    (Read(key), Seen::Tokens(tokens.to_vec()))
}

fn read(called: u64, key: Key, tokens: &[Token]) -> Op {
    op(called, &[has(key, tokens)])
}

/// Gives a key the token 1, for a time from 100 to 200 µs.
fn brief(key: Key, date: Option<u64>) -> Op {
    let life = Life {
        earliest: 100,
        latest: 200,
        date,
    };
    op(
        0,
        &[(Put(key, 1, super::Put::Always(Some(life))), Anything)],
    )
}

fn history(ops: &[Op]) -> History {
    History {
        kinds: vec![Kind::List; 2],
        ops: ops.to_vec(),
        feeds: Vec::new(),
        dates_agree: true,
    }
}

#[track_caller]
fn judged(right: &[Op], wrong: &[Op]) {
    assert_eq!(check(&history(right)), Ok(()));
    let found = check(&history(wrong));
    assert!(matches!(found, Err(Violation::Replies(_))), "{found:?}");
}

#[test]
fn a_read_sees_what_was_answered_before_it() {
    judged(
        &[add(0, 0, 1), read(3, 0, &[])],
        &[add(0, 0, 1), read(6, 0, &[])],
    );
}

#[test]
fn a_transaction_is_seen_whole() {
    let both = || op(0, &[(Add(0, 1), Number(1)), (Add(1, 2), Number(1))]);
    judged(
        &[both(), op(0, &[has(0, &[1]), has(1, &[2])])],
        &[both(), op(0, &[has(0, &[1]), has(1, &[])])],
    );
}

#[test]
fn the_commands_of_a_connection_keep_their_order() {
    let delete = || op(10, &[(Delete(0), Number(1))]);
    judged(
        &[add(0, 0, 1), read(10, 0, &[]), delete()],
        &[add(0, 0, 1), read(10, 0, &[]), behind(1, delete())],
    );
}

#[test]
fn a_write_in_doubt_does_not_overtake_the_next_of_its_connection() {
    let (first, last) = (|| in_doubt(0, Add(0, 1)), || read(20, 0, &[2, 1]));
    judged(
        &[first(), add(10, 0, 2), last()],
        &[first(), behind(0, add(10, 0, 2)), last()],
    );
}

#[test]
fn a_write_in_doubt_takes_effect_before_the_read_that_ends_the_doubt() {
    let then = |key, found| {
        let reads = [behind(0, read(10, key, &[])), read(20, 0, found)];
        [&[in_doubt(0, Add(0, 1))], &reads[..]].concat()
    };
    judged(&then(1, &[1]), &then(0, &[1]));
}

#[test]
fn a_pop_in_doubt_excuses_one_job_of_its_own_queue() {
    let lost = |pop, left| {
        let pushes = [add(0, 0, 1), add(10, 0, 2)];
        [&pushes[..], &[in_doubt(20, pop), read(30, 0, left)]].concat()
    };
    judged(&lost(Pop(vec![0]), &[2]), &lost(Pop(vec![0]), &[]));
    judged(&lost(Pop(vec![1, 0]), &[2]), &lost(Pop(vec![1]), &[2]));
    judged(&lost(Pop(vec![0]), &[1, 2]), &lost(Pop(vec![0]), &[1]));
}

#[test]
fn a_job_goes_to_one_worker() {
    let pop = |found| op(10, &[(Pop(vec![0]), Popped(found))]);
    judged(
        &[add(0, 0, 1), pop(Some((0, 1))), pop(None)],
        &[add(0, 0, 1), pop(Some((0, 1))), pop(Some((0, 1)))],
    );
}

#[test]
fn what_was_refused_has_no_effect() {
    let ended = |end| {
        [
            Op {
                end,
                ..add(0, 0, 1)
            },
            read(10, 0, &[1]),
        ]
    };
    judged(&ended(End::Unknown), &ended(End::Refused));
}

#[test]
fn a_key_expires_neither_early_nor_late_and_stays_away() {
    let then = |reads: &[Op]| [&[brief(0, None)], reads].concat();
    judged(&then(&[read(95, 0, &[])]), &then(&[read(94, 0, &[])]));
    judged(&then(&[read(200, 0, &[1])]), &then(&[read(201, 0, &[1])]));
    judged(
        &then(&[read(110, 0, &[1]), read(120, 0, &[])]),
        &then(&[read(110, 0, &[]), read(120, 0, &[1])]),
    );
}

#[test]
fn a_deadline_travels_with_its_key() {
    let renamed = |last| [brief(0, None), op(10, &[(Rename(0, 1), Number(1))]), last];
    judged(&renamed(read(95, 1, &[])), &renamed(read(50, 1, &[])));
    let ttl = |called, ms| op(called, &[(Ttl(1), Number(ms))]);
    judged(&renamed(ttl(20, 1)), &renamed(ttl(20, -1)));
    judged(&renamed(ttl(95, 0)), &renamed(ttl(20, 0)));
}

#[test]
fn keys_with_one_date_vanish_together() {
    let half = |date| {
        let one = op(110, &[has(0, &[]), (Len(1), Number(1))]);
        let mut other = brief(1, Some(date));
        other.steps[0].0 = match other.steps[0].0 {
            Put(key, _, put) => Put(key, 2, put),
            _ => unreachable!("it puts"),
        };
        [brief(0, Some(100)), other, one]
    };
    judged(&half(101), &half(100));
}

#[test]
fn time_does_not_go_back_on_a_key() {
    let shows = |called, key, time| op(called, &[(Time(vec![key]), Number(time))]);
    judged(
        &[shows(0, 0, 7), shows(10, 1, 6)],
        &[shows(0, 0, 7), shows(10, 0, 6)],
    );
}

#[test]
fn many_writes_in_doubt_are_ordered_by_what_was_seen() {
    let writes = (1..=12).map(|token| in_doubt(0, Add(0, token)));
    let seen = read(20, 0, &[1, 2, 3, 4, 5, 20, 6]);
    let ops = Vec::from_iter(writes.chain([add(10, 0, 20), seen]));
    assert_eq!(check(&history(&ops)), Ok(()));
}

#[test]
fn the_token_of_a_pop_in_doubt_may_go_back_once() {
    let seen = |last: &[Token]| {
        let mut pop = in_doubt(20, Pop(vec![0]));
        let (returns, reads) = (pop.lend(0), [read(30, 0, &[2]), read(40, 0, last)]);
        [&[add(0, 0, 1), add(10, 0, 2), pop][..], &returns, &reads].concat()
    };
    judged(&seen(&[1, 2]), &seen(&[2, 1]));
    judged(&seen(&[2]), &seen(&[1, 1, 2]));
}

#[test]
fn a_transaction_may_pop_the_token_behind_which_it_has_added_one() {
    let popped = |token| {
        let pop = (Pop(vec![0]), Popped(Some((0, token))));
        let both = op(10, &[(Add(0, 2), Anything), has(0, &[1, 2]), pop]);
        [add(0, 0, 1), both]
    };
    judged(&popped(1), &popped(2));
}

#[test]
fn a_watch_notices_a_key_that_comes_and_goes() {
    let guarded = |key| {
        let (watch, exec) = ((Watch(0, 3), Anything), (Guard(0, 3), Anything));
        let delete = op(20, &[(Delete(key), Number(1))]);
        [op(0, &[watch]), add(10, key, 1), delete, op(30, &[exec])]
    };
    judged(&guarded(1), &guarded(0));
}

#[test]
fn a_feed_has_each_change_once_and_in_its_order() {
    let put = |tokens: &[Token]| Event::Put(Some(tokens.to_vec()));
    let delete = op(20, &[(Delete(0), Number(1))]);
    let heard = |events: &[Event], whole_until| {
        let events = events.to_vec();
        check(&History {
            feeds: vec![Some(Feed {
                events,
                whole_until,
            })],
            ..history(&[add(0, 0, 1), add(10, 0, 2), delete.clone()])
        })
    };
    let all = [put(&[1]), put(&[1, 2]), Event::Delete];
    assert_eq!(heard(&all, 30), Ok(()));
    assert_eq!(heard(&all[..1], 10), Ok(()));
    for wrong in [
        &[][..],
        &all[..2],
        &all[1..],
        &[put(&[1, 2]), put(&[1]), Event::Delete],
        &[put(&[1]), put(&[1, 2]), Event::Expire],
        &[&all[..], &all[2..]].concat(),
    ] {
        let found = heard(wrong, 30);
        assert!(matches!(found, Err(Violation::Events(_))), "{wrong:?}");
    }
}

#[test]
fn a_subscriber_hears_what_was_published() {
    let heard = |tokens: &[Token]| {
        let events = tokens.iter().map(|one| Event::Put(Some(vec![*one])));
        let publish = |called, token| op(called, &[(Publish(0, token), Number(1))]);
        let feed = Feed {
            events: events.collect(),
            whole_until: 30,
        };
        check(&History {
            feeds: vec![Some(feed)],
            ..history(&[publish(0, 1), publish(10, 2)])
        })
    };
    assert_eq!(heard(&[1, 2]), Ok(()));
    for wrong in [&[][..], &[2], &[2, 1], &[1, 2, 2]] {
        assert!(heard(wrong).is_err(), "{wrong:?}");
    }
}
