//! The bytes of a segment file: encoding and decoding of headers and records.
//!
//! ```text
//! segment header, two copies of 4096 bytes
//!    0 "HOLDFLOG"          8 format version u32    12 body length u32    16 segment id u128
//!   32 crc32 u32          36 body, zero-padded
//!      body: postcard of a versioned enum: owner (group, node, disk), number, kind (normal or
//!      reset), file length, hard state, log base; and, before the first record, the batch number
//!      and the last (index, term)
//!
//! record, at a multiple of 512
//!    0 "BTCH"              4 crc32 of bytes 8..96   8 body length u32    12 crc32 of the body
//!   16 batch number       24 term                 32 vote (0: none)    40 abstains (0 or 1)
//!   48 its term           56 its index            64 last index after  72 and its term
//!   80 offset in the file 88 commit               96 body, zero-padded to a multiple of 512
//!      body: postcard of a versioned enum: a new base, if any; runs of entries
//! ```
//!
//! Numbers are little-endian, and u64 unless noted. Every crc32 starts with the segment's random
//! id: a client chooses the bytes of a value, but cannot make one that reads as a record.

use super::LogOwner;
use crc32fast::Hasher;
use raft_protocol::{Abstain, Entry, HardState, Index, Membership, SnapshotMeta, Term};
use serde::{Deserialize, Serialize};
use world::codec::{DecodeError, try_decode};

/// Records start at multiples of this, so that no append touches a sector that holds synced bytes.
/// Only recovery rewrites such a sector, and it keeps a copy meanwhile (`last_record.rs`).
pub(crate) const SECTOR: u64 = 512;
/// Bytes of one copy of the segment header. There are two.
pub(super) const HEADER_COPY: u64 = 4096;
/// Offset of the first record.
pub(super) const DATA_START: u64 = 2 * HEADER_COPY;
/// Bytes of a segment header before its body.
const PREFIX: usize = 36;
/// Bytes of a record before its body.
pub(super) const RECORD_HEADER: usize = 96;
const SEGMENT_MAGIC: [u8; 8] = *b"HOLDFLOG";
const RECORD_MAGIC: [u8; 4] = *b"BTCH";
const FORMAT_VERSION: u32 = 1;

/// The most bytes that the body of an encoded batch may have. A longer batch is refused, and a
/// record that claims more is invalid.
pub const MAX_BATCH_BYTES: usize = 128 << 20;

/// No log gets to a higher index or batch number. So adding to one cannot overflow.
pub(super) const MAX_NUMBER: u64 = u64::MAX / 2;

/// An index and its term.
pub(super) type Point = (Index, Term);

/// How a segment relates to the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// It continues the previous segment.
    Normal,
    /// The log starts anew here. Older segments are void.
    Reset,
}

/// Contents of a segment header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHeader {
    pub owner: LogOwner,
    /// Position in the chain; also in the file's name.
    pub number: u64,
    pub kind: Kind,
    /// Length of the file when it was put into use. A shorter file was truncated.
    pub length: u64,
    pub hard_state: HardState,
    pub base: SnapshotMeta,
    /// Number of the last batch before this segment.
    pub batch: u64,
    /// Last index and term of the log before this segment.
    pub last: Point,
}

#[derive(Serialize, Deserialize)]
enum VersionedHeader {
    V1(SegmentHeader),
    /// With the membership of the base, which was changed. The header itself has none.
    V2(SegmentHeader, Membership),
}

/// Result of decoding one copy of a segment header.
pub(super) enum HeaderCopy {
    /// The segment's id, and the header.
    Valid(u128, Box<SegmentHeader>),
    /// Intact, but of a format that this program does not know.
    UnknownVersion(u32),
    Bad,
}

/// A checksum that starts with the segment's random id, which no client knows: a value may contain
/// what looks like a record.
fn keyed(id: u128, parts: &[&[u8]]) -> u32 {
    let mut hasher = Hasher::new();
    hasher.update(&id.to_le_bytes());
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

/// `n` bytes rounded up to whole sectors.
pub(super) fn whole_sectors(n: u64) -> u64 {
    n.div_ceil(SECTOR) * SECTOR
}

/// Encodes one copy of a header, zero-padded. `None` when its membership is too large to fit.
pub(super) fn encode_segment(id: u128, header: &SegmentHeader) -> Option<Vec<u8>> {
    let mut header = header.clone();
    let (base, membership) = header.base.split();
    header.base = base;
    let body = postcard::to_vec(&match membership {
        None => VersionedHeader::V1(header),
        Some(membership) => VersionedHeader::V2(header, membership),
    });
    let body = body.ok()?;
    let mut copy = Vec::with_capacity(HEADER_COPY as usize);
    copy.extend_from_slice(&SEGMENT_MAGIC);
    copy.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    copy.extend_from_slice(&(body.len() as u32).to_le_bytes());
    copy.extend_from_slice(&id.to_le_bytes());
    let crc = keyed(id, &[&copy, &body]);
    copy.extend_from_slice(&crc.to_le_bytes());
    copy.extend_from_slice(&body);
    if copy.len() as u64 > HEADER_COPY {
        return None;
    }
    copy.resize(HEADER_COPY as usize, 0);
    Some(copy)
}

/// Decodes one copy of a header.
pub(super) fn decode_segment(copy: &[u8]) -> HeaderCopy {
    let Some((prefix, rest)) = copy.split_at_checked(PREFIX) else {
        return HeaderCopy::Bad;
    };
    if prefix[..8] != SEGMENT_MAGIC {
        return HeaderCopy::Bad;
    }
    let version = u32_at(prefix, 8);
    let id = u128::from_le_bytes(array(&prefix[16..32]));
    let Some(body) = rest.get(..u32_at(prefix, 12) as usize) else {
        return HeaderCopy::Bad;
    };
    if keyed(id, &[&prefix[..32], body]) != u32_at(prefix, 32) {
        return HeaderCopy::Bad;
    }
    if version != FORMAT_VERSION {
        return HeaderCopy::UnknownVersion(version);
    }
    let header = match try_decode(body) {
        Ok(VersionedHeader::V1(header)) => header,
        Ok(VersionedHeader::V2(mut header, membership)) => {
            header.base.membership = membership;
            header
        }
        Err(_) => return HeaderCopy::Bad,
    };
    match header.batch.max(header.last.0).max(header.base.index) {
        ..=MAX_NUMBER => HeaderCopy::Valid(id, Box::new(header)),
        _ => HeaderCopy::Bad,
    }
}

/// Fields of a record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub body_len: u32,
    pub body_crc: u32,
    /// Number of the batch.
    pub number: u64,
    pub hard_state: HardState,
    /// Entries through here were known to be committed. 0 when the writer did not record it.
    pub commit: Index,
    /// Last index and term of the log after this record.
    pub last: Point,
}

impl RecordHeader {
    /// Bytes of the whole record, padding included.
    pub fn span(&self) -> u64 {
        whole_sectors(RECORD_HEADER as u64 + u64::from(self.body_len))
    }

    pub fn encode(&self, id: u128, offset: u64) -> [u8; RECORD_HEADER] {
        let abstain = self.hard_state.abstain;
        let mut bytes = [0; RECORD_HEADER];
        bytes[..4].copy_from_slice(&RECORD_MAGIC);
        bytes[8..12].copy_from_slice(&self.body_len.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.body_crc.to_le_bytes());
        let words = [
            self.number,
            self.hard_state.term,
            self.hard_state.vote.unwrap_or(0), // no node has id 0
            u64::from(abstain.is_some()),
            abstain.map_or(0, |a| a.term),
            abstain.map_or(0, |a| a.index),
            self.last.0,
            self.last.1,
            offset, // so that a misdirected block is not taken for a record
            self.commit,
        ];
        for (place, word) in bytes[16..].as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        let crc = keyed(id, &[&bytes[8..]]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the bytes at `offset`. `None` unless they are a header that was written at this
    /// offset of the segment `id`.
    pub fn decode(id: u128, offset: u64, bytes: &[u8]) -> Option<RecordHeader> {
        let bytes = bytes.get(..RECORD_HEADER)?;
        if bytes[..4] != RECORD_MAGIC || keyed(id, &[&bytes[8..]]) != u32_at(bytes, 4) {
            return None;
        }
        let word = |n: usize| u64::from_le_bytes(array(&bytes[16 + 8 * n..24 + 8 * n]));
        let body_len = u32_at(bytes, 8);
        if word(8) != offset || body_len as usize > MAX_BATCH_BYTES {
            return None;
        }
        Some(RecordHeader {
            body_len,
            body_crc: u32_at(bytes, 12),
            number: word(0),
            hard_state: HardState {
                term: word(1),
                vote: (word(2) != 0).then_some(word(2)),
                abstain: (word(3) != 0).then_some(Abstain {
                    term: word(4),
                    index: word(5),
                }),
            },
            commit: word(9),
            last: (word(6), word(7)),
        })
    }
}

#[derive(Serialize)]
enum BodyRef<'a> {
    V1 {
        base: Option<&'a SnapshotMeta>,
        runs: &'a [&'a [Entry]],
    },
    /// With a base whose membership was changed.
    V2 {
        base: (&'a SnapshotMeta, &'a Membership),
        runs: &'a [&'a [Entry]],
    },
}

#[derive(Deserialize)]
enum Body {
    V1 {
        base: Option<SnapshotMeta>,
        runs: Vec<Vec<Entry>>,
    },
    V2 {
        base: (SnapshotMeta, Membership),
        runs: Vec<Vec<Entry>>,
    },
}

/// The decoded body of a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Contents {
    /// A new base, written before older segments are removed.
    pub base: Option<SnapshotMeta>,
    pub runs: Vec<Vec<Entry>>,
}

/// Appends a record, padded to whole sectors, to `out`. Fills in length and checksum of the body in
/// `header`. False when the body exceeds [`MAX_BATCH_BYTES`].
pub(super) fn encode_record(
    out: &mut Vec<u8>,
    id: u128,
    offset: u64,
    mut header: RecordHeader,
    base: Option<&SnapshotMeta>,
    runs: &[&[Entry]],
) -> bool {
    let start = out.len();
    out.resize(start + RECORD_HEADER, 0);
    let split = base.map(SnapshotMeta::split);
    let body = match &split {
        Some((base, Some(membership))) => BodyRef::V2 {
            base: (base, membership),
            runs,
        },
        _ => BodyRef::V1 { base, runs },
    };
    let Ok(mut bytes) = postcard::serialize_with_flavor(&body, std::mem::take(out)) else {
        return false;
    };
    let body = &bytes[start + RECORD_HEADER..];
    if body.len() > MAX_BATCH_BYTES {
        return false;
    }
    header.body_len = body.len() as u32;
    header.body_crc = keyed(id, &[body]);
    bytes[start..start + RECORD_HEADER].copy_from_slice(&header.encode(id, offset));
    bytes.resize(start + header.span() as usize, 0);
    *out = bytes;
    true
}

/// True when `body` matches the checksum in `header`.
pub(super) fn body_is_valid(id: u128, header: &RecordHeader, body: &[u8]) -> bool {
    keyed(id, &[body]) == header.body_crc
}

/// Decodes a body whose checksum was verified.
pub(super) fn decode_body(body: &[u8]) -> Result<Contents, DecodeError> {
    Ok(match try_decode(body)? {
        Body::V1 { base, runs } => Contents { base, runs },
        Body::V2 { base, runs } => {
            let (base, membership) = base;
            let base = Some(SnapshotMeta { membership, ..base });
            Contents { base, runs }
        }
    })
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array(&bytes[at..at + 4]))
}

fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.try_into().expect("the caller sliced N bytes")
}

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
