//! Lost states: how a start reports them, and how they are replaced.

use crate::store_common::*;
use raft::store::{Opened, Store, StoreError};
use std::time::Duration;
use world::clock::sleep;
use world::disk::{DiskOp, SimDisk, SimDiskOptions};
use world::testing::block_on_test;

/// A way to lose a state, and the file that the reason must name.
type Loss = (fn(&SimDisk), &'static str);

const LOSSES: [Loss; 6] = [
    (|sim| assert!(sim.delete("CURRENT")), "CURRENT"),
    (|sim| assert!(sim.flip_bit("CURRENT", 1, 0)), "CURRENT"),
    (|sim| assert!(sim.truncate("CURRENT", 3)), "CURRENT"),
    (|sim| assert!(sim.delete("state-1.redb")), "state-1.redb"),
    (
        |sim| assert!(sim.truncate("state-1.redb", 5000)),
        "state-1.redb",
    ),
    (
        |sim| assert!(sim.overwrite("state-1.redb", 0, &[0x55; 60_000])),
        "state-1.redb",
    ),
];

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
            assert_eq!(state_files(&sim).len(), 1);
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
        let bytes = sim.read("state-1.redb").unwrap();
        let values = bytes
            .windows(8)
            .enumerate()
            .filter(|(_, window)| *window == [0xab; 8]);
        for (offset, _) in values.step_by(64).collect::<Vec<_>>() {
            sim.flip_bit("state-1.redb", offset as u64, 3);
        }
        let failed = (0..2000u32).find_map(|n| store.rows().get(&n.to_be_bytes()).err());
        let Some(error @ StoreError::Damaged { .. }) = failed else {
            panic!("{failed:?}")
        };
        assert!(error.to_string().contains("state-1.redb"), "{error}");
        drop(store);
        let (_, reason) = open_lost(&sim).await;
        assert!(!reason.is_empty());
    });
}

const STATE: &str = "state-1.redb";
/// Where redb's header is in that file.
const HEADER: usize = 3 * 4096;

/// A disk with a state that was flushed at indexes 5 and 6, and the rows at both.
async fn flushed_twice(is_closed: bool) -> (SimDisk, [Content; 2]) {
    let sim = sim_disk("a", 13);
    let mut store = receiver(&sim).await;
    let before = content(store.rows());
    apply(&mut store, &[("own", "newer")]);
    flush(&mut store).await.unwrap();
    let rows = [before, content(store.rows())];
    if is_closed {
        store.close().await.unwrap();
    }
    sim.process_kill();
    (sim, rows)
}

/// Starts on a damaged disk. The state must be lost, or be one that was flushed; the log has the
/// rest. Either way the store must work from then on. True when the state was lost.
async fn survives(sim: &SimDisk, rows: &[Content; 2], what: &str) -> bool {
    let (mut store, is_lost) = match Store::open(&sim.disk(), options()).await {
        Ok(Opened::Lost(store, _)) => (store, true),
        Ok(Opened::Ready(store)) => {
            let flushed = &rows[store.stamp().index as usize - 5];
            assert_eq!(content(store.rows()), *flushed, "{what}");
            (store, false)
        }
        Err(error) => panic!("{what}: {error}"),
    };
    apply(&mut store, &[("again", "1")]);
    let expected = content(store.rows());
    store.close().await.expect(what);
    assert_eq!(content(open(sim).await.rows()), expected, "{what}");
    sim.process_kill();
    is_lost
}

#[test]
fn no_flipped_bit_in_the_headers_prevents_a_start() {
    block_on_test(async {
        for is_closed in [false, true] {
            let (sim, rows) = flushed_twice(is_closed).await;
            let sound = sim.image();
            let mut lost = 0;
            for at in (0..20).chain(HEADER..HEADER + 320) {
                // Each bit of the fields that no checksum covers, and of the slots' versions.
                let bits = match at.wrapping_sub(HEADER) {
                    9 | 16..32 | 64 | 192 => 0..8,
                    _ => at % 8..at % 8 + 1,
                };
                for bit in bits {
                    sim.restore(&sound);
                    assert!(sim.flip_bit(STATE, at as u64, bit as u8));
                    let what = format!("byte {at}, bit {bit}, closed: {is_closed}");
                    lost += usize::from(survives(&sim, &rows, &what).await);
                }
            }
            assert!(lost > 128, "{lost}");
        }
    });
}

#[test]
fn a_state_that_is_cut_short_or_has_garbage_for_a_header_is_lost() {
    block_on_test(async {
        for is_closed in [false, true] {
            let (sim, rows) = flushed_twice(is_closed).await;
            let sound = sim.image();
            for len in [0, 100, 4096, HEADER, HEADER + 100, 4 * 4096, 5 * 4096] {
                sim.restore(&sound);
                assert!(sim.truncate(STATE, len as u64));
                assert!(survives(&sim, &rows, &format!("{len} bytes")).await);
            }
            for (from, fill) in [(0, 0), (0, 0xff), (9, 0), (9, 0xff), (64, 2), (64, 3)] {
                sim.restore(&sound);
                assert!(sim.overwrite(STATE, (HEADER + from) as u64, &[fill; 256]));
                assert!(survives(&sim, &rows, &format!("{fill} from {from}")).await);
            }
        }
    });
}

/// Files that pass their checksums were written like that, by another build.
#[test]
fn an_unknown_format_ends_the_start_and_condemns_nothing() {
    type Change = fn(&mut [u8]);
    let formats: [(&str, Change); 3] = [
        (STATE, |file| {
            file[7] = 2;
            let sum = crc32fast::hash(&file[..16]);
            file[16..20].copy_from_slice(&sum.to_le_bytes());
        }),
        (STATE, |file| {
            let slot = &mut file[HEADER + 64..HEADER + 192];
            slot[0] = 4;
            let sum = xxhash_rust::xxh3::xxh3_128(&slot[..112]);
            slot[112..].copy_from_slice(&sum.to_le_bytes());
        }),
        ("CURRENT", |file| {
            let (body, sum) = file.split_last_chunk_mut().unwrap();
            body[0] = 1;
            *sum = crc32fast::hash(body).to_le_bytes();
        }),
    ];
    block_on_test(async move {
        for (name, change) in formats {
            let (sim, rows) = flushed_twice(true).await;
            let sound = sim.read(name).unwrap();
            let mut newer = sound.clone();
            change(&mut newer);
            assert!(sim.overwrite(name, 0, &newer));
            let Err(error) = Store::open(&sim.disk(), options()).await else {
                panic!("{name} is accepted");
            };
            assert!(error.to_string().contains("is not known"), "{error}");
            assert_eq!(sim.read(name).unwrap(), newer);
            assert!(sim.overwrite(name, 0, &sound));
            assert_eq!(content(open(&sim).await.rows()), rows[1]);
        }
    });
}

#[test]
fn errors_of_the_system_end_the_start_and_condemn_nothing() {
    use std::io::ErrorKind::{Other, PermissionDenied, StorageFull};
    block_on_test(async {
        let (sim, rows) = flushed_twice(false).await;
        let sound = sim.image();
        for (op, kind) in [
            (DiskOp::Read, Other),
            (DiskOp::Read, PermissionDenied),
            (DiskOp::Write, StorageFull),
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
                assert_eq!(content(open(&sim).await.rows()), rows[1]);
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

/// The damaged file takes half of a disk that holds the state once.
#[test]
fn a_lost_state_makes_way_for_the_next_one() {
    block_on_test(async {
        let (sim, other) = (sim_disk("a", 10), sim_disk("b", 10));
        let mut donor = large(&other).await;
        let snapshot = snapshot(&mut donor).await.unwrap();
        let store = large(&sim).await;
        let bytes = store.bytes();
        store.close().await.unwrap();
        assert!(sim.overwrite("state-1.redb", 0, &[0x55; 60_000]));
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
        assert!(sim.truncate("state-1.redb", 5000));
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
        assert!(sim.delete("state-1.redb"));
        for _ in 0..3 {
            let (mut store, _) = open_lost(&sim).await;
            let (snapshot, _, stamp) = donor(1, 60).await;
            let mut install = store.install(stamp, 0).await.unwrap();
            install.add(0, &chunk(&snapshot, 0).unwrap()).unwrap();
            sim.process_kill();
            std::mem::forget(install);
            assert_eq!(state_files(&sim).len(), 1);
        }
    });
}
