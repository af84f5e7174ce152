//! The syntax tree of a query, such as `@genre:{fiction} -dragon`, with its field names and
//! parameters resolved.
//!
//! The tree is part of a [`Request`](crate::Request). `plan.rs` derives from it which postings to
//! scan, and `judge` evaluates it on the entry of each candidate.

mod fields;
mod lexer;
mod parser;
mod pattern;

pub(crate) use parser::{Condition, QueryOptions, parse};
pub(crate) use pattern::Pattern;

use crate::geo::Circle;
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Query {
    /// The condition that a document has to satisfy.
    pub(crate) filter: Node,
    /// The k of a `KNN` clause: of the documents that pass the filter, only the k nearest to the
    /// clause's vector match. That vector is the last of `probes`.
    pub(crate) nearest: Option<usize>,
    /// The vectors that the query gives, from which distances are measured.
    pub(crate) probes: Vec<Probe>,
    /// The words and stems that contribute to scores.
    pub(crate) words: Vec<Bytes>,
    /// The number of words, tags, ranges and operators in the query.
    pub(crate) terms: usize,
}

/// A query vector, from a `KNN` or `VECTOR_RANGE` clause.
#[derive(Debug)]
pub(crate) struct Probe {
    /// The number of the vector field that the probe is compared with.
    pub(crate) field: usize,
    pub(crate) vector: Vec<u8>,
    /// The name under which results show their distance from the probe, if they do.
    pub(crate) name: Option<Bytes>,
}

/// The numbers of some text fields, in ascending order.
pub(crate) type Texts = Arc<[usize]>;

/// A node of the syntax tree. Fields are given by their numbers in the definition.
#[derive(Debug)]
pub(crate) enum Node {
    /// Matches if all children do. Without children, it matches everything.
    And(Vec<Node>),
    /// Matches if any child does. Without children, it matches nothing.
    Or(Vec<Node>),
    Not(Box<Node>),
    /// `~x`: matches everything, and adds the child's score where the child matches.
    Optional(Box<Node>),
    /// Matches like the child, and multiplies its score by a weight.
    Weighted(f64, Box<Node>),
    /// A word in any of these fields. The numbers are positions in [`Query::words`]: first the word
    /// itself, and then its stemmed forms. The flag is set if the query names no fields. The
    /// stemmed forms then match in all fields, and otherwise only in those that index stems.
    Word(Texts, Vec<usize>, bool),
    /// One or more consecutive words in any of these fields. [`Query::words`] has them too, from
    /// the given position on.
    Phrase(Texts, Vec<Vec<u8>>, usize),
    /// A word that matches a pattern, in any of these fields.
    Like(Texts, Pattern),
    /// A tag field that has one of these sorted tags, or a tag that matches one of the patterns.
    Tags(usize, Vec<Vec<u8>>, Vec<Pattern>),
    /// A numeric field with a value in a range of [`ordered`](crate::document::ordered) numbers.
    Range(usize, RangeInclusive<u64>),
    /// A `GEO` field with a point in a circle.
    Near(usize, Circle),
    /// A field that the document lacks.
    Missing(usize),
    /// `VECTOR_RANGE`: the number of a probe, and the greatest distance from it that matches.
    Within(usize, f64),
}

impl Node {
    pub(crate) const ALL: Node = Node::And(Vec::new());
    pub(crate) const NOTHING: Node = Node::Or(Vec::new());
}
