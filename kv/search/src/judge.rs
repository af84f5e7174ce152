//! Whether a document matches, and with which score and values.

use crate::columns::{Column, Source};
use crate::definition::{Flag, Type};
use crate::document::{Document, LazyDocument, Row, Value};
use crate::entry::{Entry, Section};
use crate::messages::{Counts, Hit, MAX_ANSWER};
use crate::query::Node;
use crate::request::{Output, Page, Request};
use crate::{CommandResult, TOO_LARGE_UNIT, fail, text};
use bytes::Bytes;
use kv_redis::double;

/// The constants of BM25: how soon repetitions count less, and how much length matters.
const K1: f64 = 1.2;
const B: f64 = 0.75;
/// Most bytes of one result: the largest JSON document, and a little.
const MAX_ROW: usize = MAX_ANSWER + (256 << 10);

/// What a search makes of an entry.
pub enum Verdict {
    /// It does not match.
    Miss,
    /// It matches.
    Hit(Hit),
    /// It matches, and its values are only in its document.
    NeedsDocument,
}

struct Judge<'a> {
    request: &'a Request,
    entry: Entry<'a>,
}

impl Request {
    /// Judges the entry of a key with this version. `document` has what the request
    /// [wants](Request::wanted), if it is given.
    ///
    /// # Errors
    /// A path matches too much in the document.
    pub fn judge(
        &self,
        key: &[u8],
        version: u64,
        entry: Entry<'_>,
        document: Option<&Document>,
        counts: &Counts,
    ) -> CommandResult<Verdict> {
        let judge = Judge {
            request: self,
            entry,
        };
        if entry.0.is_empty() || !judge.matches(&self.query.filter) {
            return Ok(Verdict::Miss);
        }
        let rank = match self.query.nearest {
            Some(_) => match judge.distance(self.query.probes.len() - 1) {
                None => return Ok(Verdict::Miss),
                distance => distance,
            },
            None => None,
        };
        let (document, mut row) = (document.map(Document::open), Row::default());
        for column in self.columns.iter().filter(|_| self.told() > 0) {
            let value = match (&column.source, &document) {
                (Source::Key, _) => Some(Value::Text(Bytes::copy_from_slice(key))),
                (Source::Distance(probe), _) => {
                    let is_ranked = probe + 1 == self.query.probes.len();
                    let known = rank.filter(|_| is_ranked);
                    known.or_else(|| judge.distance(*probe)).map(Value::Number)
                }
                (Source::Field(number), _) => match judge.value(*number, document.as_ref())? {
                    Some(value) => value,
                    None => return Ok(Verdict::NeedsDocument),
                },
                (_, None) => return Ok(Verdict::NeedsDocument),
                (_, Some(document)) => {
                    self.read(column, document, &mut row)?;
                    None
                }
            };
            row.add(&column.name, value);
        }
        let score = match self.scored_words() {
            [] => 1.0,
            _ => judge.score(&self.query.filter, counts),
        };
        Ok(Verdict::Hit(Hit {
            key: Bytes::copy_from_slice(key),
            version: if self.loads() { version } else { 0 },
            score: score * self.definition.score,
            distance: rank,
            row,
        }))
    }

    /// Adds what a document has for a column to a row.
    fn read(
        &self,
        column: &Column,
        document: &LazyDocument<'_>,
        row: &mut Row,
    ) -> CommandResult<()> {
        match &column.source {
            Source::Document => document.add_all(row, self.lists)?,
            Source::Path(path) => {
                let is_numeric = |field: &crate::definition::Field| {
                    field.holds == Type::Numeric && field.path == path
                };
                let mut value = document.value(path, self.lists)?;
                // A pipeline compares and sorts it as a number.
                if let (Some(Value::Text(text)), Output::Rows(_)) = (&value, &self.output)
                    && self.definition.fields.iter().any(is_numeric)
                {
                    value = double::parse(text).map(Value::Number).or(value);
                }
                row.add(&column.name, value);
            }
            Source::Key | Source::Distance(_) | Source::Field(_) => {}
        }
        match row.size() <= MAX_ROW {
            true => Ok(()),
            false => fail(format_args!(
                "one result has at most {} {TOO_LARGE_UNIT}",
                MAX_ROW >> 20
            )),
        }
    }

    /// What a page shows of a document.
    ///
    /// # Errors
    /// A path matches too much in it.
    pub fn load(&self, document: &Document) -> CommandResult<Row> {
        let (document, mut row) = (document.open(), Row::default());
        match &self.output {
            Output::Page(Page {
                shown: Some(all), ..
            }) => (all.iter()).try_for_each(|column| self.read(column, &document, &mut row))?,
            _ => document.add_all(&mut row, self.lists)?,
        }
        Ok(row)
    }
}

impl<'a> Judge<'a> {
    /// The sections of some text fields, each with its weight and whether it has stems.
    fn texts(&self, numbers: &[usize]) -> impl Iterator<Item = (Section<'a>, f64, bool)> {
        self.entry.fields().filter_map(|(number, section)| {
            let field = self.request.definition.fields.get(number)?;
            let Type::Text(weight) = field.holds else {
                return None;
            };
            let is_named = numbers.binary_search(&number).is_ok();
            is_named.then_some((section, weight, !field.has(Flag::NoStem)))
        })
    }

    fn matches(&self, node: &Node) -> bool {
        let terms = |field: &usize| {
            self.entry
                .field(*field)
                .into_iter()
                .flat_map(Section::terms)
        };
        match node {
            Node::And(all) => all.iter().all(|node| self.matches(node)),
            Node::Or(all) => all.iter().any(|node| self.matches(node)),
            Node::Not(node) => !self.matches(node),
            Node::Optional(_) => true,
            Node::Weighted(_, node) => self.matches(node),
            Node::Word(fields, forms, is_anywhere) => {
                self.texts(fields).any(|(section, _, stems)| {
                    let mut forms =
                        forms
                            .iter()
                            .take(if stems || *is_anywhere { usize::MAX } else { 1 });
                    forms.any(|form| section.find(&self.request.query.words[*form]).is_some())
                })
            }
            Node::Phrase(fields, words, _) => {
                (self.texts(fields)).any(|(section, ..)| section.has_phrase(words))
            }
            Node::Affix(fields, affix) => self.texts(fields).any(|(section, ..)| {
                (section.terms()).any(|(word, _)| is_word(word) && affix.matches(word))
            }),
            Node::Tags(field, exact, affixes) => terms(field).any(|(tag, _)| {
                exact.binary_search_by(|own| own[..].cmp(tag)).is_ok()
                    || affixes.iter().any(|affix| affix.matches(tag))
            }),
            Node::Range(field, range) => terms(field).any(|(term, _)| {
                (term.try_into()).is_ok_and(|number| range.contains(&u64::from_be_bytes(number)))
            }),
            Node::Missing(field) => self.entry.field(*field).is_none(),
            Node::Within(probe, radius) => self.distance(*probe).is_some_and(|own| own <= *radius),
        }
    }

    /// The least of its vectors, if it has any.
    fn distance(&self, probe: usize) -> Option<f64> {
        let probe = &self.request.query.probes[probe];
        let Type::Vector(space) = &self.request.definition.fields[probe.field].holds else {
            return None;
        };
        let vectors = self.entry.field(probe.field)?.rest;
        let each = vectors.chunks_exact(probe.vector.len());
        each.map(|own| space.distance(own, &probe.vector))
            .reduce(f64::min)
    }

    /// The first value of a field, if it has one. `None`: only the document has all of it.
    fn value(
        &self,
        number: usize,
        document: Option<&LazyDocument<'_>>,
    ) -> CommandResult<Option<Option<Value>>> {
        let field = &self.request.definition.fields[number];
        let value = match (self.entry.field(number).map(Section::value), document) {
            (None | Some((Value::Null, _)), _) => None,
            (Some((value, true)), _) => Some(value),
            (_, Some(document)) => document.value(&field.path, false)?,
            (_, None) => return Ok(None),
        };
        Ok(Some(value.map(|value| match value {
            Value::Text(own) if field.is_normalized() => Value::Text(text::folded(&own).into()),
            value => value,
        })))
    }

    /// BM25 for a term that occurs so often, and in so many documents.
    fn bm25(&self, occurs: f64, documents: u64, counts: &Counts) -> f64 {
        let (all, with) = (counts.documents.max(1) as f64, documents.max(1) as f64);
        let rarity = (1.0 + (all.max(with) - with + 0.5) / (with + 0.5)).ln();
        let length = self.entry.words() as f64 * all / counts.words.max(1) as f64;
        rarity * occurs * (K1 + 1.0) / (occurs + K1 * (1.0 - B + B * length))
    }

    fn score(&self, node: &Node, counts: &Counts) -> f64 {
        let of_word = |fields: &[usize], word: usize| {
            let term = &self.request.query.words[word];
            let each = (self.texts(fields))
                .filter_map(|(section, weight, _)| Some(weight * section.find(term)?.1 as f64));
            let documents = counts.with_word.get(word).copied().unwrap_or(0);
            self.bm25(each.sum(), documents, counts)
        };
        match node {
            Node::And(all) | Node::Or(all) => {
                let matching = all.iter().filter(|node| self.matches(node));
                matching.map(|node| self.score(node, counts)).sum()
            }
            Node::Optional(node) if self.matches(node) => self.score(node, counts),
            Node::Weighted(weight, node) => weight * self.score(node, counts),
            Node::Word(fields, forms, _) => forms.iter().map(|form| of_word(fields, *form)).sum(),
            Node::Phrase(fields, words, first) => {
                (0..words.len()).map(|n| of_word(fields, first + n)).sum()
            }
            // Its words are not counted, so they are taken for common ones.
            Node::Affix(fields, affix) => {
                let each = self.texts(fields).flat_map(|(section, weight, _)| {
                    let own = (section.terms()).filter(|(w, _)| is_word(w) && affix.matches(w));
                    own.map(move |(_, count)| weight * count as f64)
                });
                self.bm25(each.sum(), counts.documents / 2, counts)
            }
            _ => 0.0,
        }
    }
}

fn is_word(term: &[u8]) -> bool {
    term.first() != Some(&text::STEM)
}
