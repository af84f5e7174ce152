//! Merges: what they free, what they keep, and how much space they need.

use crate::store_common::*;
use raft::store::{Shortage, Store, StoreOptions};
use world::disk::SimDisk;
use world::rng::Rng;
use world::testing::block_on_test;

const ROWS: u32 = 400;
const RESERVE: u64 = 1_000_000;

fn eager() -> StoreOptions {
    StoreOptions {
        part_bytes: 100_000,
        merge_min_bytes: 10_000,
        reserve_bytes: RESERVE,
        ..options()
    }
}

/// A store with 2 MB of rows.
async fn filled(sim: &SimDisk, options: StoreOptions) -> Box<Store> {
    let mut store = open_with(sim, options).await;
    for n in 0..ROWS {
        let value = [n as u8; 5_000];
        store.rows_mut().put(&n.to_be_bytes(), &value).unwrap();
    }
    step(&mut store);
    flush(&mut store).await.unwrap();
    store.rest();
    store
}

/// Deletes every `nth` row.
async fn delete(store: &mut Store, nth: usize) {
    for n in (0..ROWS).step_by(nth) {
        store.rows_mut().delete(&n.to_be_bytes()).unwrap();
    }
    step(store);
    flush(store).await.unwrap();
    store.rest();
}

#[test]
fn the_less_room_the_fewer_dead_bytes_stay() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = filled(&sim, eager()).await;
        delete(&mut store, 3).await;
        let (stamp, rows) = (store.stamp(), content(store.rows()));
        for (shortage, percent) in [
            (Shortage::None, 120..135),
            (Shortage::Short, 104..114),
            (Shortage::NearlyFull, 100..103),
        ] {
            store.spare_room(shortage);
            merge(&mut store).await.unwrap();
            let of_live = store.bytes() / 13_300;
            assert!(percent.contains(&of_live), "{shortage:?}: {of_live} %");
            assert!(is_tidy(&sim));
        }
        sim.power_fail();
        let store = open(&sim).await;
        assert_eq!((store.stamp(), content(store.rows())), (stamp, rows));
    });
}

#[test]
fn deleting_a_tenth_frees_a_disk_that_has_less_than_its_reserve() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = filled(&sim, eager()).await;
        delete(&mut store, 10).await;
        store.spare_room(Shortage::NearlyFull);
        leave(&sim, 50_000);
        let before = sim.stats().bytes_written;
        merge(&mut store).await.unwrap();
        assert_eq!(sim.stats().bytes_written, before, "no part fits");

        leave(&sim, RESERVE / 5);
        store.rest();
        merge(&mut store).await.unwrap();
        assert!(sim.disk().free().unwrap() > RESERVE / 5 + 160_000);
    });
}

#[test]
fn a_merge_of_the_newest_runs_keeps_their_deletion_markers() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let one_part = StoreOptions {
            part_bytes: 1 << 30,
            ..eager()
        };
        let mut store = filled(&sim, one_part).await;
        let oldest = state_files(&sim).remove(0);
        for n in 0..40u32 {
            store.rows_mut().delete(&n.to_be_bytes()).unwrap();
            step(&mut store);
            flush(&mut store).await.unwrap();
            let files = state_files(&sim);
            assert!(files.len() <= 12 && files.contains(&oldest), "{files:?}");
        }
        assert_eq!(content(store.rows()).len(), ROWS as usize - 40);
    });
}

#[test]
fn parts_follow_a_queue_and_go_with_their_rows() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = open_with(&sim, eager()).await;
        for n in 0..2000u32 {
            store.rows_mut().put(&n.to_be_bytes(), &[7; 2000]).unwrap();
            if let Some(old) = n.checked_sub(500) {
                store.rows_mut().delete(&old.to_be_bytes()).unwrap();
            }
            step(&mut store);
            if n % 20 == 19 {
                flush(&mut store).await.unwrap();
                merge(&mut store).await.unwrap();
                let longest = sim.files().into_iter().map(|(_, bytes)| bytes).max();
                assert!(longest < Some(210_000) && store.bytes() < 1_400_000, "{n}");
            }
        }
        assert_eq!(content(store.rows()).len(), 500);
        assert_eq!(store.merge_reserve(), 0);
    });
}

#[test]
fn a_part_that_the_reserve_cannot_merge_asks_for_more() {
    block_on_test(async {
        let options = StoreOptions {
            part_bytes: 1 << 30,
            ..eager()
        };
        let store = filled(&sim_disk("a", 1), options).await;
        assert_eq!(store.merge_reserve(), store.bytes() - RESERVE / 2);
    });
}

#[test]
fn compression_saves_disk_and_indexes_take_little_memory() {
    block_on_test(async {
        let options = StoreOptions {
            compress: true,
            ..eager()
        };
        let store = filled(&sim_disk("a", 1), options).await;
        assert!(store.bytes() < 100_000, "{}", store.bytes());
        assert!((1..20_000).contains(&store.measures().index_bytes.get()));
    });
}

/// Flushes change rows behind a merge that splits a part, and ahead of it.
#[test]
fn flushes_go_on_between_the_steps_of_a_long_merge() {
    for seed in seeds(6) {
        block_on_test(async move {
            let (sim, mut rng) = (sim_disk("a", seed), Rng::new(seed));
            let one_part = StoreOptions {
                part_bytes: 1 << 30,
                ..eager()
            };
            filled(&sim, one_part).await.close().await.unwrap();
            let long_steps = StoreOptions {
                overlay_bytes: 100_000,
                ..eager()
            };
            let mut store = open_with(&sim, long_steps).await;
            let (whole, mut rows) = (state_files(&sim).remove(0), content(store.rows()));
            let mut flushes = 0;
            while state_files(&sim).contains(&whole) {
                let before = sim.stats().bytes_written;
                store.maybe_flush(false);
                store.done().await.unwrap();
                assert!(
                    sim.stats().bytes_written - before < 300_000,
                    "a job is bounded"
                );
                for _ in 0..5 {
                    let key = (rng.below(ROWS.into()) as u32).to_be_bytes();
                    let key = [&key[..], &[0][..rng.below(2) as usize]].concat();
                    if rng.one_in(2) {
                        store.rows_mut().delete(&key).unwrap();
                        rows.remove(&key[..]);
                    } else {
                        store.rows_mut().put(&key, b"new").unwrap();
                        rows.insert(key.into(), "new".into());
                    }
                }
                step(&mut store);
                flush(&mut store).await.unwrap();
                flushes += 1;
            }
            assert!(flushes >= 5, "{flushes}");
            assert_eq!(content(store.rows()), rows);
            // Every merge checks the live bytes of its parts.
            store.spare_room(Shortage::NearlyFull);
            merge(&mut store).await.unwrap();
            sim.power_fail();
            let store = open(&sim).await;
            assert_eq!(content(store.rows()), rows);
            assert!(
                rows.iter()
                    .all(|(key, value)| store.rows().get(key).unwrap().as_ref() == Some(value))
            );
            assert!(is_tidy(&sim));
        });
    }
}

#[test]
fn a_flush_takes_the_space_of_a_long_merge() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let one_part = StoreOptions {
            part_bytes: 1 << 30,
            ..eager()
        };
        filled(&sim, one_part).await.close().await.unwrap();
        let mut store = open_with(&sim, eager()).await;
        while sim.used() < store.bytes() + 500_000 {
            store.maybe_flush(false);
            store.done().await.unwrap();
        }
        leave(&sim, 50_000);
        store.rows_mut().put(b"long", &[7; 200_000]).unwrap();
        step(&mut store);
        flush(&mut store).await.unwrap();
        assert!(is_tidy(&sim));
    });
}

#[test]
fn markers_that_ranges_keep_passing_are_flushed_and_merged_away() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let roomy = StoreOptions {
            overlay_bytes: 1 << 20,
            ..eager()
        };
        let mut store = filled(&sim, roomy).await;
        let short = || (0..100u8).map(|n| [0, 0, 0, 0, n]);
        short().for_each(|key| store.rows_mut().put(&key, b"").unwrap());
        step(&mut store);
        flush(&mut store).await.unwrap();
        short().for_each(|key| assert!(store.rows_mut().delete(&key).unwrap()));
        step(&mut store);
        // The number of files after so many further ranges, and the jobs that are due then.
        let mut files_after = async |ranges| {
            for _ in 0..ranges {
                assert_eq!(
                    store.rows().range(&[], &[], 2, usize::MAX).unwrap().len(),
                    2
                );
            }
            merge(&mut store).await.unwrap();
            state_files(&sim).len()
        };
        let files = files_after(1).await;
        assert_eq!(files_after(50).await, files + 1, "they are flushed");
        assert_eq!(files_after(1).await, files + 1);
        assert_eq!(files_after(5).await, files - 1, "their part is merged");
    });
}
