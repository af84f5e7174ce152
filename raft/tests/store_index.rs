//! The indexes and filters of runs: their memory, their pages, and runs without a summary.

use crate::store_common::*;
use raft::store::{Store, StoreOptions};
use std::time::Duration;
use world::clock::timeout;
use world::disk::SimDisk;
use world::testing::block_on_test;

const ROWS: u32 = 20_000;

fn with_cache(index_bytes: usize) -> StoreOptions {
    StoreOptions {
        index_bytes,
        scrub_pause: Duration::from_secs(3600),
        ..options()
    }
}

fn key(prefix: usize, n: u32) -> Vec<u8> {
    [&vec![7; prefix][..], &n.to_be_bytes()].concat()
}

/// A disk with the even ones of twice so many keys, which have a common prefix.
async fn filled(prefix: usize, rows: u32, options: StoreOptions) -> SimDisk {
    let sim = sim_disk("a", 1);
    let mut store = open_with(&sim, options).await;
    for n in 0..rows {
        (store.rows_mut().put(&key(prefix, 2 * n), &[1; 20])).unwrap();
    }
    step(&mut store);
    store.close().await.unwrap();
    sim
}

/// Checks lookups and ranges all over the rows of [`filled`].
fn check_reads(store: &Store, prefix: usize, count: u32) {
    let rows = store.rows();
    for n in (3..2 * count - 3).step_by(37) {
        let (own, even) = (key(prefix, n), n.next_multiple_of(2));
        assert_eq!(rows.get(&own).unwrap().is_some(), n == even);
        let after = rows.range(&own, &[], 2, usize::MAX).unwrap();
        let before = rows.range_backwards(&[], &own, 2, usize::MAX).unwrap();
        let found = Vec::from_iter(after.into_iter().chain(before).map(|(key, _)| key));
        let expected = [even, even + 2, even - 2, even - 4].map(|n| key(prefix, n));
        assert_eq!(found, expected);
    }
}

#[test]
fn a_start_reads_only_summaries_and_the_cache_keeps_its_limit() {
    block_on_test(async {
        let sim = filled(4, ROWS, with_cache(0)).await;
        let store = open_with(&sim, with_cache(8 << 10)).await;
        let measures = store.measures();
        // The filter alone has 25 000 bytes.
        assert!(measures.index_bytes.get() < 4 << 10, "{measures:?}");
        check_reads(&store, 4, ROWS);
        let used = measures.index_bytes.get();
        assert!((7 << 10..=8 << 10).contains(&used), "{used}");
        assert!(measures.index_misses.get() > 500 && measures.index_hits.get() > 500);
    });
}

#[test]
fn without_any_cache_filters_still_spare_the_blocks() {
    block_on_test(async {
        let sim = filled(4, ROWS, with_cache(0)).await;
        let store = open_with(&sim, with_cache(0)).await;
        for n in 0..1000 {
            assert_eq!(store.rows().get(&key(4, 2 * n + 1)).unwrap(), None);
        }
        // A key that passes its filter page needs an index page too.
        assert!((1000..1030).contains(&store.measures().index_misses.get()));
    });
}

#[test]
fn after_a_start_the_cache_is_filled_in_the_background() {
    block_on_test(async {
        let sim = filled(4, ROWS, with_cache(0)).await;
        let mut store = open_with(&sim, with_cache(1 << 20)).await;
        assert!(timeout(Duration::from_secs(1), store.done()).await.is_err());
        check_reads(&store, 4, ROWS);
        assert_eq!(store.measures().index_misses.get(), 0);
    });
}

/// Release 0.5.0 writes no summaries, and neither does this one if its pages are long enough.
#[test]
fn a_run_without_a_summary_is_read_in_pages_too() {
    block_on_test(async {
        let long_pages = StoreOptions {
            index_page_bytes: 1 << 20,
            ..options()
        };
        let old = filled(4, ROWS, long_pages).await;
        let store = open_with(&old, with_cache(8 << 10)).await;
        check_reads(&store, 4, ROWS);
        assert!(store.measures().index_bytes.get() <= 8 << 10);
    });
}

#[test]
fn long_keys_that_differ_at_their_ends_have_small_summaries() {
    block_on_test(async {
        let sim = filled(1000, 2_000, with_cache(0)).await;
        let store = open_with(&sim, with_cache(0)).await;
        check_reads(&store, 1000, 2_000);
        assert!(store.measures().index_bytes.get() < store.rows().bytes() / 32);
    });
}
