//! The rows that differ between two moments of one store.
//!
//! Both sides are read through their overlays, and through all runs that they do not share. The new
//! runs alone would not do: a merge drops deletion markers. So the cost follows what was written
//! and merged in between, not what is stored.

use super::base::{Base, Part, part_of};
use super::runs::{Row, Span};
use super::{Rows, StoreError};
use bytes::Bytes;
use std::cmp::Ordering;
use std::sync::Arc;

/// For each row that may be returned, so many equal ones are passed at most.
const PASSED: usize = 32;

/// The first rows of a range that have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// In key order, each with its new value. `None`: it is removed. A row that was set to the
    /// value that it had may be among them.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
    /// The last key that was compared. `None`: the range is done.
    pub last: Option<Bytes>,
}

impl Rows {
    /// What has changed since `older` among the rows with `from <= key < to`; an empty `to` means
    /// to the end. Stops at about `max_rows` rows or `max_bytes` bytes, and after bounded work, so
    /// it may have no rows and go on. `older` may be any rows; they only cost more if unrelated.
    pub fn since(
        &self,
        older: &Rows,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Difference, StoreError> {
        let (span, mut found) = (Span::new(from, to), Difference::default());
        if !span.is_before_end(from) {
            return Ok(found);
        }
        // A family that was dropped is hidden in a run on one side only.
        let shares = !self.has_holes(span) && !older.has_holes(span);
        let shared = |part: &Part, other: &Base| if shares { shared(part, other) } else { 0 };
        let skip_old = |part: &Part| shared(part, &self.base);
        let skip_new = |part: &Part| shared(part, &older.base);
        let (old_overlays, new_overlays) = (older.ordered(span), self.ordered(span));
        let mut old_rows = older.merged(&old_overlays, span, &skip_old);
        let mut new_rows = self.merged(&new_overlays, span, &skip_new);
        let (mut old, mut new) = (old_rows.next().transpose()?, new_rows.next().transpose()?);
        let (mut bytes, mut passed) = (0, (0, 0));
        loop {
            let order = match (&old, &new) {
                (None, None) => return Ok(found),
                (Some((old, _)), Some((new, _))) => old.cmp(new),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let (mut was, mut is) = (None, None);
            if order.is_le() {
                was = std::mem::replace(&mut old, old_rows.next().transpose()?);
            }
            if order.is_ge() {
                is = std::mem::replace(&mut new, new_rows.next().transpose()?);
            }
            let ((key, value), differs) = self.compare(older, was, is)?;
            let size = key.len() + value.as_ref().map_or(0, Bytes::len);
            passed = (passed.0 + 1, passed.1 + size);
            bytes += if differs { size } else { 0 };
            let is_full = found.rows.len() + usize::from(differs) >= max_rows || bytes >= max_bytes;
            let is_tired = passed.0 / PASSED >= max_rows || passed.1 / PASSED >= max_bytes;
            let has_more = old.is_some() || new.is_some();
            found.last = (has_more && (is_full || is_tired)).then(|| key.clone());
            found.rows.extend(differs.then_some((key, value)));
            if found.last.is_some() {
                return Ok(found);
            }
        }
    }

    /// The new row of a key, and whether it counts as changed. A side that has not given its row
    /// has that of the shared runs.
    fn compare(
        &self,
        older: &Rows,
        was: Option<Row>,
        is: Option<Row>,
    ) -> Result<(Row, bool), StoreError> {
        Ok(match (was, is) {
            (Some((_, old)), Some(new)) => {
                let differs = old != new.1;
                (new, differs)
            }
            // It was written since. A lookup would cost more than all else.
            (None, Some(new @ (_, Some(_)))) => (new, true),
            (None, Some(new)) => {
                let differs = older.get(&new.0)?.is_some();
                (new, differs)
            }
            (Some((key, old)), None) => {
                let new = self.get(&key)?;
                let differs = old != new;
                ((key, new), differs)
            }
            (None, None) => unreachable!("one side has a row"),
        })
    }

    /// Whether a family in the span was dropped, and is still hidden somewhere.
    fn has_holes(&self, span: Span<'_>) -> bool {
        let frozen = self.frozen.layers().iter().map(|layer| &layer.dropped);
        let stored = self.base.parts_of(span).iter().map(|part| &part.holes);
        let mut all = frozen.chain(stored).chain([&self.overlay.dropped]);
        all.any(|holes| holes.reach(span))
    }
}

/// How many of the oldest runs of a part `other` has too. A merge replaces the newest ones, or all.
fn shared(part: &Part, other: &Base) -> usize {
    let theirs = other.parts.get(part_of(&other.parts, &part.start));
    let pairs = theirs
        .iter()
        .flat_map(|theirs| &theirs.runs)
        .zip(&part.runs);
    pairs.take_while(|(one, own)| Arc::ptr_eq(one, own)).count()
}
