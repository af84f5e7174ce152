//! Scalar quantization: vectors as 8-bit codes, from which distances are bounded for certain.
//!
//! A vector `x` is `scale · code + e`, and the query's vector `q` is likewise a code of 16 bits
//! with a remainder `f`. The product of the codes is a sum of integers, which the compiler turns
//! into SIMD instructions. By the Cauchy-Schwarz inequality it differs from `x · q` by at most
//! `(|x| + |e|) |f| + |e| |q|`. The bounds also allow for the rounding in [`Space::distance`].

use super::span;
use crate::vector::{Metric, Space};

/// Distances of longer vectors may overflow, so they have no bounds.
const LONGEST: f64 = 1e18;
/// More than all that underflows in a distance.
const UNDERFLOW: f64 = 1e-30;

/// What relates a code to its vector.
#[derive(Clone, Copy)]
struct Scaling {
    scale: f64,
    /// The length of the vector.
    length: f64,
    /// The length of the difference between the vector and the scaled code.
    error: f64,
}

/// The vectors of one field of a segment. A document can have any number of them.
#[derive(Default)]
pub(super) struct Codes {
    /// For each document, where its vectors end in `scalings`.
    ends: Vec<u32>,
    scalings: Vec<Scaling>,
    /// The codes of all vectors.
    numbers: Vec<i8>,
    dimensions: usize,
}

/// The code of a query's vector.
pub(super) struct ProbeCode {
    numbers: Vec<i16>,
    scaling: Scaling,
    metric: Metric,
    /// A bound on the relative rounding error of a distance's sum.
    rounding: f64,
}

/// Quantizes a vector to integers from `-most` to `most`, which it passes to `push`.
fn quantize(vector: &[f64], most: i32, mut push: impl FnMut(i32)) -> Scaling {
    let largest = vector.iter().fold(0.0, |largest, n| n.abs().max(largest));
    let (scale, mut squares, mut errors) = (largest / f64::from(most), 0.0, 0.0);
    for number in vector {
        let code = ((number / scale + 0.5f64.copysign(*number)) as i32).clamp(-most, most);
        let error = number - scale * f64::from(code);
        (squares, errors) = (squares + number * number, errors + error * error);
        push(code);
    }
    Scaling {
        scale,
        length: squares.sqrt(),
        error: errors.sqrt(),
    }
}

/// [`ProbeCode::new`] makes sure that the sum does not overflow. With AVX2 this is three times as
/// fast as with the instructions that every x86-64 processor has.
#[multiversion::multiversion(targets("x86_64+avx2"))]
fn product(code: &[i8], probe: &[i16]) -> i32 {
    let term = |(a, b): (&i8, &i16)| i32::from(*a).wrapping_mul((*b).into());
    code.iter().zip(probe).map(term).fold(0, i32::wrapping_add)
}

impl ProbeCode {
    /// `vector` is [prepared](Space::prepare).
    pub(super) fn new(space: &Space, vector: &[u8]) -> ProbeCode {
        let most = i32::MAX / i32::from(i8::MAX) / space.dimensions as i32;
        let (most, mut numbers) = (most.min(i16::MAX.into()), Vec::new());
        let scaling = quantize(&space.numbers(vector), most, |n| numbers.push(n as i16));
        ProbeCode {
            numbers,
            scaling,
            metric: space.metric,
            rounding: space.roundings() as f64 * f64::from(f32::EPSILON),
        }
    }

    /// The least and the greatest distance that a vector with this code can have.
    fn bounds(&self, code: &[i8], x: Scaling) -> [f64; 2] {
        let q = self.scaling;
        // NaN fails these tests too.
        if !(x.length <= LONGEST && q.length <= LONGEST) {
            return [f64::NEG_INFINITY, f64::INFINITY];
        }
        let product = x.scale * q.scale * f64::from(product(code, &self.numbers));
        let error = (x.length + x.error) * q.error + x.error * q.length;
        let (distance, error) = match self.metric {
            Metric::L2 => (
                x.length * x.length + q.length * q.length - 2.0 * product,
                2.0 * error + self.rounding * (x.length + q.length).powi(2) + UNDERFLOW,
            ),
            Metric::Cosine | Metric::Ip => (
                1.0 - product,
                error + self.rounding * x.length * q.length + f64::from(f32::EPSILON),
            ),
        };
        [distance - error, distance + error]
    }
}

impl Codes {
    /// `documents` has the prepared vectors of each document, one after the other.
    pub(super) fn of_vectors(space: &Space, documents: &[&[u8]]) -> Codes {
        let bytes: usize = documents.iter().map(|vectors| vectors.len()).sum();
        let count = bytes / space.prepared_bytes();
        let mut codes = Codes::with_capacity(documents.len(), count, space.dimensions);
        for vectors in documents {
            for vector in vectors.chunks_exact(space.prepared_bytes()) {
                let push = |number| codes.numbers.push(number as i8);
                let scaling = quantize(&space.numbers(vector), i8::MAX.into(), push);
                codes.scalings.push(scaling);
            }
            codes.ends.push(codes.scalings.len() as u32);
        }
        codes
    }

    /// Copies the vectors of documents, each of which is given by its number among other codes.
    pub(super) fn of_codes(documents: &[(&Codes, usize)]) -> Codes {
        let count = documents.iter().map(|(of, n)| span(&of.ends, *n).len());
        let dimensions = documents.first().map_or(0, |(of, _)| of.dimensions);
        let mut codes = Codes::with_capacity(documents.len(), count.sum(), dimensions);
        for (of, number) in documents {
            for (code, scaling) in of.vectors(*number) {
                codes.numbers.extend_from_slice(code);
                codes.scalings.push(scaling);
            }
            codes.ends.push(codes.scalings.len() as u32);
        }
        codes
    }

    fn with_capacity(documents: usize, vectors: usize, dimensions: usize) -> Codes {
        Codes {
            ends: Vec::with_capacity(documents),
            scalings: Vec::with_capacity(vectors),
            numbers: Vec::with_capacity(vectors * dimensions),
            dimensions,
        }
    }

    fn vectors(&self, document: usize) -> impl Iterator<Item = (&[i8], Scaling)> {
        let code = |at: usize| &self.numbers[at * self.dimensions..][..self.dimensions];
        span(&self.ends, document).map(move |at| (code(at), self.scalings[at]))
    }

    /// Bounds on the distance of a document's nearest vector, or `None` if it has no vector. An
    /// infinite upper bound also allows NaN.
    pub(super) fn bounds(&self, document: usize, probe: &ProbeCode) -> Option<[f64; 2]> {
        let each = (self.vectors(document)).map(|(code, scaling)| probe.bounds(code, scaling));
        each.reduce(|one, other| [one[0].min(other[0]), one[1].min(other[1])])
    }

    pub(super) fn dimensions(&self) -> usize {
        self.dimensions
    }

    pub(super) fn size(&self) -> usize {
        size_of_val(&self.ends[..]) + size_of_val(&self.scalings[..]) + self.numbers.len()
    }
}
