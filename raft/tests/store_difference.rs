//! The difference of two pins, and flushes of the overlays that pins have frozen.

use crate::store_common::*;
use bytes::Bytes;
use raft::store::{Family, Pin, Rows, Store, StoreOptions};
use std::time::Duration;
use world::rng::Rng;
use world::testing::block_on_test;

fn merging() -> StoreOptions {
    StoreOptions {
        part_bytes: 3_000,
        merge_min_bytes: 0,
        cache_bytes: 9_000,
        scrub_pause: Duration::from_secs(3600),
        ..options()
    }
}

/// All changes, read `step` rows at a time, and the number of those reads.
fn changes(new: &Rows, old: &Rows, step: usize) -> (Vec<(Bytes, Option<Bytes>)>, usize) {
    let (mut all, mut from) = (Vec::new(), Vec::new());
    for reads in 1.. {
        let found = new.since(old, &from, &[], step, 1 << 20).unwrap();
        assert!(found.rows.len() <= step);
        all.extend(found.rows);
        match found.last {
            Some(last) => from = [&last[..], &[0]].concat(),
            None => return (all, reads),
        }
    }
    unreachable!("the keys end")
}

fn between(old: &Pin, new: &Pin, step: usize) -> (Vec<(Bytes, Option<Bytes>)>, usize) {
    let found = old.read(|old| new.read(|new| changes(new, old, step)));
    found.flatten().expect("both are open")
}

/// One entry, or a step of the jobs. No value is written twice.
async fn wander(store: &mut Store, model: &mut Content, rng: &mut Rng) {
    let (key, rows) = (key(rng.below(99)), store.rows_mut());
    let value = Bytes::from(
        rng.next_u64()
            .to_be_bytes()
            .repeat(1 + rng.below(3) as usize * 9),
    );
    match rng.below(40) {
        0 => {
            if let Some(family) = Family::of(&key) {
                rows.drop_family(family);
                model.retain(|key, _| Family::of(key) != Some(family));
            }
        }
        1..10 => assert_eq!(rows.take(&key).unwrap(), model.remove(&key)),
        10..14 => {
            rows.put_hot(&key, &value).unwrap();
            model.insert(key, value);
        }
        14..18 if store.is_busy() => drop(store.done().await.unwrap()),
        14..18 => drop(store.maybe_flush(rng.below(3) == 0)),
        _ => {
            store.rows_mut().put(&key, &value).unwrap();
            model.insert(key, value);
        }
    }
    step(store);
}

#[test]
fn the_difference_of_any_two_pins_is_exact() {
    block_on_test(async {
        for seed in seeds(12) {
            let (sim, mut rng) = (sim_disk("a", seed), Rng::new(seed));
            let (mut store, mut model) = (open_with(&sim, merging()).await, Content::new());
            let mut pins: Vec<(Pin, Content)> = Vec::new();
            for _ in 0..40 {
                for _ in 0..rng.pick(&[0, 3, 20, 120]) {
                    wander(&mut store, &mut model, &mut rng).await;
                }
                let pin = store.rows_mut().pin();
                assert_eq!(content(store.rows()), model, "seed {seed}");
                for (old, was) in pins.iter().rev().take(3) {
                    let keys = (0..99)
                        .map(key)
                        .filter(|key| was.get(key) != model.get(key));
                    let mut expected =
                        Vec::from_iter(keys.map(|k| (k.clone(), model.get(&k).cloned())));
                    expected.sort();
                    let step = rng.pick(&[1, 7, 1000]);
                    assert_eq!(between(old, &pin, step).0, expected, "seed {seed}");
                }
                pins.push((pin, model.clone()));
            }
            store.close().await.unwrap();
            assert_eq!(content(open(&sim).await.rows()), model, "seed {seed}");
        }
    });
}

#[test]
fn runs_that_both_have_are_not_read() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = open_with(&sim, merging()).await;
        for n in 0..5_000u32 {
            store.rows_mut().put(&n.to_be_bytes(), b"value").unwrap();
        }
        step(&mut store);
        flush(&mut store).await.unwrap();
        let old = store.rows_mut().pin();
        apply(&mut store, &[("new", "row")]);
        flush(&mut store).await.unwrap();
        let expected = vec![("new".into(), Some("row".into()))];
        assert_eq!(between(&old, &store.rows_mut().pin(), 2), (expected, 1));
    });
}

#[test]
fn a_few_pins_make_a_flush_due() {
    block_on_test(async {
        let mut store = open(&sim_disk("a", 1)).await;
        let flushes = [(); 4].map(|()| {
            apply(&mut store, &[("a", "row")]);
            drop(store.rows_mut().pin());
            store.maybe_flush(false)
        });
        assert_eq!(flushes, [false, false, false, true]);
    });
}
