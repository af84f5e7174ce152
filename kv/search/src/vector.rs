//! Vector fields: their options in `FT.CREATE`, their encoding, and the distances between vectors.
//!
//! Nearest neighbours are exact. There is no approximate index such as an HNSW graph: a search
//! computes the distance of every document that passes its filter.

use crate::arguments::Arguments;
use crate::{CommandResult, fail, unsupported};
use serde::{Deserialize, Serialize};

const MAX_DIMENSIONS: usize = 32 << 10;
/// The number of partial sums in a distance. The compiler turns them into SIMD instructions. The
/// order of the additions is fixed, so every processor gets the same bits, and all groups rank
/// alike.
const LANES: usize = 16;

/// The vector space of a field. A vector is encoded as its numbers, each in little-endian order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Space {
    pub(crate) dimensions: usize,
    pub(crate) element: Element,
    pub(crate) metric: Metric,
    /// The options `M` and `EF_CONSTRUCTION` of `HNSW`, or `None` for `FLAT`. Only `FT.INFO` uses
    /// them.
    pub(crate) graph: Option<[usize; 2]>,
}

/// The type of a vector's numbers. Those of 16 bits are stored and compared as `FLOAT32`, which has
/// all their values. They need level 6.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Element {
    Float32,
    Float64,
    Float16,
    BFloat16,
}

impl Element {
    const ALL: [Element; 4] = [
        Element::Float32,
        Element::Float64,
        Element::Float16,
        Element::BFloat16,
    ];

    pub(crate) fn name(self) -> &'static str {
        ["FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16"][self as usize]
    }

    /// The bytes of a number in a hash field or a parameter.
    pub(crate) fn bytes(self) -> usize {
        [4, 8, 2, 2][self as usize]
    }

    /// Decodes a number of [`Element::bytes`] bytes.
    fn decode(self, bytes: &[u8]) -> f64 {
        let bits = (bytes.iter().rev()).fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        match self {
            Element::Float64 => f64::from_bits(bits),
            Element::Float32 => f32::from_bits(bits as u32).into(),
            Element::BFloat16 => f32::from_bits((bits as u32) << 16).into(),
            Element::Float16 => {
                let (sign, rest) = ((bits as u32 & 0x8000) << 16, (bits as u32 & 0x7fff) << 13);
                // The exponents are biased by 15 and by 127. The highest one stays the highest.
                match bits & 0x7c00 {
                    0x7c00 => f32::from_bits(sign | 0x7f80_0000 | rest).into(),
                    _ => f64::from(f32::from_bits(sign | rest)) * 2f64.powi(127 - 15),
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Metric {
    Cosine,
    /// The square of the Euclidean distance.
    L2,
    /// One minus the inner product.
    Ip,
}

/// Sums `$term` over the pairs of corresponding numbers in two encoded vectors.
macro_rules! sum {
    ($float:ty, $one:expr, $other:expr, $term:expr) => {{
        const WIDTH: usize = size_of::<$float>();
        let term =
            |a: [u8; WIDTH], b| $term(<$float>::from_le_bytes(a), <$float>::from_le_bytes(b));
        let (one, one_rest) = $one.as_chunks::<WIDTH>().0.as_chunks::<LANES>();
        let (other, other_rest) = $other.as_chunks::<WIDTH>().0.as_chunks::<LANES>();
        let mut sums: [$float; LANES] = [0.0; LANES];
        for (a, b) in one.iter().zip(other) {
            for lane in 0..LANES {
                sums[lane] += term(a[lane], b[lane]);
            }
        }
        for ((sum, a), b) in sums.iter_mut().zip(one_rest).zip(other_rest) {
            *sum += term(*a, *b);
        }
        f64::from(sums.iter().sum::<$float>())
    }};
}

/// Takes the next argument if it names a type of numbers.
fn takes_element(args: &mut Arguments<'_>) -> Option<Element> {
    (Element::ALL.into_iter()).find(|element| args.takes(element.name()))
}

impl Space {
    /// Parses the arguments after `VECTOR`.
    pub(crate) fn parse(args: &mut Arguments<'_>) -> CommandResult<Space> {
        let mut graph = match args.keyword().as_deref() {
            Some("FLAT") => None,
            Some("HNSW") => Some([16, 200]),
            other => return unsupported(format_args!("the algorithm `{}`", other.unwrap_or(""))),
        };
        let mut args = Arguments(args.list("VECTOR")?);
        let (mut dimensions, mut element, mut metric) = (None, None, None);
        while let Some(option) = args.keyword() {
            match (&option[..], &mut graph) {
                ("DIM", _) => dimensions = Some(args.count(&option)?),
                ("TYPE", _) if let Some(named) = takes_element(&mut args) => element = Some(named),
                ("DISTANCE_METRIC", _) if args.takes("COSINE") => metric = Some(Metric::Cosine),
                ("DISTANCE_METRIC", _) if args.takes("L2") => metric = Some(Metric::L2),
                ("DISTANCE_METRIC", _) if args.takes("IP") => metric = Some(Metric::Ip),
                ("TYPE" | "DISTANCE_METRIC", _) => {
                    let value = args.keyword().unwrap_or_default();
                    return unsupported(format_args!("{option} `{value}` of a vector"));
                }
                ("M", Some([links, _])) => *links = args.count(&option)?,
                ("EF_CONSTRUCTION", Some([_, breadth])) => *breadth = args.count(&option)?,
                // These options tune data structures of Redis, and have no effect here.
                ("INITIAL_CAP" | "BLOCK_SIZE", _) | ("EF_RUNTIME" | "EPSILON", Some(_)) => {
                    args.number(&option)?;
                }
                _ => return fail(format_args!("Unknown argument `{option}` of a vector")),
            }
        }
        match (dimensions, element, metric) {
            (Some(dimensions @ 1..=MAX_DIMENSIONS), Some(element), Some(metric)) => Ok(Space {
                dimensions,
                element,
                metric,
                graph,
            }),
            _ => fail(format_args!(
                "a vector needs TYPE, DISTANCE_METRIC, and a DIM from 1 to {MAX_DIMENSIONS}"
            )),
        }
    }

    fn wrong_size(&self, bytes: usize) -> String {
        let (count, width) = (self.dimensions, self.element.bytes());
        let (needs, bits) = (count.saturating_mul(width), 8 * width);
        format!("a vector has {bytes} bytes, and needs {needs}: {count} numbers of {bits} bits")
    }

    /// Checks the size of an encoded vector, and returns it in the form in which it is compared.
    pub(crate) fn prepare(&self, vector: &[u8]) -> Result<Vec<u8>, String> {
        let (has, width) = (vector.len(), self.element.bytes());
        let needs = self.dimensions.saturating_mul(width);
        if has != needs {
            return Err(self.wrong_size(has));
        } else if self.metric != Metric::Cosine && width > 2 {
            return Ok(vector.to_vec());
        }
        let numbers = vector.chunks_exact(width).map(|n| self.element.decode(n));
        Ok(self.compared_form(&Vec::from_iter(numbers)))
    }

    /// Like [`Space::prepare`] for the numbers of a JSON array. They are not rounded to 16 bits.
    pub(crate) fn prepare_numbers(&self, mut numbers: Vec<f64>) -> Result<Vec<u8>, String> {
        if numbers.len() != self.dimensions {
            return Err(self.wrong_size(numbers.len() * self.element.bytes()));
        } else if self.element != Element::Float64 {
            numbers.iter_mut().for_each(|n| *n = (*n as f32).into());
        }
        Ok(self.compared_form(&numbers))
    }

    /// Encodes numbers for [`Space::distance`]. For the cosine they are scaled to length 1, so that
    /// an inner product gives the distance.
    fn compared_form(&self, numbers: &[f64]) -> Vec<u8> {
        let length = match self.metric {
            Metric::Cosine => numbers.iter().map(|n| n * n).sum::<f64>().sqrt(),
            Metric::L2 | Metric::Ip => 1.0,
        };
        let scaled = numbers.iter().map(|number| number / length);
        match self.element {
            Element::Float64 => scaled.flat_map(f64::to_le_bytes).collect(),
            _ => scaled.flat_map(|n| (n as f32).to_le_bytes()).collect(),
        }
    }

    /// The type of the numbers in a prepared vector.
    fn prepared_element(&self) -> Element {
        match self.element {
            Element::Float64 => Element::Float64,
            _ => Element::Float32,
        }
    }

    pub(crate) fn prepared_bytes(&self) -> usize {
        self.dimensions * self.prepared_element().bytes()
    }

    /// Decodes a prepared vector.
    pub(crate) fn numbers(&self, prepared: &[u8]) -> Vec<f64> {
        let narrow = |bytes: &[u8; 4]| f64::from(f32::from_le_bytes(*bytes));
        let wide = |bytes: &[u8; 8]| f64::from_le_bytes(*bytes);
        match self.prepared_element() {
            Element::Float64 => prepared.as_chunks().0.iter().map(wide).collect(),
            _ => prepared.as_chunks().0.iter().map(narrow).collect(),
        }
    }

    /// More than the roundings that any term of a distance goes through.
    pub(crate) fn roundings(&self) -> usize {
        self.dimensions / LANES + 2 * LANES
    }

    /// The distance between two prepared vectors. The cosine distance from a zero vector is NaN.
    pub(crate) fn distance(&self, left: &[u8], right: &[u8]) -> f64 {
        match (self.metric, self.element == Element::Float64) {
            (Metric::L2, false) => sum!(f32, left, right, |a: f32, b: f32| (a - b) * (a - b)),
            (Metric::L2, true) => sum!(f64, left, right, |a: f64, b: f64| (a - b) * (a - b)),
            (_, false) => (1.0 - sum!(f32, left, right, |a: f32, b: f32| a * b) as f32).into(),
            (_, true) => 1.0 - sum!(f64, left, right, |a: f64, b: f64| a * b),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_16_bits_are_decoded_exactly() {
        let half = |bits: u16| Element::Float16.decode(&bits.to_le_bytes());
        let (least, most) = (2f64.powi(-24), 65504.0);
        let expected = [1.0, -2.0, least, most, f64::NEG_INFINITY];
        assert_eq!([0x3c00, 0xc000, 0x0001, 0x7bff, 0xfc00].map(half), expected);
        assert!(half(0x7e00).is_nan());
        assert_eq!(
            Element::BFloat16.decode(&0xc049u16.to_le_bytes()),
            -3.140625
        );
    }
}
