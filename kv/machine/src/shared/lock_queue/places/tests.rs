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
fn join(queue: &mut Places, time: Option<u64>, text: &'static str, intent: Intent) -> Number {
    let (keys, shards) = (keys(text).into_iter().collect(), [0].into());
    queue.join(
        time,
        time,
        WaitRequest {
            intent,
            keys,
            shards,
        },
    )
}

fn turns<const N: usize>(queue: &mut Places, places: [Number; N], now: Duration) -> [bool; N] {
    places.map(|place| {
        queue
            .queue_status(place, now)
            .is_some_and(|status| status.is_turn)
    })
}

#[test]
fn the_lowest_ticket_is_first_whenever_it_comes_and_leaves_with_its_locks() {
    let mut queue = Places::default();
    let all = [9, 7, 8].map(|time| join(&mut queue, Some(time), "a b", Intent::LockAll));
    assert_eq!(turns(&mut queue, all, NOW), [false, true, false]);
    queue.lock(id(7), keys("a b").iter());
    assert_eq!(queue.named(7), None);
    assert_eq!(
        queue
            .queue_status(all[2], NOW)
            .and_then(|status| status.lowest_holder_primary),
        Some(3)
    );
    queue.unlock(keys("a b").iter());
    assert_eq!(turns(&mut queue, all, NOW), [false, false, true]);
    queue.keep(all[2], Some(LASTING));
    queue.lapse(LASTING);
    assert_eq!(turns(&mut queue, all, LASTING), [true, false, false]);
    queue.leave(all[0]);
    assert!(queue.queues.is_empty() && queue.names.is_empty() && queue.noticed.is_empty());
}

#[test]
fn a_poll_wakes_nobody_and_a_place_that_leaves_only_the_next() {
    let mut queue = Places::default();
    let all = [7, 8, 9].map(|time| join(&mut queue, Some(time), "a", Intent::LockAll));
    let first = join(&mut queue, Some(7), "a", Intent::LockAll);
    assert_eq!(queue.woken, []);
    queue.leave(first);
    assert_eq!(queue.woken, [all[1]]);
}

#[test]
fn a_read_waits_only_for_locks_and_holds_up_only_later_ones() {
    let mut queue = Places::default();
    queue.lock(id(1), keys("locked").iter());
    let earlier = join(&mut queue, Some(7), "a", Intent::LockAll);
    let read = join(&mut queue, None, "a b locked", Intent::Use);
    let later = join(&mut queue, Some(9), "b", Intent::LockAll);
    let all = [earlier, read, later];
    assert_eq!(turns(&mut queue, all, NOW), [true, false, false]);
    queue.unlock(keys("locked").iter());
    assert_eq!(turns(&mut queue, all, NOW), [true, true, false]);
}

#[test]
fn whoever_may_hold_locks_goes_first_and_an_older_waiter_is_told_of_that() {
    let cases = [
        (9, Intent::Lock, true),
        (9, Intent::LockNext, true),
        (5, Intent::LockNext, false),
    ];
    for (time, intent, is_overtaken) in cases {
        let mut queue = Places::default();
        let all = [(7, Intent::LockAll), (time, intent)];
        let all = all.map(|(time, intent)| join(&mut queue, Some(time), "k", intent));
        assert_eq!(turns(&mut queue, all, NOW), [false, true]);
        let status = queue.queue_status(all[0], NOW).expect("it waits");
        assert_eq!(status.is_overtaken, is_overtaken);
    }
}

#[test]
fn a_late_or_repeated_poll_takes_no_place_after_its_owner_has_locked_or_left() {
    let poll = |queue: &mut Places, request, keys: Vec<Bytes>| {
        let (intent, keys, shards) = (Intent::LockAll, keys.into_iter().collect(), [0].into());
        let wait_request = WaitRequest {
            intent,
            keys,
            shards,
        };
        queue.poll(Ticket { time: 7, name: 7 }, request, wait_request)
    };
    let mut queue = Places::default();
    let place = poll(&mut queue, 2, keys("a"));
    assert!(place.is_some());
    assert_eq!(poll(&mut queue, 2, keys("a")), place);
    // A late request to leave does not free the next place.
    assert_eq!(poll(&mut queue, 1, Vec::new()), None);
    assert!(queue.named(7).is_some());
    queue.lock(id(7), keys("a").iter());
    assert_eq!(poll(&mut queue, 2, keys("a")), None);
    assert!(poll(&mut queue, 3, keys("b")).is_some());
    assert_eq!(poll(&mut queue, 5, Vec::new()), None);
    assert_eq!(poll(&mut queue, 4, keys("b")), None);
    assert!(queue.waiters.is_empty());
}

#[test]
fn a_key_is_blocked_by_a_lock_and_by_a_waiter_ahead() {
    let mut queue = Places::default();
    queue.lock(id(1), keys("locked").iter());
    let all = [(7, "awaited"), (8, "awaited free locked"), (9, "free")];
    let all = all.map(|(time, keys)| join(&mut queue, Some(time), keys, Intent::LockAll));
    assert_eq!(queue.blocked(all[1]), keys("awaited locked"));
}

#[test]
fn a_place_at_a_lasting_lock_holds_up_nobody_until_that_is_gone() {
    let mut queue = Places::default();
    queue.lock(id(1), keys("locked").iter());
    let all = [(7, "k locked"), (9, "k")];
    let all = all.map(|(time, keys)| join(&mut queue, Some(time), keys, Intent::LockAll));
    assert_eq!(turns(&mut queue, all, NOW), [false, false]);
    assert_eq!(turns(&mut queue, all, LASTING), [false, true]);
    let status = queue.queue_status(all[0], LASTING).expect("it waits");
    assert_eq!(status.lasting_keys, keys("locked"));
    queue.unlock(keys("locked").iter());
    assert_eq!(turns(&mut queue, [all[1], all[0]], LASTING), [false, true]);
}

#[test]
fn a_flush_waits_only_for_the_present_locks_of_its_shard() {
    let mut queue = Places::default();
    let locker = join(&mut queue, Some(7), "other", Intent::LockAll);
    let flush = join(&mut queue, None, "k", Intent::Flush);
    assert_eq!(turns(&mut queue, [locker, flush], NOW), [false, true]);
    queue.leave(flush);
    assert_eq!(turns(&mut queue, [locker], NOW), [true]);
}

#[test]
fn a_step_learns_the_lowest_shard_where_another_is_ahead() {
    let mut queue = Places::default();
    let claims = Vec::from_iter(keys("a b c").into_iter().map(|key| Claim {
        keys: [(key, false)].into(),
        ..Claim::default()
    }));
    join(&mut queue, Some(7), "b c", Intent::Lock);
    for (waited_for, blocked_shard) in [("a b c", Some(1)), ("a", None)] {
        let place = join(&mut queue, Some(9), waited_for, Intent::Lock);
        assert_eq!(
            queue.blocked_shard(place, (0..).zip(&claims)),
            blocked_shard
        );
    }
}
