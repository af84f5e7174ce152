//! Rewrites of generation files that have grown, and what makes them wait.

use crate::store_common::*;
use raft::store::{Done, Shortage, Store, StoreOptions};
use std::time::Duration;
use world::clock::timeout;
use world::disk::SimDisk;
use world::testing::block_on_test;

/// Options with which a file of some hundred rows is worth a rewrite.
fn eager() -> StoreOptions {
    StoreOptions {
        rewrite_min_bytes: 100_000,
        ..options()
    }
}

/// Flushes 400 rows, then deletes all but the first `kept`. Also returns the length of the file
/// with all rows.
async fn grown(sim: &SimDisk, options: StoreOptions, kept: u32) -> (Box<Store>, u64) {
    grown_to(sim, options, 400, kept).await
}

async fn grown_to(sim: &SimDisk, options: StoreOptions, rows: u32, kept: u32) -> (Box<Store>, u64) {
    let mut store = open_with(sim, options).await;
    for n in 0..rows {
        let value = [n as u8; 5_000];
        store.rows_mut().put(&n.to_be_bytes(), &value).unwrap();
    }
    step(&mut store);
    flush(&mut store).await.unwrap();
    let grown = store.bytes();
    leave(&mut store, kept).await;
    (store, grown)
}

/// Deletes all rows but the first `kept`.
async fn leave(store: &mut Store, kept: u32) {
    for n in kept..400u32 {
        store.rows_mut().delete(&n.to_be_bytes()).unwrap();
    }
    step(store);
    flush(store).await.unwrap();
}

#[test]
fn a_grown_file_is_rewritten() {
    block_on_test(async {
        let sim = sim_disk("a", 8);
        let (mut store, grown) = grown(&sim, eager(), 20).await;
        assert!(grown > 2_000_000);
        let before = (store.stamp(), content(store.rows()));
        store.maybe_flush(false);

        // Flushes wait. What is applied meanwhile stays in the overlay.
        apply(&mut store, &[("new", "row")]);
        assert!(!store.maybe_flush(true));
        assert!(matches!(store.done().await, Ok(Done::Rewritten)));
        assert_eq!(store.durable(), before.0);
        assert!(store.bytes() < grown / 4, "{} of {grown}", store.bytes());
        assert!(!store.maybe_flush(false), "once is enough");
        sim.power_fail();
        let mut store = open_with(&sim, eager()).await;
        assert_eq!((store.stamp(), content(store.rows())), before);
        assert!(sim.used() < grown / 2, "the old file is gone");
        apply(&mut store, &[("new", "row")]);
        flush(&mut store).await.unwrap();
    });
}

/// Free pages inside a file do not help a full disk. So the less free space a disk has, the sooner
/// a file is rewritten, even a small one.
#[test]
fn the_less_room_the_sooner_a_file_is_rewritten() {
    block_on_test(async {
        // How many of 400 rows are left, and the worst shortage at which the file is not rewritten.
        for (kept, stays) in [(280, Shortage::Short), (100, Shortage::None)] {
            let sim = sim_disk("a", 9);
            let unusual = StoreOptions {
                rewrite_min_bytes: 1 << 40,
                ..options()
            };
            let (mut store, _) = grown(&sim, unusual, 400).await;
            // The first rewrite tells the store how short a file of such rows can be.
            let rewritten = async |store: &mut Store, shortage| {
                store.spare_room(shortage);
                store.maybe_flush(false);
                let done = timeout(Duration::from_millis(500), store.done()).await;
                matches!(done, Ok(Ok(Done::Rewritten)))
            };
            assert!(rewritten(&mut store, Shortage::NearlyFull).await);
            leave(&mut store, kept).await;
            let file = store.bytes();
            let mut last = None;
            for shortage in [Shortage::None, Shortage::Short, Shortage::NearlyFull] {
                if rewritten(&mut store, shortage).await {
                    break;
                }
                last = Some(shortage);
            }
            assert_eq!(last, Some(stays), "{kept} rows left in {file} bytes");
        }
    });
}

/// A disk without space for a second file needs the rewrite most. The store keeps the old file and
/// tries again when there is space.
#[test]
fn a_rewrite_without_room_is_put_off() {
    block_on_test(async {
        let sim = sim_disk("a", 11);
        let (mut store, grown) = grown(&sim, eager(), 100).await;
        let roomy = sim.options();

        // The rows have 500 kB. The rewrite starts only if they would fit, but redb needs more than
        // that.
        for (left, begins) in [
            (0, false),
            (5_000, false),
            (200_000, false),
            (520_000, true),
        ] {
            sim.set_options(world::disk::SimDiskOptions {
                capacity: sim.used() + left,
                ..roomy.clone()
            });
            let before = sim.stats().bytes_written;
            store.maybe_flush(false);
            // Whether or not it starts, it leaves no file.
            let mut gone = 0;
            while gone < 5 {
                let ended = timeout(Duration::from_millis(20), store.done()).await;
                assert!(ended.is_err(), "with room for {left}");
                let states = sim.files().into_iter().map(|(name, _)| name);
                let states = states.filter(|name| name.starts_with("state-")).count();
                let begun = sim.stats().bytes_written > before;
                assert!(begins || !begun, "with room for {left}");
                gone = match begun == begins && states == 1 {
                    true => gone + 1,
                    false => 0,
                };
            }
            sim.set_options(roomy.clone());
            apply(&mut store, &[("new", "row")]);
            flush(&mut store).await.unwrap();
        }
        store.maybe_flush(false);
        assert!(matches!(store.done().await, Ok(Done::Rewritten)));
        assert!(store.bytes() < grown / 2, "{} of {grown}", store.bytes());
    });
}

/// The log and the flushes need free space, or the server stops. A quarter of it is left by a
/// rewrite, which makes space.
#[test]
fn a_rewrite_leaves_the_log_its_room() {
    block_on_test(async {
        let sim = sim_disk("a", 13);
        let options = StoreOptions {
            reserve_bytes: 3_000_000,
            ..eager()
        };
        let (mut store, _) = grown(&sim, options, 100).await;
        sim.set_options(world::disk::SimDiskOptions {
            capacity: sim.used() + 749_999,
            ..sim.options()
        });
        let before = sim.stats().bytes_written;
        store.maybe_flush(false);
        let ended = timeout(Duration::from_secs(1), store.done()).await;
        assert!(ended.is_err(), "the rows would fit, but not the reserve");
        assert_eq!(sim.stats().bytes_written, before);
    });
}

/// Only a rewrite gives the space of deleted rows back, so it must run on a disk that counts as
/// full.
#[test]
fn a_rewrite_may_use_a_part_of_the_reserve() {
    block_on_test(async {
        let sim = sim_disk("a", 13);
        let options = StoreOptions {
            reserve_bytes: 3_000_000,
            ..eager()
        };
        let (mut store, grown) = grown(&sim, options, 20).await;
        sim.set_options(world::disk::SimDiskOptions {
            capacity: sim.used() + 2_999_999,
            ..sim.options()
        });
        store.maybe_flush(false);
        let ended = timeout(Duration::from_secs(10), store.done()).await;
        assert!(matches!(ended, Ok(Ok(Done::Rewritten))), "no rewrite");
        assert!(store.bytes() < grown / 2, "{} of {grown}", store.bytes());
    });
}

#[test]
fn a_rewrite_runs_although_the_reserve_is_nearly_used_up() {
    block_on_test(async {
        let sim = sim_disk("a", 13);
        let options = StoreOptions {
            reserve_bytes: 16_000_000,
            ..eager()
        };
        let (mut store, _) = grown(&sim, options, 20).await;
        sim.set_options(world::disk::SimDiskOptions {
            capacity: sim.used() + 3_000_000,
            ..sim.options()
        });
        store.maybe_flush(false);
        let ended = timeout(Duration::from_secs(10), store.done()).await;
        assert!(matches!(ended, Ok(Ok(Done::Rewritten))), "no rewrite");
    });
}

/// All rows are deleted during a rewrite, which still copies them. The size of the fresh file must
/// be compared with the rows in it, not with those left after the deletions. Otherwise the file
/// would never seem too large.
#[test]
fn what_is_deleted_during_a_rewrite_makes_another_one_due() {
    block_on_test(async {
        let sim = sim_disk("a", 10);
        let (mut store, grown) = grown(&sim, eager(), 50).await;
        store.maybe_flush(false);
        for n in 0..50u32 {
            store.rows_mut().delete(&n.to_be_bytes()).unwrap();
        }
        apply(&mut store, &[("one", "row")]);
        assert!(matches!(store.done().await, Ok(Done::Rewritten)));
        let fresh = store.bytes();
        flush(&mut store).await.unwrap();
        store.maybe_flush(false);
        let again = timeout(Duration::from_secs(10), store.done()).await;
        assert!(
            matches!(again, Ok(Ok(Done::Rewritten))),
            "the file is not rewritten again"
        );
        assert!(
            store.bytes() < fresh,
            "{} of {fresh} of {grown}",
            store.bytes()
        );
    });
}

#[test]
fn a_full_overlay_does_not_wait_for_a_rewrite() {
    block_on_test(async {
        let sim = sim_disk("a", 9);
        let options = StoreOptions {
            overlay_limit: 10_000,
            ..eager()
        };
        let (mut store, _) = grown(&sim, options, 20).await;
        store.maybe_flush(false);
        apply(&mut store, &[("new", &"row".repeat(5_000))]);
        assert!(store.full());
        assert!(
            !store.maybe_flush(true),
            "the rewrite is still running, and gives way"
        );
        let done = tokio::time::timeout(std::time::Duration::from_secs(60), store.done()).await;
        assert!(
            matches!(done, Ok(Ok(Done::Flushed))),
            "the overlay stays full"
        );
        assert!(!store.full());
    });
}

/// Under steady load a rewrite may never get the time it needs. Starting it again after every flush
/// would only cost disk bandwidth. So it waits until no entries arrive.
#[test]
fn a_rewrite_that_gave_way_waits_for_rest() {
    block_on_test(async {
        let sim = sim_disk("a", 12);
        let (mut store, _) = grown(&sim, eager(), 50).await;
        store.maybe_flush(false);
        apply(&mut store, &[("one", "row")]);
        store.give_way();
        let done = timeout(Duration::from_secs(60), store.done()).await;
        assert!(
            matches!(done, Ok(Ok(Done::Flushed))),
            "the flush follows at once, even if the overlay is not full"
        );
        for n in 0..3 {
            apply(&mut store, &[("new", &n.to_string())]);
            flush(&mut store).await.unwrap();
            let before = sim.stats().changes;
            // Not even a forced flush starts it when there is nothing to flush.
            store.maybe_flush(n > 0);
            let pending = timeout(Duration::from_secs(1), store.done()).await;
            assert!(pending.is_err(), "the rewrite must not start again");
            assert_eq!(sim.stats().changes, before);
        }

        store.rest();
        store.maybe_flush(true);
        let done = timeout(Duration::from_secs(60), store.done()).await;
        assert!(
            matches!(done, Ok(Ok(Done::Rewritten))),
            "it starts when no entries arrive"
        );
    });
}

/// Lets a rewrite start, then overwrites all rows and flushes them. True if it did start.
async fn churn(store: &mut Store) -> bool {
    store.maybe_flush(false);
    for key in (0..1000).map(u32::to_be_bytes) {
        store.rows_mut().put(&key, &[7; 300]).unwrap();
    }
    step(store);
    // A flush does not start during a rewrite.
    let rewrites = !store.maybe_flush(false);
    flush(store).await.unwrap();
    rewrites
}

/// The number of flushes before the first rewrite of a store under [`churn`]. `event` happens after
/// the tenth.
async fn flushes_before_a_rewrite(event: fn(&mut Store)) -> Option<u32> {
    let options = StoreOptions {
        overlay_bytes: 430_000,
        overlay_limit: 4 << 20,
        ..eager()
    };
    let mut store = open_with(&sim_disk("a", 21), options).await;
    for flushes in 0..50 {
        if flushes == 10 {
            event(&mut store);
        }
        if churn(&mut store).await {
            return Some(flushes);
        }
    }
    None
}

#[test]
fn a_rewrite_that_the_load_would_undo_waits_for_rest_a_shortage_or_many_flushes() {
    block_on_test(async {
        let shortage = |store: &mut Store| store.spare_room(Shortage::Short);
        assert_eq!(flushes_before_a_rewrite(Store::rest).await, Some(10));
        assert_eq!(flushes_before_a_rewrite(shortage).await, Some(10));
        assert_eq!(flushes_before_a_rewrite(|_| ()).await, Some(32));
    });
}
