//! Reading entries back in parallel with appends, and which segments a start leaves unread.

use crate::log_support::{entry, hard_state, meta, open};
use raft::log::{Batch, Log, LogError};
use raft_protocol::{Entry, Fetch};
use world::disk::{SimDisk, SimDiskOptions};
use world::rng::Rng;
use world::testing::block_on_test;

fn disk() -> SimDisk {
    SimDisk::new("read", 1, SimDiskOptions::default())
}

fn append(log: &mut Log, term: u64, indices: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    let run: Vec<Entry> = indices.map(|i| entry(i, term, &[i as u8; 900])).collect();
    let batch = Batch {
        commit: 0,
        hard_state: hard_state(term, None),
        runs: vec![run.clone()],
    };
    log.append(&batch).expect("appends");
    run
}

fn fetch(after: u64, terms: &[(u64, u64)], max_bytes: usize) -> Fetch {
    Fetch {
        to: 2,
        after,
        terms: terms.to_vec(),
        max_bytes,
    }
}

/// A log of thirty batches of ten entries.
fn of_tens(disk: &SimDisk) -> Log {
    let (mut log, _) = open(&disk.disk(), &meta(0, 0)).expect("opens");
    for n in 0..30 {
        append(&mut log, 1, 10 * n + 1..=10 * n + 10);
    }
    log
}

/// The segments of the log from [`of_tens`], each with ten entries. Leaves out the first segment,
/// which is too short for a batch and has no records.
fn segments_of_tens(disk: &SimDisk) -> Vec<String> {
    let mut names: Vec<String> = disk.files().into_iter().map(|(name, _)| name).collect();
    names.split_off(names.len() - 30)
}

/// Some entries were replaced by entries of later terms, over several segments. A read that asks
/// for a term returns the entry of that term, wherever it starts.
#[test]
fn what_was_replaced_is_not_read() {
    block_on_test(async {
        let disk = disk();
        let (mut log, _) = open(&disk.disk(), &meta(0, 0)).expect("opens");
        let mut held = append(&mut log, 1, 1..=30);
        held.truncate(19);
        append(&mut log, 2, 20..=60); // all of these are replaced
        held.extend(append(&mut log, 3, 20..=25));
        held.extend(append(&mut log, 3, 26..=90));
        assert!(disk.files().len() > 4, "several segments");

        // A read from each index.
        let terms = [(19, 1), (90, 3)];
        let reader = log.reader();
        for after in 0..90 {
            let (entries, _) = reader
                .read(&fetch(after, &terms, 5000), None)
                .expect("reads");
            let expected = &held[after as usize..];
            let n = expected.len().min(5000 / expected[0].size());
            assert_eq!(entries, expected[..n], "behind {after}");
        }
        assert_eq!(
            reader.read(&fetch(90, &terms, 1), None).expect("reads").0,
            []
        );

        // Consecutive reads, each from where the previous one ended.
        let mut rng = Rng::new(7);
        let (mut all, mut place) = (Vec::new(), None);
        while all.len() < held.len() {
            let max_bytes = rng.between(1, 9000) as usize;
            let fetch = fetch(all.len() as u64, &terms, max_bytes);
            let (entries, reached) = reader.read(&fetch, place).expect("reads");
            assert!(!entries.is_empty());
            all.extend(entries);
            place = reached;
        }
        assert_eq!(all, held);
    });
}

/// The header of a record is damaged. The entries before it are readable. A read of its entries
/// fails at the next record, without a search through the rest of the log, which may be long.
#[test]
fn what_is_missing_is_missed_at_the_next_record() {
    block_on_test(async {
        let disk = disk();
        let mut log = of_tens(&disk);
        let (reader, read) = (log.reader(), [(300, 1)]);
        let names = segments_of_tens(&disk);
        disk.flip_bit(&names[10], 8192 + 20, 3);
        // A search through the later segments would fail, because they do not exist.
        for name in &names[12..] {
            disk.disk().remove(name).expect("removed");
        }

        let whole = |after| reader.read(&fetch(after, &read, 1 << 20), None);
        let (entries, place) = whole(90).expect("reads");
        let found: Vec<u64> = entries.iter().map(|e| e.index).collect();
        assert_eq!((found, place), ((91..=100).collect(), None));
        match whole(100) {
            Err(LogError::Damaged { reason, .. }) => {
                assert_eq!(reason, "entry 101 is not in the log");
            }
            other => panic!("{:?}", other.map(|(entries, _)| entries.len())),
        }
        append(&mut log, 1, 301..=301);
    });
}

/// A damaged record is an error, and none of its bytes are returned. A removed segment is no error.
#[test]
fn what_is_gone_is_told_from_what_is_damaged() {
    block_on_test(async {
        let disk = disk();
        let (mut log, _) = open(&disk.disk(), &meta(0, 0)).expect("opens");
        append(&mut log, 1, 1..=20);
        append(&mut log, 1, 21..=60);
        append(&mut log, 1, 61..=100);
        let reader = log.reader();
        let read = |after| reader.read(&fetch(after, &[(100, 1)], 1 << 20), None);
        assert_eq!(read(0).expect("reads").0.len(), 100);

        // The first segment is empty, because it is too short for a batch. Damage the second one.
        let (first, _) = disk.files().swap_remove(1);
        disk.flip_bit(&first, 9000, 3);
        match read(0) {
            Err(LogError::Damaged { path, reason }) => {
                assert!(path.ends_with(&first), "{}", path.display());
                assert_eq!(reason, "the record at byte 8192 is unreadable");
            }
            other => panic!("{:?}", other.map(|(entries, _)| entries.len())),
        }

        // After a purge the damaged segment does not matter.
        log.purge(&meta(20, 1)).expect("purges");
        while let Some(maintenance) = log.maintenance() {
            let ended = maintenance.run();
            log.finished(ended).expect("removes");
        }
        assert_eq!(read(0).expect("gone").0, []);
        assert_eq!(read(20).expect("reads").0.len(), 80);
    });
}

/// A log may have been kept long for a follower. A start does not read segments that the state
/// covers, except the newest ones, and removes them once the new base is durable.
#[test]
fn a_start_leaves_unread_what_the_state_holds() {
    block_on_test(async {
        let disk = disk();
        drop(of_tens(&disk));
        let image = disk.image();
        let files = disk.files().len();
        assert!(files > 15, "{files} segments");
        let (first, _) = disk.files().swap_remove(0);
        for (seed, crash) in (1..40).map(|n| (n, n % 20)) {
            let disk = SimDisk::new("read", seed, SimDiskOptions::default());
            disk.restore(&image);
            // Damage in the first segment goes unnoticed, because nobody reads it.
            disk.flip_bit(&first, 9000, 3);

            // A first start is interrupted.
            if crash > 0 {
                disk.crash_at(crash);
                if let Err(error) = open(&disk.disk(), &meta(250, 1)) {
                    assert!(disk.crashed(), "{error}");
                }
                disk.power_fail();
                disk.clear_faults();
            }

            let (mut log, found) = open(&disk.disk(), &meta(250, 1)).expect("opens");
            assert_eq!((&found.damage, &found.torn), (&None, &None), "{crash}");
            assert!((200..250).contains(&found.base.index), "{:?}", found.base);
            assert_eq!(found.base.term, 1);
            let last = found.entries.last().map(|e| e.index);
            assert_eq!(last, Some(300));
            assert_eq!(found.entries[0].index, found.base.index + 1);
            assert!(disk.files().len() < 10, "{} segments", disk.files().len());

            // A restart finds the same, without the removed segments.
            drop(log);
            disk.power_fail();
            let (again, at_once) = open(&disk.disk(), &meta(250, 1)).expect("opens");
            assert_eq!(at_once.damage, None);
            assert_eq!(at_once.base, found.base);
            assert_eq!(at_once.entries, found.entries);

            // And so does one after more appends.
            log = again;
            append(&mut log, 1, 301..=302);
            drop(log);
            disk.power_fail();
            let again = open(&disk.disk(), &meta(250, 1)).expect("opens").1;
            assert_eq!(again.damage, None);
            assert_eq!(again.base.index, found.base.index);
            assert_eq!(again.entries.len(), found.entries.len() + 2);
        }

        // Without a state, everything is read.
        let disk = SimDisk::new("read", 1, SimDiskOptions::default());
        disk.restore(&image);
        let found = open(&disk.disk(), &meta(0, 0)).expect("opens").1;
        assert_eq!((found.base.index, found.entries.len()), (0, 300));
    });
}

/// A segment is missing. If the state covers its entries, nothing is lost. Otherwise it is damage,
/// even though the start leaves older segments unread.
#[test]
fn a_gap_behind_the_state_is_damage_although_a_start_reads_little() {
    block_on_test(async {
        let disk = disk();
        drop(of_tens(&disk));
        let image = disk.image();
        let names = segments_of_tens(&disk);
        for (gone, name) in names.iter().enumerate().take(29).skip(20) {
            disk.restore(&image);
            disk.disk().remove(name).expect("removed");
            let (log, found) = open(&disk.disk(), &meta(255, 1)).expect("opens");
            drop(log);
            let first = 10 * gone as u64 + 1;
            if first + 9 <= 255 {
                assert_eq!(found.damage, None, "{gone}");
                assert_eq!(found.entries.last().map(|e| e.index), Some(300));
                continue;
            }
            assert!(found.damage.is_some(), "{gone}");
            let abstain = found.hard_state.abstain.expect("it abstains");
            assert_eq!(abstain.index, 300);
            let last = found.entries.last().map_or(found.base.index, |e| e.index);
            assert_eq!(
                last,
                (first - 1).max(255),
                "{gone}: everything before the gap is kept"
            );
        }

        // A snapshot was installed and the log not yet reset. The snapshot reaches past the log's
        // end, or has another term.
        for stamp in [meta(400, 2), meta(295, 2)] {
            disk.restore(&image);
            let found = open(&disk.disk(), &stamp).expect("opens").1;
            assert_eq!((found.damage, found.base), (None, stamp));
            assert_eq!(found.entries, []);
        }
    });
}
