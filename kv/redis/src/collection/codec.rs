//! Numbers (LEB128), and bytes behind their length.

use super::db::CommandResult;
use crate::Reply;

/// No collection has more items, pages or bytes. Sums of such counts do not overflow.
pub(super) const MAX_COUNT: u64 = 1 << 48;

/// The error for pages that no command has made.
#[cold]
pub(super) fn malformed() -> Reply {
    Reply::error("the collection of this key is malformed: delete the key")
}

pub(super) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The bytes that are not read yet.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

/// Takes a number from the beginning. Most of a command's time is spent here.
#[inline(always)]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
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
