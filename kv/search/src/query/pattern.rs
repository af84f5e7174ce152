//! Patterns that match many words or tags: affixes, fuzzy terms and wildcards.

use crate::{CommandResult, fail};

/// The most bytes of a fuzzy term or of a wildcard pattern. The work of a comparison grows with the
/// product of both lengths.
const MAX_PATTERN: usize = 256;

#[derive(Debug)]
pub(crate) enum Pattern {
    /// `text*`, `*text` or `*text*`. The flags say whether there is a star before the text, and
    /// whether there is one after it. The text is not empty.
    Affix(Vec<u8>, [bool; 2]),
    /// `%text%`: all that is within this Levenshtein distance.
    Fuzzy(String, usize),
    /// `w'te?t*'`.
    Wildcard(Vec<Piece>),
}

/// A piece of a wildcard pattern.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Piece {
    Exactly(char),
    /// `?`: any one character.
    One,
    /// `*`: any number of characters.
    Many,
}

fn bounded(text: &[u8]) -> CommandResult<String> {
    match text.len() {
        ..=MAX_PATTERN => Ok(String::from_utf8_lossy(text).into()),
        _ => fail(format_args!(
            "a fuzzy term or a wildcard pattern has at most {MAX_PATTERN} bytes"
        )),
    }
}

impl Pattern {
    pub(super) fn fuzzy(text: &[u8], distance: usize) -> CommandResult<Pattern> {
        Ok(Pattern::Fuzzy(bounded(text)?, distance))
    }

    /// A backslash in `text` makes the next character an ordinary one.
    pub(super) fn wildcard(text: &[u8]) -> CommandResult<Pattern> {
        let text = bounded(text)?;
        let mut characters = text.chars();
        let pieces = std::iter::from_fn(|| {
            Some(match characters.next()? {
                '?' => Piece::One,
                '*' => Piece::Many,
                '\\' => Piece::Exactly(characters.next().unwrap_or('\\')),
                other => Piece::Exactly(other),
            })
        });
        Ok(Pattern::Wildcard(pieces.collect()))
    }

    /// What all its matches begin with.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        match self {
            Pattern::Affix(text, [false, _]) => text.clone(),
            Pattern::Affix(..) | Pattern::Fuzzy(..) => Vec::new(),
            Pattern::Wildcard(pieces) => {
                let first = pieces.iter().map_while(|piece| match piece {
                    Piece::Exactly(character) if *character != char::REPLACEMENT_CHARACTER => {
                        Some(character)
                    }
                    _ => None,
                });
                String::from_iter(first).into()
            }
        }
    }

    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self {
            Pattern::Affix(text, [false, _]) => term.starts_with(text),
            Pattern::Affix(text, [true, false]) => term.ends_with(text),
            Pattern::Affix(text, [true, true]) => term.windows(text.len()).any(|part| part == text),
            Pattern::Fuzzy(text, distance) => {
                let term = String::from_utf8_lossy(term);
                term.chars().count().abs_diff(text.chars().count()) <= *distance
                    && strsim::levenshtein(text, &term) <= *distance
            }
            Pattern::Wildcard(pieces) => fits(pieces, &String::from_utf8_lossy(term)),
        }
    }
}

/// Whether a text matches a wildcard pattern. After a mismatch only the last star takes a further
/// character, because what earlier ones could take, it can take too.
fn fits(mut pieces: &[Piece], text: &str) -> bool {
    let (mut rest, mut last_star) = (text.chars(), None);
    loop {
        let mut ahead = rest.clone();
        match (pieces.first(), ahead.next()) {
            (None, None) => return true,
            (Some(Piece::Many), _) => {
                pieces = &pieces[1..];
                last_star = Some((pieces, rest.clone()));
            }
            (Some(piece), Some(next)) if [Piece::One, Piece::Exactly(next)].contains(piece) => {
                (pieces, rest) = (&pieces[1..], ahead);
            }
            _ => {
                let Some((after, taken)) = &mut last_star else {
                    return false;
                };
                if taken.next().is_none() {
                    return false;
                }
                (pieces, rest) = (after, taken.clone());
            }
        }
    }
}
