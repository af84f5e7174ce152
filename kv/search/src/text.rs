//! Text analysis: tokenizing, case mapping, stop words and English stemming, for both documents and
//! queries. Stored entries depend on the results, so the libraries are pinned to exact versions.
//! Lower case comes from Rust's Unicode tables, to which a release only adds new characters.

use crate::{CommandResult, shown, unsupported};
use rust_stemmers::{Algorithm, Stemmer};

/// The byte before a stem. It tells stems from words, which have no control characters.
const STEM: u8 = 1;
/// Words with fewer bytes than this are indexed without a stem.
const SHORTEST_STEMMED: usize = 4;
/// Words with more bytes than this are not natural language, and count as their own stems.
const LONGEST_STEMMED: usize = 64;

/// The default stop words, sorted for binary search.
const STOPWORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// Whether a term is a stem, rather than a word as it was written.
pub(crate) fn is_stem(term: &[u8]) -> bool {
    term.first() == Some(&STEM)
}

pub(crate) fn is_stopword(word: &[u8]) -> bool {
    (STOPWORDS.binary_search_by(|stopword| stopword.as_bytes().cmp(word))).is_ok()
}

pub(crate) fn check_language(name: &[u8]) -> CommandResult<()> {
    match name.eq_ignore_ascii_case(b"english") {
        true => Ok(()),
        false => unsupported(format_args!("the language `{}`", shown(name))),
    }
}

/// Applies Unicode case folding.
pub(crate) fn folded(text: &[u8]) -> Vec<u8> {
    with_case(text, caseless::default_case_fold_str)
}

/// Lowers the case of each character by itself, as Redis does. So a final `Σ` becomes `σ`.
pub(crate) fn lowered(text: &[u8]) -> Vec<u8> {
    with_case(text, |valid| {
        valid.chars().flat_map(char::to_lowercase).collect()
    })
}

/// Maps the case of a text. Bytes that are not UTF-8 stay as they are.
fn with_case(text: &[u8], map: fn(&str) -> String) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut mapped = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        mapped.extend(map(chunk.valid()).bytes());
        mapped.extend(chunk.invalid());
    }
    mapped
}

/// Whether a byte ends a word, unless a backslash comes before it. Redis takes line breaks out of
/// a word instead, and so finds neither the last word of a line nor the first.
fn separates(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte.is_ascii_punctuation() && !b"_\\".contains(&byte)
}

/// Splits a text into its words.
pub(crate) fn words(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut bytes = text.iter().copied();
    std::iter::from_fn(move || {
        let mut word = Vec::new();
        while let Some(byte) = bytes.next() {
            match byte {
                b'\\' => word.extend(bytes.next().filter(|byte| !byte.is_ascii_control())),
                _ if separates(byte) && !word.is_empty() => break,
                _ if separates(byte) || byte.is_ascii_control() => {}
                _ => word.push(byte),
            }
        }
        (!word.is_empty()).then_some(word)
    })
}

/// Returns the stem of a word, after the byte [`STEM`].
pub(crate) fn stem(word: &[u8]) -> Vec<u8> {
    let text = str::from_utf8(word).ok();
    let text = text.filter(|text| text.len() <= LONGEST_STEMMED);
    let stem = text.map(|text| Stemmer::create(Algorithm::English).stem(text));
    [
        &[STEM][..],
        stem.as_ref().map_or(word, |stem| stem.as_bytes()),
    ]
    .concat()
}

/// The [stem] under which an index also lists a word. A word that is short or is its own stem has
/// none.
pub(crate) fn indexed_stem(word: &[u8]) -> Option<Vec<u8>> {
    let stem = (word.len() >= SHORTEST_STEMMED).then(|| stem(word));
    stem.filter(|stem| stem[1..] != *word)
}

/// Splits a value into its tags, without the white space around each. Without a separator, the
/// whole value is one tag.
pub(crate) fn tags(text: &[u8], separator: Option<u8>) -> impl Iterator<Item = &[u8]> {
    let tags = text.split(move |byte| Some(*byte) == separator);
    tags.map(move |tag| separator.map_or(tag, |_| tag.trim_ascii()))
}
