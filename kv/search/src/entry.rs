//! The forward index: a document's *entry* has all that a search needs to match, score and sort it.
//!
//! A leader makes the entry with [`Definition::entry`] and proposes it. Each member stores it, and
//! derives the postings from it. Logs and rows contain this format:
//!
//! ```text
//!  entry     words in its text │ for each field: length │ section    length 0: field is missing
//!  section   slot │ length │ terms │ length │ value │ rest
//!  terms     for each term, in sorted order: length │ term │ how often it occurs
//!  value     the first value: 00 null; 01 a number f64; 02 text; 03 the start of a long text
//!  rest      of text: for each word 1 + its position in `terms`, and 0 after each value
//!            of a vector field: the vectors
//! ```
//!
//! Lengths and counts are LEB128. Numeric terms are encoded so that they sort like their numbers.
//!
//! A *slot* is the number under which a field's postings are stored: the field's own, or one that
//! all text fields share. It is not a hash slot.

use crate::definition::{Definition, Field, Flag, Type};
use crate::document::{Document, PathValue, Value, ordered};
use crate::posting::{self, TEXT};
use crate::{MAX_ENTRY, geo, shown, text};
use bytes::Bytes;
use kv_json::Value as Json;
use kv_redis::double;
use std::collections::BTreeMap;

/// The most bytes of a text value that an entry keeps for sorting.
const VALUE_BYTES: usize = 256;
/// The most bytes of the postings of a document, all of which one log entry writes.
const POSTING_BYTES: usize = 512 << 10;
/// The bytes that a posting counts towards [`POSTING_BYTES`] besides its document's key.
const POSTING_OVERHEAD: usize = 48;

/// A view of an encoded entry. Reading never fails: a damaged entry just has fewer fields.
#[derive(Clone, Copy)]
pub struct Entry<'a>(pub &'a [u8]);

/// The part of an entry that belongs to one field.
#[derive(Clone, Copy)]
pub(crate) struct Section<'a> {
    /// The slot of the field's postings: the field's number, or [`TEXT`].
    slot: u16,
    terms: &'a [u8],
    value: &'a [u8],
    /// The sequence of words of a text field, or the vectors of a vector field.
    pub(crate) rest: &'a [u8],
}

fn put_number(to: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    put_number(to, bytes.len());
    to.extend_from_slice(bytes);
}

fn take_number(from: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        let byte = from.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_number(from)?;
    from.split_off(..len)
}

impl<'a> Entry<'a> {
    /// The number of words in the document's text fields.
    pub fn words(self) -> u64 {
        take_number(&mut &*self.0).unwrap_or(0) as u64
    }

    fn sections(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.0;
        take_number(&mut rest);
        std::iter::from_fn(move || take_bytes(&mut rest))
    }

    /// The section of the field with this number, or `None` if the document lacks the field.
    pub(crate) fn field(self, number: usize) -> Option<Section<'a>> {
        Section::read(self.sections().nth(number)?)
    }

    /// The sections of the fields that the document has, each after the number of its field.
    pub(crate) fn fields(self) -> impl Iterator<Item = (usize, Section<'a>)> {
        let sections = self.sections().enumerate();
        sections.filter_map(|(number, bytes)| Some((number, Section::read(bytes)?)))
    }

    /// The number of terms in the entry, which is an upper bound for the number of its postings.
    pub fn terms(self) -> usize {
        self.fields()
            .map(|(_, section)| section.terms().count())
            .sum()
    }

    /// Whether any text field contains this word or stem.
    pub fn has_word(self, word: &[u8]) -> bool {
        let mut texts = self.fields().filter(|(_, section)| section.slot == TEXT);
        texts.any(|(_, section)| section.find(word).is_some())
    }

    /// Returns the sorted postings of the document with this key. Members call this while they
    /// apply their log, so all builds must get the same result.
    pub fn postings(self, key: &[u8]) -> Vec<Vec<u8>> {
        let mut sections = Vec::from_iter(self.fields().map(|(_, section)| section));
        // The smallest fields get their postings first. A field whose postings no longer fit gets a
        // single wide posting (`None`) instead, which stands for all its terms. That bounds the
        // rows that one log entry writes.
        sections.sort_by_key(|section| section.terms.len());
        let (mut postings, mut budget) =
            (Vec::new(), POSTING_BYTES / (key.len() + POSTING_OVERHEAD));
        for section in sections {
            let posting = |term| posting::posting(section.slot, term, key);
            match budget.checked_sub(section.terms().count()) {
                Some(remaining) => {
                    postings.extend(section.terms().map(|(term, _)| posting(Some(term))));
                    budget = remaining;
                }
                None => postings.push(posting(None)),
            }
        }
        postings.sort_unstable();
        postings.dedup();
        postings
    }
}

impl<'a> Section<'a> {
    fn read(mut rest: &'a [u8]) -> Option<Section<'a>> {
        Some(Section {
            slot: u16::try_from(take_number(&mut rest)?).ok()? & (TEXT | 0xfff),
            terms: take_bytes(&mut rest)?,
            value: take_bytes(&mut rest)?,
            rest,
        })
    }

    /// The field's terms in sorted order, each with how often it occurs.
    pub(crate) fn terms(self) -> impl Iterator<Item = (&'a [u8], usize)> {
        let mut rest = self.terms;
        std::iter::from_fn(move || take_bytes(&mut rest).zip(take_number(&mut rest)))
    }

    /// Returns the position of a term among the sorted terms, and how often it occurs.
    pub(crate) fn find(self, term: &[u8]) -> Option<(usize, usize)> {
        let mut terms = self.terms().enumerate();
        let (place, (stored, count)) = terms.find(|(_, (stored, _))| *stored >= term)?;
        (stored == term).then_some((place, count))
    }

    /// The words of a text field, each as its position among the sorted terms. `None` ends a value.
    pub(crate) fn words(self) -> impl Iterator<Item = Option<usize>> {
        let mut rest = self.rest;
        std::iter::from_fn(move || Some(take_number(&mut rest)?.checked_sub(1)))
    }

    /// Whether the field's text has these words directly after each other.
    pub(crate) fn has_phrase(self, words: &[Vec<u8>]) -> bool {
        let places = words.iter().map(|word| Some(Some(self.find(word)?.0)));
        let Some(places) = places.collect::<Option<Vec<_>>>() else {
            return false;
        };
        Vec::from_iter(self.words())
            .windows(places.len())
            .any(|window| window == places)
    }

    /// Returns the field's first value, and `false` if the entry has only the start of it.
    pub(crate) fn value(self) -> (Value, bool) {
        match self.value {
            [1, number @ ..] => {
                let number = number.try_into().map_or(0.0, f64::from_le_bytes);
                (Value::Number(number), true)
            }
            [mark @ (2 | 3), text @ ..] => (Value::Text(Bytes::copy_from_slice(text)), *mark == 2),
            _ => (Value::Null, true),
        }
    }
}

/// A [`Section`] under construction.
#[derive(Default)]
struct Draft {
    /// For each term: its number in the order of first appearance, and how often it occurs.
    terms: BTreeMap<Vec<u8>, (usize, usize)>,
    /// The words of a text field, as the numbers of their terms. `None` ends a value, so that no
    /// phrase spans two values.
    sequence: Vec<Option<usize>>,
    value: Vec<u8>,
    rest: Vec<u8>,
}

impl Definition {
    /// Computes the encoded entry of a document.
    ///
    /// # Errors
    /// Returns why the document cannot be indexed. As in Redis, no search finds such a document.
    pub fn entry(&self, document: &Document) -> Result<Bytes, String> {
        let (document, mut sections, mut words) = (document.open(), Vec::new(), 0);
        for (number, field) in self.fields.iter().enumerate() {
            let named = |why| format!("field `{}`: {why}", shown(&field.name));
            let section = match document.at(&field.path).map_err(named)? {
                Some(value) => {
                    let draft = self.draft(field, value).map_err(named)?;
                    words += draft.sequence.iter().flatten().count();
                    draft.finish(number as u16, field)
                }
                None => Vec::new(),
            };
            put_bytes(&mut sections, &section);
            if sections.len() > MAX_ENTRY {
                return Err(format!("its entry has more than {MAX_ENTRY} bytes"));
            }
        }
        let mut entry = Vec::with_capacity(4 + sections.len());
        put_number(&mut entry, words);
        entry.append(&mut sections);
        Ok(entry.into())
    }

    /// Collects the terms, the first value and the vectors from what a document has for one field.
    fn draft(&self, field: &Field, path_value: PathValue<'_, '_>) -> Result<Draft, String> {
        let mut draft = Draft::default();
        let values = match (path_value, &field.field_type) {
            (PathValue::Field(vector), Type::Vector(space)) => {
                draft.rest = space.prepare(vector)?;
                return Ok(draft);
            }
            (PathValue::Field(text), Type::Numeric) => {
                let wrong = || format!("Invalid numeric value: '{}'", shown(text));
                draft.add_number(double::parse(text).ok_or_else(wrong)?);
                return Ok(draft);
            }
            (PathValue::Field(text), Type::Geo) => {
                draft.add_point(text)?;
                return Ok(draft);
            }
            (PathValue::Field(text), _) => {
                draft.add_text(self, field, text);
                return Ok(draft);
            }
            (PathValue::Json(values), _) => values,
        };
        // A single JSON array is a list of values, unless it is itself a vector.
        let values = match (&values[..], &field.field_type) {
            ([Json::Array(items)], Type::Vector(_))
                if matches!(items[..], [Json::Number(_), ..]) =>
            {
                values
            }
            ([Json::Array(items)], _) => items.iter().collect(),
            _ => values,
        };
        for value in values {
            match (value, &field.field_type) {
                (Json::Null, _) => {}
                (Json::String(text), Type::Tag(_) | Type::Text(_)) => {
                    draft.add_text(self, field, text.as_bytes());
                }
                (Json::String(text), Type::Geo) => draft.add_point(text.as_bytes())?,
                (Json::Bool(truth), Type::Tag(_)) => {
                    // A boolean is indexed as the tag `true` or `false`, but its value is 1 or 0
                    // unless the field is sortable.
                    if draft.value.is_empty() && !field.has(Flag::Sortable) {
                        draft.value = [&[1][..], &f64::from(*truth).to_le_bytes()].concat();
                    }
                    draft.add_text(self, field, truth.to_string().as_bytes());
                }
                (Json::Number(number), Type::Numeric) => draft.add_number(number.to_f64()),
                (Json::Array(numbers), Type::Vector(space)) => {
                    let mut vector = Vec::new();
                    for number in numbers {
                        let Json::Number(number) = number else {
                            return Err("a vector has something other than numbers".into());
                        };
                        vector.push(number.to_f64());
                    }
                    draft.rest.append(&mut space.prepare_numbers(vector)?);
                }
                _ => return Err(format!("it cannot hold a JSON {}", value.type_name())),
            }
        }
        Ok(draft)
    }
}

impl Draft {
    /// Counts `count` occurrences of a term, and returns its number in the order of first
    /// appearance.
    fn add(&mut self, term: Vec<u8>, count: usize) -> usize {
        let next = self.terms.len();
        let (number, sum) = self.terms.entry(term).or_insert((next, 0));
        *sum += count;
        *number
    }

    fn add_number(&mut self, number: f64) {
        if self.value.is_empty() {
            self.value = [&[1][..], &number.to_le_bytes()].concat();
        }
        self.add(ordered(number).to_be_bytes().into(), 1);
    }

    /// Keeps a text as the field's value, if it is the first.
    fn keep_text(&mut self, text: &[u8]) {
        if self.value.is_empty() {
            let start = &text[..text.len().min(VALUE_BYTES)];
            self.value = [&[2 + u8::from(start.len() < text.len())], start].concat();
        }
    }

    fn add_point(&mut self, text: &[u8]) -> Result<(), String> {
        self.add(geo::term(geo::parse(text)?).into(), 1);
        self.keep_text(text);
        Ok(())
    }

    fn add_text(&mut self, definition: &Definition, field: &Field, text: &[u8]) {
        self.keep_text(text);
        let with_empty = field.has(Flag::IndexEmpty);
        if let Type::Tag(separator) = field.field_type {
            for tag in text::tags(text, separator).filter(|tag| with_empty || !tag.is_empty()) {
                self.add(definition.tag(field, tag), 1);
            }
            return;
        }
        let empty = (with_empty && text.is_empty()).then(Vec::new);
        for word in definition.words(text).chain(empty) {
            if !definition.is_stopword(&word) {
                let number = self.add(word, 1);
                self.sequence.push(Some(number));
            }
        }
        self.sequence.push(None);
    }

    /// Adds the stems of the words as further terms.
    fn add_stems(&mut self) {
        let terms = self.terms.iter();
        let stems =
            terms.filter_map(|(word, (_, count))| Some((text::indexed_stem(word)?, *count)));
        for (stem, count) in Vec::from_iter(stems) {
            self.add(stem, count);
        }
    }

    /// Encodes the section. `slot` is the number of the field.
    fn finish(mut self, mut slot: u16, field: &Field) -> Vec<u8> {
        if field.has(Flag::NoIndex) {
            (self.terms, self.sequence) = Default::default();
        } else if let Type::Text(_) = field.field_type {
            slot = TEXT;
            if !field.has(Flag::NoStem) {
                self.add_stems();
            }
        }
        let (mut terms, mut places) = (Vec::new(), vec![0; self.terms.len()]);
        for (place, (term, (number, count))) in self.terms.iter().enumerate() {
            put_bytes(&mut terms, term);
            put_number(&mut terms, *count);
            places[*number] = place + 1;
        }
        let mut section = Vec::new();
        put_number(&mut section, slot.into());
        put_bytes(&mut section, &terms);
        put_bytes(&mut section, &self.value);
        for number in self.sequence {
            put_number(&mut section, number.map_or(0, |number| places[number]));
        }
        section.append(&mut self.rest);
        section
    }
}
