//! Delta encoding of changes. From feature level 6 on.
//!
//! A script that increments one field of a hash changes a whole page of it, or the whole value. The
//! leader that has executed the script sends only the bytes that differ from the stored ones. Each
//! member restores the whole change, after it has validated that the key is as the script read it.

use super::{Change, RemainingTtl};
use bytes::Bytes;
use kv_redis::{Kind, Patch};
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};

/// The bytes that must be equal for two places to count as a match.
const ANCHOR: usize = 12;
/// Most edits of one value or page. Each costs a search, so the rest is sent whole.
const MAX_EDITS: usize = 64;

/// A stored piece of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// The string, or the head of the collection.
    Value,
    /// The page of the collection that has this number.
    Page(u64),
}

/// A [`Change::Set`] or a [`Change::Patch`], with edits of the stored pieces in place of new ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    kind: Kind,
    /// See [`Patch::fresh`].
    fresh: bool,
    /// Whether the change may make the stored data grow.
    pub(super) grows: bool,
    /// Whether it leaves a hash whose fields expire.
    pub(super) is_timed: bool,
    /// The size of the whole change.
    pub(super) whole_bytes: u32,
    value: Edits,
    /// `None`: the page is deleted.
    pages: Vec<(u64, Option<Edits>)>,
}

/// The bytes of a piece, as the results of these edits one after the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Edits(Vec<Edit>);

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
    fn between(old: &[u8], new: &Bytes) -> Edits {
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
    fn len(&self) -> usize {
        self.0.iter().map(|edit| edit.new.len()).sum::<usize>() + self.copied()
    }

    /// The number of those that they take from the stored piece.
    fn copied(&self) -> usize {
        self.0.iter().map(|edit| edit.len as usize).sum()
    }

    /// The bytes that they make of `old`. `None` if that is too short.
    fn apply(&self, old: &[u8]) -> Option<Bytes> {
        let mut made = Vec::with_capacity(self.len());
        for Edit { new, from, len } in &self.0 {
            made.extend_from_slice(new);
            made.extend_from_slice(old.get(*from as usize..)?.get(..*len as usize)?);
        }
        Some(made.into())
    }
}

impl Delta {
    /// A change as a [`Change::Delta`], or `None` if that would save little. `stored` returns a
    /// piece of the key, if it has that at hand.
    pub fn of(change: &Change, stored: impl Fn(Piece) -> Option<Bytes>) -> Option<Change> {
        let least = Threshold::DeltaBytes.get();
        if change.bytes() < least {
            return None;
        }
        let edits = |piece, new: &Bytes| {
            let old = (new.len() >= least).then(|| stored(piece)).flatten();
            Edits::between(&old.unwrap_or_default(), new)
        };
        let (kind, fresh, value, pages) = match change {
            Change::Set(value, _) => (Kind::String, true, value, Vec::new()),
            Change::Patch(patch, _) => {
                let page = |(&number, page): (&u64, &Option<Bytes>)| {
                    let edits = page.as_ref().map(|page| edits(Piece::Page(number), page));
                    (number, edits)
                };
                let pages = patch.pages.iter().map(page).collect();
                (patch.kind, patch.fresh, &patch.head, pages)
            }
            Change::Delete | Change::Write(..) | Change::Delta(..) => return None,
        };
        let delta = Delta {
            kind,
            fresh,
            grows: change.stores(),
            is_timed: change.is_timed(),
            whole_bytes: change.bytes().try_into().ok()?,
            value: edits(Piece::Value, value),
            pages,
        };
        let saved: usize = delta.pieces().map(Edits::copied).sum();
        (2 * saved >= least).then(|| Change::Delta(delta.into(), change.expires()))
    }

    fn pieces(&self) -> impl Iterator<Item = &Edits> {
        let pages = self.pages.iter().filter_map(|(_, edits)| edits.as_ref());
        pages.chain([&self.value])
    }

    /// The whole change, with this TTL. `stored` reads a piece of the key. `None` if the delta does
    /// not fit those pieces, or makes no valid change of the size that it states.
    ///
    /// # Errors
    /// Those of `stored`.
    pub fn expand<E>(
        &self,
        expires: Option<RemainingTtl>,
        mut stored: impl FnMut(Piece) -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Change>, E> {
        if self.pieces().map(Edits::len).sum::<usize>() > self.whole_bytes as usize {
            return Ok(None);
        }
        let mut made = |piece, edits: &Edits| {
            let old = if edits.copied() > 0 {
                stored(piece)?
            } else {
                None
            };
            Ok(edits.apply(&old.unwrap_or_default()))
        };
        let Some(head) = made(Piece::Value, &self.value)? else {
            return Ok(None);
        };
        let mut patch = Patch {
            kind: self.kind,
            fresh: self.fresh,
            grows: self.grows,
            head,
            ..Patch::default()
        };
        for (number, edits) in &self.pages {
            let page = edits
                .as_ref()
                .map(|edits| made(Piece::Page(*number), edits));
            match page.transpose()? {
                Some(None) => return Ok(None),
                page => patch.pages.insert(*number, page.flatten()),
            };
        }
        let whole = match self.kind {
            Kind::String => Change::Set(patch.head, expires),
            _ => Change::Patch(patch, expires),
        };
        Ok(whole.check().is_ok().then_some(whole))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Bytes without repetitions.
    fn text(numbers: std::ops::Range<u32>) -> Bytes {
        String::from_iter(numbers.map(|n| format!("field {n};"))).into()
    }

    fn expand(delta: &Change, stored: impl Fn(Piece) -> Option<Bytes>) -> Option<Change> {
        let Change::Delta(delta, expires) = delta else {
            panic!("{delta:?} is no delta");
        };
        let Ok(whole) =
            delta.expand::<std::convert::Infallible>(*expires, |piece| Ok(stored(piece)));
        whole
    }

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

    #[test]
    fn a_patch_that_changes_a_few_bytes_is_sent_in_a_few_and_expands_to_itself() {
        let stored = |piece| match piece {
            Piece::Value => Some(text(0..300)),
            Piece::Page(1) => Some(text(300..600)),
            Piece::Page(_) => None,
        };
        let head = [&b"header"[..], &text(1..100), b"new", &text(100..300)].concat();
        let page = [text(300..400), text(410..600)].concat();
        let patch = Patch {
            kind: Kind::Hash,
            head: head.into(),
            pages: [(1, Some(page.into())), (2, None), (3, Some("page".into()))].into(),
            ..Patch::default()
        };
        let whole = Change::Patch(patch, None);
        let delta = Delta::of(&whole, stored).expect("it saves much");
        assert!(postcard::to_vec(&delta).expect("encodes").len() < 80);
        assert_eq!((delta.bytes(), delta.stores()), (whole.bytes(), false));
        assert_eq!(expand(&delta, stored), Some(whole));
        assert_eq!(expand(&delta, |_| Some(text(0..5))), None);
    }

    #[test]
    fn a_value_that_is_unlike_the_stored_one_stays_whole() {
        let change = Change::Set(vec![7; 3000].into(), None);
        assert_eq!(Delta::of(&change, |_| Some(text(0..300))), None);
    }
}
