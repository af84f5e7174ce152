use super::*;

const NOW: Duration = Duration::ZERO;

fn keys(text: &'static str) -> Vec<Bytes> {
    text.split(' ').map(Bytes::from).collect()
}

fn id(secret: u64) -> TxnId {
    TxnId {
        primary: 3,
        version: 1,
        secret,
    }
}

/// A ticket's time is also its name.
fn join(line: &mut Places, time: Option<u64>, text: &'static str, intent: Intent) -> Number {
    let (keys, shards) = (keys(text).into_iter().collect(), [0].into());
    line.join(
        time,
        time,
        WaitRequest {
            intent,
            keys,
            shards,
        },
    )
}

fn turns<const N: usize>(line: &mut Places, places: [Number; N], now: Duration) -> [bool; N] {
    places.map(|place| line.standing(place, now).is_some_and(|own| own.is_turn))
}

#[test]
fn the_lowest_ticket_is_first_whenever_it_comes_and_leaves_with_its_locks() {
    let mut line = Places::default();
    let all = [9, 7, 8].map(|time| join(&mut line, Some(time), "a b", Intent::LockAll));
    assert_eq!(turns(&mut line, all, NOW), [false, true, false]);
    line.lock(id(7), keys("a b").iter());
    assert_eq!(line.named(7), None);
    assert_eq!(line.standing(all[2], NOW).and_then(|own| own.met), Some(3));
    line.unlock(keys("a b").iter());
    assert_eq!(turns(&mut line, all, NOW), [false, false, true]);
    line.keep(all[2], Some(LASTING));
    line.lapse(LASTING);
    assert_eq!(turns(&mut line, all, LASTING), [true, false, false]);
    line.leave(all[0]);
    assert!(line.queues.is_empty() && line.names.is_empty() && line.noticed.is_empty());
}

#[test]
fn a_poll_wakes_nobody_and_a_place_that_leaves_only_the_next() {
    let mut line = Places::default();
    let all = [7, 8, 9].map(|time| join(&mut line, Some(time), "a", Intent::LockAll));
    let first = join(&mut line, Some(7), "a", Intent::LockAll);
    assert_eq!(line.woken, []);
    line.leave(first);
    assert_eq!(line.woken, [all[1]]);
}

#[test]
fn a_read_waits_only_for_locks_and_holds_up_only_later_ones() {
    let mut line = Places::default();
    line.lock(id(1), keys("locked").iter());
    let earlier = join(&mut line, Some(7), "a", Intent::LockAll);
    let read = join(&mut line, None, "a b locked", Intent::Use);
    let later = join(&mut line, Some(9), "b", Intent::LockAll);
    let all = [earlier, read, later];
    assert_eq!(turns(&mut line, all, NOW), [true, false, false]);
    line.unlock(keys("locked").iter());
    assert_eq!(turns(&mut line, all, NOW), [true, true, false]);
}

#[test]
fn whoever_may_hold_locks_goes_first_and_an_older_waiter_is_told_of_that() {
    let cases = [
        (9, Intent::Lock, true),
        (9, Intent::LockNext, true),
        (5, Intent::LockNext, false),
    ];
    for (time, intent, is_overtaken) in cases {
        let mut line = Places::default();
        let all = [(7, Intent::LockAll), (time, intent)];
        let all = all.map(|(time, intent)| join(&mut line, Some(time), "k", intent));
        assert_eq!(turns(&mut line, all, NOW), [false, true]);
        let standing = line.standing(all[0], NOW).expect("it waits");
        assert_eq!(standing.is_overtaken, is_overtaken);
    }
}

#[test]
fn a_late_or_repeated_poll_takes_no_place_after_its_owner_has_locked_or_left() {
    let poll = |line: &mut Places, request, keys: Vec<Bytes>| {
        let (intent, keys, shards) = (Intent::LockAll, keys.into_iter().collect(), [0].into());
        let wish = WaitRequest {
            intent,
            keys,
            shards,
        };
        line.poll(Ticket { time: 7, name: 7 }, request, wish)
    };
    let mut line = Places::default();
    let place = poll(&mut line, 2, keys("a"));
    assert!(place.is_some());
    assert_eq!(poll(&mut line, 2, keys("a")), place);
    // A late request to leave does not free the next place.
    assert_eq!(poll(&mut line, 1, Vec::new()), None);
    assert!(line.named(7).is_some());
    line.lock(id(7), keys("a").iter());
    assert_eq!(poll(&mut line, 2, keys("a")), None);
    assert!(poll(&mut line, 3, keys("b")).is_some());
    assert_eq!(poll(&mut line, 5, Vec::new()), None);
    assert_eq!(poll(&mut line, 4, keys("b")), None);
    assert!(line.waiters.is_empty());
}

#[test]
fn a_key_is_blocked_by_a_lock_and_by_a_waiter_ahead() {
    let mut line = Places::default();
    line.lock(id(1), keys("locked").iter());
    let all = [(7, "awaited"), (8, "awaited free locked"), (9, "free")];
    let all = all.map(|(time, keys)| join(&mut line, Some(time), keys, Intent::LockAll));
    assert_eq!(line.blocked(all[1]), keys("awaited locked"));
}

#[test]
fn a_place_at_a_lasting_lock_holds_up_nobody_until_that_is_gone() {
    let mut line = Places::default();
    line.lock(id(1), keys("locked").iter());
    let all = [(7, "k locked"), (9, "k")];
    let all = all.map(|(time, keys)| join(&mut line, Some(time), keys, Intent::LockAll));
    assert_eq!(turns(&mut line, all, NOW), [false, false]);
    assert_eq!(turns(&mut line, all, LASTING), [false, true]);
    let standing = line.standing(all[0], LASTING).expect("it waits");
    assert_eq!(standing.lasting, keys("locked"));
    line.unlock(keys("locked").iter());
    assert_eq!(turns(&mut line, [all[1], all[0]], LASTING), [false, true]);
}

#[test]
fn a_flush_waits_only_for_the_present_locks_of_its_shard() {
    let mut line = Places::default();
    let locker = join(&mut line, Some(7), "other", Intent::LockAll);
    let flush = join(&mut line, None, "k", Intent::Flush);
    assert_eq!(turns(&mut line, [locker, flush], NOW), [false, true]);
    line.leave(flush);
    assert_eq!(turns(&mut line, [locker], NOW), [true]);
}

#[test]
fn a_step_learns_the_lowest_shard_where_it_is_behind() {
    let mut line = Places::default();
    let claims = Vec::from_iter(keys("a b c").into_iter().map(|key| Claim {
        keys: [(key, false)].into(),
        ..Claim::default()
    }));
    join(&mut line, Some(7), "b c", Intent::Lock);
    for (waited_for, behind) in [("a b c", Some(1)), ("a", None)] {
        let place = join(&mut line, Some(9), waited_for, Intent::Lock);
        assert_eq!(line.behind(place, (0..).zip(&claims)), behind);
    }
}
