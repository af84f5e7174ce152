//! How text becomes words. Entries depend on it, so its libraries have exact versions.

use crate::{CommandResult, shown, unsupported};
use rust_stemmers::{Algorithm, Stemmer};

/// Marks a stem among words, which have no control characters.
pub(crate) const STEM: u8 = 1;
/// Shorter words are indexed without a stem, bytes.
pub(crate) const SHORTEST_STEMMED: usize = 4;
/// So are longer ones, which are no language.
const LONGEST_STEMMED: usize = 64;

/// In their order.
const STOPWORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

pub(crate) fn is_stopword(word: &[u8]) -> bool {
    (STOPWORDS.binary_search_by(|own| own.as_bytes().cmp(word))).is_ok()
}

pub(crate) fn check_language(name: &[u8]) -> CommandResult<()> {
    match name.eq_ignore_ascii_case(b"english") {
        true => Ok(()),
        false => unsupported(format_args!("the language `{}`", shown(name))),
    }
}

/// Without the differences of case. Bytes that are no UTF-8 stay.
pub(crate) fn folded(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        folded.extend(caseless::default_case_fold_str(chunk.valid()).bytes());
        folded.extend(chunk.invalid());
    }
    folded
}

/// Whether a byte ends a word, unless a backslash comes before it. Redis takes line breaks out of
/// a word instead, and so finds neither the last word of a line nor the first.
fn separates(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte.is_ascii_punctuation() && !b"_\\".contains(&byte)
}

/// The words of a text, folded.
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
        (!word.is_empty()).then(|| folded(&word))
    })
}

/// The stem of a word, behind [`STEM`].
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

/// The tags in a value, without the white space around each.
pub(crate) fn tags(text: &[u8], separator: Option<u8>) -> impl Iterator<Item = &[u8]> {
    let all = text.split(move |byte| Some(*byte) == separator);
    all.map(move |tag| separator.map_or(tag, |_| tag.trim_ascii()))
}
