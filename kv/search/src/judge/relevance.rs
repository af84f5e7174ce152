//! The score of a document that matches a query.
//!
//! Every scorer sums the scores of the terms. Redis's older scorers then divide the sum by the
//! *slop*, which grows with the distances between the terms in the document.

use super::Judge;
use crate::entry::Section;
use crate::messages::Counts;
use crate::query::Node;
use crate::score::{Scorer, TermScorer};
use crate::text;
use std::collections::BTreeMap;

/// Redis puts the first word of a field's next value so many positions after the previous word.
const VALUE_DISTANCE: usize = 100;

impl<'a> Judge<'a> {
    pub(super) fn score(&self, counts: &Counts) -> f64 {
        let sum = self.sum(&self.request.query.filter, counts);
        let norm = match self.request.scorer {
            Scorer::Standard => return sum,
            Scorer::Legacy => 1.0,
            Scorer::TfIdf => self.greatest_frequency(),
            Scorer::TfIdfByLength => (self.all_texts())
                .map(|(section, weight, _)| weight * section.words().flatten().count() as f64)
                .sum(),
        };
        sum / norm.max(1.0) / self.slop() as f64
    }

    fn all_texts(&self) -> impl Iterator<Item = (Section<'a>, f64, bool)> {
        (self.entry.fields()).filter_map(|(number, section)| self.text(number, section))
    }

    /// The sum of the scores of the terms in a node that matches the document.
    fn sum(&self, node: &Node, counts: &Counts) -> f64 {
        let of_word = |fields: &[usize], word: usize| {
            let term = &self.request.query.words[word];
            let each = (self.texts(fields))
                .filter_map(|(section, weight, _)| Some(weight * section.find(term)?.1 as f64));
            TermScorer::of_word(self.request.scorer, counts, word)
                .score(each.sum(), self.entry.words())
        };
        match node {
            Node::And(children) | Node::Or(children) => {
                let matching = children.iter().filter(|node| self.matches(node));
                matching.map(|node| self.sum(node, counts)).sum()
            }
            Node::Optional(node) if self.matches(node) => self.sum(node, counts),
            Node::Weighted(weight, node) => weight * self.sum(node, counts),
            Node::Word(fields, forms, _) => forms.iter().map(|form| of_word(fields, *form)).sum(),
            Node::Phrase(fields, words, first) => {
                (0..words.len()).map(|n| of_word(fields, first + n)).sum()
            }
            Node::Like(fields, pattern) => {
                let each = self.texts(fields).flat_map(|(section, weight, _)| {
                    let matched =
                        (section.terms()).filter(|(w, _)| !text::is_stem(w) && pattern.matches(w));
                    matched.map(move |(_, count)| weight * count as f64)
                });
                TermScorer::of_pattern(self.request.scorer, counts)
                    .score(each.sum(), self.entry.words())
            }
            _ => 0.0,
        }
    }

    /// The weighted frequency of the document's most frequent term.
    fn greatest_frequency(&self) -> f64 {
        let mut frequencies = BTreeMap::<&[u8], f64>::new();
        for (section, weight, _) in self.all_texts() {
            for (term, count) in section.terms() {
                *frequencies.entry(term).or_default() += weight * count as f64;
            }
        }
        frequencies.into_values().fold(0.0, f64::max)
    }

    /// The root of the sum of the squared distances within successive pairs of the query's
    /// operands. Without any distance, it is the number of the operands after the first.
    fn slop(&self) -> usize {
        let operands = self.operands(&self.request.query.filter);
        let placed = Vec::from_iter(operands.iter().filter(|positions| !positions.is_empty()));
        let squares = (placed.windows(2)).map(|pair| least_distance(pair[0], pair[1]).pow(2));
        match squares.sum() {
            0 => operands.len().max(2) - 1,
            sum => usize::isqrt(sum),
        }
    }

    /// For each operand of a node that matches, the sorted positions of its words.
    fn operands(&self, node: &Node) -> Vec<Vec<usize>> {
        let words = &self.request.query.words;
        let mut operands = match node {
            Node::And(children) | Node::Or(children) => {
                let matching = children.iter().filter(|child| self.matches(child));
                let merged = |child| {
                    let mut positions = self.operands(child).concat();
                    positions.sort_unstable();
                    positions
                };
                return matching.map(merged).collect();
            }
            Node::Optional(child) | Node::Weighted(_, child) if self.matches(child) => {
                return self.operands(child);
            }
            Node::Word(_, forms, _) => {
                Vec::from_iter(forms.iter().map(|form| self.positions(&words[*form])))
            }
            Node::Phrase(_, phrase, _) => phrase.iter().map(|word| self.positions(word)).collect(),
            // A pattern is scored as a single word.
            Node::Like(_, pattern) => vec![self.positions_where(|word, _| pattern.matches(word))],
            _ => Vec::new(),
        };
        operands.retain(|positions| !positions.is_empty());
        operands
    }

    /// The positions of a word, or of the words that are indexed under a stem.
    fn positions(&self, term: &[u8]) -> Vec<usize> {
        self.positions_where(|word, has_stems| match text::is_stem(term) {
            // A stem begins like its word, and that is quicker to compare.
            true if has_stems && word.first() == term.get(1) => {
                text::indexed_stem(word).is_some_and(|stem| stem == term)
            }
            _ => word == term,
        })
    }

    /// The positions of some words in the document's text fields, which follow each other.
    /// `is_wanted` gets a word, and whether its field has stems.
    fn positions_where(&self, is_wanted: impl Fn(&[u8], bool) -> bool) -> Vec<usize> {
        let (mut positions, mut last) = (Vec::new(), 0);
        for (section, _, has_stems) in self.all_texts() {
            let terms = section.terms().map(|(term, _)| term);
            let wanted = terms.map(|term| !text::is_stem(term) && is_wanted(term, has_stems));
            let (wanted, mut distance) = (Vec::from_iter(wanted), 1);
            for word in section.words() {
                match word {
                    Some(term) => {
                        last += std::mem::replace(&mut distance, 1);
                        positions.extend((wanted.get(term) == Some(&true)).then_some(last));
                    }
                    None => distance = VALUE_DISTANCE,
                }
            }
        }
        positions
    }
}

/// The least distance between the positions in two sorted lists. As in Redis, the search ends at
/// the first neighbours, although the lists may share a position further on.
fn least_distance(mut left: &[usize], mut right: &[usize]) -> usize {
    let mut least = usize::MAX;
    while least > 1
        && let ([one, left_rest @ ..], [other, right_rest @ ..]) = (left, right)
    {
        least = least.min(one.abs_diff(*other));
        match one < other {
            true => left = left_rest,
            false => right = right_rest,
        }
    }
    least
}
