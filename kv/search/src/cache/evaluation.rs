//! Evaluates a query on all documents of a segment at once, a term at a time.
//!
//! The matches and scores are exactly those of `judge`, so scores are summed in the same order.
//! Where a segment lacks the facts, such as the positions of words, a document is *doubtful*, and
//! its entry has to be judged.

use super::codes::ProbeCode;
use super::segment::{Column, SATURATED, Segment};
use crate::definition::{Flag, Type};
use crate::messages::Counts;
use crate::query::{Node, Pattern};
use crate::request::Request;
use crate::score::TermScorer;
use crate::text;
use fixedbitset::FixedBitSet;
use std::ops::RangeInclusive;

/// So many numbers of a vector, or bits of a set, are as much work as one posting.
const WIDE: usize = 16;

pub(super) struct Evaluation<'a> {
    request: &'a Request,
    counts: &'a Counts,
    /// The code of each of the query's vectors.
    probes: &'a [ProbeCode],
    segment: &'a Segment,
    /// The documents whose match or score may be other than computed.
    pub(super) doubtful: FixedBitSet,
    /// The work so far, in postings.
    pub(super) work: usize,
}

/// The numbers of the terms that match a pattern.
fn like(column: &Column, pattern: &Pattern) -> impl Iterator<Item = usize> {
    let prefix = pattern.prefix();
    let terms = column.terms.from(&prefix);
    let terms = terms.take_while(move |(_, term)| term.starts_with(&prefix));
    terms.filter_map(|(number, term)| pattern.matches(term).then_some(number))
}

/// Like [`like`] for a text field, whose stems match no pattern.
fn words_like(column: &Column, pattern: &Pattern) -> impl Iterator<Item = usize> {
    like(column, pattern).filter(|number| !text::is_stem(column.terms.get(*number)))
}

/// The terms that are integers in a range, each with its number.
fn between(column: &Column, range: RangeInclusive<u64>) -> impl Iterator<Item = (usize, &[u8])> {
    let last = range.end().to_be_bytes();
    let terms = column.terms.from(&range.start().to_be_bytes());
    terms.take_while(move |(_, term)| **term <= last[..])
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(
        request: &'a Request,
        counts: &'a Counts,
        probes: &'a [ProbeCode],
        segment: &'a Segment,
    ) -> Evaluation<'a> {
        Evaluation {
            request,
            counts,
            probes,
            segment,
            doubtful: FixedBitSet::with_capacity(segment.len()),
            work: 0,
        }
    }

    fn none(&mut self) -> FixedBitSet {
        self.work += self.segment.len() / WIDE;
        FixedBitSet::with_capacity(self.segment.len())
    }

    /// Adds the documents that have any of these terms of a column.
    fn add(&mut self, to: &mut FixedBitSet, of: &Column, terms: impl IntoIterator<Item = usize>) {
        for postings in terms.into_iter().map(|term| of.postings(term)) {
            self.work += postings.len();
            postings.for_each(|(document, _)| to.insert(document));
        }
    }

    /// The documents `among` which a node matches. Doubtful ones are included if `is_generous`.
    pub(super) fn matching(
        &mut self,
        node: &Node,
        among: &FixedBitSet,
        is_generous: bool,
    ) -> FixedBitSet {
        let (columns, words) = (&self.segment.fields, &self.request.query.words);
        let mut found = self.none();
        match node {
            _ if among.is_clear() => {}
            Node::And(children) => {
                // Distances are the most work, so they are bounded only where the rest matches.
                let is_vector = |child: &&Node| matches!(child, Node::Within(..));
                let first = children.iter().filter(|child| !is_vector(child));
                found.clone_from(among);
                for child in first.chain(children.iter().filter(is_vector)) {
                    found = self.matching(child, &found, is_generous);
                }
            }
            Node::Or(children) => {
                for child in children {
                    found.union_with(&self.matching(child, among, is_generous));
                }
            }
            Node::Not(child) => {
                found = self.matching(child, among, !is_generous);
                found.toggle_range(..);
            }
            Node::Optional(_) => found.clone_from(among),
            Node::Weighted(_, child) => found = self.matching(child, among, is_generous),
            Node::Word(fields, forms, is_anywhere) => {
                for field in fields.iter() {
                    let has_stems = !self.request.definition.fields[*field].has(Flag::NoStem);
                    let forms = &forms[..if has_stems || *is_anywhere {
                        forms.len()
                    } else {
                        1
                    }];
                    let column = &columns[*field];
                    let terms = forms.iter().map(|form| column.terms.find(&words[*form]));
                    self.add(&mut found, column, terms.flatten());
                }
            }
            Node::Phrase(fields, phrase, _) => {
                for column in fields.iter().map(|field| &columns[*field]) {
                    let mut with_all = among.clone();
                    for word in phrase {
                        let mut with_word = self.none();
                        self.add(&mut with_word, column, column.terms.find(word));
                        with_all.intersect_with(&with_word);
                    }
                    found.union_with(&with_all);
                }
                if phrase.len() > 1 {
                    self.doubtful.union_with(&found);
                    found = if is_generous { found } else { self.none() };
                }
            }
            Node::Like(fields, pattern) => {
                for column in fields.iter().map(|field| &columns[*field]) {
                    self.work += self.segment.len();
                    self.add(&mut found, column, words_like(column, pattern));
                }
            }
            Node::Tags(field, exact, patterns) => {
                let column = &columns[*field];
                let exact = exact.iter().filter_map(|tag| column.terms.find(tag));
                self.add(&mut found, column, exact);
                for pattern in patterns {
                    self.work += self.segment.len();
                    self.add(&mut found, column, like(column, pattern));
                }
            }
            Node::Range(field, range) => {
                let terms = between(&columns[*field], range.clone()).map(|(term, _)| term);
                self.add(&mut found, &columns[*field], terms);
            }
            Node::Near(field, circle) => {
                let near = (circle.cover()).flat_map(|cell| between(&columns[*field], cell));
                let inside =
                    near.filter_map(|(term, point)| circle.contains(point).then_some(term));
                self.add(&mut found, &columns[*field], inside);
            }
            Node::Missing(field) => {
                found.clone_from(&columns[*field].present);
                found.toggle_range(..);
            }
            Node::Within(probe, radius) => {
                for document in among.ones() {
                    match self.distance(*probe, document) {
                        Some([_, most]) if most < *radius => found.insert(document),
                        Some([least, _]) if least <= *radius => {
                            self.doubtful.insert(document);
                            found.set(document, is_generous);
                        }
                        _ => {}
                    }
                }
            }
        }
        found.intersect_with(among);
        found
    }

    /// Bounds on a document's distance from a query's vector, or `None` if it has no vector.
    pub(super) fn distance(&mut self, probe: usize, document: usize) -> Option<[f64; 2]> {
        let field = self.request.query.probes[probe].field;
        let codes = self.segment.fields[field].codes.as_ref()?;
        self.work += 1 + codes.dimensions() / WIDE;
        codes.bounds(document, &self.probes[probe])
    }

    fn zeros(&mut self) -> Vec<f64> {
        self.work += self.segment.len() / WIDE;
        vec![0.0; self.segment.len()]
    }

    /// The scores of a node, by document. They are right for those in `matches`, which match it.
    pub(super) fn scores(&mut self, node: &Node, matches: &FixedBitSet) -> Vec<f64> {
        let (request, counts) = (self.request, self.counts);
        let mut sums = self.zeros();
        let mut add_children = |this: &mut Self, children: &[Node]| {
            for child in children {
                let matches = this.matching(child, matches, true);
                if !matches.is_clear() {
                    let scores = this.scores(child, &matches);
                    (matches.ones()).for_each(|document| sums[document] += scores[document]);
                }
            }
        };
        let (fields, words) = match node {
            Node::And(children) | Node::Or(children) => {
                add_children(self, children);
                return sums;
            }
            Node::Optional(child) => {
                add_children(self, std::slice::from_ref(child));
                return sums;
            }
            Node::Weighted(weight, child) => {
                let scores = self.scores(child, matches).into_iter();
                return scores.map(|score| weight * score).collect();
            }
            Node::Word(fields, forms, _) => (fields, forms.clone()),
            Node::Phrase(fields, words, first) => (fields, (*first..first + words.len()).collect()),
            Node::Like(fields, pattern) => {
                let scorer = TermScorer::of_pattern(request.scorer, counts);
                let terms = |column: &Column| words_like(column, pattern).collect();
                self.add_scores(&mut sums, matches, fields, &terms, scorer);
                return sums;
            }
            _ => return sums,
        };
        for word in words {
            let scorer = TermScorer::of_word(request.scorer, counts, word);
            let terms = |of: &Column| Vec::from_iter(of.terms.find(&request.query.words[word]));
            self.add_scores(&mut sums, matches, fields, &terms, scorer);
        }
        sums
    }

    /// Adds the scores of one word or pattern. `terms` returns its terms in a field.
    fn add_scores(
        &mut self,
        sums: &mut [f64],
        matches: &FixedBitSet,
        fields: &[usize],
        terms: &dyn Fn(&Column) -> Vec<usize>,
        scorer: TermScorer,
    ) {
        let mut occurs = Vec::new();
        for field in fields {
            let column = &self.segment.fields[*field];
            let Type::Text(weight) = self.request.definition.fields[*field].field_type else {
                continue;
            };
            for postings in terms(column).into_iter().map(|term| column.postings(term)) {
                occurs.resize(sums.len(), 0.0);
                self.work += 2 * postings.len();
                for (document, times) in postings {
                    occurs[document] += weight * f64::from(times);
                    if times == SATURATED {
                        self.doubtful.insert(document);
                    }
                }
            }
        }
        // A term that does not occur scores 0.
        for document in matches.ones().take_while(|_| !occurs.is_empty()) {
            if occurs[document] != 0.0 {
                let words = self.segment.words[document].into();
                sums[document] += scorer.score(occurs[document], words);
            }
        }
    }
}
