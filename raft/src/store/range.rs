//! Reads ranges of rows through all layers.

use super::arena::Value;
use super::base::Part;
use super::layer::{Change, Ordered};
use super::runs::{Merged, Row, Source, Span};
use super::{Rows, StoreError};
use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// What [`Rows::stretch`] has found.
#[derive(Debug, Default)]
pub struct Stretch {
    /// The rows with their keys.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The key of the removed row at which it has given up. Further rows may follow that key.
    pub given_up_at: Option<Bytes>,
}

/// When a read of a range ends.
#[derive(Clone, Copy)]
struct Limits {
    rows: usize,
    bytes: usize,
    markers: usize,
}

impl Rows {
    /// Rows with `from <= key < to` in key order; an empty `to` means to the end. Stops at
    /// `max_rows` rows or `max_bytes` bytes, but returns at least one row if there is one and
    /// `max_rows` is not 0.
    ///
    /// Removed rows cost time until they are flushed and merged. To delete a range in steps,
    /// continue after the last key seen instead of starting over. The first call after many changes
    /// sorts their keys, so do not poll a range without need.
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        Ok((self.stretch(from, to, max_rows, max_bytes, usize::MAX)?).rows)
    }

    /// Like [`Rows::range`], but it gives up when it has passed `max_markers` removed rows. Members
    /// forget those at different times, so only a query may set such a limit.
    pub fn stretch(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
        max_markers: usize,
    ) -> Result<Stretch, StoreError> {
        let limits = Limits {
            rows: max_rows,
            bytes: max_bytes,
            markers: max_markers,
        };
        self.read_span(Span::new(from, to), limits)
    }

    /// Like [`Rows::range`], from the highest key down.
    pub fn range_backwards(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let span = Span {
            backwards: true,
            ..Span::new(from, to)
        };
        let limits = Limits {
            rows: max_rows,
            bytes: max_bytes,
            markers: usize::MAX,
        };
        Ok(self.read_span(span, limits)?.rows)
    }

    fn read_span(&self, span: Span<'_>, limits: Limits) -> Result<Stretch, StoreError> {
        if limits.rows == 0 || !span.is_before_end(span.from) {
            return Ok(Stretch::default());
        }
        let read = |reach| self.rows_of(Span { reach, ..span }, limits);
        self.reach.read(&self.waited, read)
    }

    fn rows_of(&self, span: Span<'_>, limits: Limits) -> Result<Stretch, StoreError> {
        let (mut found, mut bytes, mut markers) = (Stretch::default(), 0, 0);
        let overlays = self.ordered(span);
        for row in self.merged(&overlays, span, &|_| 0) {
            let (key, value) = row?;
            let Some(value) = value else {
                self.passed_markers.all.fetch_add(1, Relaxed);
                markers += 1;
                if markers >= limits.markers {
                    world::mark!("store: a range gives up among deletion markers");
                    found.given_up_at = Some(Bytes::copy_from_slice(&key));
                    break;
                }
                continue;
            };
            bytes += key.len() + value.len();
            if bytes > limits.bytes && !found.rows.is_empty() {
                break;
            }
            found.rows.push((key, value));
            if found.rows.len() >= limits.rows || bytes >= limits.bytes {
                break;
            }
        }
        Ok(found)
    }

    /// The overlay and the frozen ones, for reading a span.
    pub(super) fn ordered(&self, span: Span<'_>) -> SmallVec<Ordered<'_>, 2> {
        let frozen = self.frozen.layers().iter().map(AsRef::as_ref);
        let all = [&self.overlay].into_iter().chain(frozen);
        all.map(|layer| layer.ordered(span)).collect()
    }

    /// The rows and deletion markers of a span, without those of the `skipped` oldest runs of each
    /// part.
    pub(super) fn merged<'a>(
        &'a self,
        overlays: &'a [Ordered<'a>],
        span: Span<'a>,
        skipped: &'a dyn Fn(&Part) -> usize,
    ) -> Merged<'a> {
        let owned = |(key, value): Change<'_>| {
            if value.is_none() {
                self.passed_markers.in_memory.fetch_add(1, Relaxed);
            }
            (Bytes::copy_from_slice(key), value.map(Value::to_bytes))
        };
        // A row that is kept must not keep its whole block in memory.
        let copied = |(key, value): Row| {
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            match value {
                Some(value) => (copy(key), Some(copy(value))),
                None => (key, None),
            }
        };
        let hot = self.hot.range(span.from, span.to);
        let mut sources: SmallVec<Source<'a>, 4> =
            SmallVec::from([source(span, hot.map(|(key, value)| (key, Some(value))))]);
        // What the layers so far leave of the span.
        let mut left: SmallVec<Span<'a>, 1> = SmallVec::from([span]);
        for overlay in overlays {
            let read = move |p: Span<'a>| source(span, overlay.range(p.from, p.to).map(owned));
            sources.push(match left[..] {
                [whole] => read(whole),
                _ => Box::new(left.clone().into_iter().flat_map(read)),
            });
            let around = |piece| overlay.layer.dropped.around(piece, 0);
            left = left.into_iter().flat_map(around).collect();
        }
        let stored = (left.into_iter()).flat_map(move |piece| self.base.read(piece, skipped));
        sources.push(Box::new(stored.map(move |row| row.map(copied))));
        Merged::new(sources, span)
    }
}

/// Rows in memory, which are in key order, in the direction of a span.
fn source<'a>(span: Span<'a>, mut rows: impl DoubleEndedIterator<Item = Row> + 'a) -> Source<'a> {
    Box::new(std::iter::from_fn(move || span.next(&mut rows).map(Ok)))
}
