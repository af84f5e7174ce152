//! Families of rows, which are dropped without being read.

use crate::store_common::*;
use raft::store::{FAMILY_LEN, FAMILY_TAG, Family, Rows, Store, StoreOptions};
use world::disk::SimDisk;
use world::testing::block_on_test;

/// Rows of the large family, and of each of its neighbours.
const LARGE: u32 = 6_000;
const SMALL: u32 = 50;

fn row(family: u8, n: u32) -> Vec<u8> {
    let prefix = [FAMILY_TAG; FAMILY_LEN - 1];
    [&prefix[..], &[family], &n.to_be_bytes()].concat()
}

fn put(rows: &mut Rows, family: u8, count: u32) {
    (0..count).for_each(|n| rows.put(&row(family, n), &[family; 300]).unwrap());
}

fn small_parts() -> StoreOptions {
    StoreOptions {
        part_bytes: 20_000,
        merge_min_bytes: 0,
        scrub_pause: std::time::Duration::from_secs(3600),
        ..options()
    }
}

/// A store with families 1, 2 and 3, and the rows that it has without the second.
async fn three_families(sim: &SimDisk) -> (Box<Store>, Rows) {
    let (mut store, mut rest) = (open_with(sim, small_parts()).await, Rows::in_memory());
    for rows in [store.rows_mut(), &mut rest] {
        put(rows, 1, SMALL);
        put(rows, 3, SMALL);
    }
    put(store.rows_mut(), 2, LARGE);
    step(&mut store);
    (store, rest)
}

fn drop_second(store: &mut Store) {
    let family = Family::of(&row(2, 0)).unwrap();
    store.rows_mut().drop_family(family);
    step(store);
}

fn agree(rows: &Rows, expected: &Rows) {
    let totals = |rows: &Rows| (rows.digest(), rows.bytes(), rows.families(&[], &[]));
    assert_eq!(totals(rows), totals(expected));
    assert_eq!(content(rows), content(expected));
    for n in [0, LARGE / 2, LARGE - 1] {
        let key = row(2, n);
        let value = expected.get(&key).unwrap();
        assert_eq!(rows.get(&key).unwrap(), value);
        let peeked = rows.peek(&[Some(key[..].into())])[0];
        assert!(peeked.is_none() || peeked == value.as_deref());
    }
}

#[test]
fn a_family_is_dropped_without_reading_it() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let (mut store, rest) = three_families(&sim).await;
        flush(&mut store).await.unwrap();
        let (reads, bytes) = (sim.stats().reads, store.bytes());
        drop_second(&mut store);
        assert_eq!(sim.stats().reads, reads);
        flush(&mut store).await.unwrap();
        // It has about 500 blocks. Those in the two parts at its ends are read.
        assert!(sim.stats().reads - reads < 20, "{:?}", sim.stats());
        assert!(store.bytes() < bytes / 20, "{} of {bytes}", store.bytes());
        agree(store.rows(), &rest);

        sim.power_fail();
        let mut store = open_with(&sim, small_parts()).await;
        agree(store.rows(), &rest);
        merge(&mut store).await.unwrap();
        agree(store.rows(), &rest);
    });
}

#[test]
fn a_family_is_hidden_in_every_layer_and_may_begin_anew() {
    for layer in ["overlay", "frozen", "base"] {
        block_on_test(async move {
            let (mut store, mut rest) = three_families(&sim_disk("a", 1)).await;
            match layer {
                "frozen" => assert!(store.maybe_flush(true)),
                "base" => flush(&mut store).await.unwrap(),
                _ => {}
            }
            let (pin, before) = (store.rows_mut().pin(), store.rows().digest());
            drop_second(&mut store);
            agree(store.rows(), &rest);
            put(store.rows_mut(), 2, 1);
            put(&mut rest, 2, 1);
            agree(store.rows(), &rest);
            flush(&mut store).await.unwrap();
            agree(store.rows(), &rest);
            let kept = pin.read(|rows| (rows.digest(), content(rows).len() as u32));
            assert_eq!(kept, Some((before, LARGE + 2 * SMALL)), "{layer}");
        });
    }
}

#[test]
fn cached_rows_cost_no_read_and_follow_every_change() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let options = StoreOptions {
            cache_bytes: 3 * SMALL as usize * 500,
            ..small_parts()
        };
        let mut store = open_with(&sim, options).await;
        let found = |store: &Store, family, n| {
            let reads = sim.stats().reads;
            let value = store.rows().get(&row(family, n)).unwrap();
            (value.map(|value| value.len()), sim.stats().reads > reads)
        };
        for family in 1..=4 {
            put(store.rows_mut(), family, SMALL);
            step(&mut store);
            flush(&mut store).await.unwrap();
        }
        assert_eq!(found(&store, 1, 0), (Some(300), true), "over the limit");
        assert_eq!(found(&store, 2, 0), (Some(300), false));

        store.rows_mut().put(&row(3, 0), b"new").unwrap();
        store.rows_mut().delete(&row(3, 1)).unwrap();
        drop_second(&mut store);
        flush(&mut store).await.unwrap();
        assert_eq!(found(&store, 2, 0), (None, false));
        assert_eq!(found(&store, 3, 0), (Some(3), false));
        assert_eq!(found(&store, 3, 1), (None, false));
        assert_eq!(found(&store, 3, 2), (Some(300), false));
    });
}
