use super::*;
use std::task::{Context, Waker};

fn channel(name: impl Into<Bytes>) -> Vec<Filter> {
    vec![Filter {
        kind: Kind::Channel,
        name: name.into(),
    }]
}

fn publish(registry: &mut Registry, payload: impl Into<Bytes>) {
    let message = Message {
        channel: "c".into(),
        payload: payload.into(),
        sharded: false,
    };
    registry.take_in(vec![(0, 0, Entry::Published(message, "c".into()))]);
}

fn confirm(registry: &mut Registry) {
    registry.take_in(vec![(0, 0, Entry::Listening(registry.last))]);
}

fn is_open(mailbox: &Mailbox) -> bool {
    mailbox.is_open(&Context::from_waker(Waker::noop()))
}

#[test]
fn a_subscriber_gets_the_messages_between_its_two_changes() {
    let mut registry = Registry::default();
    let mailbox = registry.mailbox();
    let mut joined = registry.join(&mailbox, channel("c"), 1).unwrap();
    publish(&mut registry, "early");
    assert!(joined.try_recv().is_err());
    confirm(&mut registry);
    assert_eq!(joined.try_recv(), Ok(Ok(())));
    drop(registry.leave(&mailbox, channel("c")));
    publish(&mut registry, "counted");
    let next = Message {
        channel: "c".into(),
        payload: "".into(),
        sharded: false,
    };
    let [joined, left] = registry.last_changes(&next);
    assert!(!registry.lacks(&next, joined) && registry.lacks(&next, left));
    confirm(&mut registry);
    assert!(registry.is_settled() && !registry.lacks(&next, left));
    publish(&mut registry, "late");
    assert_eq!(
        mailbox.take().unwrap().shared_message.message.payload,
        "counted"
    );
    assert!(mailbox.take().is_none() && registry.filters.is_empty());
    assert_eq!((registry.weights, registry.held), ((0, 0), 0));
}

#[test]
fn a_connection_that_leaks_channels_meets_its_own_limit_and_leaves_in_short_calls() {
    let mut registry = Registry::new(512 << 20, &Default::default());
    let [leaking, other] = [(); 2].map(|()| registry.mailbox());
    let (long, mut all) = (|n: usize| channel(format!("{n:0992}")), Vec::new());
    while registry.join(&leaking, long(all.len()), 1).is_ok() {
        all.extend(long(all.len()));
        confirm(&mut registry);
    }
    assert_eq!(all.len(), 12 << 10);
    assert!(registry.join(&other, long(all.len()), 1).is_ok());
    confirm(&mut registry);

    let (mut left, mut calls) = (registry.leave(&leaking, all), 0);
    while !std::mem::take(&mut registry.unsent).is_empty() {
        let Call::Listen { number, counts, .. } = registry.listen(1, &[0].into()) else {
            panic!("another call");
        };
        // Each channel has two names.
        assert!(counts.len() <= 2 * 128 && left.try_recv().is_err());
        registry.take_in(vec![(0, 0, Entry::Listening(number))]);
        calls += 1;
    }
    assert_eq!((calls, left.try_recv()), (96, Ok(Ok(()))));
    assert_eq!((registry.filters.len(), registry.shares.len()), (1, 1));
}

#[test]
fn a_long_subscription_is_confirmed_when_the_shards_of_all_its_parts_have_it() {
    let mut registry = Registry::default();
    let mailbox = registry.mailbox();
    let long = |tag: &str| channel(format!("{{{tag}}}{}", "x".repeat(CALL)));
    let filters = [long("a"), long("b")].concat();
    let shards = filters.iter().map(|filter| slot::shard(&filter.name, 2));
    assert_eq!(Vec::from_iter(shards), [1, 0]);
    let mut joined = registry.join(&mailbox, filters, 2).unwrap();
    assert_eq!(registry.changes.len(), 2);
    registry.take_in(vec![(1, 0, Entry::Listening(registry.last))]);
    assert!(joined.try_recv().is_err() && registry.backlog().is_some());
    registry.take_in(vec![(0, 0, Entry::Listening(registry.last))]);
    assert_eq!((joined.try_recv(), registry.backlog()), (Ok(Ok(())), None));
}

#[test]
fn only_a_subscriber_that_would_miss_messages_is_disconnected() {
    let mut registry = Registry::default();
    let [slow, quick, new] = [(); 3].map(|()| registry.mailbox());
    for mailbox in [&slow, &quick] {
        drop(registry.join(mailbox, channel("c"), 1));
    }
    confirm(&mut registry);
    for _ in 0..10 {
        assert!(is_open(&slow));
        publish(&mut registry, vec![0; 1 << 20]);
        assert!(quick.take().is_some());
    }
    assert!(!is_open(&slow) && is_open(&quick));
    assert!(
        registry
            .join(&new, channel(vec![0; ONE_CHANGE]), 1)
            .is_err()
    );
    let mut joined = registry.join(&new, channel("c"), 1).unwrap();
    registry.fail("lost");
    assert!(!is_open(&quick) && is_open(&new));
    assert_eq!(joined.try_recv(), Ok(Err("lost".into())));
}

#[test]
fn subscriptions_are_charged_and_leave_room_for_messages() {
    let account = Account::new(8 << 20);
    let mut registry = Registry::new(32 << 20, &account);
    let (name, mut all) = (|| channel(vec![b'c'; 768]), Vec::new());
    while let mailbox = registry.mailbox()
        && registry.join(&mailbox, name(), 1).is_ok()
    {
        all.push(mailbox);
        confirm(&mut registry);
    }
    assert_eq!((all.len(), account.used()), (3 << 10, 3 << 20));
    for mailbox in &all {
        drop(registry.leave(mailbox, name()));
        confirm(&mut registry);
    }
    assert_eq!((registry.filters.len(), account.used()), (0, 0));
}

#[test]
fn the_queues_of_many_subscribers_are_charged_and_the_slow_ones_give_way() {
    let account = Account::new(8 << 20);
    let mut registry = Registry::new(32 << 20, &account);
    let [quick, slow @ ..] = [(); 200].map(|()| registry.mailbox());
    for mailbox in slow.iter().chain([&quick]) {
        drop(registry.join(mailbox, channel("c"), 1));
    }
    confirm(&mut registry);
    let idle = account.used();
    for _ in 0..2000 {
        publish(&mut registry, "m");
        assert!(quick.take().is_some() && account.used() <= 4 << 20);
    }
    let open = slow.iter().filter(|mailbox| is_open(mailbox)).count();
    assert!((1..150).contains(&open), "{open}");
    for mailbox in &slow {
        while mailbox.take().is_some() {}
    }
    assert_eq!(account.used(), idle);
}
