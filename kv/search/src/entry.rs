//! The entry of a document: all that a search needs to judge it. Logs and rows contain it.
//!
//! ```text
//!  entry     words in its text │ for each field: bytes │ section         none: it is missing
//!  section   slot │ bytes │ terms │ bytes │ value │ rest
//!  terms     for each, in their order: bytes │ term │ how often it occurs
//!  value     the first: 00 null; 01 a number f64; 02 text; 03 the start of a long text
//!  rest      of text: for each word 1 + its place among the terms, and 0 between two values;
//!            of vectors: these
//! ```
//!
//! Numbers are LEB128. A numeric term has the order of its number.

use crate::definition::{Definition, Field, Flag, Type};
use crate::document::{Document, PathValue, Value, ordered};
use crate::posting::{self, TEXT};
use crate::{MAX_ENTRY, shown, text};
use bytes::Bytes;
use kv_json::Value as Json;
use kv_redis::double;
use std::collections::BTreeMap;

/// Most bytes of a value in an entry.
const VALUE_BYTES: usize = 256;
/// Most bytes of the postings of a document. They are written by one log entry.
const POSTING_BYTES: usize = 512 << 10;
/// What a posting counts besides its key.
const POSTING_OVERHEAD: usize = 48;

/// An entry. One that is damaged has fewer fields, and nothing else happens.
#[derive(Clone, Copy)]
pub struct Entry<'a>(pub &'a [u8]);

/// One field of an entry.
#[derive(Clone, Copy)]
pub(crate) struct Section<'a> {
    slot: u16,
    terms: &'a [u8],
    value: &'a [u8],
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
    /// Number of the words in its text.
    pub fn words(self) -> u64 {
        take_number(&mut &*self.0).unwrap_or(0) as u64
    }

    fn sections(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.0;
        take_number(&mut rest);
        std::iter::from_fn(move || take_bytes(&mut rest))
    }

    pub(crate) fn field(self, number: usize) -> Option<Section<'a>> {
        Section::read(self.sections().nth(number)?)
    }

    /// Those that are not missing, with their numbers.
    pub(crate) fn fields(self) -> impl Iterator<Item = (usize, Section<'a>)> {
        let all = self.sections().enumerate();
        all.filter_map(|(number, bytes)| Some((number, Section::read(bytes)?)))
    }

    /// Number of its terms. It has at most so many postings.
    pub fn terms(self) -> usize {
        self.fields().map(|(_, own)| own.terms().count()).sum()
    }

    /// Whether its text has a word or a stem.
    pub fn has_word(self, word: &[u8]) -> bool {
        let mut texts = self.fields().filter(|(_, section)| section.slot == TEXT);
        texts.any(|(_, section)| section.find(word).is_some())
    }

    /// Its postings if it is that of this key, in their order. Members call this while they apply
    /// their log.
    pub fn postings(self, key: &[u8]) -> Vec<Vec<u8>> {
        let mut sections = Vec::from_iter(self.fields().map(|(_, section)| section));
        sections.sort_by_key(|section| section.terms.len());
        let (mut all, mut room) = (Vec::new(), POSTING_BYTES / (key.len() + POSTING_OVERHEAD));
        for section in sections {
            let posting = |term| posting::posting(section.slot, term, key);
            match room.checked_sub(section.terms().count()) {
                Some(left) => {
                    all.extend(section.terms().map(|(term, _)| posting(Some(term))));
                    room = left;
                }
                None => all.push(posting(None)),
            }
        }
        all.sort_unstable();
        all.dedup();
        all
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

    /// Each with how often it occurs.
    pub(crate) fn terms(self) -> impl Iterator<Item = (&'a [u8], usize)> {
        let mut rest = self.terms;
        std::iter::from_fn(move || take_bytes(&mut rest).zip(take_number(&mut rest)))
    }

    /// The place of a term, and how often it occurs.
    pub(crate) fn find(self, term: &[u8]) -> Option<(usize, usize)> {
        let (place, (own, count)) = self.terms().enumerate().find(|(_, own)| own.0 >= term)?;
        (own == term).then_some((place, count))
    }

    /// Whether its text has these words in a row.
    pub(crate) fn has_phrase(self, words: &[Vec<u8>]) -> bool {
        let places = words.iter().map(|word| Some(self.find(word)?.0 + 1));
        let Some(places) = places.collect::<Option<Vec<usize>>>() else {
            return false;
        };
        let mut rest = self.rest;
        let all = Vec::from_iter(std::iter::from_fn(|| take_number(&mut rest)));
        all.windows(places.len()).any(|own| own == places)
    }

    /// Its first value, and whether that is whole.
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

/// A section while it is made.
#[derive(Default)]
struct Draft {
    /// Each with its number in the order of appearance, and how often it occurs.
    terms: BTreeMap<Vec<u8>, (usize, usize)>,
    /// Of text: those numbers.
    sequence: Vec<Option<usize>>,
    value: Vec<u8>,
    rest: Vec<u8>,
}

impl Definition {
    /// The entry of a document.
    ///
    /// # Errors
    /// Why it has none. As in Redis, no search finds such a document.
    pub fn entry(&self, document: &Document) -> Result<Bytes, String> {
        let (document, mut sections, mut words) = (document.open(), Vec::new(), 0);
        for (number, field) in self.fields.iter().enumerate() {
            let named = |why| format!("field `{}`: {why}", shown(&field.name));
            let section = match document.at(&field.path).map_err(named)? {
                Some(held) => {
                    let draft = self.draft(field, held).map_err(named)?;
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

    fn draft(&self, field: &Field, held: PathValue<'_, '_>) -> Result<Draft, String> {
        let mut draft = Draft::default();
        let values = match (held, &field.holds) {
            (PathValue::Field(vector), Type::Vector(space)) => {
                draft.rest = space.prepare(vector)?;
                return Ok(draft);
            }
            (PathValue::Field(text), Type::Numeric) => {
                let wrong = || format!("Invalid numeric value: '{}'", shown(text));
                draft.add_number(double::parse(text).ok_or_else(wrong)?);
                return Ok(draft);
            }
            (PathValue::Field(text), _) => {
                draft.add_text(self, field, text);
                return Ok(draft);
            }
            (PathValue::Json(values), _) => values,
        };
        let values = match (&values[..], &field.holds) {
            ([Json::Array(all)], Type::Vector(_)) if matches!(all[..], [Json::Number(_), ..]) => {
                values
            }
            ([Json::Array(all)], _) => all.iter().collect(),
            _ => values,
        };
        for value in values {
            match (value, &field.holds) {
                (Json::Null, _) => {}
                (Json::String(text), Type::Tag(_) | Type::Text(_)) => {
                    draft.add_text(self, field, text.as_bytes());
                }
                (Json::Bool(truth), Type::Tag(_)) => {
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
                        space.push(&mut vector, number.to_f64());
                    }
                    draft.rest.append(&mut space.prepare(&vector)?);
                }
                _ => return Err(format!("it cannot hold a JSON {}", value.type_name())),
            }
        }
        Ok(draft)
    }
}

impl Draft {
    /// Returns the term's number in the order of appearance.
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

    fn add_text(&mut self, definition: &Definition, field: &Field, text: &[u8]) {
        if self.value.is_empty() {
            let start = &text[..text.len().min(VALUE_BYTES)];
            self.value = [&[2 + u8::from(start.len() < text.len())], start].concat();
        }
        let with_empty = field.has(Flag::IndexEmpty);
        if let Type::Tag(separator) = field.holds {
            for tag in text::tags(text, separator).filter(|tag| with_empty || !tag.is_empty()) {
                self.add(field.tag(tag), 1);
            }
            return;
        }
        let empty = (with_empty && text.is_empty()).then(Vec::new);
        for word in text::words(text).chain(empty) {
            if !definition.is_stopword(&word) {
                let number = self.add(word, 1);
                self.sequence.push(Some(number));
            }
        }
        self.sequence.push(None);
    }

    fn add_stems(&mut self) {
        let long = (self.terms.iter()).filter(|(word, _)| word.len() >= text::SHORTEST_STEMMED);
        let stems = long.map(|(word, (_, count))| (text::stem(word), word, *count));
        let stems = stems.filter(|(stem, word, _)| stem[1..] != word[..]);
        for (stem, count) in Vec::from_iter(stems.map(|(stem, _, count)| (stem, count))) {
            self.add(stem, count);
        }
    }

    fn finish(mut self, mut slot: u16, field: &Field) -> Vec<u8> {
        if field.has(Flag::NoIndex) {
            (self.terms, self.sequence) = Default::default();
        } else if let Type::Text(_) = field.holds {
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
