//! The files of a backup. An input that begins with `{` is a manifest without its checksum. In any
//! other, each piece is a block of a part: its header, and its records before compression.
#![no_main]

use ctrler_client::users::{Grant, Right, User, Users};
use fuzz::{SEPARATOR, disk, mix, pieces, put};
use kv_admin::backup::manifest::{FINISHED, FORMAT, Manifest, Part, Settings, Totals};
use kv_admin::backup::part::{PartFile, encode_records};
use kv_admin::backup::users::{add_missing, saved};
use kv_machine::record::{Expiry, Record, Value};
use kv_redis::Kind;
use std::cell::RefCell;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use zstd::bulk::Compressor;

fuzz::target!(seeds, read);

const ID: u128 = 7;
const GROUP: u64 = 1;
/// Bytes of a block before its records.
const HEADER: usize = 16;

thread_local! {
    static ZSTD: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(1).expect("memory"));
}

fn read(input: &[u8]) -> bool {
    match input.strip_prefix(b"{") {
        Some(rest) => read_manifest(rest),
        None => read_part(input),
    }
}

fn beginning(rest: &[u8]) -> String {
    format!("{{\n  \"checksum\": \"{:016x}\",", xxh3_64(rest))
}

fn read_manifest(rest: &[u8]) -> bool {
    let disk = disk();
    put(
        &disk,
        FINISHED,
        &[beginning(rest).as_bytes(), rest].concat(),
    );
    let Ok(Some(manifest)) = Manifest::read(&disk, FINISHED) else {
        return false;
    };
    manifest.totals();
    add_missing(&manifest.users, &mut Users::default()).is_ok()
}

fn part(file_bytes: u64) -> Part {
    Part {
        group: GROUP,
        index: 9,
        shards: vec![0, 3],
        totals: Totals {
            file_bytes,
            ..Totals::default()
        },
    }
}

fn read_part(input: &[u8]) -> bool {
    let seed = xxh3_64(&[&ID.to_be_bytes()[..], &GROUP.to_be_bytes()].concat());
    let mut file = b"HOLDFAST".to_vec();
    for piece in pieces(input) {
        let Some((header, plain)) = piece.split_at_checked(HEADER) else {
            file.extend_from_slice(piece);
            continue;
        };
        let stored = ZSTD.with_borrow_mut(|zstd| zstd.compress(plain).expect("memory"));
        let mut block = [header, &stored].concat();
        mix(&mut block, 8, (stored.len() as u32).to_be_bytes());
        mix(&mut block, 12, (plain.len() as u32).to_be_bytes());
        let sum = xxh3_64_with_seed(&block[8..], seed ^ file.len() as u64);
        mix(&mut block, 0, sum.to_be_bytes());
        file.extend(block);
    }
    let (disk, part) = (disk(), part(file.len() as u64));
    put(&disk, &part.file(), &file);
    let mut finished =
        PartFile::open(&disk, ID, &part).expect("its length and beginning are right");
    while let Ok(Some(_)) = finished.next_block() {}
    // A backup that is continued keeps just what a restore could read.
    if let Ok((continued, _)) = PartFile::continued(&disk, ID, &part) {
        assert_eq!(continued.totals(), finished.totals());
    }
    finished.totals().file_bytes == file.len() as u64
}

fn seeds() -> Vec<Vec<u8>> {
    let mut users = Users::default();
    let grants = [Grant::new(Right::Admin, ""), Grant::new(Right::Read, "a")];
    users
        .by_name
        .insert("default".into(), User::new(None, grants));
    let manifest = Manifest {
        format: FORMAT,
        id: ID,
        cluster: 8,
        time_ms: 1_800_000_000_000,
        hold_us: 900,
        version: 5,
        settings: Settings {
            autopilot: None,
            shards: 16,
            pins: [(3, GROUP)].into(),
            notify_keyspace_events: "KEA".into(),
            eviction: Default::default(),
        },
        users: saved(&users),
        parts: vec![part(100)],
    };
    let manifest = [b"{", &manifest.to_bytes()[beginning(b"").len()..]].concat();
    let block = |value, dated: Option<bool>| {
        let record = Record {
            key: "key".into(),
            version: 5,
            expiry: dated.map(|dated| Expiry { unix_ms: 9, dated }),
            value,
        };
        [vec![0; HEADER], encode_records(&[record.clone(), record])].concat()
    };
    let string = block(Value::String("value".into()), Some(true));
    let page = block(Value::Page(1, "page".into()), None);
    let head = block(Value::Head(Kind::Hash, "head".into()), Some(false));
    vec![manifest, string, [page, head].join(SEPARATOR)]
}
