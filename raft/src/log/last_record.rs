//! The file `last-record`: a copy of the last record while recovery writes that record again in
//! place.
//!
//! The record may have been acknowledged long ago, and a power failure can destroy a sector that is
//! being overwritten. So the copy is durable before the record is touched, and it is removed after
//! the record is synced:
//!
//! ```text
//! power fails                       the next start
//! before the copy is renamed        finds the record untouched
//! before the copy is removed        writes the record from the copy
//! before the removal is durable     may write the record once more: the same bytes
//! ```
//!
//! The removal is synced before the log opens, so nothing is appended while the file can come back.
//! An old copy would be harmless anyway. It names its segment by number and random id, and a record
//! that was kept is never cut or replaced in place. So neither a purge nor a reset has to handle
//! the file.
//!
//! Every last record is copied, even an empty batch: it may carry a vote or the base that segments
//! were removed for, or prove the record before it.
//!
//! ```text
//! 0 "HFRECORD"   8 format version u32   12 body length u32   16 crc32 u32   20 body
//!   body: postcard of a versioned enum (segment number, its id, offset); the record's bytes
//! ```

use super::LogError;
use super::format::{self, MAX_BATCH_BYTES, RECORD_HEADER, RecordHeader};
use super::segment::{DIR, Found, Reader};
use serde::{Deserialize, Serialize};
use std::io;
use world::disk::Disk;

/// Name of the file in the log's directory.
pub(super) const FILE: &str = "last-record";
const PATH: &str = "log/last-record";
const MAGIC: [u8; 8] = *b"HFRECORD";
const FORMAT_VERSION: u32 = 1;
/// Bytes before the body.
const PREFIX: usize = 20;
/// A longer file is not valid.
const MAX_FILE_BYTES: usize = MAX_BATCH_BYTES + 4096;

/// The place of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    /// Number of the segment.
    pub segment: u64,
    /// Random id of the segment.
    pub id: u128,
    /// Offset in the segment, in bytes.
    pub offset: u64,
}

/// The part of the body before the record.
#[derive(Serialize, Deserialize)]
enum Versioned {
    V1(Place),
}

/// Result of decoding the file.
#[derive(Debug, PartialEq, Eq)]
enum Contents<'a> {
    Record(Place, &'a [u8]),
    /// Intact, but of a format that this program does not know.
    UnknownVersion(u32),
    Bad,
}

fn checksum(prefix: &[u8], body: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(prefix);
    hasher.update(body);
    hasher.finalize().to_le_bytes()
}

fn encode(place: Place, record: &[u8]) -> Result<Vec<u8>, world::codec::Unencodable> {
    let mut body = postcard::to_vec(&Versioned::V1(place))?;
    body.extend_from_slice(record);
    let mut bytes = Vec::with_capacity(PREFIX + body.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&checksum(&bytes, &body));
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Contents<'_> {
    let Some((prefix, body)) = bytes.split_at_checked(PREFIX) else {
        return Contents::Bad;
    };
    let word = |at: usize| {
        let bytes = prefix[at..at + 4].try_into().expect("four bytes");
        u32::from_le_bytes(bytes)
    };
    let whole = prefix[..8] == MAGIC
        && word(12) as usize == body.len()
        && checksum(&prefix[..16], body) == prefix[16..];
    if !whole {
        return Contents::Bad;
    }
    if word(8) != FORMAT_VERSION {
        return Contents::UnknownVersion(word(8));
    }
    match postcard::take_from_bytes(body) {
        Ok((Versioned::V1(place), record)) if is_record(place, record) => {
            Contents::Record(place, record)
        }
        Ok(_) | Err(_) => Contents::Bad,
    }
}

/// True when the bytes are one whole record that belongs to that place.
fn is_record(place: Place, record: &[u8]) -> bool {
    let header = RecordHeader::decode(place.id, place.offset, record);
    header.is_some_and(|header| {
        let end = RECORD_HEADER + header.body_len as usize;
        header.span() == record.len() as u64
            && format::body_is_valid(place.id, &header, &record[RECORD_HEADER..end])
    })
}

/// Creates the file, durably.
pub(super) fn keep(disk: &Disk, place: Place, record: &[u8]) -> io::Result<()> {
    let bytes = encode(place, record).map_err(io::Error::other)?;
    disk.write_atomic(PATH, &bytes)
}

/// Writes the record from the copy back into its segment and syncs it, if there is a copy. Call it
/// after the directory is synced and before records are read.
///
/// False when the copy is unreadable. That is damage, because the file was synced before its
/// rename, and the record it held is unknown.
pub(super) fn restore(disk: &Disk, segments: &mut [Found]) -> Result<bool, LogError> {
    let bytes = match disk.read(PATH, MAX_FILE_BYTES) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    match decode(&bytes) {
        Contents::Record(place, record) => Ok(put_back(place, record, segments)?),
        Contents::UnknownVersion(version) => Err(LogError::UnknownFormat {
            path: disk.path(PATH),
            format: "format",
            version,
        }),
        Contents::Bad => Ok(false),
    }
}

/// False when the segment has no such place.
fn put_back(place: Place, record: &[u8], segments: &mut [Found]) -> io::Result<bool> {
    let is_its = |s: &&mut Found| {
        let id = s.header.as_ref().map(|(id, _)| *id);
        (s.number, id) == (place.segment, Some(place.id)) && !s.truncated()
    };
    let Some(segment) = segments.iter_mut().find(is_its) else {
        return Ok(true); // the segment was removed since, or recovery refuses it next
    };
    if place.offset.saturating_add(record.len() as u64) > segment.reader.len {
        return Ok(false);
    }
    let file = segment.reader.file.clone();
    world::mark!("log: the last record is written from its copy");
    file.write_all_at(record, place.offset)?;
    file.sync_data()?;
    segment.reader = Reader::new(file)?; // the old one may have buffered the bytes from before
    Ok(true)
}

/// Removes the file durably, if there is one.
pub(super) fn remove(disk: &Disk) -> io::Result<()> {
    if disk.exists(PATH)? {
        disk.remove(PATH)?;
        disk.sync_dir(DIR)?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "last_record_tests.rs"]
mod tests;
