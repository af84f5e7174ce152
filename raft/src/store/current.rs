//! The file `CURRENT`, which names the generation in use, and `CONDEMNED`, which names a damaged
//! one.

use super::StoreError;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use world::codec::try_decode;
use world::disk::Disk;

pub(super) const CURRENT: &str = "CURRENT";
const CONDEMNED: &str = "CONDEMNED";
/// The most bytes that either file may have.
const MAX_BYTES: usize = 4096;

/// The contents of `CURRENT`. In the file, their CRC-32 follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Current {
    /// Format 1.
    V1 {
        /// Number of the generation. 0: none was ever complete.
        generation: u64,
        /// The index it covered when it became current. It never covers less.
        index: u64,
    },
}

impl Current {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_stdvec(self).expect("plain data encodes into memory");
        let sum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Current> {
        try_decode(intact(bytes)?).ok()
    }

    /// Reads `CURRENT`. `Ok(None)` when it is absent; an inner error when it is damaged.
    pub(super) fn read(disk: &Disk) -> Result<Option<Result<Current, String>>, StoreError> {
        match disk.read(CURRENT, MAX_BYTES) {
            Ok(bytes) => {
                if let Some(&[variant @ 1..0x80, ..]) = intact(&bytes) {
                    return Err(StoreError::unknown_format(&disk.path(CURRENT), variant + 1));
                }
                let current = Current::decode(&bytes);
                Ok(Some(
                    current.ok_or_else(|| "its checksum does not match".to_string()),
                ))
            }
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) if e.kind() == ErrorKind::InvalidData => Ok(Some(Err(e.to_string()))),
            Err(e) => Err(StoreError::from_io(&disk.path(CURRENT), e)),
        }
    }

    /// Replaces `CURRENT` durably, after making the name of the generation's file durable.
    pub(super) fn write(disk: &Disk, generation: u64, index: u64) -> Result<(), StoreError> {
        let io = |e| StoreError::from_io(&disk.path(CURRENT), e);
        disk.sync_dir("").map_err(io)?;
        disk.write_atomic(CURRENT, &Current::V1 { generation, index }.encode())
            .map_err(io)?;
        if disk.remove(CONDEMNED).is_ok() {
            disk.sync_dir("").map_err(io)?;
        }
        Ok(())
    }
}

/// The bytes before the checksum, if that matches.
fn intact(bytes: &[u8]) -> Option<&[u8]> {
    let (body, sum) = bytes.split_last_chunk::<4>()?;
    (crc32fast::hash(body).to_le_bytes() == *sum).then_some(body)
}

/// Notes that a generation is damaged, as far as the disk allows. The server stops with the same
/// error in any case.
pub(super) fn condemn(disk: &Disk, generation: u64, reason: &str) {
    let mut note = format!("{generation}\n{reason}");
    note.truncate(note.floor_char_boundary(MAX_BYTES));
    let _ = disk.write_atomic(CONDEMNED, note.as_bytes());
}

/// The damage that was noted about a generation, if any.
pub(super) fn condemned(disk: &Disk, generation: u64) -> Option<String> {
    let note = disk.read(CONDEMNED, MAX_BYTES).ok()?;
    let note = String::from_utf8(note).ok()?;
    let (number, reason) = note.split_once('\n')?;
    (number.parse() == Ok(generation)).then(|| reason.to_string())
}
