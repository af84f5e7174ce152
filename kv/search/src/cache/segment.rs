//! A segment of the index cache: some documents in packed columns, which never change. Documents
//! are numbered in the order of their keys.

use super::codes::Codes;
use super::{Part, Stored, span};
use crate::definition::{Definition, Type};
use crate::document::Value;
use fixedbitset::FixedBitSet;
use kv_redis::Deadline;
use std::collections::HashMap;

/// The number of a document in its segment.
type Number = u16;
/// The stored frequency of a term that occurs this often or more.
pub(super) const SATURATED: u8 = u8::MAX;

/// Sorted byte strings in one buffer.
#[derive(Default)]
pub(super) struct Strings {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

/// When a document, or a field of it, expires.
#[derive(Clone, Copy)]
pub(super) struct Expiry {
    pub(super) deadline: Option<Deadline>,
    /// See [`Stored::until`].
    pub(super) until: Option<u64>,
}

pub(super) struct Segment {
    pub(super) keys: Strings,
    /// For each document, the number of words in its text fields.
    pub(super) words: Vec<u32>,
    /// The documents that expire, with their numbers.
    pub(super) expiries: Vec<(usize, Expiry)>,
    /// One for each field of the index.
    pub(super) fields: Vec<Column>,
}

/// What the documents of a segment have for one field.
#[derive(Default)]
pub(super) struct Column {
    /// The documents that have the field.
    pub(super) present: FixedBitSet,
    pub(super) terms: Strings,
    /// For each term, where its postings end in `documents` and `frequencies`.
    ends: Vec<u32>,
    documents: Vec<Number>,
    frequencies: Vec<u8>,
    /// Of a numeric field: the first value of each document, or NaN if it has none.
    pub(super) numbers: Vec<f64>,
    /// Of a vector field.
    pub(super) codes: Option<Codes>,
}

/// The postings of a [`Column`] under construction, by their terms.
type Postings<'a> = HashMap<&'a [u8], Vec<(Number, u8)>>;

impl Strings {
    fn new<'a>(sorted: impl Iterator<Item = &'a [u8]> + Clone) -> Strings {
        let mut bytes = Vec::with_capacity(sorted.clone().map(<[u8]>::len).sum());
        let push = |string| {
            bytes.extend_from_slice(string);
            bytes.len() as u32
        };
        let ends = sorted.map(push).collect();
        Strings { bytes, ends }
    }

    fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, number: usize) -> &[u8] {
        &self.bytes[span(&self.ends, number)]
    }

    /// The strings from `first` on, each with its number.
    pub(super) fn from(&self, first: &[u8]) -> impl Iterator<Item = (usize, &[u8])> + use<'_> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            match low.midpoint(high) {
                middle if self.get(middle) < first => low = middle + 1,
                middle => high = middle,
            }
        }
        (low..self.len()).map(|number| (number, self.get(number)))
    }

    pub(super) fn find(&self, string: &[u8]) -> Option<usize> {
        let (number, found) = self.from(string).next()?;
        (found == string).then_some(number)
    }

    fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&self.ends[..])
    }
}

impl Column {
    /// The documents that have the term with this number, each with the term's frequency in it.
    pub(super) fn postings(&self, term: usize) -> impl ExactSizeIterator<Item = (usize, u8)> {
        let span = span(&self.ends, term);
        let documents = self.documents[span.clone()].iter();
        (documents.zip(&self.frequencies[span])).map(|(number, times)| ((*number).into(), *times))
    }

    fn set_postings(&mut self, postings: Postings<'_>) {
        let mut terms = Vec::from_iter(postings.iter().filter(|(_, list)| !list.is_empty()));
        terms.sort_unstable_by_key(|(term, _)| **term);
        let total = terms.iter().map(|(_, list)| list.len()).sum();
        (self.documents, self.frequencies) = (Vec::with_capacity(total), Vec::with_capacity(total));
        self.terms = Strings::new(terms.iter().map(|(term, _)| **term));
        self.ends.reserve_exact(terms.len());
        for (_, list) in terms {
            (self.documents).extend(list.iter().map(|(number, _)| number));
            (self.frequencies).extend(list.iter().map(|(_, times)| times));
            self.ends.push(self.documents.len() as u32);
        }
    }

    fn size(&self) -> usize {
        let postings =
            size_of_val(&self.ends[..]) + (size_of::<Number>() + 1) * self.documents.len();
        let values = size_of_val(&self.numbers[..]) + self.codes.as_ref().map_or(0, Codes::size);
        size_of::<Column>() + self.present.len() / 8 + self.terms.size() + postings + values
    }
}

impl Segment {
    /// Packs documents that are sorted by their keys.
    pub(super) fn of_entries(definition: &Definition, documents: &[Stored<'_>]) -> Segment {
        assert!(documents.len() <= Number::MAX.into(), "each has a number");
        let mut sections = vec![Vec::new(); definition.fields.len()];
        for (number, stored) in documents.iter().enumerate() {
            for (field, section) in stored.entry.fields().take(sections.len()) {
                sections[field].push((number, section));
            }
        }
        let mut fields = Vec::new();
        for (field, sections) in definition.fields.iter().zip(sections) {
            let (mut column, mut postings) = (Column::default(), Postings::new());
            column.present.grow(documents.len());
            match &field.field_type {
                Type::Numeric => column.numbers = vec![f64::NAN; documents.len()],
                Type::Vector(space) => {
                    let mut vectors = vec![&[][..]; documents.len()];
                    (sections.iter()).for_each(|(number, of)| vectors[*number] = of.rest);
                    column.codes = Some(Codes::of_vectors(space, &vectors));
                }
                Type::Tag(_) | Type::Text(_) | Type::Geo => {}
            }
            for (number, section) in sections {
                column.present.insert(number);
                for (term, times) in section.terms() {
                    let posting = (number as Number, times.try_into().unwrap_or(SATURATED));
                    postings.entry(term).or_default().push(posting);
                }
                if let Some(first) = column.numbers.get_mut(number)
                    && let (Value::Number(value), _) = section.value()
                {
                    *first = value;
                }
            }
            column.set_postings(postings);
            fields.push(column);
        }
        let expiry = |(number, stored): (usize, &Stored<'_>)| {
            let (deadline, until) = (stored.deadline, stored.until);
            (deadline.is_some() || until.is_some()).then_some((number, Expiry { deadline, until }))
        };
        Segment {
            keys: Strings::new(documents.iter().map(|stored| stored.key)),
            words: (documents.iter().map(|of| of.entry.words() as u32)).collect(),
            expiries: documents.iter().enumerate().filter_map(expiry).collect(),
            fields,
        }
    }

    /// Merges the live documents of some segments, of which there is at least one.
    pub(super) fn of_parts(parts: &[Part]) -> Segment {
        // For each new document: its part, and its number there.
        let mut sources = Vec::new();
        for (at, part) in parts.iter().enumerate() {
            sources.extend(part.live.ones().map(|old| (at, old)));
        }
        assert!(sources.len() <= Number::MAX.into(), "each has a number");
        let key = |(at, old): &(usize, usize)| parts[*at].segment.keys.get(*old);
        sources.sort_by_key(key);
        let mut numbers = Vec::from_iter(parts.iter().map(|part| vec![None; part.segment.len()]));
        for (new, (at, old)) in sources.iter().enumerate() {
            numbers[*at][*old] = Some(new as Number);
        }
        let (mut fields, mut expiries) = (Vec::new(), Vec::new());
        for (field, _) in parts[0].segment.fields.iter().enumerate() {
            let of = |at: usize| &parts[at].segment.fields[field];
            let (mut column, mut postings) = (Column::default(), Postings::new());
            column.present.grow(sources.len());
            for (new, (at, old)) in sources.iter().enumerate() {
                column.present.set(new, of(*at).present.contains(*old));
                column.numbers.extend(of(*at).numbers.get(*old));
            }
            column.numbers.shrink_to_fit();
            let codes = (sources.iter()).map(|(at, old)| Some((of(*at).codes.as_ref()?, *old)));
            column.codes = (codes.collect::<Option<Vec<_>>>()).map(|all| Codes::of_codes(&all));
            for (at, numbers) in numbers.iter().enumerate() {
                for (term, text) in of(at).terms.from(&[]) {
                    let live = |(old, times): (usize, u8)| Some((numbers[old]?, times));
                    let list = postings.entry(text).or_default();
                    list.extend(of(at).postings(term).filter_map(live));
                }
            }
            column.set_postings(postings);
            fields.push(column);
        }
        for (part, numbers) in parts.iter().zip(&numbers) {
            let live = |(old, expiry): &(usize, Expiry)| Some((numbers[*old]?.into(), *expiry));
            expiries.extend(part.segment.expiries.iter().filter_map(live));
        }
        expiries.shrink_to_fit();
        let words = |(at, old): &(usize, usize)| parts[*at].segment.words[*old];
        Segment {
            keys: Strings::new(sources.iter().map(key)),
            words: sources.iter().map(words).collect(),
            expiries,
            fields,
        }
    }

    /// The number of its documents, dead or alive.
    pub(super) fn len(&self) -> usize {
        self.words.len()
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        self.keys.find(key)
    }

    pub(super) fn size(&self) -> usize {
        let documents = size_of_val(&self.words[..]) + size_of_val(&self.expiries[..]);
        self.keys.size() + documents + self.fields.iter().map(Column::size).sum::<usize>()
    }
}
