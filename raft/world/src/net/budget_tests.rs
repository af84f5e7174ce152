use super::*;
use crate::net::Limits;
use std::task::Waker;

const LIMITS: fn() -> Limits = || Limits {
    memory: 64 << 20,
    ..Limits::default()
};

fn budget(limits: &Limits) -> Budget {
    Budget::new(limits, Pressure::default())
}

fn poll(share: &mut Share, held: usize, more: usize) -> bool {
    share.poll_grant(held, more, &mut Context::from_waker(Waker::noop()))
}

#[test]
fn the_parts_add_up_to_the_budget() {
    let limits = LIMITS();
    let Division {
        seats,
        clients,
        members,
    } = Division::of(&limits);
    assert_eq!((seats, clients, members), (16 << 20, 20 << 20, 12 << 20));
    let all = seats + clients + members + limits.reply_budget();
    assert_eq!(all, limits.memory);
}

#[test]
fn the_longest_frame_fits_into_each_pool_of_the_least_budget() {
    let limits = Limits {
        memory: crate::net::LEAST_MEMORY,
        ..Limits::default()
    };
    let budget = budget(&limits);
    for (peer_kind, bytes) in [(PeerKind::Member, 12 << 20), (PeerKind::Client, 20 << 20)] {
        let mut share = budget.share(peer_kind);
        assert_eq!(share.pool.bytes, bytes);
        assert!(poll(&mut share, 0, limits.max_frame + crate::net::HEADER));
    }
}

#[test]
fn a_connection_has_a_seat_whatever_others_hold() {
    let budget = budget(&LIMITS());
    let mut hogs: Vec<Share> = Vec::new();
    for _ in 0..40 {
        let mut hog = budget.share(PeerKind::Client);
        poll(&mut hog, 0, 10 << 20);
        hogs.push(hog);
    }
    let mut small = budget.share(PeerKind::Client);
    assert!(poll(&mut small, 0, SEAT));
    assert!(
        !poll(&mut small, SEAT, 1),
        "more than a seat waits in the queue"
    );
    let mut member = budget.share(PeerKind::Member);
    assert!(
        poll(&mut member, 0, 10 << 20),
        "members have their own pool"
    );
}

#[test]
fn idle_connections_hold_nothing_and_reserved_ones_always_find_a_seat() {
    let budget = budget(&LIMITS());
    let mut shares: Vec<Share> = (0..2000).map(|_| budget.share(PeerKind::Client)).collect();
    for share in &mut shares {
        assert!(poll(share, 0, 100 << 10));
        share.trim(FLOOR);
    }
    assert_eq!(budget.clients.free.available_permits(), 20 << 20);
    assert_eq!(budget.pressure.count(Limited::Memory), 0);

    // All are busy: they take the seats, and then the pool.
    let served = shares.iter_mut().map(|share| poll(share, 0, SEAT));
    let served = served.filter(|served| *served).count();
    assert_eq!(served, (16 << 20) / SEAT + (20 << 20) / BLOCK);
    assert_eq!(budget.pressure.count(Limited::Memory), 2000 - served as u64);
    assert!(poll(&mut budget.share(PeerKind::Client), 0, FLOOR));
    assert!(poll(&mut budget.share(PeerKind::Operator), 0, SEAT));
}

#[test]
fn memory_is_granted_in_the_order_of_requests() {
    let budget = budget(&LIMITS());
    let mut shares: Vec<Share> = (0..4).map(|_| budget.share(PeerKind::Client)).collect();
    let given: Vec<bool> = shares
        .iter_mut()
        .map(|share| poll(share, 0, 9 << 20))
        .collect();
    assert_eq!(given, [true, true, false, false]);

    // A small request does not overtake those that wait.
    let mut late = budget.share(PeerKind::Client);
    assert!(!poll(&mut late, 0, 512 << 10));
    assert!(shares[0].is_contended() && !shares[2].is_contended());

    // The first in line gets what is returned.
    shares[0].trim(0);
    assert!(!poll(&mut late, 0, 512 << 10));
    assert!(!poll(&mut shares[3], 0, 9 << 20));
    assert!(poll(&mut shares[2], 0, 9 << 20));

    // A connection that goes away gives up its place in line.
    shares.remove(3);
    assert!(poll(&mut late, 0, 512 << 10));
}

/// Each request that ends wakes the connection, which then checks for a little memory. Its long
/// frame must keep its place in line.
#[test]
fn a_check_for_a_little_memory_keeps_the_place_of_a_long_frame() {
    let budget = budget(&LIMITS());
    let mut shares: Vec<Share> = (0..4).map(|_| budget.share(PeerKind::Client)).collect();
    assert!(poll(&mut shares[0], 0, 9 << 20) && poll(&mut shares[1], 0, 9 << 20));
    assert!(!poll(&mut shares[2], 1 << 10, 9 << 20), "it waits");
    assert!(!poll(&mut shares[3], 0, 9 << 20), "behind it");
    assert!(shares[2].has(2 << 10) && shares[2].is_waiting());
    shares[0].trim(0);
    assert!(!poll(&mut shares[3], 0, 9 << 20));
    assert!(poll(&mut shares[2], 1 << 10, 9 << 20));
}

#[test]
fn who_waits_keeps_no_more_than_it_holds() {
    let budget = budget(&LIMITS());
    let mut shares: Vec<Share> = (0..3).map(|_| budget.share(PeerKind::Client)).collect();
    for (share, held) in shares.iter_mut().zip([5 << 20, 5 << 20, 9 << 20]) {
        assert!(poll(share, 0, held));
    }
    let [first, second, _third] = &mut shares[..] else {
        unreachable!("three");
    };
    assert!(!poll(first, 5 << 20, 4 << 20) && !poll(second, 5 << 20, 4 << 20));

    // They wait for each other until they trim what they no longer hold.
    for share in [&mut *first, &mut *second] {
        share.trim(1 << 20);
        assert!(share.granted() < 2 << 20);
    }
    assert!(poll(first, 1 << 20, 4 << 20) && poll(second, 1 << 20, 4 << 20));
}

#[test]
fn all_memory_is_returned() {
    let budget = budget(&LIMITS());
    {
        let mut share = budget.share(PeerKind::Client);
        assert!(poll(&mut share, 0, 3 << 20));
        share.trim(0);
        assert_eq!(share.granted(), FLOOR);
        let mut hog = budget.share(PeerKind::Client);
        assert!(poll(&mut hog, 0, 10 << 20));
        let mut waiting = budget.share(PeerKind::Client);
        assert!(!poll(&mut waiting, 0, (10 << 20) + BLOCK));
    }
    let pool = &budget.clients;
    assert_eq!(pool.free.available_permits(), pool.bytes);
    assert_eq!(pool.waiting.load(Ordering::Relaxed), 0);
}

#[test]
fn requests_that_ended_or_lost_their_connection_hold_nobody_back() {
    let budget = budget(&Limits::default());
    let [mut one, mut other] = [(); 2].map(|()| budget.share(PeerKind::Client));
    other.request_begins(8 << 20);
    one.request_begins(FAIR_BYTES - 1);
    assert!(!one.has_had_its_turn());
    one.request_begins(1);
    assert!(one.has_had_its_turn());
    other.request_ends(7 << 20);
    assert!(!one.has_had_its_turn());
    other.request_begins(7 << 20);
    drop(other);
    assert!(!one.has_had_its_turn());
}
