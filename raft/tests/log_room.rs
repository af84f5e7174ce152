//! A log on a disk that is small, or that runs short of free space.

use crate::log_support::{OWNER, entry, hard_state, meta};
use raft::log::{Batch, Log, LogOptions};
use std::io::ErrorKind;
use world::disk::{DiskOp, SimDisk, SimDiskOptions};
use world::testing::block_on_test;

const SPARE: &str = "log/spare.tmp";

fn disk(capacity: u64) -> SimDisk {
    let options = SimDiskOptions {
        capacity,
        ..SimDiskOptions::default()
    };
    SimDisk::new("room", 1, options)
}

fn open(disk: &SimDisk) -> Log {
    let options = LogOptions::default();
    let opened = Log::open(&disk.disk(), OWNER, options, &meta(0, 0));
    opened.expect("the log opens").0
}

fn append(log: &mut Log, index: u64, bytes: usize) {
    let batch = Batch {
        commit: 0,
        hard_state: hard_state(1, None),
        runs: vec![vec![entry(index, 1, &vec![7; bytes])]],
    };
    log.append(&batch).expect("appended");
}

/// Appends a long record, and so many empty ones that records count as short.
fn append_among_short(log: &mut Log, index: u64, bytes: usize) {
    append(log, index, bytes);
    let empty = Batch {
        hard_state: hard_state(1, None),
        ..Batch::default()
    };
    (0..64).for_each(|_| log.append(&empty).expect("appended"));
}

/// Runs all background work that is due.
fn maintain(log: &mut Log) {
    while let Some(maintenance) = log.maintenance() {
        let ended = maintenance.run();
        log.finished(ended).expect("a full disk is no error here");
    }
}

fn has_spare(disk: &SimDisk) -> bool {
    disk.files().iter().any(|(name, _)| name == SPARE)
}

/// Writes several times the size of the disk. Only the last 2 MiB of the log are needed.
#[test]
fn a_small_disk_is_enough_for_a_log_that_is_cut() {
    block_on_test(async {
        for mib in [12, 28, 60] {
            let disk = disk(mib << 20);
            let mut log = open(&disk);
            for index in 1..=4 * mib {
                append_among_short(&mut log, index, 1 << 20);
                maintain(&mut log);
                assert!(!has_spare(&disk), "less than the reserve is free");
                if index > 2 {
                    log.purge(&meta(index - 2, 1)).expect("purged");
                    maintain(&mut log);
                }
            }
        }
    });
}

/// Deletions go on while a disk is nearly full, and each takes a sector of the log. Compacted
/// entries must give their space back: a merge of the state needs it.
#[test]
fn compacted_entries_do_not_use_up_a_nearly_full_disk() {
    block_on_test(async {
        let capacity = 512 << 10;
        let disk = disk(capacity);
        disk.set_options(SimDiskOptions {
            sparse: true,
            ..disk.options()
        });
        let mut log = open(&disk);
        for index in 1..=3000 {
            append(&mut log, index, 10);
            if index % 20 == 0 {
                log.purge(&meta(index, 1)).expect("purged");
                maintain(&mut log);
                assert!(disk.used() < capacity / 4, "{} at {index}", disk.used());
            }
        }
    });
}

/// The spare is created while there is enough free space, and removed when less than the reserve is
/// free.
#[test]
fn the_spare_gives_way_to_a_short_disk() {
    block_on_test(async {
        let reserve = LogOptions::default().reserve_bytes;
        let disk = disk(reserve + (48 << 20));
        let mut log = open(&disk);
        append_among_short(&mut log, 1, 9 << 20);
        maintain(&mut log);
        assert!(has_spare(&disk));

        // Less than the reserve is free.
        let mut options = disk.options();
        options.capacity = disk.used() + reserve - 1;
        disk.set_options(options.clone());
        append(&mut log, 2, 10);
        maintain(&mut log);
        assert!(!has_spare(&disk));

        // A spare would fit, but leave less than the reserve. So it is not created.
        options.capacity = disk.used() + reserve + (15 << 20);
        disk.set_options(options.clone());
        append_among_short(&mut log, 3, 8 << 20);
        append_among_short(&mut log, 4, 8 << 20);
        while let Some(maintenance) = log.maintenance() {
            log.finished(maintenance.run()).expect("there is space");
            assert!(!has_spare(&disk), "not even for a moment");
        }

        // There is space again. The next segment tries again.
        options.capacity = u64::MAX;
        disk.set_options(options);
        for index in 5..9 {
            append_among_short(&mut log, index, 8 << 20);
            maintain(&mut log);
        }
        assert!(has_spare(&disk));
    });
}

/// The disk may report free space and still refuse a write, for example because of a quota. The log
/// then continues without a spare.
#[test]
fn a_spare_that_does_not_fit_is_no_error() {
    block_on_test(async {
        for op in [DiskOp::Write, DiskOp::Sync] {
            for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
                for nth in 1..4 {
                    let disk = disk(u64::MAX);
                    let mut log = open(&disk);
                    append_among_short(&mut log, 1, 9 << 20);
                    disk.fail_nth(op, nth, kind);
                    maintain(&mut log);
                    disk.clear_faults();
                    assert!(!has_spare(&disk), "the unfinished spare is removed");
                    append(&mut log, 2, 10);
                }
            }
        }
    });
}

#[test]
fn zeros_are_written_ahead_of_short_records_only() {
    block_on_test(async {
        let disk = disk(u64::MAX);
        let (mut log, mut index) = (open(&disk), 0);
        for (bytes, tenths) in [(256 << 10, 10..11), (16 << 10, 18..30)] {
            let (before, total) = (disk.stats().bytes_written, 40 << 20);
            for _ in 0..total / bytes {
                index += 1;
                append(&mut log, index, bytes as usize);
                maintain(&mut log);
                if log.prepare_due() {
                    log.prepare().expect("filled");
                }
            }
            let written = 10 * (disk.stats().bytes_written - before) / total;
            assert!(tenths.contains(&written), "{written} tenths of {bytes}");
        }
    });
}
