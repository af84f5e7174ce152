//! `DUMP` and `RESTORE`: a value as Redis writes it into its own files (RDB), with a version and a
//! checksum behind.
//!
//! ```text
//!  ┌──────┬────────┬───────┬─────────────┬──────────────┐
//!  │ 0    │ length │ bytes │ version u16 │ checksum u64 │   numbers behind the value are little-endian
//!  └──────┴────────┴───────┴─────────────┴──────────────┘
//! ```

mod collections;
pub mod file;
mod modules;
mod packed;
mod rdb;
mod streams;

pub use modules::is_json;

use crate::collection::Content;
use crate::level::{COLLECTIONS, EXTENDED_VALUES, JSON};
use bytes::Bytes;
use packed::BackLength;
use rdb::{Input, Met, Reading, put_string};

/// The version that is written, that of Redis 7.0. Any version is read: Redis and Valkey raise it
/// for new types.
const VERSION: u16 = 10;
/// That of Redis 7.4, for a hash whose fields have deadlines.
const TIMED_VERSION: u16 = 12;
/// The first version of Valkey's own, from which on its new types are not those of Redis.
const VALKEY_VERSION: u16 = 80;
/// Most bytes that a value takes in memory while it is checked or converted.
const ROOM: usize = 1 << 30;
/// The type of a string.
const STRING: u8 = 0;
/// What stands before a library of functions.
const LIBRARY: u8 = 245;
/// Polynomial of the checksum (CRC-64 of Jones), its bits reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

/// A value as a payload. It is neither compressed nor written as a number, which Redis does where
/// it is shorter.
pub fn write(value: &[u8]) -> Bytes {
    let mut out = vec![STRING];
    put_string(&mut out, value);
    sealed(out)
}

/// A collection as a payload.
pub fn write_collection(content: &Content) -> Bytes {
    sealed(collections::write(content, BackLength::Padded))
}

/// The sources of libraries as `FUNCTION DUMP` returns them.
pub fn write_libraries(sources: impl Iterator<Item = Bytes>) -> Bytes {
    let mut out = Vec::new();
    for source in sources {
        out.push(LIBRARY);
        put_string(&mut out, &source);
    }
    sealed(out)
}

/// The reverse of [`write_libraries`].
///
/// # Errors
/// It is no such payload, or has more than `limit` bytes.
pub fn read_libraries(payload: &[u8], limit: usize) -> Result<Vec<Bytes>, PayloadError> {
    parsed(payload, limit, |input| {
        std::iter::from_fn(|| Some((input.byte()? == LIBRARY).then(|| input.string()).flatten()))
            .collect()
    })
}

fn sealed(mut out: Vec<u8>) -> Bytes {
    let version = if has_deadlines(&out) {
        TIMED_VERSION
    } else {
        VERSION
    };
    out.extend_from_slice(&version.to_le_bytes());
    let sum = checksum(&out);
    out.extend_from_slice(&sum.to_le_bytes());
    out.into()
}

/// Why a payload is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadError {
    /// Its end is not what it should be.
    Checksum,
    /// It is sound, and its value cannot be read.
    Value,
}

/// The value of a payload.
///
/// # Errors
/// It is no payload, no string, or longer than `limit` bytes.
pub fn read(payload: &[u8], limit: usize) -> Result<Vec<u8>, PayloadError> {
    parsed(payload, limit, |input| {
        (input.byte()? == STRING)
            .then(|| input.string())?
            .map(Vec::from)
    })
}

/// Whether a payload claims to have anything but a string.
pub fn is_collection(payload: &[u8]) -> bool {
    payload.first().is_some_and(|kind| *kind != STRING)
}

/// Whether a payload claims an encoding that needs feature level 4.
pub fn is_newer(payload: &[u8]) -> bool {
    has_deadlines(payload)
        || matches!(
            payload.first(),
            Some(&(collections::STREAM_4 | collections::STREAM_5))
        )
}

/// The feature level that the encoding needs which a payload claims. At least 3.
pub(crate) fn level(payload: &[u8]) -> u32 {
    if modules::is_json(payload) {
        JSON
    } else if is_newer(payload) {
        EXTENDED_VALUES
    } else {
        COLLECTIONS
    }
}

/// Whether a payload claims to have a hash whose fields have deadlines.
fn has_deadlines(payload: &[u8]) -> bool {
    payload
        .first()
        .is_some_and(|kind| collections::is_timed(*kind))
}

/// The collection in a payload.
///
/// # Errors
/// It is no payload, has no collection of a known form, or more than `limit` bytes.
pub fn read_collection(payload: &[u8], limit: usize) -> Result<Content, PayloadError> {
    parsed(payload, limit, |input| {
        collections::read(input.byte()?, input).filter(Content::is_sound)
    })
}

/// The same for the payload in an entry of the log, which [`for_log`] has prepared.
pub(crate) fn read_logged(payload: &[u8], limit: usize) -> Result<Content, PayloadError> {
    parsed(payload, limit, |input| {
        input.reading = Reading::Logged;
        collections::read(input.byte()?, input).filter(Content::is_sound)
    })
}

/// A payload of which [`read_logged`] makes what [`read_collection`] makes of this one. So members
/// of all releases store the same value, or all refuse it.
pub(crate) fn for_log(payload: Bytes) -> Bytes {
    let Some(&kind) = payload
        .first()
        .filter(|kind| collections::needs_check(**kind))
    else {
        return payload;
    };
    let converted = match skimmed(&payload) {
        Ok(met) if met.unreleased => read_collection(&payload, ROOM).ok(),
        Ok(_) | Err(PayloadError::Checksum) => return payload,
        Err(PayloadError::Value) => None,
    };
    converted.map_or_else(|| sealed(vec![kind]), |content| write_collection(&content))
}

/// Whether a payload has an element that Redis 7 writes in one way, and Redis 8.8 and Valkey 9.1 in
/// another. Each of them misreads the other form, and can crash then.
pub fn is_disputed(payload: &[u8]) -> bool {
    let has_listpacks = payload
        .first()
        .is_some_and(|kind| collections::needs_check(*kind));
    has_listpacks && skimmed(payload).is_ok_and(|met| met.disputed)
}

fn skimmed(payload: &[u8]) -> Result<Met, PayloadError> {
    parsed(payload, ROOM, |input| {
        input.reading = Reading::Skim;
        collections::read(input.byte()?, input).map(|_| std::mem::take(&mut input.met))
    })
}

fn parsed<T>(
    payload: &[u8],
    room: usize,
    parse: fn(&mut Input<'_>) -> Option<T>,
) -> Result<T, PayloadError> {
    let end = payload
        .len()
        .checked_sub(10)
        .ok_or(PayloadError::Checksum)?;
    let (body, footer) = payload.split_at(end);
    let sum = u64::from_le_bytes(footer[2..].try_into().map_err(|_| PayloadError::Checksum)?);
    // Redis takes a sum of 0 for "not computed".
    if sum != 0 && sum != checksum(&payload[..end + 2]) {
        return Err(PayloadError::Checksum);
    }
    let mut input = Input::new(body, room);
    input.is_of_valkey = u16::from_le_bytes([footer[0], footer[1]]) >= VALKEY_VERSION;
    let value = parse(&mut input);
    value
        .filter(|_| input.rest.is_empty())
        .ok_or(PayloadError::Value)
}

fn checksum(bytes: &[u8]) -> u64 {
    add_to_checksum(0, bytes)
}

/// The checksum of some bytes that follow others. That of none is 0.
pub fn add_to_checksum(sum: u64, bytes: &[u8]) -> u64 {
    const TABLE: [u64; 256] = table();
    let step = |sum: u64, byte: &u8| TABLE[usize::from(sum as u8 ^ byte)] ^ sum >> 8;
    bytes.iter().fold(sum, step)
}

const fn table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut sum = byte as u64;
        let mut bit = 0;
        while bit < 8 {
            sum = if sum & 1 == 1 {
                sum >> 1 ^ POLYNOMIAL
            } else {
                sum >> 1
            };
            bit += 1;
        }
        table[byte] = sum;
        byte += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The check value in the comments of Redis's own implementation.
    #[test]
    fn the_checksum_is_that_of_redis() {
        assert_eq!(checksum(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }

    /// A type and a value, with a version and without a checksum.
    fn payload(value: &[u8], version: u8) -> Bytes {
        [value, &[version], &[0; 9]].concat().into()
    }

    #[test]
    fn the_log_gets_only_forms_that_every_release_reads_alike() {
        let stream = Content::Stream(crate::collection::History {
            entries: vec![(0, vec![vec![b'f'; 16_378].into(), "y".into()])],
            ..Default::default()
        });
        let tight = sealed(collections::write(&stream, BackLength::Tight));
        assert!(is_disputed(&tight) && is_disputed(&write_collection(&stream)));
        assert_ne!(read_logged(&tight, ROOM).as_ref(), Ok(&stream));
        let timed = Content::TimedHash(vec![("f".into(), "v".into())], vec![("f".into(), 9)]);
        let listpack = b"\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff";
        for (payload, expected) in [
            (tight, &stream),
            (payload(b"\x16\x01\x09\x01f\x01v", 12), &timed),
            (payload(b"\x16\x01\x01f\x01v\x09\0\0\0\0\0\0\0", 80), &timed),
            (payload(&[b"\x17", &listpack[..]].concat(), 12), &timed),
        ] {
            assert_eq!(read_collection(&payload, ROOM).as_ref(), Ok(expected));
            assert_eq!(read_logged(&for_log(payload), ROOM).as_ref(), Ok(expected));
        }
        let damaged = payload(b"\x14\x0a\x0a\0\0\0\x01\0\x81m\x07\xff", 11);
        assert_eq!(
            read_logged(&damaged, ROOM),
            Ok(Content::Set(vec!["m".into()]))
        );
        assert_eq!(
            read_logged(&for_log(damaged), ROOM),
            Err(PayloadError::Value)
        );
    }

    #[test]
    fn payloads_are_read_back() {
        for len in [0, 1, 63, 64, 16_383, 16_384, 100_000] {
            let value = vec![b'v'; len];
            let payload = write(&value);
            assert_eq!(read(&payload, 100_000), Ok(value));
            let mut damaged = payload.to_vec();
            damaged[len / 2] ^= 1;
            assert_eq!(read(&damaged, 100_000), Err(PayloadError::Checksum));
        }
        assert_eq!(read(&write(&[1; 100]), 99), Err(PayloadError::Value));
        assert_eq!(read(b"", 9), Err(PayloadError::Checksum));
    }
}
