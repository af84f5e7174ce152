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
    /// Whether the numbers are `FLOAT64` rather than `FLOAT32`.
    pub(crate) is_double: bool,
    pub(crate) metric: Metric,
    /// The options `M` and `EF_CONSTRUCTION` of `HNSW`, or `None` for `FLAT`. Only `FT.INFO` uses
    /// them.
    pub(crate) graph: Option<[usize; 2]>,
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

impl Space {
    /// Parses the arguments after `VECTOR`.
    pub(crate) fn parse(args: &mut Arguments<'_>) -> CommandResult<Space> {
        let mut graph = match args.keyword().as_deref() {
            Some("FLAT") => None,
            Some("HNSW") => Some([16, 200]),
            other => return unsupported(format_args!("the algorithm `{}`", other.unwrap_or(""))),
        };
        let mut args = Arguments(args.list("VECTOR")?);
        let (mut dimensions, mut is_double, mut metric) = (None, None, None);
        while let Some(option) = args.keyword() {
            match (&option[..], &mut graph) {
                ("DIM", _) => dimensions = Some(args.count(&option)?),
                ("TYPE", _) if args.takes("FLOAT32") => is_double = Some(false),
                ("TYPE", _) if args.takes("FLOAT64") => is_double = Some(true),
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
        match (dimensions, is_double, metric) {
            (Some(dimensions @ 1..=MAX_DIMENSIONS), Some(is_double), Some(metric)) => Ok(Space {
                dimensions,
                is_double,
                metric,
                graph,
            }),
            _ => fail(format_args!(
                "a vector needs TYPE, DISTANCE_METRIC, and a DIM from 1 to {MAX_DIMENSIONS}"
            )),
        }
    }

    /// The bytes of one encoded vector.
    pub(crate) fn bytes(&self) -> usize {
        (self.dimensions).saturating_mul(if self.is_double { 8 } else { 4 })
    }

    /// Appends a number to an encoded vector.
    pub(crate) fn push(&self, vector: &mut Vec<u8>, number: f64) {
        match self.is_double {
            true => vector.extend(number.to_le_bytes()),
            false => vector.extend((number as f32).to_le_bytes()),
        }
    }

    /// Checks the size of a vector, and returns it in the form in which it is compared. For the
    /// cosine it is scaled to length 1, so that an inner product gives the distance.
    pub(crate) fn prepare(&self, vector: &[u8]) -> Result<Vec<u8>, String> {
        if vector.len() != self.bytes() {
            let (has, needs) = (vector.len(), self.bytes());
            return Err(format!("a vector has {has} bytes, and needs {needs}"));
        } else if self.metric != Metric::Cosine {
            return Ok(vector.to_vec());
        }
        let numbers: Vec<f64> = match self.is_double {
            true => (vector.as_chunks().0.iter().map(|n| f64::from_le_bytes(*n))).collect(),
            false => (vector.as_chunks().0.iter())
                .map(|n| f32::from_le_bytes(*n).into())
                .collect(),
        };
        let length = numbers.iter().map(|n| n * n).sum::<f64>().sqrt();
        let mut scaled = Vec::with_capacity(vector.len());
        for number in numbers {
            self.push(&mut scaled, number / length);
        }
        Ok(scaled)
    }

    /// The distance between two prepared vectors. The cosine distance from a zero vector is NaN.
    pub(crate) fn distance(&self, left: &[u8], right: &[u8]) -> f64 {
        match (self.metric, self.is_double) {
            (Metric::L2, false) => sum!(f32, left, right, |a: f32, b: f32| (a - b) * (a - b)),
            (Metric::L2, true) => sum!(f64, left, right, |a: f64, b: f64| (a - b) * (a - b)),
            (_, false) => (1.0 - sum!(f32, left, right, |a: f32, b: f32| a * b) as f32).into(),
            (_, true) => 1.0 - sum!(f64, left, right, |a: f64, b: f64| a * b),
        }
    }
}
