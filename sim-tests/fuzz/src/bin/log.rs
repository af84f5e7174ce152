//! The directory of a log. Two bytes are the index and the term of the state. The first byte of
//! each piece behind them says what the piece is.
#![no_main]

use fuzz::{SEPARATOR, disk, mix, pieces, put};
use raft::log::{Batch, Log, LogError, LogOptions, LogOwner, Recovered};
use raft::protocol::{Body, Entry, Fetch, HardState, Membership, SnapshotMeta};
use world::codec::encode;
use world::disk::Disk;

fuzz::target!(seeds, read);

/// Begins a segment: the body of its header.
const SEGMENT: u8 = b'S';
/// The same after a missing segment.
const GAP: u8 = b'G';
/// The same with only one good copy of the header.
const ONE_COPY: u8 = b'1';
/// A record.
const RECORD: u8 = b'R';
/// A record that is only in the file `last-record`.
const COPY: u8 = b'C';

const OWNER: LogOwner = LogOwner {
    group: 1,
    node: 2,
    disk: 3,
};
/// The id of every segment.
const ID: u128 = 7;
const SECTOR: usize = 512;
const HEADER_COPY: usize = 4096;
const RECORD_HEADER: usize = 96;
/// The shortest that a log makes: it holds eight records.
const SEGMENT_BYTES: usize = 2 * HEADER_COPY + 8 * SECTOR;
/// More would only take time.
const MAX_PIECES: usize = 16;

fn crc(parts: &[&[u8]]) -> [u8; 4] {
    crc32fast::hash(&parts.concat()).to_le_bytes()
}

fn header_copy(body: &[u8]) -> Vec<u8> {
    let (id, length) = (ID.to_le_bytes(), (body.len() as u32).to_le_bytes());
    let prefix = [b"HOLDFLOG", &1u32.to_le_bytes()[..], &length, &id].concat();
    let mut copy = [&prefix[..], &crc(&[&id, &prefix, body]), body].concat();
    copy.resize(HEADER_COPY, 0);
    copy
}

/// Mixes the offset, the length and the checksums into a record.
fn record(piece: &[u8], offset: usize) -> Vec<u8> {
    let (id, mut record) = (ID.to_le_bytes(), piece.to_vec());
    if let Some(body) = piece.get(RECORD_HEADER..) {
        mix(&mut record, 8, (body.len() as u32).to_le_bytes());
        mix(&mut record, 12, crc(&[&id, body]));
        mix(&mut record, 80, (offset as u64).to_le_bytes());
        let own = crc(&[&id, &record[8..RECORD_HEADER]]);
        mix(&mut record, 4, own);
    }
    record.resize(record.len().max(RECORD_HEADER).next_multiple_of(SECTOR), 0);
    record
}

fn last_record(segment: u64, record: &[u8]) -> Vec<u8> {
    let offset = u64::from_le_bytes(*record[80..].first_chunk().expect("a sector"));
    let body = [&encode(&(0u8, segment, ID, offset)), record].concat();
    let length = (body.len() as u32).to_le_bytes();
    let prefix = [b"HFRECORD", &1u32.to_le_bytes()[..], &length].concat();
    [&prefix[..], &crc(&[&prefix, &body]), &body].concat()
}

fn lay_out(disk: &Disk, input: &[u8]) {
    disk.create_dir("log").expect("a disk without faults");
    let mut segments: Vec<(u64, Vec<u8>)> = Vec::new();
    let pieces = pieces(input).into_iter().take(MAX_PIECES);
    for (&kind, piece) in pieces.filter_map(<[u8]>::split_first) {
        match (kind, segments.last_mut()) {
            (SEGMENT | GAP | ONE_COPY, last) => {
                let number = last.map_or(0, |last| last.0) + 1 + u64::from(kind == GAP);
                let mut file = header_copy(piece).repeat(2);
                file[0] ^= u8::from(kind == ONE_COPY);
                segments.push((number, file));
            }
            (RECORD, Some((_, file))) => file.extend(record(piece, file.len())),
            (COPY, Some((number, file))) => {
                let copy = last_record(*number, &record(piece, file.len()));
                put(disk, "log/last-record", &copy);
            }
            (_, Some((_, file))) => file.extend_from_slice(piece),
            (_, None) => {}
        }
    }
    for (number, mut file) in segments {
        file.resize(file.len().max(SEGMENT_BYTES), 0);
        put(disk, &format!("log/{number:016}.seg"), &file);
    }
}

fn open(disk: &Disk, index: u64, term: u64) -> Result<(Log, Recovered), LogError> {
    let options = LogOptions {
        segment_bytes: SEGMENT_BYTES as u64,
        fill_bytes: SECTOR as u64,
        recover_bytes: 0,
        reserve_bytes: 0,
    };
    let stamp = SnapshotMeta {
        index,
        term,
        ..SnapshotMeta::default()
    };
    Log::open(disk, OWNER, options, &stamp)
}

fn read(input: &[u8]) -> bool {
    let [index, term, files @ ..] = input else {
        return false;
    };
    let disk = disk();
    lay_out(&disk, files);
    let Ok((mut log, found)) = open(&disk, (*index).into(), (*term).into()) else {
        return false;
    };
    let fetch = Fetch {
        to: 1,
        after: found.base.index,
        terms: found.entries.iter().map(|e| (e.index, e.term)).collect(),
        max_bytes: usize::MAX,
    };
    let again = log.reader().read(&fetch, None);
    let goes_on = log.prepare().and_then(|()| log.seal()).is_ok();
    let is_whole = !found.fresh && found.torn.is_none() && found.damage.is_none();
    is_whole && goes_on && again.is_ok_and(|(entries, _)| entries == found.entries)
}

/// The pieces of the log that has these batches, and begins after index `base`.
fn written(batches: u64, base: u64) -> Vec<Vec<u8>> {
    let disk = disk();
    let (mut log, _) = open(&disk, 0, 0).expect("a new log");
    let membership = Membership {
        voters: [(1, 5), (2, 3)].into(),
        next: 3,
        ..Membership::default()
    };
    let members = Body::Members(membership.clone().into());
    let bodies = [Body::Noop, Body::Command("command".into()), members];
    for (index, body) in (1..=batches).zip(bodies.into_iter().cycle()) {
        let batch = Batch {
            hard_state: HardState {
                term: 1,
                vote: Some(2),
                abstain: None,
            },
            commit: index - 1,
            runs: vec![vec![Entry {
                term: 1,
                index,
                body,
            }]],
        };
        log.append(&batch).expect("it continues the log");
    }
    let base = SnapshotMeta {
        index: base,
        term: 1,
        membership,
    };
    log.purge(&base).expect("a disk without faults");
    let mut pieces = Vec::new();
    let names = disk.list("log").expect("it exists");
    for name in names.iter().filter(|name| name.ends_with(".seg")) {
        let file = disk
            .read(&format!("log/{name}"), usize::MAX)
            .expect("it is listed");
        let length = |at: &[u8]| u32::from_le_bytes(*at.first_chunk().expect("a length")) as usize;
        pieces.push([&[SEGMENT], &file[36..][..length(&file[12..])]].concat());
        let sectors = file[2 * HEADER_COPY..].chunks(SECTOR);
        for sector in sectors.filter(|sector| sector.starts_with(b"BTCH")) {
            let mut record = sector[..RECORD_HEADER + length(&sector[8..])].to_vec();
            record[4..16].fill(0);
            record[80..88].fill(0);
            pieces.push([vec![RECORD], record].concat());
        }
    }
    pieces
}

fn seeds() -> Vec<Vec<u8>> {
    let mut copied = written(2, 0);
    copied[2][0] = COPY;
    let logs = [
        ([0, 0], written(0, 0)),
        ([0, 0], written(1, 0)),
        ([1, 1], written(3, 0)),
        ([0, 0], copied),
        ([0, 0], written(10, 0)),
        ([9, 1], written(10, 9)),
    ];
    let seed =
        |(stamp, pieces): ([u8; 2], Vec<Vec<u8>>)| [stamp.into(), pieces.join(SEPARATOR)].concat();
    logs.map(seed).into()
}
