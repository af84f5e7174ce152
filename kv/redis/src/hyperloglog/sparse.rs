//! The sparse encoding of a HyperLogLog: runs of equal registers.
//!
//! ```text
//!  00llllll            l + 1 registers are 0
//!  01llllll llllllll   the same
//!  1vvvvvll            l + 1 registers are v + 1
//! ```
//!
//! Runs are *canonical* if each is as long as it can be, and takes two bytes only if it must. Only
//! such runs are written here. Redis also writes others.

/// The highest register that a run can hold.
pub(super) const MAX_REGISTER: u8 = 32;
/// So many runs of one byte are passed together, with vector instructions.
const BLOCK: usize = 16;

/// Whether a run that begins with this byte has a second one.
fn is_long(first: u8) -> bool {
    first & 0xc0 == 0x40
}

/// The length of a run of one byte.
fn short_len(byte: u8) -> u8 {
    1 + (byte & if byte < 0x80 { 0x3f } else { 3 })
}

/// Whether a run could have registers of the next one, judged by the first bytes of both.
fn could_grow(first: u8, next: u8) -> bool {
    ((first | next) < 0x80) | (((first ^ next) < 4) & (first & 3 != 3))
}

/// Takes the first run off some bytes: its length, and the value of its registers.
#[inline]
pub(super) fn next_run(bytes: &mut &[u8]) -> Option<(usize, u8)> {
    let first = *bytes.split_off_first()?;
    if is_long(first) {
        let low = *bytes.split_off_first()?;
        return Some((usize::from(u16::from_be_bytes([first & 0x3f, low])) + 1, 0));
    }
    let register = (first >> 7) * ((first >> 2 & 0x1f) + 1);
    Some((short_len(first).into(), register))
}

/// A place between two runs.
pub(super) struct Place {
    /// The bytes before it.
    pub(super) offset: usize,
    /// The registers before it.
    pub(super) registers: usize,
    /// Whether the runs before it are canonical.
    pub(super) is_canonical: bool,
}

/// The last place that has at most `most` registers before it.
pub(super) fn seek(runs: &[u8], most: usize) -> Place {
    let (mut rest, mut registers, mut is_canonical) = (runs, 0, true);
    'blocks: loop {
        // A block has the first byte of the next run too.
        while let Some(block) = rest.first_chunk::<{ BLOCK + 1 }>() {
            let (mut len, mut has_long, mut any_could_grow) = (0, false, false);
            for (first, next) in block[..BLOCK].iter().zip(&block[1..]) {
                len += u16::from(short_len(*first));
                has_long |= is_long(*first);
                any_could_grow |= could_grow(*first, *next);
            }
            if has_long || registers + usize::from(len) > most {
                break;
            }
            (rest, registers) = (&rest[BLOCK..], registers + usize::from(len));
            is_canonical &= !any_could_grow;
        }
        for _ in 0..BLOCK {
            let mut after = rest;
            let Some((len, _)) = next_run(&mut after).filter(|(len, _)| registers + len <= most)
            else {
                break 'blocks;
            };
            is_canonical &= is_long(rest[0]) == (len > 64);
            is_canonical &= after.first().is_none_or(|next| !could_grow(rest[0], *next));
            (rest, registers) = (after, registers + len);
        }
    }
    Place {
        offset: runs.len() - rest.len(),
        registers,
        is_canonical,
    }
}

/// Appends canonical runs to a value.
pub(super) struct Writer {
    value: Vec<u8>,
    /// The number of the last registers, which are equal and not written yet.
    len: usize,
    /// Their value.
    register: u8,
}

impl Writer {
    pub(super) fn new(value: Vec<u8>) -> Writer {
        Writer {
            value,
            len: 0,
            register: 0,
        }
    }

    /// Adds so many registers with one value, which is at most [`MAX_REGISTER`].
    pub(super) fn push(&mut self, len: usize, register: u8) {
        if len > 0 && register != self.register {
            self.flush();
            self.register = register;
        }
        self.len += len;
    }

    fn flush(&mut self) {
        while self.len > 0 {
            let len = match self.register {
                0 => self.len,
                _ => self.len.min(4),
            };
            let more = len as u16 - 1;
            match self.register {
                0 if len > 64 => self.value.extend((0x4000 | more).to_be_bytes()),
                0 => self.value.push(more as u8),
                register => self.value.push(0x80 | (register - 1) << 2 | more as u8),
            }
            self.len -= len;
        }
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.flush();
        self.value
    }
}

/// Raises a register of canonical runs to a value of at most [`MAX_REGISTER`]. Returns the new runs
/// behind `header`, or `None` if the register is that high already.
pub(super) fn raise(header: &[u8], runs: &[u8], index: usize, to: u8) -> Option<Vec<u8>> {
    // The register may join the run before it, so the runs are written anew from that one on.
    let place = seek(runs, index.saturating_sub(1));
    let (before, mut rest) = runs.split_at(place.offset);
    let (mut len, mut register) = next_run(&mut rest)?;
    let (mut within, mut previous) = (index - place.registers, (0, 0));
    if within == len {
        (within, previous) = (0, (len, register));
        (len, register) = next_run(&mut rest)?;
    }
    if register >= to {
        return None;
    }
    // At worst, a run of two bytes becomes two of those and one between them.
    let mut value = Vec::with_capacity(header.len() + runs.len() + 3);
    value.extend_from_slice(header);
    value.extend_from_slice(before);
    let mut writer = Writer::new(value);
    writer.push(previous.0, previous.1);
    writer.push(within, register);
    writer.push(1, to);
    writer.push(len - within - 1, register);
    let mut after = rest;
    while let Some((len, register)) = next_run(&mut after)
        && register == writer.register
    {
        writer.push(len, register);
        rest = after;
    }
    let mut value = writer.finish();
    value.extend_from_slice(rest);
    Some(value)
}
