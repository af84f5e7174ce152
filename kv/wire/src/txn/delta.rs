//! Delta encoding of changes. From feature level 6 on.
//!
//! A script that increments one field of a hash changes a whole page of it, or the whole value. The
//! leader that has executed the script sends only the bytes that differ from the stored ones. Each
//! member restores the whole change, after it has validated that the key is as the script read it.

use super::RemainingTtl;
use super::change::{Change, Delta};
use super::edits::Edits;
use bytes::Bytes;
use kv_redis::{Kind, Patch};
use kv_thresholds::Threshold;

/// A stored piece of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// The string, or the head of the collection.
    Value,
    /// The page of the collection that has this number.
    Page(u64),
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
