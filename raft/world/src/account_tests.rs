use super::*;
use crate::clock::Duration;
use crate::rng::Rng;
use crate::testing::block_on_test;

const MIB: usize = 1 << 20;

fn grows(charge: &mut Charge, bytes: usize) -> bool {
    let cx = &mut Context::from_waker(Waker::noop());
    charge.poll_grow(bytes, Need::Necessary, cx).is_ready()
}

/// As many charges of one size as the account covers.
fn flood(account: &Account, bytes: usize, need: Need) -> Vec<Charge> {
    let new = || Some(account.charge(Use::Requests));
    let grown = |mut charge: Charge| charge.try_grow(bytes, need).then_some(charge);
    std::iter::from_fn(new).map_while(grown).collect()
}

#[cfg(all(target_os = "linux", not(madsim)))]
#[test]
fn above_the_watermark_large_charges_take_turns_and_small_ones_do_not() {
    let account = Account::with_watermark(64 * MIB, 1);
    let [mut first, mut second, mut small] = [Use::Requests; 3].map(|of| account.charge(of));
    block_on_test(async move {
        assert!(grows(&mut first, 3 * MIB) && first.is_overdrawn());
        assert!(!grows(&mut second, 3 * MIB) && grows(&mut small, SMALL));
        drop(first);
        assert!(grows(&mut second, 3 * MIB));
        let flood = flood(&account, MIB, Need::Necessary);
        assert!(flood.len() == 6 && grows(&mut small, 2 * SMALL));
    });
}

#[test]
fn a_flood_of_one_size_leaves_room_for_smaller_charges() {
    let account = Account::new(80 * MIB);
    let (mut all, mut sums) = (Vec::new(), Vec::new());
    for (bytes, need) in [
        (MIB, Need::Spare),
        (4 * MIB, Need::Necessary),
        (2 * MIB, Need::Necessary),
        (MIB, Need::Necessary),
        (MIB / 2, Need::Necessary),
        (MIB / 4, Need::Necessary),
        (SMALL, Need::Necessary),
    ] {
        all.extend(flood(&account, bytes, need));
        sums.push(account.used() / MIB);
    }
    assert_eq!(sums, [40, 60, 64, 68, 72, 76, 80]);
    all.clear();
    assert_eq!((account.used(), account.0.covered.load(SeqCst)), (0, 0));
}

#[test]
fn a_charge_does_not_wait_behind_those_of_twice_its_size() {
    block_on_test(async {
        for bytes in [200_000, 500_000, 1_000_000] {
            let account = Account::new(32 * MIB);
            let _flood = flood(&account, 2 * bytes, Need::Necessary);
            let [mut overdrawn, mut waiting, mut smaller] =
                [Use::Requests; 3].map(|of| account.charge(of));
            assert!(grows(&mut overdrawn, 2 * bytes) && !grows(&mut waiting, 2 * bytes));
            assert!(grows(&mut smaller, bytes), "{bytes}");
        }
    });
}

#[test]
fn memory_that_was_recorded_without_room_is_not_used_for_spare_work() {
    let account = Account::new(20 * MIB);
    let [mut pipeline, mut others @ ..] = [Use::Requests; 18].map(|of| account.charge(of));
    others.iter_mut().for_each(|other| other.set(MIB));
    pipeline.set(SMALL);
    assert!(!pipeline.try_grow(SMALL, Need::Spare) && pipeline.try_grow(SMALL, Need::Necessary));
}

#[test]
fn one_charge_of_a_use_overdraws_at_a_time_and_blocks_no_other() {
    block_on_test(async {
        let account = Account::new(8 * MIB);
        let [mut first, mut second, mut small] =
            [Use::Transactions; 3].map(|of| account.charge(of));
        assert!(grows(&mut first, 100 * MIB) && first.is_overdrawn());
        assert!(
            !second
                .grow(100 * MIB, now() + Duration::from_millis(5))
                .await
        );
        assert_eq!(account.waiting(), 0);
        assert!(!grows(&mut second, 100 * MIB) && grows(&mut small, MIB));
        assert!(account.charge(Use::Scripts).try_grow_or_overdraw(100 * MIB));
        first.set(MIB);
        assert!(!first.is_overdrawn() && grows(&mut second, 100 * MIB));
        assert_eq!(account.used_for(Use::Transactions), 102 * MIB);
    });
}

#[test]
fn those_who_wait_are_served_in_their_order() {
    block_on_test(async {
        let account = Account::new(8 * MIB);
        let [mut holder, mut large, mut first, mut second] =
            [Use::Requests; 4].map(|of| account.charge(of));
        assert!(grows(&mut holder, 5 * MIB) && grows(&mut large, 9 * MIB));
        assert!(!grows(&mut first, 2 * MIB));
        let less = MIB + 1;
        assert!(!grows(&mut second, less), "there is room, but it is second");
        holder.set(3 * MIB);
        assert!(!grows(&mut second, less) && grows(&mut first, 2 * MIB));
        assert!(grows(&mut second, less));
    });
}

#[test]
fn listings_take_turns_beside_unread_replies_until_their_own_is_read() {
    block_on_test(async {
        let account = Account::new(8 * MIB);
        let mut unread = account.charge(Use::Replies);
        unread.set(7 * MIB);
        let [mut first, mut second] = [Use::Listings; 2].map(|of| account.charge(of));
        assert!(grows(&mut first, MIB) && !grows(&mut second, MIB));
        let turn = first.into_turn();
        assert!(!grows(&mut second, MIB));
        drop(turn);
        assert!(grows(&mut second, MIB));
    });
}

/// Tasks hold memory while they wait for more, which would be a deadlock without the overdraft.
#[test]
fn all_work_ends_within_the_limit_and_one_overdraft() {
    block_on_test(async {
        let account = Account::new(8 * MIB);
        let work = |seed| {
            let (mut charge, mut rng) = (account.charge(Use::Transactions), Rng::new(seed));
            crate::sync::spawn(async move {
                for _ in 0..8 {
                    let bytes = charge.bytes() + rng.index(2 * MIB);
                    assert!(charge.grow(bytes, now() + Duration::from_secs(60)).await);
                    assert!(charge.account().used() <= (8 + 16) * MIB);
                    tokio::task::yield_now().await;
                }
            })
        };
        for task in Vec::from_iter((0..200).map(work)) {
            task.await.expect("no panic");
        }
        assert_eq!((account.used(), account.waiting()), (0, 0));
    });
}
