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

mod sparse;

use crate::Reply;
use crate::level::WHOLE_HYPERLOGLOGS;
use bytes::Bytes;
use sparse::next_run;

/// Number of registers.
const REGISTERS: usize = 1 << 14;
/// Bits of a hash that choose no register.
const REST: usize = 64 - 14;
const HEADER: usize = 16;
/// Bytes of runs beyond which a value becomes dense (`hll-sparse-max-bytes`).
const MAX_SPARSE: usize = 3000;
/// Most elements that are added to runs one by one. For more, all registers are unpacked.
const FEW: usize = 8;
/// Bytes of a dense value.
const DENSE: usize = HEADER + REGISTERS * 6 / 8;

/// The header of the sparse values that are written here.
const SPARSE_HEADER: &[u8; HEADER] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80";
/// The header of the dense values that are written here.
const DENSE_HEADER: &[u8; HEADER] = b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";

/// The number of registers for each value that six bits can have.
type Histogram = [u32; 64];

/// The four registers in three bytes of a dense value.
fn unpack(bytes: &[u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
    let spread = bits & 0x3f | bits << 2 & 0x3f00 | bits << 4 & 0x3f_0000 | bits << 6 & 0x3f00_0000;
    spread.to_le_bytes()
}

fn pack(registers: &[u8; 4]) -> [u8; 3] {
    let [a, b, c, d] = *registers;
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

/// The register that an element chooses, and the value that the register has at least from then on.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    // The bit behind the last one ends the run.
    let run = (hash >> 14 | 1 << REST).trailing_zeros() as u8 + 1;
    (hash as usize & (REGISTERS - 1), run)
}

/// The registers of a sound value, as they are stored.
#[derive(Clone, Copy)]
pub(crate) enum Packed<'a> {
    Dense(&'a [[u8; 3]]),
    /// The runs are without a remnant.
    Sparse {
        runs: &'a [u8],
        is_canonical: bool,
    },
}

impl<'a> Packed<'a> {
    /// Checks a value at a feature level. An absent one is the empty set. The error is the reply of
    /// a command.
    pub(crate) fn of(value: Option<&'a [u8]>, level: u32) -> Result<Packed<'a>, Reply> {
        let wrong_type =
            || Reply::Error("WRONGTYPE Key is not a valid HyperLogLog string value.".into());
        let Some(value) = value else {
            let (runs, is_canonical) = (b"\x7f\xff", true);
            return Ok(Packed::Sparse { runs, is_canonical });
        };
        let (header, rest) = value.split_at_checked(HEADER).ok_or_else(wrong_type)?;
        let end = match (&header[..4], header[4]) {
            (b"HYLL", 0) if value.len() == DENSE => return Ok(Packed::Dense(rest.as_chunks().0)),
            (b"HYLL", 1) => sparse::seek(rest, REGISTERS),
            _ => return Err(wrong_type()),
        };
        let ((runs, behind), is_canonical) = (rest.split_at(end.offset), end.is_canonical);
        let packed = Packed::Sparse { runs, is_canonical };
        match end.registers {
            REGISTERS if behind.is_empty() => Ok(packed),
            _ if level < WHOLE_HYPERLOGLOGS => Err(wrong_type()),
            REGISTERS if header == SPARSE_HEADER && packed.unpacked().has_remnant(behind) => {
                Ok(packed)
            }
            _ => Err(Reply::Error(
                "INVALIDOBJ Corrupted HLL object detected".into(),
            )),
        }
    }

    fn unpacked(self) -> Registers {
        let mut registers = Registers::default();
        registers.merge(self);
        registers
    }

    /// The whole value with further elements, as [`Registers::to_bytes`] would write it. `None`:
    /// they change no register.
    pub(crate) fn with(self, elements: &[Bytes]) -> Option<Bytes> {
        match self {
            Packed::Dense(groups) => dense_with(groups, elements),
            Packed::Sparse { runs, is_canonical } if is_canonical && elements.len() <= FEW => {
                let mut changed: Option<Vec<u8>> = None;
                for element in elements {
                    let (index, run) = register_of(element);
                    if run > sparse::MAX_REGISTER {
                        return self.unpacked().with(elements);
                    }
                    let runs = changed.as_ref().map_or(runs, |value| &value[HEADER..]);
                    changed = sparse::raise(SPARSE_HEADER, runs, index, run).or(changed);
                }
                match changed? {
                    value if value.len() <= HEADER + MAX_SPARSE => Some(value.into()),
                    _ => self.unpacked().with(elements),
                }
            }
            Packed::Sparse { .. } => self.unpacked().with(elements),
        }
    }

    /// See [`Registers::count`].
    pub(crate) fn count(self) -> u64 {
        match self {
            Packed::Dense(groups) => estimate(&histogram(groups.iter().map(unpack))),
            Packed::Sparse { mut runs, .. } => {
                let mut histogram = [0; 64];
                while let Some((len, register)) = next_run(&mut runs) {
                    histogram[usize::from(register)] += len as u32;
                }
                estimate(&histogram)
            }
        }
    }
}

/// [`Packed::with`] for a dense value, which is copied when the first register changes.
fn dense_with(groups: &[[u8; 3]], elements: &[Bytes]) -> Option<Bytes> {
    let mut changed: Option<Vec<u8>> = None;
    for element in elements {
        let (index, run) = register_of(element);
        if run > unpack(&groups[index / 4])[index % 4] {
            let copy = || [&DENSE_HEADER[..], groups.as_flattened()].concat();
            let group =
                &mut changed.get_or_insert_with(copy)[HEADER..].as_chunks_mut().0[index / 4];
            let mut registers = unpack(group);
            registers[index % 4] = registers[index % 4].max(run);
            *group = pack(&registers);
        }
    }
    changed.map(Bytes::from)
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
        let packed = Packed::of(value.as_deref(), crate::level::NEWEST);
        packed.ok().map(Packed::unpacked)
    }

    /// Whether it stands for the same set as another, however each is stored.
    pub fn is_same(&self, other: &Registers) -> bool {
        self.runs == other.runs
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
        value[..HEADER].copy_from_slice(DENSE_HEADER);
        let groups = value[HEADER..].as_chunks_mut().0;
        for (group, registers) in groups.iter_mut().zip(self.runs.as_chunks().0) {
            *group = pack(registers);
        }
        value.into()
    }

    /// The sparse encoding, where it is allowed.
    fn to_sparse(&self) -> Option<Bytes> {
        if self.dense || self.runs.iter().copied().fold(0, u8::max) > sparse::MAX_REGISTER {
            return None;
        }
        let mut writer = sparse::Writer::new(SPARSE_HEADER.to_vec());
        for word in self.runs.as_chunks().0 {
            // Most registers are 0, and those of a word are passed together.
            let (mut bits, mut left) = (u64::from_le_bytes(*word), word.len());
            while bits != 0 {
                let zeros = bits.trailing_zeros() as usize / 8;
                bits >>= 8 * zeros;
                writer.push(zeros, 0);
                writer.push(1, bits as u8);
                (bits, left) = (bits >> 8, left - zeros - 1);
            }
            writer.push(left, 0);
        }
        let value = writer.finish();
        (value.len() <= HEADER + MAX_SPARSE).then(|| value.into())
    }

    /// Adds an element; whether a register changed.
    pub fn add(&mut self, element: &[u8]) -> bool {
        let (index, run) = register_of(element);
        let longer = run > self.runs[index];
        if longer {
            self.runs[index] = run;
        }
        longer
    }

    /// See [`Packed::with`].
    fn with(mut self, elements: &[Bytes]) -> Option<Bytes> {
        // Not `any`: every element counts.
        let has_changed = (elements.iter()).fold(false, |any, element| self.add(element) | any);
        has_changed.then(|| self.to_bytes())
    }

    /// Adds the elements of another set.
    pub(crate) fn merge(&mut self, other: Packed<'_>) {
        match other {
            Packed::Dense(groups) => {
                self.dense = true;
                // Unpacked first, so that the maximum is taken with vector instructions.
                let others = Vec::from_iter(groups.iter().map(unpack));
                for (register, other) in self.runs.iter_mut().zip(others.as_flattened()) {
                    *register = (*register).max(*other);
                }
            }
            Packed::Sparse { mut runs, .. } => {
                let mut at = 0;
                while let Some((len, other)) = next_run(&mut runs) {
                    if other > 0 {
                        for register in &mut self.runs[at..at + len] {
                            *register = (*register).max(other);
                        }
                    }
                    at += len;
                }
            }
        }
    }

    /// The number of elements, about: the standard error is 0.81 %.
    pub fn count(&self) -> u64 {
        estimate(&histogram(self.runs.as_chunks().0.iter().copied()))
    }
}

fn histogram(groups: impl Iterator<Item = [u8; 4]>) -> Histogram {
    // With one histogram, each increment would wait for that of an equal neighbour.
    let mut parts = [[0; 64]; 4];
    for group in groups {
        for (part, register) in parts.iter_mut().zip(group) {
            part[usize::from(register & 0x3f)] += 1;
        }
    }
    std::array::from_fn(|register| parts.iter().map(|part| part[register]).sum())
}

fn estimate(histogram: &Histogram) -> u64 {
    // Only a value that was written by other means has registers above `REST + 1`.
    let full: u32 = histogram[REST + 1..].iter().sum();
    let m = REGISTERS as f64;
    let mut z = m * tau((m - f64::from(full)) / m);
    for count in histogram[1..=REST].iter().rev() {
        z = (z + f64::from(*count)) * 0.5;
    }
    z += m * sigma(f64::from(histogram[0]) / m);
    (0.721_347_520_444_481_7 * m * m / z).round() as u64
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

    fn packed(value: &[u8]) -> Packed<'_> {
        Packed::of(Some(value), crate::level::NEWEST).expect("it is one")
    }

    #[test]
    fn a_packed_value_changes_and_counts_as_its_registers_do() {
        let mut registers = Registers::default();
        let mut value = registers.to_bytes();
        for step in 0..1200 {
            let element = |n: usize| Bytes::from((step / 2 + 1000 * n).to_string());
            let elements = Vec::from_iter((0..step % 13).map(element));
            let expected = registers.clone().with(&elements);
            assert_eq!(packed(&value).with(&elements), expected, "step {step}");
            value = expected.unwrap_or(value);
            registers = packed(&value).unpacked();
            assert_eq!(packed(&value).count(), registers.count());
            assert_eq!(packed(&value).with(&elements), None);
        }
        assert!(registers.dense);
    }

    /// Only canonical runs are changed without unpacking them.
    #[test]
    fn runs_stay_canonical_when_they_are_split_and_joined() {
        let mut registers = Registers::default();
        let mut value = registers.to_bytes();
        for step in 0..1500u32 {
            let random = murmur(&step.to_le_bytes()) as usize;
            // The first and the last 100 registers get long runs of equal values.
            let index = (REGISTERS - 100 + random % 200) % REGISTERS;
            let to = 1 + (step / 500) as u8 + u8::from(step.is_multiple_of(7));
            let Packed::Sparse { runs, is_canonical } = packed(&value) else {
                panic!("it is dense");
            };
            assert!(is_canonical, "step {step}");
            let raised = sparse::raise(SPARSE_HEADER, runs, index, to);
            assert_eq!(raised.is_some(), to > registers.runs[index]);
            registers.runs[index] = registers.runs[index].max(to);
            value = raised.map_or(value, Bytes::from);
            assert_eq!(value, registers.to_bytes(), "step {step}");
        }
    }

    #[test]
    fn runs_that_are_not_canonical_are_written_anew() {
        let elements = [Bytes::from_static(b"a")];
        for start in [&b"\x80\x80"[..], b"\x00\x00", b"\x40\x01"] {
            // Runs of one register follow, which are too few for a block, or fill several.
            for pairs in [1, 40] {
                let zeros = 0x4000 | (REGISTERS - 2 - (2 * pairs + 1) - 1) as u16;
                let (more, zeros) = (b"\x84\x00".repeat(pairs), zeros.to_be_bytes());
                let value = [&SPARSE_HEADER[..], start, &more, b"\x84", &zeros].concat();
                let expected = packed(&value).unpacked().with(&elements);
                assert!(expected.is_some());
                assert_eq!(packed(&value).with(&elements), expected);
            }
        }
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
                    assert!(Packed::of(Some(&stored[..]), 2).is_err());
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
