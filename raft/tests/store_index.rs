//! The memory of indexes and filters.

use crate::store_common::*;
use raft::store::StoreOptions;
use world::testing::block_on_test;

/// The share of its rows' bytes that a store needs in memory, with keys of a common prefix.
async fn share(prefix: usize, rows: u32, index_bytes: usize) -> f64 {
    let key = |n: u32| [&vec![7; prefix][..], &n.to_be_bytes()].concat();
    let options = StoreOptions {
        index_bytes,
        ..options()
    };
    let sim = sim_disk("a", 1);
    let mut store = open_with(&sim, options.clone()).await;
    (0..rows).for_each(|n| store.rows_mut().put(&key(2 * n), b"v").unwrap());
    step(&mut store);
    flush(&mut store).await.unwrap();
    let memory = store.index_memory();
    store.close().await.unwrap();

    let store = open_with(&sim, options).await;
    assert_eq!(store.index_memory(), memory, "a start takes as much");
    for n in (0..2 * rows).step_by(37) {
        assert_eq!(store.rows().get(&key(n)).unwrap().is_some(), n % 2 == 0);
    }
    memory as f64 / store.rows().bytes() as f64
}

#[test]
fn filters_are_left_out_when_they_have_no_memory() {
    block_on_test(async {
        assert!(share(4, 20_000, 1 << 20).await > 0.1);
        assert!(share(4, 20_000, 100 << 10).await < 0.01);
    });
}

#[test]
fn long_keys_that_differ_at_their_ends_have_small_indexes() {
    block_on_test(async {
        assert!(share(1000, 2_000, 0).await < 1.0 / 32.0);
    });
}
