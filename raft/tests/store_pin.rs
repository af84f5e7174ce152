//! Pins: the rows of one moment, while the store goes on.

use crate::store_common::*;
use raft::store::{Done, Pin, Shortage, Store, StoreOptions};
use world::disk::{SimDisk, SimDiskOptions};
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
        rewrite_min_bytes: 1 << 20,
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
fn a_pin_outlasts_a_rewrite_until_the_disk_is_short() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, pin) = pinned(&sim).await;
        let expected = content(store.rows());
        for with in 1..15 {
            overwrite(&mut store, with).await;
        }
        store.rest();
        store.maybe_flush(false);
        assert!(matches!(store.done().await, Ok(Done::Rewritten)));
        assert_eq!(pin.read(content), Some(expected));
        store.spare_room(Shortage::Short);
        assert!(pin.is_closed());
    });
}

#[test]
fn a_pin_costs_at_most_half_of_the_free_space() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, pin) = pinned(&sim).await;
        let leave = |free: u64| {
            sim.set_options(SimDiskOptions {
                capacity: sim.used() + free,
                ..sim.options()
            });
        };
        for (free, is_closed) in [(100 << 20, false), (60 << 20, false), (49 << 20, true)] {
            leave(free);
            overwrite(&mut store, 1).await;
            assert_eq!(pin.is_closed(), is_closed, "with {free} bytes");
        }
        let pin = store.rows_mut().pin();
        store.make_room().await.unwrap();
        assert!(pin.is_closed(), "the log needs the space");
    });
}
