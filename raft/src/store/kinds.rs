//! The kinds of keys. A search of a table, or a sort, leaves out the kinds that it cannot need.
//!
//! The kind of a key is the last byte of its [family](super::family). All keys without a family
//! are of one further kind.

use super::family::{FAMILY_LEN, FAMILY_TAG, Family};
use super::runs::Span;

/// The offset of the kind in a key.
const KIND: usize = FAMILY_LEN - 1;
/// The bit of the keys without a family. The kinds of families share the bits below it.
const LOOSE: u8 = 63;

/// A set of kinds. Some kinds share a bit, so it may have more than were added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kinds(u64);

impl Kinds {
    /// The kind of a key.
    pub(super) fn of(key: &[u8]) -> Kinds {
        match Family::of(key) {
            Some(_) => Kinds::numbered(key[KIND]),
            None => Kinds(1 << LOOSE),
        }
    }

    fn numbered(kind: u8) -> Kinds {
        Kinds(1 << (kind % LOOSE))
    }

    /// The kinds that the keys of a span may have.
    pub(super) fn within(span: Span<'_>) -> Kinds {
        let Span { from, to, .. } = span;
        if !span.is_before_end(&[FAMILY_TAG]) || from.first() > Some(&FAMILY_TAG) {
            return Kinds(1 << LOOSE);
        }
        if Family::of(from).and(Family::of(to)).is_none() || from[..KIND] != to[..KIND] {
            return Kinds(u64::MAX);
        }
        let kinds = (from[KIND]..to[KIND]).chain((to.len() > FAMILY_LEN).then_some(to[KIND]));
        kinds.map(Kinds::numbered).fold(Kinds(0), Kinds::with)
    }

    pub(super) fn with(self, other: Kinds) -> Kinds {
        Kinds(self.0 | other.0)
    }

    pub(super) fn without(self, other: Kinds) -> Kinds {
        Kinds(self.0 & !other.0)
    }

    pub(super) fn overlap(self, other: Kinds) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(copy: u8, rest: &[u8]) -> Vec<u8> {
        [&[FAMILY_TAG; KIND - 1][..], &[copy], rest].concat()
    }

    #[test]
    fn a_span_has_the_kinds_of_all_its_keys() {
        let mut keys = vec![vec![]];
        for first in [0, FAMILY_TAG - 1, FAMILY_TAG, FAMILY_TAG + 1, 255] {
            keys.extend([1, 2, FAMILY_LEN].map(|len| vec![first; len]));
        }
        for copy in [1, 2] {
            keys.push(key(copy, &[]));
            for kind in [0, 1, 2, LOOSE, 255] {
                keys.extend([key(copy, &[kind]), key(copy, &[kind, 0])]);
            }
        }
        for from in &keys {
            for to in &keys {
                let span = Span::new(from, to);
                for key in keys.iter().filter(|k| from <= *k && span.is_before_end(k)) {
                    let is_within = Kinds::within(span).overlap(Kinds::of(key));
                    assert!(is_within, "{key:?} from {from:?} to {to:?}");
                }
            }
        }
    }

    #[test]
    fn a_span_within_a_family_or_outside_all_has_one_kind() {
        let kinds = |from: &[u8], to: &[u8]| Kinds::within(Span::new(from, to)).0.count_ones();
        assert_eq!(kinds(&key(1, &[5, 1]), &key(1, &[5, 2])), 1);
        assert_eq!(kinds(&key(1, &[5]), &key(1, &[6])), 1);
        assert_eq!(kinds(&[], &[FAMILY_TAG]), 1);
        assert_eq!(kinds(&[FAMILY_TAG + 1], &[]), 1);
        assert_eq!(kinds(&[], &[]), 64);
    }
}
