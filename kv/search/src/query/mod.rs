//! A query, with its fields and parameters resolved.

mod fields;
mod lexer;
mod parser;

pub(crate) use parser::parse;

use bytes::Bytes;
use std::ops::RangeInclusive;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) filter: Node,
    /// Of the documents that pass it, so many with the least distance from the last probe.
    pub(crate) nearest: Option<usize>,
    pub(crate) probes: Vec<Probe>,
    /// The words and stems that have a score.
    pub(crate) words: Vec<Bytes>,
    /// Number of its words, tags, ranges and operators.
    pub(crate) terms: usize,
}

/// A vector of the query.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) field: usize,
    pub(crate) vector: Vec<u8>,
    /// What results call their distance from it.
    pub(crate) name: Option<Bytes>,
}

/// The numbers of some text fields, in their order.
pub(crate) type Texts = Arc<[usize]>;

#[derive(Debug)]
pub(crate) enum Node {
    /// Without any, it matches everything.
    And(Vec<Node>),
    /// Without any, it matches nothing.
    Or(Vec<Node>),
    Not(Box<Node>),
    /// It matches everything, and adds to the score.
    Optional(Box<Node>),
    /// Its score counts so many times.
    Weighted(f64, Box<Node>),
    /// Places in [`Query::words`]: a word, and what it may be in fields with stems. True: in the
    /// others too, because the query names no fields.
    Word(Texts, Vec<usize>, bool),
    /// At least one word, and the place of the first. The others follow it.
    Phrase(Texts, Vec<Vec<u8>>, usize),
    Affix(Texts, Affix),
    /// One of these tags, which are in their order, or one like these.
    Tags(usize, Vec<Vec<u8>>, Vec<Affix>),
    /// Of [`ordered`](crate::document::ordered) numbers.
    Range(usize, RangeInclusive<u64>),
    Missing(usize),
    /// At most so far from a probe.
    Within(usize, f64),
}

/// A part of a word or a tag. At least one side is open.
#[derive(Debug)]
pub(crate) struct Affix {
    pub(crate) text: Vec<u8>,
    /// Whether something may come before it, and behind it.
    pub(crate) open: [bool; 2],
}

impl Node {
    pub(crate) const ALL: Node = Node::And(Vec::new());
    pub(crate) const NOTHING: Node = Node::Or(Vec::new());
}

impl Affix {
    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self.open {
            [false, _] => term.starts_with(&self.text),
            [true, false] => term.ends_with(&self.text),
            [true, true] => term.windows(self.text.len()).any(|own| own == self.text),
        }
    }
}
