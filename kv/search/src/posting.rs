//! The keys of the inverted index. A *posting* is a row without a value which says that a document
//! may contain a term. Members write the postings of each entry, and a search scans ranges of them
//! for its candidates. After a prefix that `kv-machine` adds, the keys are:
//!
//! ```text
//!  slot u16 │ 01 │ term │ 00 │ hash u32 │ key │ length of the term u8
//!  slot u16 │ 00 │        00 │ hash u32 │ key │ 00                       a wide document
//! ```
//!
//! The *slot* is the number of a field, or one number that all text fields share. It has nothing to
//! do with the hash slots of keys. A long term is truncated. A document with too many terms in a
//! slot is *wide* there: it has a single posting, which every search of that slot reads.
//!
//! The hash is computed from the document's key. It spreads the postings of a term evenly, so their
//! number can be estimated from the first few.

use xxhash_rust::xxh3::xxh3_64;

/// The slot that all text fields share.
pub(crate) const TEXT: u16 = 0x8000;
/// The most bytes of a term in a posting.
const TERM: usize = 64;

/// A range of postings: the first key (inclusive), and the end (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range(pub Vec<u8>, pub Vec<u8>);

fn start(slot: u16, term: Option<&[u8]>) -> Vec<u8> {
    let cut = term.map_or(&[][..], |term| &term[..term.len().min(TERM)]);
    [&slot.to_be_bytes()[..], &[term.is_some().into()], cut].concat()
}

/// Encodes the posting of a document's key for a term, or its wide posting if `term` is `None`.
pub(crate) fn posting(slot: u16, term: Option<&[u8]>, key: &[u8]) -> Vec<u8> {
    let start = start(slot, term);
    let (hash, len) = (xxh3_64(key) as u32, start.len() as u8 - 3);
    [&start[..], &[0], &hash.to_be_bytes(), key, &[len]].concat()
}

/// Returns the hash and the document's key in a posting, or `None` if the posting is damaged.
pub fn split(posting: &[u8]) -> Option<(u32, &[u8])> {
    let (len, rest) = posting.split_last()?;
    let (hash, key) = rest.get(4 + usize::from(*len)..)?.split_first_chunk()?;
    Some((u32::from_be_bytes(*hash), key))
}

/// Whether a posting stands for all terms of its document in a slot.
pub fn is_wide(posting: &[u8]) -> bool {
    posting.get(2) == Some(&0)
}

impl Range {
    /// The postings of the terms from `first` to `last`, both included.
    pub(crate) fn between(slot: u16, first: &[u8], last: &[u8]) -> Range {
        let with = |term, byte| [start(slot, Some(term)), vec![byte]].concat();
        Range(with(first, 0), with(last, 1))
    }

    /// The postings of a word or a stem, in any text field.
    pub fn of_word(word: &[u8]) -> Range {
        Range::between(TEXT, word, word)
    }

    /// The postings of the terms that begin with `prefix`.
    pub(crate) fn with_prefix(slot: u16, prefix: &[u8]) -> Range {
        let first = start(slot, Some(prefix));
        let last = first.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
        let mut end = first[..=last].to_vec();
        end[last] += 1;
        Range(first, end)
    }

    /// The wide postings in the slot of this range.
    pub(crate) fn wide(&self) -> Range {
        let with = |byte| [&self.0[..2], &[byte]].concat();
        Range(with(0), with(1))
    }
}
