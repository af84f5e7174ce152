//! Snapshots on a disk that has no space for a copy of the state.

use crate::store_common::*;
use raft::store::{Snapshot, Store, StoreOptions};
use world::disk::{SimDisk, SimDiskOptions};
use world::testing::block_on_test;

/// Bytes that a copy of the state must leave free.
const RESERVE: u64 = 3_000_000;

/// Leaves `free` bytes of the disk free.
fn leave(sim: &SimDisk, free: u64) {
    sim.set_options(SimDiskOptions {
        capacity: sim.used() + free,
        ..sim.options()
    });
}

/// A store whose rows end before, at and behind the ends of chunks.
async fn filled(sim: &SimDisk) -> Box<Store> {
    let options = StoreOptions {
        reserve_bytes: RESERVE,
        ..options()
    };
    let mut store = open_with(sim, options).await;
    for length in 0..200 {
        let key = format!("{length:03}");
        let value = vec![7; 10 * length];
        store.rows_mut().put(key.as_bytes(), &value).unwrap();
    }
    store.rows_mut().put(b"long", &[8; 5000]).unwrap();
    store.rows_mut().put(b"none", b"").unwrap();
    step(&mut store);
    flush(&mut store).await.unwrap();
    store
}

/// A snapshot without a file: the disk has a byte too little for one.
async fn direct(sim: &SimDisk, store: &mut Store) -> Snapshot {
    let bytes: usize = content(store.rows())
        .iter()
        .map(|(k, v)| k.len() + v.len())
        .sum();
    leave(sim, RESERVE + bytes as u64 - 1);
    let before = sim.stats().bytes_written;
    let snapshot = snapshot(store).await.unwrap();
    assert_eq!(sim.stats().bytes_written, before);
    leave(sim, 1 << 30);
    snapshot
}

#[test]
fn without_space_for_a_file_the_same_chunks_come_from_the_state() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = filled(&sim).await;
        let (expected, stamp) = (content(store.rows()), store.stamp());
        let spooled = snapshot(&mut store).await.unwrap();
        let direct = direct(&sim, &mut store).await;
        assert_eq!(
            (direct.chunks, direct.bytes),
            (spooled.chunks, spooled.bytes)
        );
        assert!(direct.chunks > 100);
        let last = direct.chunks - 1;
        assert_eq!(
            chunk(&direct, last).unwrap(),
            chunk(&spooled, last).unwrap()
        );

        // Later changes are not in it.
        for n in 0..3 {
            apply(&mut store, &[("000", ["a", "b", "c"][n]), ("new", "row")]);
            flush(&mut store).await.unwrap();
        }
        for number in 0..direct.chunks {
            let expected = chunk(&spooled, number).unwrap();
            assert_eq!(chunk(&direct, number).unwrap(), expected, "chunk {number}");
        }
        assert!(chunk(&direct, direct.chunks).is_err());

        let other = sim_disk("b", 1);
        let mut copy = open(&other).await;
        let installed = fill(&mut copy, &direct).await.unwrap();
        assert!(copy.switch(installed).await.unwrap());
        assert_eq!((content(copy.rows()), copy.stamp()), (expected, stamp));
    });
}

/// redb cannot use pages again that a snapshot still sees. So under writes the state file would
/// fill the disk during a long transfer.
#[test]
fn a_snapshot_without_a_file_does_not_let_the_state_fill_the_disk() {
    block_on_test(async {
        let sim = sim_disk("a", 2);
        let mut store = filled(&sim).await;
        let direct = direct(&sim, &mut store).await;
        leave(&sim, 2 * RESERVE);
        let (mut flushes, mut closed) = (0, None);
        while flushes < 400 {
            flushes += 1;
            let value = flushes.to_string().repeat(100);
            for length in 0..200 {
                let key = format!("{length:03}");
                store
                    .rows_mut()
                    .put(key.as_bytes(), value.as_bytes())
                    .unwrap();
            }
            step(&mut store);
            flush(&mut store).await.unwrap();
            if closed.is_none() && chunk(&direct, 0).is_err() {
                closed = Some(flushes);
            }
        }
        let error = chunk(&direct, 0).unwrap_err();
        assert!(error.is_full() && direct.is_closed(), "{error}");
        assert!(
            closed > Some(1),
            "{closed:?}: the first flush leaves enough"
        );
        assert!(
            sim.disk().free().unwrap() > RESERVE / 2,
            "{} bytes are free",
            sim.disk().free().unwrap()
        );
    });
}

/// On a disk that is nearly full of data, one write during a transfer must not end it: the next
/// transfer would fare no better.
#[test]
fn a_snapshot_without_a_file_outlives_flushes_on_a_full_disk() {
    block_on_test(async {
        let sim = sim_disk("a", 4);
        let options = StoreOptions {
            reserve_bytes: 50_000,
            chunk_bytes: 100_000,
            ..options()
        };
        let mut store = open_with(&sim, options).await;
        for n in 0..100u64 {
            let value = vec![n as u8; 100_000];
            store.rows_mut().put(&n.to_be_bytes(), &value).unwrap();
        }
        step(&mut store);
        flush(&mut store).await.unwrap();
        leave(&sim, 1_000_000);
        let direct = snapshot(&mut store).await.unwrap();
        for n in 0..direct.chunks {
            if n % 10 == 0 {
                apply(&mut store, &[("small", "row")]);
                flush(&mut store).await.unwrap();
            }
            chunk(&direct, n).unwrap();
        }
    });
}

/// A deleted file takes space while it is open.
#[test]
fn a_snapshot_without_a_file_ends_with_the_state_file_that_it_reads() {
    block_on_test(async {
        let sim = sim_disk("a", 3);
        let mut store = filled(&sim).await;
        let direct = direct(&sim, &mut store).await;
        chunk(&direct, 0).unwrap();
        // A transfer may still use it when the next snapshot is taken.
        snapshot(&mut store).await.unwrap();
        let (other, ..) = donor(1, 60).await;
        let installed = fill(&mut store, &other).await.unwrap();
        assert!(store.switch(installed).await.unwrap());
        assert!(chunk(&direct, 0).unwrap_err().is_full());
        assert_eq!(state_files(&sim).len(), 1);
    });
}
