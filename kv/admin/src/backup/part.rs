//! The files of keys: blocks of records, each compressed and with a checksum.
//!
//! ```text
//!  file    "HOLDFAST"  block …
//!  block   checksum u64 │ stored u32 │ plain u32 │ `stored` bytes: one zstd frame of records
//!  record  kind u8 │ flags u8 │ version u64 │ [expiry u64] │ key u32 │ value u32 │ key │ value
//!  kind    that of the key; 0: a page, which has its number (u64) behind the version;
//!          255: the end of a long string, whose pieces have come as pages
//!  flags   1 the key expires, 2 a client has named that time of day
//! ```
//!
//! Numbers are big-endian. The checksum covers the rest of its block, and is seeded with the
//! backup, the group and the block's offset: a block fits nowhere else. All methods block.

use super::BackupError;
use super::manifest::{Part, Totals};
use bytes::{Buf, BufMut, Bytes};
use kv_client::api::{MAX_BATCH_BYTES, MAX_KEY, MAX_VALUE};
use kv_machine::record::{BATCH_BYTES, BATCH_RECORDS, Expiry, Mark, Record, Value};
use kv_redis::Kind;
use std::io::ErrorKind;
use std::path::PathBuf;
use world::disk::{Disk, File, Open};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAGIC: &[u8; 8] = b"HOLDFAST";
/// Bytes of a block before its records.
const HEADER: usize = 16;
/// Most bytes of a record besides its key and value.
const RECORD_HEADER: usize = 26;
/// Most bytes of the records of a block: those of a batch that ends with the longest one.
const MAX_PLAIN: usize = BATCH_BYTES + MAX_BATCH_BYTES + BATCH_RECORDS * RECORD_HEADER;
/// In the place of a kind. A page has no expiry.
const PAGE: u8 = 0;
const LONG: u8 = u8::MAX;
const EXPIRES: u8 = 1;
const DATED: u8 = 2;
/// The level of zstd. Higher ones cost more time than the servers take to send the keys.
pub(super) const COMPRESSION: i32 = 1;
/// Bytes that are written between two syncs, so that the last sync is short.
const SYNC_STEP: u64 = 16 << 20;

/// Encodes records, without compression.
pub fn encode_records(records: &[Record]) -> Vec<u8> {
    let bytes = records.iter().map(|record| record.bytes() + RECORD_HEADER);
    let mut plain = Vec::with_capacity(bytes.sum());
    records
        .iter()
        .for_each(|record| encode_record(&mut plain, record));
    plain
}

pub(super) fn encode_record(plain: &mut Vec<u8>, record: &Record) {
    let value = record.value.bytes();
    plain.put_u8(match record.value {
        Value::String(_) => Kind::String as u8,
        Value::Head(kind, _) => kind as u8,
        Value::Page(..) => PAGE,
        Value::Long(_) => LONG,
    });
    plain.put_u8(match record.expiry {
        None => 0,
        Some(Expiry { dated: false, .. }) => EXPIRES,
        Some(Expiry { dated: true, .. }) => EXPIRES | DATED,
    });
    plain.put_u64(record.version);
    if let Value::Page(number, _) = record.value {
        plain.put_u64(number);
    }
    if let Some(expiry) = record.expiry {
        plain.put_u64(expiry.unix_ms);
    }
    plain.put_u32(record.key.len() as u32);
    plain.put_u32(value.len() as u32);
    plain.put_slice(&record.key);
    plain.put_slice(value);
}

/// Decodes the next record. `None`: it is cut off, exceeds a limit, or is of an unknown kind.
pub(super) fn decode_record(plain: &mut Bytes) -> Option<Record> {
    let (kind, flags) = (plain.try_get_u8().ok()?, plain.try_get_u8().ok()?);
    let version = plain.try_get_u64().ok()?;
    let is_long = kind == LONG;
    let (kind, number) = match kind {
        LONG => (None, 0),
        PAGE => (None, plain.try_get_u64().ok()?),
        _ => (Some(Kind::numbered(kind)?), 0),
    };
    let expiry = match flags {
        0 => None,
        _ if flags & !DATED == EXPIRES => Some(Expiry {
            unix_ms: plain.try_get_u64().ok()?,
            dated: flags & DATED != 0,
        }),
        _ => return None,
    };
    let key = plain.try_get_u32().ok()? as usize;
    let value = plain.try_get_u32().ok()? as usize;
    (key <= MAX_KEY && value <= MAX_VALUE && key + value <= plain.len()).then(|| Record {
        key: plain.split_to(key),
        version,
        expiry,
        value: match (kind, plain.split_to(value)) {
            (None, head) if is_long => Value::Long(head),
            (None, page) => Value::Page(number, page),
            (Some(Kind::String), value) => Value::String(value),
            (Some(kind), head) => Value::Head(kind, head),
        },
    })
}

/// A file of keys, and a position in it at the end of a block.
pub struct PartFile {
    file: File,
    path: PathBuf,
    /// The backup and the group, as a seed for checksums.
    seed: u64,
    /// What lies before the position.
    totals: Totals,
    /// The length of the file when it was opened, or last synced.
    len: u64,
}

impl PartFile {
    fn at_start(disk: &Disk, id: u128, part: &Part, how: Open) -> Result<PartFile, BackupError> {
        let path = disk.path(&part.file());
        let file = match disk.open(&part.file(), how) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let reason = "the file is missing".to_owned();
                return Err(BackupError::Damaged { path, reason });
            }
            opened => opened?,
        };
        Ok(PartFile {
            len: file.len()?,
            file,
            path,
            seed: xxh3_64(&[&id.to_be_bytes()[..], &part.group.to_be_bytes()].concat()),
            totals: Totals {
                file_bytes: MAGIC.len() as u64,
                ..Totals::default()
            },
        })
    }

    /// Opens a part of the finished backup `id` for reading.
    pub fn open(disk: &Disk, id: u128, part: &Part) -> Result<PartFile, BackupError> {
        let opened = PartFile::at_start(disk, id, part, Open::Read)?;
        let (found, expected) = (opened.len, part.totals.file_bytes);
        if found != expected {
            return Err(opened.damaged(format!("it has {found} bytes, expected {expected}")));
        }
        let mut magic = [0; MAGIC.len()];
        opened.file.read_exact_at(&mut magic, 0)?;
        match magic == *MAGIC {
            true => Ok(opened),
            false => Err(opened.damaged("bytes 0 to 7 do not say HOLDFAST".to_owned())),
        }
    }

    /// Opens or creates a part of the unfinished backup `id`, and cuts it after its last intact
    /// block. Returns the place of its last record, too.
    pub fn continued(
        disk: &Disk,
        id: u128,
        part: &Part,
    ) -> Result<(PartFile, Option<Mark>), BackupError> {
        let mut opened = PartFile::at_start(disk, id, part, Open::Create)?;
        let mut last = None;
        loop {
            match opened.next_block() {
                Ok(Some(records)) => last = records.last().map(Record::mark).or(last),
                Ok(None) | Err(BackupError::Damaged { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        opened.file.write_all_at(MAGIC, 0)?;
        opened.len = opened.totals.file_bytes;
        opened.file.set_len(opened.len)?;
        Ok((opened, last))
    }

    /// What lies before the position.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The error for what is wrong with this file.
    pub fn damaged(&self, reason: String) -> BackupError {
        let path = self.path.clone();
        BackupError::Damaged { path, reason }
    }

    /// The checksum of a block at the position.
    fn checksum(&self, block: &[u8]) -> [u8; 8] {
        xxh3_64_with_seed(&block[8..], self.seed ^ self.totals.file_bytes).to_be_bytes()
    }

    fn advance(&mut self, block: &[u8], records: &[Record]) {
        self.totals.file_bytes += block.len() as u64;
        self.totals.keys += records.iter().filter(|record| !record.is_page()).count() as u64;
        self.totals.bytes += records.iter().map(Record::bytes).sum::<usize>() as u64;
    }

    /// Reads the block at the position. `None`: the file ends there.
    pub fn next_block(&mut self) -> Result<Option<Vec<Record>>, BackupError> {
        let start = self.totals.file_bytes;
        let Some(left @ 1..) = self.len.checked_sub(start) else {
            return Ok(None);
        };
        let within = |len: usize, what: &str| {
            let last = start + len as u64 - 1;
            self.damaged(format!("bytes {start} to {last}: {what}"))
        };
        let mut block = vec![0; HEADER];
        if left < HEADER as u64 {
            return Err(within(left as usize, "the file ends within a block"));
        }
        self.file.read_exact_at(&mut block, start)?;
        let mut lengths = &block[8..];
        let (stored, plain) = (lengths.get_u32() as usize, lengths.get_u32() as usize);
        if stored > 2 * MAX_PLAIN || plain > MAX_PLAIN || (HEADER + stored) as u64 > left {
            return Err(within(HEADER, "a block cannot have these lengths"));
        }
        block.resize(HEADER + stored, 0);
        self.file
            .read_exact_at(&mut block[HEADER..], start + HEADER as u64)?;
        if block[..8] != self.checksum(&block) {
            return Err(within(block.len(), "the checksum does not match"));
        }
        let plain = zstd::bulk::decompress(&block[HEADER..], plain);
        let plain = plain.map_err(|error| within(block.len(), &error.to_string()))?;
        let (mut plain, mut records) = (Bytes::from(plain), Vec::new());
        while !plain.is_empty() {
            let record = decode_record(&mut plain).filter(|_| records.len() < BATCH_RECORDS);
            let unknown = || within(block.len(), "a record that this build does not know");
            records.push(record.ok_or_else(unknown)?);
        }
        self.advance(&block, &records);
        Ok(Some(records))
    }

    /// Writes the records of a batch as a block at the position.
    pub fn append(&mut self, records: &[Record]) -> Result<(), BackupError> {
        let plain = encode_records(records);
        let stored = zstd::bulk::compress(&plain, COMPRESSION)?;
        let mut block = Vec::with_capacity(HEADER + stored.len());
        block.put_u64(0);
        block.put_u32(stored.len() as u32);
        block.put_u32(plain.len() as u32);
        block.put_slice(&stored);
        let checksum = self.checksum(&block);
        block[..8].copy_from_slice(&checksum);
        self.file.write_all_at(&block, self.totals.file_bytes)?;
        self.advance(&block, records);
        if self.totals.file_bytes >= self.len + SYNC_STEP {
            self.sync()?;
        }
        Ok(())
    }

    /// Makes what was written durable.
    pub fn sync(&mut self) -> Result<(), BackupError> {
        self.len = self.totals.file_bytes;
        Ok(self.file.sync_data()?)
    }
}

/// Does blocking work on a file as a job of its disk, and hands the file back.
pub(super) async fn with_file<T: Send + 'static>(
    disk: &Disk,
    mut file: PartFile,
    work: impl FnOnce(&mut PartFile) -> Result<T, BackupError> + Send + 'static,
) -> Result<(PartFile, T), BackupError> {
    disk.job(move || work(&mut file).map(|done| (file, done)))
        .await
}
