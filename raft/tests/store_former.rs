//! The state files of earlier releases, and their conversion. The directory `former` has such a
//! state, with the rows of [`expected_rows`].

use crate::store_common::*;
use raft::store::{Opened, Store};
use world::disk::SimDisk;
use world::testing::block_on_test;

const STATE: &str = "state-1.redb";
/// Where redb's header is in that file.
const HEADER: usize = 3 * 4096;

/// The rows of the stored state, which covers index 6.
async fn expected_rows() -> Content {
    let mut store = receiver(&sim_disk("b", 1)).await;
    (0..20).for_each(|n| store.rows_mut().put(&[n], &[n; 1000]).unwrap());
    store.rows_mut().delete(b"own").unwrap();
    step(&mut store);
    let rows = content(store.rows());
    store.close().await.unwrap();
    rows
}

/// A disk with that state, and its rows.
async fn former(seed: u64) -> (SimDisk, Content) {
    let (sim, packed) = (
        sim_disk("a", seed),
        include_bytes!("former/state-1.redb.lz4"),
    );
    let state = lz4_flex::block::decompress_size_prepended(packed).unwrap();
    for (name, bytes) in [
        (STATE, &state[..]),
        ("CURRENT", include_bytes!("former/CURRENT")),
    ] {
        sim.disk().write_atomic(name, bytes).unwrap();
    }
    (sim, expected_rows().await)
}

async fn has_all(sim: &SimDisk, rows: &Content) {
    let store = open(sim).await;
    assert_eq!((store.stamp().index, &content(store.rows())), (6, rows));
    assert!(is_tidy(sim) && !state_files(sim).contains(&STATE.to_owned()));
}

#[test]
fn a_power_failure_inside_the_conversion_loses_nothing() {
    for seed in seeds(4) {
        block_on_test(async move {
            let (sim, rows) = former(seed).await;
            let before = sim.image();
            for nth in 1.. {
                sim.restore(&before);
                sim.crash_at(nth);
                let is_done = Store::open(&sim.disk(), options()).await.is_ok();
                let crashed = sim.crashed();
                sim.clear_faults();
                sim.power_fail();
                has_all(&sim, &rows).await;
                if !crashed {
                    assert!(is_done && nth > 8, "{nth}");
                    break;
                }
            }
        });
    }
}

#[test]
fn without_space_the_conversion_is_refused_and_the_state_stays() {
    block_on_test(async {
        let (sim, rows) = former(1).await;
        leave(&sim, 15_000);
        let error = Store::open(&sim.disk(), options()).await.err().unwrap();
        assert!(
            error.is_full() && error.to_string().contains("needs up to"),
            "{error}"
        );
        assert_eq!(state_files(&sim), [STATE]);
        leave(&sim, 1 << 30);
        has_all(&sim, &rows).await;
    });
}

/// Starts on a damaged disk. The state must be lost or whole, and the store must work from then on.
/// True when the state was lost.
async fn survives(sim: &SimDisk, rows: &Content, what: &str) -> bool {
    let (mut store, is_lost) = match Store::open(&sim.disk(), options()).await {
        Ok(Opened::Lost(store, _)) => (store, true),
        Ok(Opened::Ready(store)) => {
            assert_eq!(content(store.rows()), *rows, "{what}");
            (store, false)
        }
        Err(error) => panic!("{what}: {error}"),
    };
    apply(&mut store, &[("again", "1")]);
    let expected = content(store.rows());
    store.close().await.expect(what);
    assert_eq!(content(open(sim).await.rows()), expected, "{what}");
    is_lost
}

#[test]
fn no_flipped_bit_in_the_headers_prevents_a_start() {
    block_on_test(async {
        let (sim, rows) = former(13).await;
        let (sound, mut lost) = (sim.image(), 0);
        for at in (0..20).chain(HEADER..HEADER + 320) {
            // Each bit of the fields that no checksum covers, and of the slots' versions.
            let bits = match at.wrapping_sub(HEADER) {
                9 | 16..32 | 64 | 192 => 0..8,
                _ => at % 8..at % 8 + 1,
            };
            for bit in bits {
                sim.restore(&sound);
                assert!(sim.flip_bit(STATE, at as u64, bit as u8));
                lost += usize::from(survives(&sim, &rows, &format!("byte {at}, bit {bit}")).await);
            }
        }
        assert!(lost > 128, "{lost}");
    });
}

#[test]
fn a_file_that_is_cut_short_or_has_garbage_for_a_header_is_lost() {
    block_on_test(async {
        let (sim, rows) = former(13).await;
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
    });
}

/// Files that pass their checksums were written like that, by another build.
#[test]
fn an_unknown_format_ends_the_start_and_changes_nothing() {
    let formats: [fn(&mut [u8]); 2] = [
        |file| {
            file[7] = 2;
            let sum = crc32fast::hash(&file[..16]);
            file[16..20].copy_from_slice(&sum.to_le_bytes());
        },
        |file| {
            let slot = &mut file[HEADER + 64..HEADER + 192];
            slot[0] = 4;
            let sum = xxhash_rust::xxh3::xxh3_128(&slot[..112]);
            slot[112..].copy_from_slice(&sum.to_le_bytes());
        },
    ];
    block_on_test(async move {
        for change in formats {
            let (sim, _) = former(13).await;
            let mut newer = sim.read(STATE).unwrap();
            change(&mut newer);
            assert!(sim.overwrite(STATE, 0, &newer));
            let error = Store::open(&sim.disk(), options()).await.err().unwrap();
            assert!(error.to_string().contains("is not known"), "{error}");
            assert_eq!(sim.read(STATE).unwrap(), newer);
        }
    });
}
