//! Postings: the rows that propose a document for a term. Their keys are, behind a prefix:
//!
//! ```text
//!  slot u16 │ 01 │ term │ 00 │ hash u32 │ key │ length of the term u8
//!  slot u16 │ 00 │        00 │ hash u32 │ key │ 00                       a wide document
//! ```
//!
//! The slot is the number of a field, or one that all text shares. A long term is cut. A document
//! with too many terms in a slot is *wide* there: it has one posting, which every search of that
//! slot reads. The hash is that of the key, so the first postings of a term tell how many follow.

use xxhash_rust::xxh3::xxh3_64;

/// The slot of all text.
pub(crate) const TEXT: u16 = 0x8000;
/// Most bytes of a term in a posting.
const TERM: usize = 64;

/// The keys of some postings: the first, and the end (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range(pub Vec<u8>, pub Vec<u8>);

fn start(slot: u16, term: Option<&[u8]>) -> Vec<u8> {
    let cut = term.map_or(&[][..], |term| &term[..term.len().min(TERM)]);
    [&slot.to_be_bytes()[..], &[term.is_some().into()], cut].concat()
}

/// That of a key for a term, or the wide one.
pub(crate) fn posting(slot: u16, term: Option<&[u8]>, key: &[u8]) -> Vec<u8> {
    let start = start(slot, term);
    let (hash, len) = (xxh3_64(key) as u32, start.len() as u8 - 3);
    [&start[..], &[0], &hash.to_be_bytes(), key, &[len]].concat()
}

/// The hash in a posting, and the key.
pub fn split(posting: &[u8]) -> Option<(u32, &[u8])> {
    let (len, rest) = posting.split_last()?;
    let (hash, key) = rest.get(4 + usize::from(*len)..)?.split_first_chunk()?;
    Some((u32::from_be_bytes(*hash), key))
}

/// Whether a posting is a wide one.
pub fn is_wide(posting: &[u8]) -> bool {
    posting.get(2) == Some(&0)
}

impl Range {
    /// Those of the terms from one to another, both included.
    pub(crate) fn between(slot: u16, first: &[u8], last: &[u8]) -> Range {
        let with = |term, byte| [start(slot, Some(term)), vec![byte]].concat();
        Range(with(first, 0), with(last, 1))
    }

    /// Those of a word or a stem.
    pub fn of_word(word: &[u8]) -> Range {
        Range::between(TEXT, word, word)
    }

    /// Those of the terms that begin like this.
    pub(crate) fn with_prefix(slot: u16, prefix: &[u8]) -> Range {
        let first = start(slot, Some(prefix));
        let last = first.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
        let mut end = first[..=last].to_vec();
        end[last] += 1;
        Range(first, end)
    }

    /// The wide ones of its slot.
    pub(crate) fn wide(&self) -> Range {
        let with = |byte| [&self.0[..2], &[byte]].concat();
        Range(with(0), with(1))
    }
}
