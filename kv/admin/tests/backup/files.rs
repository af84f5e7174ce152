//! The files of a backup: their bytes, and what becomes of damage.

use kv_admin::backup::manifest::{FINISHED, FORMAT, Manifest, Part, Settings, Totals};
use kv_admin::backup::part::{PartFile, encode_records};
use kv_admin::backup::{BackupError, verify};
use kv_machine::record::{Expiry, Record, Value};
use world::disk::{Disk, SimDisk, SimDiskOptions};
use world::testing::block_on_test;

const ID: u128 = 0xabc;

fn records(block: u64) -> Vec<Record> {
    let record = |n: u64| Record {
        key: format!("k{block}{n}").into(),
        version: 258,
        expiry: (n == 1).then_some(Expiry {
            unix_ms: 7,
            dated: true,
        }),
        value: Value::String("v".into()),
    };
    (0..2).map(record).collect()
}

/// A finished backup of two groups, with two blocks each.
fn written() -> (Disk, Manifest) {
    let options = SimDiskOptions {
        latency: Default::default(),
        ..SimDiskOptions::default()
    };
    let disk = SimDisk::new("backup", 1, options).disk();
    let part = |group| {
        let mut part = Part {
            group,
            index: 4,
            shards: vec![0],
            totals: Totals::default(),
        };
        let (mut file, _) = PartFile::continued(&disk, ID, &part).unwrap();
        (0..2).for_each(|block| file.append(&records(block)).unwrap());
        part.totals = file.totals();
        part
    };
    let manifest = Manifest {
        format: FORMAT,
        id: ID,
        cluster: 1,
        time_ms: 2,
        hold_us: 3,
        version: 258,
        settings: Settings {
            autopilot: None,
            notify_keyspace_events: String::new(),
            eviction: Default::default(),
            shards: 1,
            pins: [(0, 1)].into(),
        },
        users: Default::default(),
        parts: vec![part(1), part(2)],
    };
    disk.write_atomic(FINISHED, &manifest.to_bytes()).unwrap();
    (disk, manifest)
}

/// What `verify` says while a file has other contents.
async fn complaint(disk: &Disk, name: &str, contents: &[u8]) -> String {
    let intact = disk.read(name, 1 << 20).unwrap();
    disk.write_atomic(name, contents).unwrap();
    let found = verify(disk, &|_| {}).await;
    disk.write_atomic(name, &intact).unwrap();
    match found {
        Err(BackupError::Damaged { path, reason }) if path.ends_with(name) => reason,
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn a_damaged_byte_anywhere_is_named() {
    block_on_test(async {
        let (disk, manifest) = written();
        assert_eq!(verify(&disk, &|_| {}).await.unwrap(), manifest);
        for name in [FINISHED, "group-2.keys"] {
            let intact = disk.read(name, 1 << 20).unwrap();
            for at in 0..intact.len() {
                let mut damaged = intact.clone();
                damaged[at] ^= 1 << (at % 8);
                let reason = complaint(&disk, name, &damaged).await;
                let numbers = reason
                    .split([' ', ':'])
                    .filter_map(|word| word.parse().ok());
                match numbers.collect::<Vec<usize>>()[..] {
                    [] => assert_eq!(name, FINISHED),
                    [first, last] => assert!((first..=last).contains(&at), "{at}: {reason}"),
                    _ => panic!("{at}: {reason}"),
                }
            }
            complaint(&disk, name, &intact[..intact.len() - 1]).await;
            complaint(&disk, name, &[&intact[..], b"\n"].concat()).await;
            complaint(&disk, name, b"").await;
        }
        // It has the same records, and belongs to another group.
        let other = disk.read("group-1.keys", 1 << 20).unwrap();
        complaint(&disk, "group-2.keys", &other).await;
        disk.remove("group-1.keys").unwrap();
        let missing = verify(&disk, &|_| {}).await.unwrap_err().to_string();
        assert!(missing.ends_with("group-1.keys is damaged: the file is missing"));
    });
}

#[test]
fn an_unfinished_file_continues_after_its_last_intact_block() {
    let (disk, manifest) = written();
    let part = &manifest.parts[0];
    let whole = disk.read(&part.file(), 1 << 20).unwrap();
    for len in 0..=whole.len() {
        disk.write_atomic(&part.file(), &whole[..len]).unwrap();
        let (mut file, last) = PartFile::continued(&disk, ID, part).unwrap();
        let blocks = file.totals().keys / 2;
        let expected = blocks
            .checked_sub(1)
            .map(|block| records(block).remove(1).mark());
        assert_eq!((last, blocks == 2), (expected, len == whole.len()));
        (blocks..2).for_each(|block| file.append(&records(block)).unwrap());
        assert_eq!(disk.read(&part.file(), 1 << 20).unwrap(), whole);
    }
}

#[test]
fn a_newer_format_is_refused_and_not_taken_for_damage() {
    let (disk, mut manifest) = written();
    manifest.format += 1;
    disk.write_atomic(FINISHED, &manifest.to_bytes()).unwrap();
    let read = Manifest::read(&disk, FINISHED);
    assert!(matches!(read, Err(BackupError::Refused(_))), "{read:?}");
}

/// The manual describes these bytes, and later releases read them.
#[test]
fn golden_records() {
    let expected = b"\x01\0\0\0\0\0\0\0\x01\x02\0\0\0\x03\0\0\0\x01k00v\
        \x01\x03\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x07\0\0\0\x03\0\0\0\x01k01v";
    assert_eq!(encode_records(&records(0)), expected);
}
