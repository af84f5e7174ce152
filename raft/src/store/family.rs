//! Families: rows with a common prefix, which can be dropped without being read.
//!
//! The store keeps the totals of each family, so a drop subtracts them at once. It leaves a
//! *hole*, which hides the family in older layers and runs until those are replaced.

use super::key::Key;
use super::runs::Span;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Keys that begin with this byte, and have [`FAMILY_LEN`] bytes or more, belong to a family. Each
/// family costs some bytes in every manifest, so clients must not choose them.
pub const FAMILY_TAG: u8 = 0x10;
/// The keys of a family agree in so many bytes.
pub const FAMILY_LEN: usize = 14;

/// The common prefix of the keys of a family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Family([u8; FAMILY_LEN]);

impl Family {
    /// The family of a key.
    pub fn of(key: &[u8]) -> Option<Family> {
        let prefix = key.first_chunk().filter(|prefix| prefix[0] == FAMILY_TAG);
        prefix.copied().map(Family)
    }

    /// Its lowest key.
    pub(super) fn start(&self) -> &[u8] {
        &self.0
    }

    /// The lowest key above it.
    pub(super) fn end(&self) -> Key {
        let last = self.0.iter().rposition(|byte| *byte < u8::MAX);
        let mut end = Key::from(&self.0[..=last.unwrap_or(0)]);
        *end.last_mut().expect("it has the tag") += 1;
        end
    }

    /// Every change of a row compares families, and numbers compare faster than bytes.
    /// The two halves overlap.
    #[inline]
    pub(super) fn numbers(&self) -> (u64, u64) {
        let number = |half: Option<&[u8; 8]>| u64::from_be_bytes(*half.expect("it has 14 bytes"));
        (number(self.0.first_chunk()), number(self.0.last_chunk()))
    }
}

impl Ord for Family {
    #[inline]
    fn cmp(&self, other: &Family) -> std::cmp::Ordering {
        self.numbers().cmp(&other.numbers())
    }
}

impl PartialOrd for Family {
    fn partial_cmp(&self, other: &Family) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// The entries of the families that may have keys in a span.
pub(super) fn within<'a, T>(
    map: &'a BTreeMap<Family, T>,
    span: Span<'a>,
) -> impl Iterator<Item = (&'a Family, &'a T)> {
    let (mut first, len) = ([0; FAMILY_LEN], span.from.len().min(FAMILY_LEN));
    first[..len].copy_from_slice(&span.from[..len]);
    let rest = map.range(Family(first)..);
    rest.take_while(move |(family, _)| span.is_before_end(family.start()))
}

/// Dropped families. Each is hidden in some number of the oldest sources of a stack.
#[derive(Clone, Default)]
pub(super) struct Holes(BTreeMap<Family, Hole>);

#[derive(Clone)]
struct Hole {
    end: Key,
    sources: usize,
}

impl Holes {
    pub(super) fn insert(&mut self, family: Family, sources: usize) {
        let end = family.end();
        self.0.insert(family, Hole { end, sources });
    }

    /// Each family with the number of sources in which it is hidden.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Family, usize)> {
        self.0.iter().map(|(family, hole)| (*family, hole.sources))
    }

    /// Takes in that all sources but the first `sources` are replaced by what was read of them.
    pub(super) fn keep_below(&mut self, sources: usize) {
        for hole in self.0.values_mut() {
            hole.sources = hole.sources.min(sources);
        }
    }

    /// The number of the oldest sources in which a key is hidden.
    pub(super) fn hidden(&self, key: &[u8]) -> usize {
        let hole = Family::of(key).and_then(|family| self.0.get(&family));
        hole.map_or(0, |hole| hole.sources)
    }

    /// Whether any may hide keys of a span.
    pub(super) fn reach(&self, span: Span<'_>) -> bool {
        within(&self.0, span).next().is_some()
    }

    /// The pieces of a span that are not hidden in the source of this number, in its direction.
    pub(super) fn around<'a>(&'a self, span: Span<'a>, source: usize) -> SmallVec<Span<'a>, 1> {
        let (mut pieces, mut from) = (SmallVec::new(), span.from);
        for (family, hole) in within(&self.0, span).filter(|(_, hole)| source < hole.sources) {
            let to = family.start();
            if from < to {
                pieces.push(Span { from, to, ..span });
            }
            from = &hole.end;
        }
        if span.is_before_end(from) {
            pieces.push(Span { from, ..span });
        }
        if span.backwards {
            pieces.reverse();
        }
        pieces
    }
}
