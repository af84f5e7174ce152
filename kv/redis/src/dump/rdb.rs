//! Lengths and strings in Redis's files.

use bytes::Bytes;

pub(super) fn put_length(out: &mut Vec<u8>, len: u64) {
    match len {
        0..=0x3f => out.push(len as u8),
        0x40..=0x3fff => out.extend((0x4000 | len as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => out.extend([0x80].into_iter().chain((len as u32).to_be_bytes())),
        _ => out.extend([0x81].into_iter().chain(len.to_be_bytes())),
    }
}

pub(super) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// What is left of a payload.
pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    /// Bytes that it may still expand to.
    pub(super) room: usize,
    pub(super) met: Met,
    pub(super) reading: Reading,
    /// Valkey has written it, from version 9 on.
    pub(super) is_of_valkey: bool,
}

/// How a value is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// In any form, with all checks.
    Whole,
    /// The same, but the elements of listpacks are not kept.
    Skim,
    /// As releases apply a `RESTORE` of their log, which must not change: back lengths are padded
    /// and not checked, type 22 is Valkey's, and there is no type 23.
    Logged,
}

/// What a reader has come across.
#[derive(Default)]
pub(super) struct Met {
    /// The end of the bytes.
    pub(super) end: bool,
    /// The end of the room.
    pub(super) limit: bool,
    /// What Redis remembers for `XADD … IDMP`, which is dropped.
    pub(super) producers: bool,
    /// An element whose [back length](super::packed::BackLength) depends on the server.
    pub(super) disputed: bool,
    /// A form that [`Reading::Logged`] does not know.
    pub(super) unreleased: bool,
}

impl<'a> Input<'a> {
    pub(super) fn new(rest: &'a [u8], room: usize) -> Input<'a> {
        Input {
            rest,
            room,
            met: Met::default(),
            reading: Reading::Whole,
            is_of_valkey: false,
        }
    }

    pub(super) fn spend(&mut self, bytes: usize) -> Option<usize> {
        self.met.limit |= bytes > self.room;
        self.room = self.room.checked_sub(bytes)?;
        Some(bytes)
    }

    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.met.end |= len > self.rest.len();
        self.rest.split_off(..len)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.met.end |= self.rest.is_empty();
        self.rest.split_off_first().copied()
    }

    pub(super) fn peek(&mut self) -> Option<u8> {
        self.met.end |= self.rest.is_empty();
        self.rest.first().copied()
    }

    /// A little-endian number of 1 to 8 bytes with a sign.
    pub(super) fn signed(&mut self, len: usize) -> Option<i64> {
        let mut bytes = [0; 8];
        bytes[8 - len..].copy_from_slice(self.take(len)?);
        Some(i64::from_le_bytes(bytes) >> (64 - 8 * len))
    }

    /// The same as text.
    pub(super) fn integer(&mut self, len: usize) -> Option<Bytes> {
        Some(self.signed(len)?.to_string().into())
    }

    pub(super) fn length(&mut self) -> Option<u64> {
        match self.byte()? {
            short @ 0..=0x3f => Some(short.into()),
            high @ 0x40..=0x7f => Some(u16::from_be_bytes([high & 0x3f, self.byte()?]).into()),
            0x80 => Some(u32::from_be_bytes(self.array()?).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => None,
        }
    }

    pub(super) fn string(&mut self) -> Option<Bytes> {
        if self.peek()? < 0xc0 {
            let len = self.length()? as usize;
            self.spend(len)?;
            return self.take(len).map(Bytes::copy_from_slice);
        }
        match self.byte()? - 0xc0 {
            width @ 0..=2 => self.integer(1 << width),
            3 => {
                let (packed, len) = (self.length()? as usize, self.length()? as usize);
                unpack(self.take(packed)?, self.spend(len)?).map(Bytes::from)
            }
            _ => None,
        }
    }

    /// A number, and that many of something.
    pub(super) fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.length()?)
            .map(|_| self.spend(size_of::<T>()).and_then(|_| one(self)))
            .collect()
    }
}

/// Undoes LZF, the compression of strings in Redis's files.
fn unpack(mut packed: &[u8], len: usize) -> Option<Vec<u8>> {
    // Three bytes stand for 264 at most.
    if len > 88 * packed.len() {
        return None;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_memory_is_taken_for_more_than_lzf_can_hold() {
        assert_eq!(unpack(b"\0a", usize::MAX), None);
        let best = [&b"\0a"[..], &b"\xe0\xff\0".repeat(1000)].concat();
        assert_eq!(unpack(&best, 264_001), Some(vec![b'a'; 264_001]));
    }
}
