//! Numbers (LEB128), and bytes behind their length.

use super::db::CommandResult;
use crate::Reply;
use smallvec::SmallVec;

/// No collection has more items, pages or bytes. Sums of such counts do not overflow.
pub(super) const MAX_COUNT: u64 = 1 << 48;

/// The error for pages that no command has made.
#[cold]
pub(super) fn malformed() -> Reply {
    Reply::error("the collection of this key is malformed: delete the key")
}

/// Bytes that are being put together. A short item in its cell needs no allocation.
pub(super) type Buffer = SmallVec<u8, 320>;

/// Like `concat`.
#[inline]
pub(super) fn joined(parts: &[&[u8]]) -> Buffer {
    let mut all = Buffer::new();
    for part in parts {
        all.extend_from_slice_copy(part);
    }
    all
}

#[inline]
pub(super) fn put_number(out: &mut Buffer, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn put_bytes(out: &mut Buffer, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice_copy(bytes);
}

/// The bytes that are not read yet.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

/// Takes a number from the beginning.
#[inline(always)]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    if let [byte @ ..0x80, ref rest @ ..] = **bytes {
        *bytes = rest;
        return Some(byte.into());
    }
    let (mut number, mut shift) = (0, 0);
    while let ([byte, rest @ ..], ..64) = (*bytes, shift) {
        number |= ((*byte & 0x7f) as u64) << shift;
        (*bytes, shift) = (rest, shift + 7);
        if *byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes two numbers below [`MAX_COUNT`]. Much of a search's time is spent here, on short ones.
#[inline(always)]
pub(super) fn take_counts(bytes: &mut &[u8]) -> Option<(u64, u64)> {
    let low = |byte: u8| u64::from(byte & 0x7f);
    let two = |a, b| low(a) | low(b) << 7;
    let (counts, len) = match bytes.first_chunk() {
        Some(&[a @ 0x80..=0xff, b @ ..0x80, c @ ..0x80, _]) => ((two(a, b), low(c)), 3),
        Some(&[a @ 0x80..=0xff, b @ ..0x80, c, d @ ..0x80]) => ((two(a, b), two(c, d)), 4),
        Some(&[a @ 0x80..=0xff, b @ 0x80..=0xff, c @ ..0x80, d @ ..0x80]) => {
            ((two(a, b) | low(c) << 14, low(d)), 4)
        }
        _ => {
            let (first, second) = (take_number(bytes)?, take_number(bytes)?);
            return (first | second < MAX_COUNT).then_some((first, second));
        }
    };
    *bytes = &bytes[len..];
    Some(counts)
}

impl<'a> Reader<'a> {
    pub(super) fn number(&mut self) -> CommandResult<u64> {
        take_number(&mut self.0).ok_or_else(malformed)
    }

    pub(super) fn count(&mut self) -> CommandResult<u64> {
        match self.number()? {
            count @ ..MAX_COUNT => Ok(count),
            _ => Err(malformed()),
        }
    }

    #[inline]
    pub(super) fn take(&mut self, len: u64) -> CommandResult<&'a [u8]> {
        self.0.split_off(..len as usize).ok_or_else(malformed)
    }

    pub(super) fn array<const N: usize>(&mut self) -> CommandResult<[u8; N]> {
        self.take(N as u64)?.try_into().map_err(|_| malformed())
    }

    pub(super) fn bytes(&mut self) -> CommandResult<&'a [u8]> {
        let len = self.number()?;
        self.take(len)
    }
}
