//! Snapshots, and installing them.

use crate::store_common::*;
use raft::store::{Done, StoreError, StoreOptions};
use world::testing::block_on_test;

#[test]
fn an_install_replaces_and_does_not_merge() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = receiver(&sim).await;
        store.rows_mut().put(b"overlay", b"gone too").unwrap();
        let (snapshot, expected, stamp) = donor(1, 50).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        assert_eq!(store.stamp().index, 5, "nothing changes before the switch");
        assert!(store.switch(installed).await.unwrap());
        assert_eq!(
            (store.stamp(), store.durable()),
            (stamp.clone(), stamp.clone())
        );
        assert_eq!(content(store.rows()), expected);
        sim.power_fail();
        let mut store = open(&sim).await;
        assert_eq!((store.stamp(), content(store.rows())), (stamp, expected));
        assert!(is_tidy(&sim));
        apply(&mut store, &[("goes", "on")]);
        flush(&mut store).await.unwrap();
    });
}

/// The log starts anew after a switch. On a small disk it needs the space of the old state.
#[test]
fn the_old_state_is_removed_when_a_switch_returns() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = receiver(&sim).await;
        let (snapshot, _, _) = donor(1, 50).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        assert_eq!(state_files(&sim).len(), 2);
        assert!(store.switch(installed).await.unwrap());
        assert!(is_tidy(&sim));
    });
}

/// An install without enough disk space is repeated. None of the attempts leaves a file.
#[test]
fn an_install_without_room_leaves_no_file() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = receiver(&sim).await;
        let (snapshot, expected, _) = donor(1, 50).await;
        for left in [0, 1, 100, 4096, 10_000] {
            let mut options = sim.options();
            options.capacity = sim.used() + left;
            sim.set_options(options);
            let tried = fill(&mut store, &snapshot).await;
            assert!(tried.is_err_and(|e| e.is_full()), "with room for {left}");
            assert!(is_tidy(&sim));
        }
        sim.set_options(Default::default());
        let installed = fill(&mut store, &snapshot).await.unwrap();
        assert!(store.switch(installed).await.unwrap());
        assert_eq!(content(store.rows()), expected);
    });
}

/// An install may use a part of the reserve of a full disk, because it makes space: the old state
/// is removed.
#[test]
fn a_small_snapshot_fits_on_a_disk_that_is_nearly_full() {
    block_on_test(async {
        const KEPT: u64 = 1 << 20;
        let sim = sim_disk("a", 1);
        drop(receiver(&sim).await);
        let options = StoreOptions {
            reserve_bytes: KEPT,
            ..options()
        };
        let mut store = open_with(&sim, options).await;
        let (snapshot, expected, _) = donor(1, 50).await;
        let mut disk = sim.options();
        disk.capacity = sim.used() + KEPT - 4096;
        sim.set_options(disk);
        let installed = fill(&mut store, &snapshot).await.unwrap();
        assert!(store.switch(installed).await.unwrap());
        assert_eq!(content(store.rows()), expected);
    });
}

#[test]
fn current_never_moves_to_a_lower_stamp() {
    block_on_test(async {
        for index in [4, 5] {
            let sim = sim_disk("a", index);
            let mut store = receiver(&sim).await;
            let (snapshot, _, _) = donor(1, index).await;
            let installed = fill(&mut store, &snapshot).await.unwrap();
            assert!(!store.switch(installed).await.unwrap());
            assert!(is_tidy(&sim));
            sim.power_fail();
            assert_eq!(open(&sim).await.stamp().index, 5);
        }
    });
}

/// A snapshot covers index 6. A flush of the old state reaches 7, so the log may be purged through
/// 7. A switch back to 6 would lose entry 7.
#[test]
fn a_flush_that_overtakes_an_install_keeps_it_from_switching() {
    block_on_test(async {
        let sim = sim_disk("a", 2);
        let mut store = receiver(&sim).await;
        let (snapshot, _, _) = donor(1, 6).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        apply(&mut store, &[("x", "6")]);
        apply(&mut store, &[("x", "7")]);
        store.maybe_flush(true);
        assert!(!store.switch(installed).await.unwrap());
        assert_eq!(store.durable().index, 7);
        sim.power_fail();
        assert_eq!(open(&sim).await.stamp().index, 7);
    });
}

#[test]
fn a_flush_in_flight_does_not_leak_into_an_installed_state() {
    block_on_test(async {
        let sim = sim_disk("a", 3);
        let mut store = receiver(&sim).await;
        let (snapshot, expected, stamp) = donor(1, 60).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        apply(&mut store, &[("x", "6")]);
        store.maybe_flush(true);
        assert!(store.switch(installed).await.unwrap());
        assert_eq!(
            (store.stamp(), content(store.rows())),
            (stamp.clone(), expected.clone())
        );
        sim.power_fail();
        let store = open(&sim).await;
        assert_eq!((store.stamp(), content(store.rows())), (stamp, expected));
    });
}

#[test]
fn an_abandoned_install_leaves_no_file() {
    block_on_test(async {
        let sim = sim_disk("a", 4);
        let mut store = receiver(&sim).await;
        let before = store.stamp();
        let (snapshot, _, _) = donor(1, 60).await;
        let mut install = store.install(snapshot.stamp.clone(), 0).await.unwrap();
        (0..3).for_each(|n| install.add(n, &chunk(&snapshot, n).unwrap()).unwrap());
        assert_eq!(state_files(&sim).len(), 2);
        drop(install);
        drop(fill(&mut store, &snapshot).await.unwrap());
        assert!(is_tidy(&sim));

        // The next start removes the file of an install that a crash interrupted.
        let mut install = store.install(snapshot.stamp.clone(), 0).await.unwrap();
        (0..3).for_each(|n| install.add(n, &chunk(&snapshot, n).unwrap()).unwrap());
        sim.process_kill();
        assert_eq!(state_files(&sim).len(), 2);
        assert_eq!(open(&sim).await.stamp(), before);
        assert!(is_tidy(&sim));
    });
}

#[test]
fn chunks_that_are_not_the_snapshot_are_refused() {
    block_on_test(async {
        let sim = sim_disk("a", 5);
        let mut store = receiver(&sim).await;
        let (snapshot, _, stamp) = donor(1, 60).await;
        assert!(snapshot.chunks > 3);
        let read = |number| chunk(&snapshot, number).unwrap();
        for number in 0..snapshot.chunks {
            assert!(read(number).len() <= options().chunk_bytes);
        }
        let refused = |result: Result<(), StoreError>| match result {
            Err(StoreError::Damaged { reason, .. }) => reason,
            other => panic!("{other:?}"),
        };
        let mut install = store.install(stamp.clone(), 0).await.unwrap();
        refused(install.add(1, &read(1)));
        refused(install.add(0, &read(1)));
        refused(install.add(0, &read(0)[..3]));
        let mut flipped = read(0).to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        refused(install.add(0, &flipped));
        flipped[0] = 9;
        refused(install.add(0, &flipped));
        install.add(0, &read(0)).unwrap();
        assert_eq!(install.next(), 1);

        // Some chunks are missing.
        let Err(error) = install.finish() else {
            panic!("the snapshot is not complete")
        };
        assert!(error.to_string().contains("snapshot at 60"), "{error}");

        // All chunks, with the stamp of another snapshot.
        let mut other = stamp.clone();
        other.digest ^= 1;
        let mut install = store.install(other, 0).await.unwrap();
        for number in 0..snapshot.chunks {
            install.add(number, &read(number)).unwrap();
        }
        assert!(install.finish().is_err());
        assert!(chunk(&snapshot, snapshot.chunks).is_err());

        // What the peer sent is not noted as damage of this disk.
        sim.process_kill();
        assert_eq!(open(&sim).await.stamp().index, 5);
    });
}

#[test]
fn a_snapshot_has_the_rows_of_one_index_while_the_store_continues() {
    block_on_test(async {
        let sim = sim_disk("a", 6);
        let mut store = receiver(&sim).await;
        apply(&mut store, &[("x", "at 6")]);
        store.start_snapshot();
        apply(&mut store, &[("x", "at 7"), ("y", "at 7")]);
        let mut snapshot = None;
        while snapshot.is_none() {
            match store.done().await.unwrap() {
                Done::SnapshotTaken(done) => snapshot = Some(done),
                _ => {
                    // The snapshot has just been started and must not contain this.
                    apply(&mut store, &[("x", "later")]);
                    store.maybe_flush(true);
                }
            }
        }
        let snapshot = snapshot.unwrap();
        assert!(snapshot.stamp.index >= 6);
        flush(&mut store).await.unwrap();
        assert!(store.durable().index > snapshot.stamp.index);

        let other = sim_disk("b", 6);
        let mut copy = open(&other).await;
        let installed = fill(&mut copy, &snapshot).await.unwrap();
        assert!(copy.switch(installed).await.unwrap());
        assert_eq!(copy.stamp(), snapshot.stamp);
        let x = copy.rows().get(b"x").unwrap().unwrap();
        assert_eq!(
            x,
            if snapshot.stamp.index == 6 {
                "at 6"
            } else {
                "at 7"
            }
        );
    });
}

#[test]
fn rows_larger_than_a_chunk_cross_it() {
    block_on_test(async {
        let sim = sim_disk("a", 7);
        let mut store = open(&sim).await;
        store.rows_mut().put(b"big", &vec![5; 100_000]).unwrap();
        store.rows_mut().put(&[9; 3_000], b"").unwrap();
        step(&mut store);
        let snapshot = snapshot(&mut store).await.unwrap();
        assert!(snapshot.chunks > 100);
        let other = sim_disk("b", 7);
        let mut copy = open(&other).await;
        let installed = fill(&mut copy, &snapshot).await.unwrap();
        assert!(copy.switch(installed).await.unwrap());
        assert_eq!(content(copy.rows()), content(store.rows()));
    });
}

#[test]
fn an_empty_state_has_a_snapshot() {
    block_on_test(async {
        let sim = sim_disk("a", 8);
        let mut store = open(&sim).await;
        store.start_snapshot();
        step(&mut store);
        let snapshot = snapshot(&mut store).await.unwrap();
        assert_eq!(snapshot.chunks, 0);
        let other = sim_disk("b", 8);
        let mut copy = open(&other).await;
        let installed = fill(&mut copy, &snapshot).await.unwrap();
        assert!(copy.switch(installed).await.unwrap());
        assert_eq!(copy.stamp(), store.stamp());
    });
}

#[test]
fn a_merge_of_the_old_state_does_not_outlast_a_switch() {
    block_on_test(async {
        let sim = sim_disk("a", 9);
        let options = StoreOptions {
            merge_min_bytes: 0,
            ..options()
        };
        let mut store = open_with(&sim, options).await;
        for value in ["1", "2"] {
            apply(&mut store, &[("a", value)]);
            flush(&mut store).await.unwrap();
        }
        let own = snapshot(&mut store).await.unwrap();
        let (snapshot, expected, _) = donor(1, 60).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        store.maybe_flush(false);
        assert!(store.switch(installed).await.unwrap());
        assert!(chunk(&own, 0).unwrap_err().is_full() && is_tidy(&sim));
        store.close().await.unwrap();
        assert_eq!(content(open(&sim).await.rows()), expected);
    });
}
