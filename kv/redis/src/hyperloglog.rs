//! Sets that are counted and not kept: HyperLogLog (Flajolet and others, 2007) with the estimator
//! of Ertl (2017), as Redis stores and computes it.
//!
//! ```text
//!  ┌──────┬────────────┬───────┬──────────────┬───────────┐
//!  │ HYLL │ encoding 1 │ 0 0 0 │ count u64 LE │ registers │   dense (0): 16 384 registers of 6 bits
//!  └──────┴────────────┴───────┴──────────────┴───────────┘   sparse (1): runs of registers
//! ```
//!
//! A set is sparse while its runs take up to 3 000 bytes and no register is above 32, and dense
//! from then on. The highest bit of the count says that it is not up to date: it is never stored
//! here, since counting changes nothing.
//!
//! At feature level 2 a new value is written over the old one. Runs that join make a sparse value
//! shorter, and the end of the old one stays behind it. Such a *remnant* is recognised, and ignored
//! by everything but the writes of that level.

use crate::Reply;
use crate::level::WHOLE_HYPERLOGLOGS;
use bytes::Bytes;

/// Number of registers.
const REGISTERS: usize = 1 << 14;
/// Bits of a hash that choose no register.
const REST: usize = 64 - 14;
const HEADER: usize = 16;
/// Bytes of runs beyond which a value becomes dense (`hll-sparse-max-bytes`).
const MAX_SPARSE: usize = 3000;
/// The highest register that a run can hold.
const MAX_SPARSE_REGISTER: u8 = 32;
/// Bytes of a dense value.
const DENSE: usize = HEADER + REGISTERS * 6 / 8;

/// The header of the sparse values that are written here.
const SPARSE_HEADER: &[u8; HEADER] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80";

/// Takes the first run off a sparse value: its length, and the value of its registers.
fn next_run(bytes: &mut &[u8]) -> Option<(usize, u8)> {
    let first = *bytes.split_off_first()?;
    let (more, register) = match first >> 6 {
        0 => (usize::from(first), 0),
        1 => {
            let low = *bytes.split_off_first()?;
            (usize::from(u16::from_be_bytes([first & 0x3f, low])), 0)
        }
        _ => (usize::from(first & 3), (first >> 2 & 0x1f) + 1),
    };
    Some((more + 1, register))
}

/// The state of a set: for each register the longest run of zeros met, plus one.
#[derive(Clone, PartialEq, Eq)]
pub struct Registers {
    runs: Box<[u8; REGISTERS]>,
    /// It was stored so, and stays so.
    dense: bool,
}

impl Default for Registers {
    /// Of the empty set.
    fn default() -> Registers {
        Registers {
            runs: Box::new([0; REGISTERS]),
            dense: false,
        }
    }
}

impl std::fmt::Debug for Registers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Registers(about {} elements)", self.count())
    }
}

impl Registers {
    /// What a value says; an absent one is the empty set. `None`: it is something else.
    pub fn read(value: Option<Bytes>) -> Option<Registers> {
        Registers::at_level(value, crate::level::NEWEST).ok()
    }

    /// Whether it stands for the same set as another, however each is stored.
    pub fn is_same(&self, other: &Registers) -> bool {
        self.runs == other.runs
    }

    /// The same at a feature level, with the error that a command replies.
    pub(crate) fn at_level(value: Option<Bytes>, level: u32) -> Result<Registers, Reply> {
        let wrong_type =
            || Reply::Error("WRONGTYPE Key is not a valid HyperLogLog string value.".into());
        let mut registers = Registers::default();
        let Some(value) = value else {
            return Ok(registers);
        };
        let (header, rest) = value.split_at_checked(HEADER).ok_or_else(wrong_type)?;
        match (&header[..4], header[4]) {
            (b"HYLL", 0) if value.len() == DENSE => registers.read_dense(rest),
            (b"HYLL", 1) => match registers.read_sparse(rest) {
                Some([]) => {}
                _ if level < WHOLE_HYPERLOGLOGS => return Err(wrong_type()),
                Some(rest) if header == SPARSE_HEADER && registers.has_remnant(rest) => {}
                _ => {
                    let error = "INVALIDOBJ Corrupted HLL object detected";
                    return Err(Reply::Error(error.into()));
                }
            },
            _ => return Err(wrong_type()),
        }
        Ok(registers)
    }

    fn read_dense(&mut self, bytes: &[u8]) {
        self.dense = true;
        for (at, register) in self.runs.iter_mut().enumerate() {
            let (byte, bit) = (at * 6 / 8, at * 6 % 8);
            let next = bytes.get(byte + 1).copied().unwrap_or(0);
            *register = (u16::from_le_bytes([bytes[byte], next]) >> bit) as u8 & 0x3f;
        }
    }

    /// Reads runs up to the last register, and returns the bytes behind them.
    fn read_sparse<'a>(&mut self, mut bytes: &'a [u8]) -> Option<&'a [u8]> {
        let mut at = 0;
        while at < REGISTERS {
            let (len, register) = next_run(&mut bytes)?;
            self.runs.get_mut(at..at + len)?.fill(register);
            at += len;
        }
        Some(bytes)
    }

    /// Whether these bytes can be the end of an earlier value of this set: runs up to the last
    /// register, none of them higher than now. They may begin in the middle of a run of two bytes.
    fn has_remnant(&self, rest: &[u8]) -> bool {
        [rest, &rest[1..]].into_iter().any(|mut bytes| {
            let mut earlier = Vec::new();
            while !bytes.is_empty() {
                match next_run(&mut bytes) {
                    Some((len, register)) if earlier.len() + len <= REGISTERS => {
                        earlier.resize(earlier.len() + len, register);
                    }
                    _ => return false,
                }
            }
            let now = &self.runs[REGISTERS - earlier.len()..];
            earlier.iter().zip(now).all(|(earlier, now)| earlier <= now)
        })
    }

    /// The bytes of the value.
    pub fn to_bytes(&self) -> Bytes {
        if let Some(sparse) = self.to_sparse() {
            return sparse;
        }
        let mut value = vec![0; DENSE];
        value[..4].copy_from_slice(b"HYLL");
        value[HEADER - 1] = 0x80;
        for (at, register) in self.runs.iter().enumerate() {
            let (byte, bit) = (HEADER + at * 6 / 8, at * 6 % 8);
            let bits = u16::from(*register) << bit;
            value[byte] |= bits as u8;
            if bits > 0xff {
                value[byte + 1] |= (bits >> 8) as u8;
            }
        }
        value.into()
    }

    /// The sparse encoding, where it is allowed.
    fn to_sparse(&self) -> Option<Bytes> {
        if self.dense
            || self
                .runs
                .iter()
                .any(|register| *register > MAX_SPARSE_REGISTER)
        {
            return None;
        }
        let mut value = SPARSE_HEADER.to_vec();
        for run in self.runs.chunk_by(|one, next| one == next) {
            match (run[0], run.len()) {
                (0, len @ 0..=64) => value.push(len as u8 - 1),
                (0, len) => value.extend_from_slice(&(0x4000 | (len - 1) as u16).to_be_bytes()),
                (register, _) => {
                    let bits = 0x80 | (register - 1) << 2;
                    value.extend(run.chunks(4).map(|part| bits | (part.len() as u8 - 1)));
                }
            }
            if value.len() > HEADER + MAX_SPARSE {
                return None;
            }
        }
        Some(value.into())
    }

    /// Adds an element; whether a register changed.
    pub fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur(element);
        let register = &mut self.runs[hash as usize & (REGISTERS - 1)];
        // The bit behind the last one ends the run.
        let run = (hash >> 14 | 1 << REST).trailing_zeros() as u8 + 1;
        let longer = run > *register;
        if longer {
            *register = run;
        }
        longer
    }

    /// Adds the elements of another set.
    pub fn merge(&mut self, other: &Registers) {
        self.dense |= other.dense;
        for (register, other) in self.runs.iter_mut().zip(other.runs.iter()) {
            *register = (*register).max(*other);
        }
    }

    /// The number of elements, about: the standard error is 0.81 %.
    pub fn count(&self) -> u64 {
        let mut histogram = [0u32; REST + 2];
        for register in self.runs.iter() {
            histogram[usize::from(*register).min(REST + 1)] += 1;
        }
        let m = REGISTERS as f64;
        let mut z = m * tau((m - f64::from(histogram[REST + 1])) / m);
        for count in histogram[1..=REST].iter().rev() {
            z = (z + f64::from(*count)) * 0.5;
        }
        z += m * sigma(f64::from(histogram[0]) / m);
        (0.721_347_520_444_481_7 * m * m / z).round() as u64
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if before == z {
            return z / 3.0;
        }
    }
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if before == z {
            return z;
        }
    }
}

/// MurmurHash64A (Appleby) with the seed that Redis uses.
fn murmur(bytes: &[u8]) -> u64 {
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;
    const SEED: u64 = 0xadc8_3b19;
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        hash ^= (word ^ word >> 47).wrapping_mul(MULTIPLIER);
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        hash ^= rest
            .iter()
            .rev()
            .fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(MULTIPLIER);
    hash ^ hash >> 47
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_and_counts_are_close() {
        let mut registers = Registers::default();
        for n in 0..100_000u32 {
            registers.add(&n.to_le_bytes());
        }
        let stored = Registers::read(Some(registers.to_bytes())).expect("it is one");
        assert!(stored.dense && stored.runs == registers.runs);
        let count = registers.count();
        assert!((98_000..102_000).contains(&count), "{count}");
        assert_eq!(Registers::default().count(), 0);
        assert_eq!(Registers::read(Some(Bytes::from_static(b"hello"))), None);
    }

    /// A counter gets one to three visitors at a time, and each value is written over the last.
    #[test]
    fn every_remnant_is_ignored_and_other_bytes_are_damage() {
        let mut remnants = 0;
        for seed in 0..12u32 {
            let mut registers = Registers::default();
            let mut before = registers.to_bytes();
            for visitor in 0..1500u32 {
                registers.add(format!("{seed}:{visitor}").as_bytes());
                if visitor % (seed % 3 + 1) != 0 {
                    continue;
                }
                let now = registers.to_bytes();
                if now.len() < before.len() {
                    remnants += 1;
                    let stored = Bytes::from([&now, &before[now.len()..]].concat());
                    assert!(Registers::at_level(Some(stored.clone()), 2).is_err());
                    assert_eq!(Registers::read(Some(stored)), Some(registers.clone()));
                }
                before = now;
            }
            let appended = [&before[..], b"hello"].concat();
            assert_eq!(Registers::read(Some(appended.into())), None);
        }
        assert!(remnants >= 3, "{remnants}");
    }
}
