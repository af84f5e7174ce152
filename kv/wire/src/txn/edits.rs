//! The differences between two byte strings, for [deltas](super::delta).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The bytes that must be equal for two places to count as a match.
const ANCHOR: usize = 12;
/// Most edits of one value or page. Each costs a search, so the rest is sent whole.
const MAX_EDITS: usize = 64;

/// The bytes of a value or a page, as the results of these edits one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Edits(Vec<Edit>);

/// Some new bytes, followed by the `len` stored bytes that begin at `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Edit {
    new: Bytes,
    from: u32,
    len: u32,
}

/// The number of pairs, from the first one on, whose bytes are equal.
fn equal<'a>(pairs: impl Iterator<Item = (&'a u8, &'a u8)>) -> usize {
    pairs.take_while(|(a, b)| a == b).count()
}

/// The length of the common prefix. It compares blocks first, which is many times quicker.
fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_chunks::<32>().0.iter().zip(b.as_chunks::<32>().0);
    let whole = 32 * blocks.take_while(|(a, b)| a == b).count();
    whole + equal(a[whole..].iter().zip(&b[whole..]))
}

impl Edits {
    /// Edits that make `new` of `old`. They find what has kept its order.
    pub(super) fn between(old: &[u8], new: &Bytes) -> Edits {
        // The edits so far make `new[..done]`, and have used `old[..used]`.
        let (mut edits, mut done, mut used) = (Vec::new(), 0, 0);
        // The distance to the next anchor doubles, so unrelated bytes cost few searches.
        let mut ahead = 0;
        while edits.len() < MAX_EDITS
            && let Some(anchor) = new.get(done + ahead..done + ahead + ANCHOR)
        {
            let Some(found) = memchr::memmem::find(&old[used..], anchor) else {
                ahead = ANCHOR.max(2 * ahead);
                continue;
            };
            let (in_old, in_new) = (used + found, done + ahead);
            let before = new[done..in_new]
                .iter()
                .rev()
                .zip(old[..in_old].iter().rev());
            let (back, on) = (equal(before), common_prefix(&old[in_old..], &new[in_new..]));
            edits.push(Edit {
                new: new.slice(done..in_new - back),
                from: (in_old - back) as u32,
                len: (back + on) as u32,
            });
            (done, used, ahead) = (in_new + on, in_old + on, 0);
        }
        let (new, from, len) = (new.slice(done..), 0, 0);
        edits.extend((!new.is_empty()).then_some(Edit { new, from, len }));
        Edits(edits)
    }

    /// The number of bytes that they make.
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|edit| edit.new.len()).sum::<usize>() + self.copied()
    }

    /// The number of those that they take from the stored bytes.
    pub(super) fn copied(&self) -> usize {
        self.0.iter().map(|edit| edit.len as usize).sum()
    }

    /// The bytes that they make of `old`. `None` if that is too short.
    pub(super) fn apply(&self, old: &[u8]) -> Option<Bytes> {
        let mut made = Vec::with_capacity(self.len());
        for Edit { new, from, len } in &self.0 {
            made.extend_from_slice(new);
            made.extend_from_slice(old.get(*from as usize..)?.get(..*len as usize)?);
        }
        Some(made.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        /// Few different bytes make many false matches.
        #[test]
        fn edits_make_the_new_bytes(
            old in vec(0..3u8, 0..600),
            splices in vec((0..600usize, 0..40usize, vec(0..3u8, 0..40)), 0..5),
        ) {
            let mut new = old.clone();
            for (at, len, bytes) in splices {
                new.splice(at.min(new.len())..(at + len).min(new.len()), bytes);
            }
            let new = Bytes::from(new);
            prop_assert_eq!(Edits::between(&old, &new).apply(&old), Some(new));
        }
    }
}
