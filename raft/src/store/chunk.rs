//! The format of a snapshot: a stream of rows, cut into chunks.
//!
//! ```text
//! chunk   0 version u8   1 crc32 of (chunk number u64, piece)   5 piece of the stream
//! stream  for each row, in key order: key length u32, value length u32, key, value
//! ```
//!
//! Numbers are little-endian. All chunks but the last have the same length, so a row may lie across
//! several chunks.

use bytes::{BufMut, BytesMut};

const VERSION: u8 = 1;
/// Bytes of a chunk before its piece.
pub(super) const HEADER: usize = 5;
/// Bytes of a row in the stream before its key.
pub(super) const ROW_HEADER: usize = 8;

fn checksum(number: u64, piece: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(piece);
    hasher.finalize().to_le_bytes()
}

/// Appends a row to the stream.
pub(super) fn put_row(stream: &mut BytesMut, key: &[u8], value: &[u8]) {
    stream.put_u32_le(key.len() as u32);
    stream.put_u32_le(value.len() as u32);
    stream.put_slice(key);
    stream.put_slice(value);
}

/// Encodes the chunk that has this piece of the stream.
pub(super) fn chunk_of(number: u64, piece: &[u8]) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(HEADER + piece.len());
    chunk.push(VERSION);
    chunk.extend_from_slice(&checksum(number, piece));
    chunk.extend_from_slice(piece);
    chunk
}

/// Verifies an encoded chunk and returns its piece of the stream.
pub(super) fn open_chunk(number: u64, chunk: &[u8]) -> Result<&[u8], String> {
    let Some((header, piece)) = chunk.split_at_checked(HEADER) else {
        return Err(format!("chunk {number} has {} bytes", chunk.len()));
    };
    if header[0] != VERSION {
        return Err(format!("chunk {number} has version {}", header[0]));
    }
    if header[1..] != checksum(number, piece) {
        return Err(format!("chunk {number}: its checksum does not match"));
    }
    Ok(piece)
}
