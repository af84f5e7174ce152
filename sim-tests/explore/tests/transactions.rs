//! Every state of two transactions within small bounds.

use explore::search::Limits;
use explore::transactions::{Bound, explore};
use std::time::Duration;

fn whole(shards: [&'static [u32]; 2], moving: Option<u32>, restarts: u8) {
    // One that does not lock in order begins anew after a refusal.
    let (is_staged, in_order) = (false, [true, restarts == 0]);
    exhaust(Bound {
        shards,
        moving,
        restarts,
        is_staged,
        in_order,
    });
}

fn staged(moving: Option<u32>) {
    let (shards, restarts, is_staged, in_order) = ([&[0, 1][..], &[1]], 0, true, [true, false]);
    exhaust(Bound {
        shards,
        moving,
        restarts,
        is_staged,
        in_order,
    });
}

fn exhaust(bound: Bound) {
    let limits = Limits {
        time: Duration::from_secs(600),
        states: 2_000_000,
    };
    let (report, orders) = explore(bound, limits);
    println!("{bound:?}: {report}");
    assert!(report.exhausted, "{bound:?}: {report}");
    assert_eq!(Vec::from_iter(orders), ["", "a", "ab", "b", "ba"]);
}

#[test]
fn two_on_the_same_keys_of_which_one_begins_anew() {
    whole([&[0, 1], &[0, 1]], None, 1);
}

#[test]
fn two_that_could_wait_for_each_other() {
    whole([&[0, 1, 2], &[1, 2]], None, 0);
}

#[test]
fn the_home_moves() {
    whole([&[0, 1], &[0, 1]], Some(0), 0);
}

#[test]
fn the_other_shard_moves() {
    whole([&[0, 1], &[0, 1]], Some(1), 0);
}

#[test]
fn a_staged_one_whose_home_moves() {
    staged(Some(0));
}

#[test]
fn a_staged_one_whose_other_shard_moves() {
    staged(Some(1));
}
