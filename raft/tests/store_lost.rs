//! Lost states: how a start reports them, and how they are replaced.

use crate::store_common::*;
use raft::store::{Opened, Store, StoreError};
use std::time::Duration;
use world::clock::{sleep, timeout};
use world::disk::{DiskOp, SimDisk, SimDiskOptions};
use world::testing::block_on_test;

/// A way to lose a state, and the file that the reason must name.
type Loss = (fn(&SimDisk), &'static str);

const LOSSES: [Loss; 6] = [
    (|sim| assert!(sim.delete("CURRENT")), "CURRENT"),
    (|sim| assert!(sim.flip_bit("CURRENT", 1, 0)), "CURRENT"),
    (|sim| assert!(sim.truncate("CURRENT", 3)), "CURRENT"),
    (|sim| assert!(sim.delete(&run(sim))), ".run"),
    (|sim| assert!(sim.truncate(&run(sim), 50)), ".run"),
    (
        |sim| assert!(sim.overwrite(&run(sim), 40, &[0x55; 20])),
        ".run",
    ),
];

/// The name of a run.
fn run(sim: &SimDisk) -> String {
    state_files(sim).remove(0)
}

#[test]
fn a_lost_state_is_reported_until_an_install_replaces_it() {
    block_on_test(async {
        for (seed, (lose, named)) in LOSSES.iter().enumerate() {
            let sim = sim_disk("a", seed as u64);
            receiver(&sim).await.close().await.unwrap();
            sim.process_kill();
            lose(&sim);
            let (store, reason) = open_lost(&sim).await;
            assert!(reason.contains(named), "{reason}");
            assert_eq!((store.stamp().index, store.rows().len()), (0, 0));
            store.close().await.unwrap();

            // It is still lost, also after an install that a crash interrupted.
            let (snapshot, expected, _) = donor(1, 3).await;
            let (mut store, _) = open_lost(&sim).await;
            drop(fill(&mut store, &snapshot).await.unwrap());
            sim.power_fail();
            let (mut store, _) = open_lost(&sim).await;

            // A complete install replaces it. Its stamp may be below that of the lost state.
            let installed = fill(&mut store, &snapshot).await.unwrap();
            assert!(store.switch(installed).await.unwrap());
            store.close().await.unwrap();
            assert_eq!(state_files(&sim).len(), 1);
            sim.power_fail();
            assert_eq!(content(open(&sim).await.rows()), expected);
        }
    });
}

#[test]
fn a_lost_state_can_be_rebuilt_from_the_log() {
    block_on_test(async {
        for (seed, (lose, _)) in LOSSES.iter().enumerate() {
            let sim = sim_disk("a", seed as u64);
            drop(receiver(&sim).await);
            sim.process_kill();
            lose(&sim);
            let (mut store, _) = open_lost(&sim).await;
            apply(&mut store, &[("again", "1")]);
            flush(&mut store).await.unwrap();
            sim.power_fail();
            let mut store = open(&sim).await;
            assert_eq!((store.stamp().index, store.rows().len()), (1, 1));
            apply(&mut store, &[("again", "2")]);
            store.close().await.unwrap();
            assert_eq!(open(&sim).await.stamp().index, 2);
            assert!(is_tidy(&sim));
        }
    });
}

/// A read finds damage in a block that an open does not read. The server stops, and the next start
/// must know of the damage.
#[test]
fn damage_found_at_run_time_is_remembered() {
    block_on_test(async {
        let sim = sim_disk("a", 11);
        let mut store = open(&sim).await;
        for n in 0..2000u32 {
            store
                .rows_mut()
                .put(&n.to_be_bytes(), &[0xab; 2000])
                .unwrap();
        }
        step(&mut store);
        store.close().await.unwrap();
        sim.process_kill();
        let Ok(Opened::Ready(store)) = Store::open(&sim.disk(), options()).await else {
            panic!("sound")
        };

        // Damage some values.
        let name = run(&sim);
        let bytes = sim.read(&name).unwrap();
        let values = bytes
            .windows(8)
            .enumerate()
            .filter(|(_, window)| *window == [0xab; 8]);
        for (offset, _) in values.step_by(64).collect::<Vec<_>>() {
            sim.flip_bit(&name, offset as u64, 3);
        }
        let failed = (0..2000u32).find_map(|n| store.rows().get(&n.to_be_bytes()).err());
        let Some(error @ StoreError::Damaged { .. }) = failed else {
            panic!("{failed:?}")
        };
        assert!(error.to_string().contains(&name), "{error}");
        drop(store);
        let (_, reason) = open_lost(&sim).await;
        assert!(!reason.is_empty());
    });
}

/// A disk with a state that was flushed at indexes 5 and 6, and its rows.
async fn flushed_twice() -> (SimDisk, Content) {
    let sim = sim_disk("a", 13);
    let mut store = receiver(&sim).await;
    apply(&mut store, &[("own", "newer")]);
    flush(&mut store).await.unwrap();
    let rows = content(store.rows());
    sim.process_kill();
    (sim, rows)
}

/// Whether a start, or the scrub without any read, finds damage.
async fn is_found(sim: &SimDisk) -> bool {
    let Opened::Ready(mut store) = Store::open(&sim.disk(), options()).await.unwrap() else {
        return true;
    };
    let scrubbed = timeout(Duration::from_secs(1), store.done()).await;
    matches!(scrubbed, Ok(Err(StoreError::Damaged { .. })))
}

#[test]
fn a_flipped_bit_anywhere_is_found() {
    block_on_test(async {
        let (sim, _) = flushed_twice().await;
        assert!(!is_found(&sim).await);
        let sound = sim.image();
        for (name, bytes) in sim.files() {
            for at in 0..bytes {
                sim.restore(&sound);
                assert!(sim.flip_bit(&name, at, at as u8 % 8));
                assert!(is_found(&sim).await, "{name}, byte {at}");
                open_lost(&sim).await;
            }
        }
    });
}

#[test]
fn a_flipped_bit_in_an_index_with_a_summary_is_found() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = open(&sim).await;
        (0..500u16).for_each(|n| store.rows_mut().put(&n.to_be_bytes(), b"").unwrap());
        step(&mut store);
        store.close().await.unwrap();
        let (sound, name) = (sim.image(), run(&sim));
        let (length, mut found_later) = (sim.read(&name).unwrap().len() as u64, 0);
        // The rows have 2 000 bytes.
        for at in (2000..length).step_by(3) {
            sim.restore(&sound);
            assert!(sim.flip_bit(&name, at, at as u8 % 8));
            if let Opened::Ready(store) = Store::open(&sim.disk(), options()).await.unwrap() {
                let read = |n: u16| store.rows().get(&n.to_be_bytes());
                assert!((0..500).all(|n| !matches!(read(n), Ok(None))), "byte {at}");
                found_later += 1;
            }
            assert!(is_found(&sim).await, "byte {at}");
        }
        assert!(found_later > 200, "a start does not read the filter");
    });
}

/// Both have valid checksums, for another place.
#[test]
fn a_block_of_another_offset_or_another_run_is_found() {
    block_on_test(async {
        let sim = sim_disk("a", 1);
        let mut store = open(&sim).await;
        for fill in [1, 2] {
            // With its lengths and its trailer, each fills a page.
            (0..3).for_each(|n| store.rows_mut().put(&[n], &[fill; 4083]).unwrap());
            step(&mut store);
            flush(&mut store).await.unwrap();
        }
        let (sound, names) = (sim.image(), state_files(&sim));
        assert!(sim.misdirect(&names[0], 0, 1) && is_found(&sim).await);
        sim.restore(&sound);
        let other = sim.read(&names[1]).unwrap();
        assert!(sim.overwrite(&names[0], 0, &other[..4096]) && is_found(&sim).await);
    });
}

/// A file that passes its checksum was written like that, by another build.
#[test]
fn an_unknown_format_ends_the_start_and_condemns_nothing() {
    block_on_test(async move {
        let (sim, rows) = flushed_twice().await;
        let sound = sim.read("CURRENT").unwrap();
        let mut newer = sound.clone();
        let (body, sum) = newer.split_last_chunk_mut().unwrap();
        body[0] = 3;
        *sum = crc32fast::hash(body).to_le_bytes();
        assert!(sim.overwrite("CURRENT", 0, &newer));
        let Err(error) = Store::open(&sim.disk(), options()).await else {
            panic!("it is accepted");
        };
        assert!(error.to_string().contains("is not known"), "{error}");
        assert!(sim.overwrite("CURRENT", 0, &sound));
        assert_eq!(content(open(&sim).await.rows()), rows);
    });
}

#[test]
fn errors_of_the_system_end_the_start_and_condemn_nothing() {
    use std::io::ErrorKind::{Other, PermissionDenied};
    block_on_test(async {
        let (sim, rows) = flushed_twice().await;
        let sound = sim.image();
        for (op, kind) in [
            (DiskOp::Read, Other),
            (DiskOp::Read, PermissionDenied),
            (DiskOp::Sync, Other),
        ] {
            let mut failed = 0;
            for nth in 1..20 {
                sim.restore(&sound);
                sim.fail_nth(op, nth, kind);
                let opened = Store::open(&sim.disk(), options()).await;
                sim.clear_faults();
                sim.process_kill();
                match opened {
                    Ok(Opened::Ready(_)) => {}
                    Err(StoreError::Io { .. }) => failed += 1,
                    Ok(Opened::Lost(_, why)) => panic!("{op:?} {nth}: lost: {why}"),
                    Err(error) => panic!("{op:?} {nth}: {error}"),
                }
                assert_eq!(content(open(&sim).await.rows()), rows);
            }
            assert!(failed > 0, "{op:?}");
        }
    });
}

/// A store with 4 MB of rows.
async fn large(sim: &SimDisk) -> Box<Store> {
    let mut store = open(sim).await;
    for n in 0..40u64 {
        let value = vec![n as u8; 100_000];
        store.rows_mut().put(&n.to_be_bytes(), &value).unwrap();
    }
    step(&mut store);
    flush(&mut store).await.unwrap();
    store
}

/// The lost state takes half of a disk that holds the state once.
#[test]
fn a_lost_state_makes_way_for_the_next_one() {
    block_on_test(async {
        let (sim, other) = (sim_disk("a", 10), sim_disk("b", 10));
        let mut donor = large(&other).await;
        let snapshot = snapshot(&mut donor).await.unwrap();
        let store = large(&sim).await;
        let bytes = store.bytes();
        store.close().await.unwrap();
        assert!(sim.flip_bit("CURRENT", 1, 0));
        sim.set_options(SimDiskOptions {
            capacity: sim.used() + bytes / 2,
            ..sim.options()
        });
        let (mut store, _) = open_lost(&sim).await;
        let installed = fill(&mut store, &snapshot).await.unwrap();
        assert!(store.switch(installed).await.unwrap());
        assert_eq!(content(store.rows()), content(donor.rows()));
    });
}

/// A member rebuilds its state from its log, and the leader, which has cut its own log, offers a
/// snapshot. The file that has just become the state is not the lost one.
#[test]
fn a_state_rebuilt_from_the_log_does_not_make_way() {
    block_on_test(async {
        let sim = sim_disk("a", 12);
        receiver(&sim).await.close().await.unwrap();
        assert!(sim.truncate(&run(&sim), 50));
        let (mut store, _) = open_lost(&sim).await;
        let before = sim.read("CURRENT");
        apply(&mut store, &[("again", "1")]);
        store.maybe_flush(true);
        while sim.read("CURRENT") == before {
            sleep(Duration::from_millis(1)).await;
        }
        // The store has not heard yet that its flush has ended.
        let (_, _, stamp) = donor(1, 60).await;
        drop(store.install(stamp, 0).await.unwrap());
        flush(&mut store).await.unwrap();
        assert_eq!(store.durable().index, 1);
        store.close().await.unwrap();
        assert_eq!(open(&sim).await.stamp().index, 1);
        assert_eq!(state_files(&sim).len(), 1);
    });
}

/// A server may restart many times before it has received a snapshot. The unfinished copies would
/// fill its disk.
#[test]
fn unfinished_copies_are_removed_although_the_state_is_lost() {
    block_on_test(async {
        let sim = sim_disk("a", 9);
        receiver(&sim).await.close().await.unwrap();
        assert!(sim.delete(&run(&sim)));
        for _ in 0..3 {
            let (mut store, _) = open_lost(&sim).await;
            let (snapshot, _, stamp) = donor(1, 60).await;
            let mut install = store.install(stamp, 0).await.unwrap();
            (0..3).for_each(|n| install.add(n, &chunk(&snapshot, n).unwrap()).unwrap());
            sim.process_kill();
            std::mem::forget(install);
            assert_eq!(state_files(&sim).len(), 1);
        }
    });
}
