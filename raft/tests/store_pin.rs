//! Pins: the rows of one moment, while the store goes on.

use crate::store_common::*;
use raft::store::{Pin, Store, StoreOptions};
use std::time::Duration;
use world::disk::SimDisk;
use world::testing::block_on_test;

/// Overwrites 200 rows of 1000 bytes each, and flushes them.
async fn overwrite(store: &mut Store, with: u8) {
    for n in 0..200u8 {
        store.rows_mut().put(&[b'r', n], &[with; 1000]).unwrap();
    }
    step(store);
    flush(store).await.unwrap();
}

async fn pinned(sim: &SimDisk) -> (Box<Store>, Pin) {
    let options = StoreOptions {
        merge_min_bytes: 1000,
        reserve_bytes: 100_000,
        // A step of the scrub makes pins yield too.
        scrub_pause: Duration::from_secs(3600),
        ..options()
    };
    let mut store = open_with(sim, options).await;
    overwrite(&mut store, 0).await;
    let pin = store.rows_mut().pin();
    (store, pin)
}

#[test]
fn a_pin_has_the_rows_of_all_layers_and_no_later_change() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, _) = pinned(&sim).await;
        apply(&mut store, &[("frozen", "1"), ("both", "1")]);
        assert!(store.maybe_flush(true));
        apply(&mut store, &[("overlay", "2"), ("both", "2")]);
        store.rows_mut().put_hot(b"hot", b"3").unwrap();
        store.rows_mut().delete(&[b'r', 7]).unwrap();
        let (expected, pin) = (content(store.rows()), store.rows_mut().pin());

        // Values of the same length are changed in place.
        apply(
            &mut store,
            &[("overlay", "4"), ("frozen", "4"), ("new", "4")],
        );
        store.rows_mut().put_hot(b"hot", b"4").unwrap();
        for with in 1..5 {
            overwrite(&mut store, with).await;
        }
        assert_eq!(pin.read(content), Some(expected));
        store.close().await.unwrap();
        assert!(pin.is_closed() && pin.read(content).is_none());
    });
}

#[test]
fn a_pin_keeps_its_runs_until_it_has_cost_half_of_the_free_space() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, pin) = pinned(&sim).await;
        let expected = content(store.rows());
        for with in 1..5 {
            overwrite(&mut store, with).await;
            merge(&mut store).await.unwrap();
        }
        assert!(!is_tidy(&sim) && sim.used() < 2 * store.bytes() + 20_000);
        for (free, is_closed) in [(250_000, false), (150_000, true)] {
            assert_eq!(pin.read(content).as_ref(), Some(&expected));
            leave(&sim, free);
            apply(&mut store, &[("small", "row")]);
            flush(&mut store).await.unwrap();
            assert_eq!(pin.is_closed(), is_closed, "with {free} bytes");
        }
        assert!(is_tidy(&sim));
    });
}

#[test]
fn the_log_gets_the_space_of_a_pin_if_that_keeps_any() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, pin) = pinned(&sim).await;
        store.make_room().await.unwrap();
        assert!(!pin.is_closed());
        overwrite(&mut store, 1).await;
        merge(&mut store).await.unwrap();
        store.make_room().await.unwrap();
        assert!(pin.is_closed() && is_tidy(&sim));
    });
}

#[test]
fn the_note_of_damage_that_a_pin_has_found_goes_with_its_run() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, pin) = pinned(&sim).await;
        let mut old = sim.files();
        old.retain(|(name, _)| name.ends_with(".run"));
        overwrite(&mut store, 1).await;
        merge(&mut store).await.unwrap();
        assert!(old.iter().all(|(name, _)| sim.flip_bit(name, 20, 0)));
        let read = pin.read(|rows| rows.get(&[b'r', 0]));
        assert!(matches!(read, Some(Err(_))) && sim.read("CONDEMNED").is_some());
        store.make_room().await.unwrap();
        assert!(pin.is_closed() && sim.read("CONDEMNED").is_none());
    });
}

/// On a disk that is nearly full of data, a write during a transfer must not end it: the next
/// transfer would fare no better.
#[test]
fn a_snapshot_needs_no_space_and_outlives_writes_on_a_full_disk() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, _) = pinned(&sim).await;
        leave(&sim, 90_000);
        let before = sim.stats().bytes_written;
        let snapshot = snapshot(&mut store).await.unwrap();
        assert_eq!(sim.stats().bytes_written, before);
        for number in 0..snapshot.chunks {
            if number % 20 == 0 {
                apply(&mut store, &[("small", "row")]);
                flush(&mut store).await.unwrap();
            }
            chunk(&snapshot, number).unwrap();
        }
    });
}
