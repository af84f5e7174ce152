//! `DUMP` and `RESTORE`: a value as Redis writes it into its own files (RDB), with a version and a
//! checksum behind.
//!
//! ```text
//!  ┌──────┬────────┬───────┬─────────────┬──────────────┐
//!  │ 0    │ length │ bytes │ version u16 │ checksum u64 │   numbers behind the value are little-endian
//!  └──────┴────────┴───────┴─────────────┴──────────────┘
//! ```

use bytes::Bytes;

/// The version that is written, that of Redis 7.0. Any version is read: Redis and Valkey raise it
/// for new types, and a string is the same in all of them.
const VERSION: u16 = 10;
/// The only type that is read: a string.
const STRING: u8 = 0;
/// Polynomial of the checksum (CRC-64 of Jones), its bits reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

/// A value as a payload. It is neither compressed nor written as a number, which Redis does where
/// it is shorter.
pub fn write(value: &[u8]) -> Bytes {
    let mut out = vec![STRING];
    match value.len() {
        len @ 0..=0x3f => out.push(len as u8),
        len @ 0x40..=0x3fff => out.extend_from_slice(&(0x4000 | len as u16).to_be_bytes()),
        len => {
            out.push(0x80);
            out.extend_from_slice(&(len as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(value);
    out.extend_from_slice(&VERSION.to_le_bytes());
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
    match body {
        [STRING, rest @ ..] => string(rest, limit).ok_or(PayloadError::Value),
        _ => Err(PayloadError::Value),
    }
}

/// A length, or how the string is encoded.
enum Length {
    Bytes(usize),
    Encoded(u8),
}

fn length(bytes: &[u8]) -> Option<(Length, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    Some(match (first >> 6, first & 0x3f) {
        (0, len) => (Length::Bytes(len.into()), rest),
        (1, high) => {
            let (low, rest) = rest.split_first()?;
            (
                Length::Bytes(usize::from(high) << 8 | usize::from(*low)),
                rest,
            )
        }
        (2, 0) => {
            let (len, rest) = rest.split_first_chunk()?;
            (Length::Bytes(u32::from_be_bytes(*len) as usize), rest)
        }
        (2, 1) => {
            let (len, rest) = rest.split_first_chunk()?;
            (
                Length::Bytes(usize::try_from(u64::from_be_bytes(*len)).ok()?),
                rest,
            )
        }
        (3, encoding) => (Length::Encoded(encoding), rest),
        _ => return None,
    })
}

fn string(bytes: &[u8], limit: usize) -> Option<Vec<u8>> {
    let (len, rest) = length(bytes)?;
    let number =
        |number: i64, end: usize| (rest.len() == end).then(|| number.to_string().into_bytes());
    match (len, rest) {
        (Length::Bytes(len), rest) => (rest.len() == len && len <= limit).then(|| rest.to_vec()),
        (Length::Encoded(0), [a, ..]) => number(i8::from_le_bytes([*a]).into(), 1),
        (Length::Encoded(1), [a, b, ..]) => number(i16::from_le_bytes([*a, *b]).into(), 2),
        (Length::Encoded(2), [a, b, c, d, ..]) => {
            number(i32::from_le_bytes([*a, *b, *c, *d]).into(), 4)
        }
        (Length::Encoded(3), rest) => {
            let (Length::Bytes(packed), rest) = length(rest)? else {
                return None;
            };
            let (Length::Bytes(len), rest) = length(rest)? else {
                return None;
            };
            (rest.len() == packed && len <= limit).then(|| unpack(rest, len))?
        }
        _ => None,
    }
}

/// Undoes LZF, the compression of strings in Redis's files.
fn unpack(mut packed: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len);
    while let Some((control, rest)) = packed.split_first() {
        let control = usize::from(*control);
        if control < 32 {
            // So many bytes as they are.
            let (literal, rest) = rest.split_at_checked(control + 1)?;
            out.extend_from_slice(literal);
            packed = rest;
        } else {
            // So many bytes of what is there already.
            let (more, rest) = match control >> 5 {
                7 => rest
                    .split_first()
                    .map(|(more, rest)| (usize::from(*more), rest))?,
                _ => (0, rest),
            };
            let (low, rest) = rest.split_first()?;
            let count = (control >> 5) + more + 2;
            let distance = (control & 0x1f) << 8 | usize::from(*low);
            let start = out.len().checked_sub(distance + 1)?;
            if out.len() + count > len {
                return None;
            }
            for at in start..start + count {
                out.push(out[at]);
            }
            packed = rest;
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}

fn checksum(bytes: &[u8]) -> u64 {
    const TABLE: [u64; 256] = table();
    let step = |sum: u64, byte: &u8| TABLE[usize::from(sum as u8 ^ byte)] ^ sum >> 8;
    bytes.iter().fold(0, step)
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
