//! Evaluates a query on one document: whether it matches, its score, and its values.
//!
//! A leader calls [`Request::judge`] for each candidate of its scan, and for each document that is
//! written during the search. The document's entry in the index is usually enough for that.
//! [`Request::load`] later reads what the reply shows from the documents on the *page*, the results
//! that `LIMIT` selects. A *probe* is a vector that the query gives, to measure distances from.

mod relevance;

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

/// The most bytes of one result: the largest JSON document, and a little more.
const MAX_ROW: usize = MAX_ANSWER + (256 << 10);

/// The result of evaluating a query on a document's entry.
pub enum Verdict {
    /// The document does not match.
    Miss,
    /// The document matches. The hit may be [partial](crate::Matches::partial).
    Hit(Hit),
    /// The document matches, but the entry lacks some of its values. The caller has to fetch the
    /// document, and judge it again.
    NeedsDocument,
}

/// Evaluates the nodes of a request's query on one entry.
struct Judge<'a> {
    request: &'a Request,
    entry: Entry<'a>,
}

impl Request {
    /// Evaluates the query on the entry of a key with this version. If `document` is given, it has
    /// the fields that [`Request::wanted_to_judge`] names.
    ///
    /// # Errors
    /// Fails if a path matches too much in the document.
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
        // An empty entry belongs to a document that could not be indexed.
        if entry.0.is_empty() || !judge.matches(&self.query.filter) {
            return Ok(Verdict::Miss);
        }
        // The probe of `KNN` is the last one. A document without a vector is nobody's neighbour.
        let rank = match self.query.nearest {
            Some(_) => match judge.distance(self.query.probes.len() - 1) {
                None => return Ok(Verdict::Miss),
                distance => distance,
            },
            None => None,
        };
        let score = match self.scored_words() {
            [] => self.definition.score,
            _ => judge.score(counts) * self.definition.score,
        };
        let (document, mut row) = (document.map(Document::open), Row::default());
        let mut partial = None;
        // A search that only counts its matches needs no values.
        for column in self.columns.iter().filter(|_| self.hits_per_group() > 0) {
            let value = match (&column.source, &document) {
                (Source::Key, _) => Some(Value::Text(Bytes::copy_from_slice(key))),
                (Source::Score, _) => Some(Value::Number(score)),
                (Source::Distance(probe), _) => {
                    let is_ranked = probe + 1 == self.query.probes.len();
                    let known = rank.filter(|_| is_ranked);
                    known.or_else(|| judge.distance(*probe)).map(Value::Number)
                }
                (Source::Field(number), _) => match judge.value(*number, document.as_ref())? {
                    Some(value) => value,
                    None => return Ok(Verdict::NeedsDocument),
                },
                (_, None) if self.defers_loading => {
                    partial = Some(version);
                    None
                }
                (_, None) => return Ok(Verdict::NeedsDocument),
                (_, Some(document)) => {
                    self.read(column, document, &mut row)?;
                    None
                }
            };
            match (value, &column.source) {
                // `LOAD *` has added the number as text, which would sort otherwise.
                (Some(number @ Value::Number(_)), Source::Field(_)) => {
                    row.set(&column.name, number)
                }
                (value, _) => row.add(&column.name, value),
            }
        }
        Ok(Verdict::Hit(Hit {
            key: Bytes::copy_from_slice(key),
            version: if self.loads_documents() { version } else { 0 },
            score,
            distance: rank,
            row,
            partial,
        }))
    }

    /// Adds a column's value to a row, if the column is one that is read from the document.
    fn read(
        &self,
        column: &Column,
        document: &LazyDocument<'_>,
        row: &mut Row,
    ) -> CommandResult<()> {
        match &column.source {
            Source::Document => document.add_all(row, self.returns_arrays)?,
            Source::Path(path) => {
                let is_numeric = |field: &crate::definition::Field| {
                    field.field_type == Type::Numeric && field.path == path
                };
                let mut value = document.value(path, self.returns_arrays)?;
                // A pipeline compares and sorts it as a number.
                if let (Some(Value::Text(text)), Output::Rows(_)) = (&value, &self.output)
                    && self.definition.fields.iter().any(is_numeric)
                {
                    value = double::parse(text).map(Value::Number).or(value);
                }
                row.add(&column.name, value);
            }
            Source::First(path) => row.add(&column.name, document.value(path, false)?),
            Source::Key | Source::Score | Source::Distance(_) | Source::Field(_) => {}
        }
        match row.size() <= MAX_ROW {
            true => Ok(()),
            false => fail(format_args!(
                "one result has at most {} {TOO_LARGE_UNIT}",
                MAX_ROW >> 20
            )),
        }
    }

    /// Returns the values that a page shows of a document.
    ///
    /// # Errors
    /// Fails if a path matches too much in the document.
    pub fn load(&self, document: &Document) -> CommandResult<Row> {
        let (document, mut row) = (document.open(), Row::default());
        match &self.output {
            Output::Page(Page {
                shown: Some(columns),
                ..
            }) => (columns.iter()).try_for_each(|column| self.read(column, &document, &mut row))?,
            _ => document.add_all(&mut row, self.returns_arrays)?,
        }
        Ok(row)
    }
}

impl<'a> Judge<'a> {
    /// If a field is a text field: its section, its weight, and whether it has stems.
    fn text(&self, number: usize, section: Section<'a>) -> Option<(Section<'a>, f64, bool)> {
        let field = self.request.definition.fields.get(number)?;
        let Type::Text(weight) = field.field_type else {
            return None;
        };
        Some((section, weight, !field.has(Flag::NoStem)))
    }

    /// [`Judge::text`] for the fields with these numbers.
    fn texts(&self, numbers: &[usize]) -> impl Iterator<Item = (Section<'a>, f64, bool)> {
        let fields = self.entry.fields();
        let named = fields.filter(|(number, _)| numbers.binary_search(number).is_ok());
        named.filter_map(|(number, section)| self.text(number, section))
    }

    fn matches(&self, node: &Node) -> bool {
        let terms = |field: &usize| {
            self.entry
                .field(*field)
                .into_iter()
                .flat_map(Section::terms)
        };
        match node {
            Node::And(children) => children.iter().all(|node| self.matches(node)),
            Node::Or(children) => children.iter().any(|node| self.matches(node)),
            Node::Not(node) => !self.matches(node),
            Node::Optional(_) => true,
            Node::Weighted(_, node) => self.matches(node),
            // The first form is the word itself, and the others are stems. A field without stems is
            // searched for those only if the query names no fields.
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
            Node::Like(fields, pattern) => self.texts(fields).any(|(section, ..)| {
                (section.terms()).any(|(word, _)| !text::is_stem(word) && pattern.matches(word))
            }),
            Node::Tags(field, exact, patterns) => terms(field).any(|(tag, _)| {
                exact.binary_search_by(|wanted| wanted[..].cmp(tag)).is_ok()
                    || patterns.iter().any(|pattern| pattern.matches(tag))
            }),
            Node::Range(field, range) => terms(field).any(|(term, _)| {
                (term.try_into()).is_ok_and(|number| range.contains(&u64::from_be_bytes(number)))
            }),
            Node::Near(field, circle) => terms(field).any(|(term, _)| circle.contains(term)),
            Node::Missing(field) => self.entry.field(*field).is_none(),
            Node::Within(probe, radius) => self
                .distance(*probe)
                .is_some_and(|distance| distance <= *radius),
        }
    }

    /// The least distance between a probe and the document's vectors, or `None` if it has none.
    fn distance(&self, probe: usize) -> Option<f64> {
        let probe = &self.request.query.probes[probe];
        let Type::Vector(space) = &self.request.definition.fields[probe.field].field_type else {
            return None;
        };
        let vectors = self.entry.field(probe.field)?.rest;
        let each = vectors.chunks_exact(probe.vector.len());
        each.map(|vector| space.distance(vector, &probe.vector))
            .reduce(f64::min)
    }

    /// Returns the first value of a field, as it is sorted. `Some(None)` means that the field has
    /// no value. `None` means that the entry has only the start of the value, and `document` is
    /// needed.
    fn value(
        &self,
        number: usize,
        document: Option<&LazyDocument<'_>>,
    ) -> CommandResult<Option<Option<Value>>> {
        let field = &self.request.definition.fields[number];
        let value = match (self.entry.field(number).map(Section::value), document) {
            (None | Some((Value::Null, _)), _) => None,
            (Some((value, true)), _) => Some(value),
            // `false`: only the first value at the path, not an array of all.
            (_, Some(document)) => document.value(&field.path, false)?,
            (_, None) => return Ok(None),
        };
        Ok(Some(value.map(|value| match value {
            Value::Text(written) if field.is_normalized() => {
                Value::Text(text::folded(&written).into())
            }
            value => value,
        })))
    }
}
