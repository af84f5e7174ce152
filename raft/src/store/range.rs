//! Reads ranges of rows through all layers.

use super::arena::Value;
use super::layer::{Change, Layer};
use super::runs::{Merged, Row, Source, Span};
use super::{Rows, StoreError};
use bytes::Bytes;

impl Rows {
    /// Rows with `from <= key < to` in key order; an empty `to` means to the end. Stops at
    /// `max_rows` rows or `max_bytes` bytes, but returns at least one row if there is one and
    /// `max_rows` is not 0.
    ///
    /// Removed rows that are not flushed yet still cost time. To delete a range in steps, continue
    /// after the last key seen instead of starting over. The first call after many changes sorts
    /// their keys, so do not poll a range without need.
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let reach = self.reach;
        let span = Span {
            reach,
            ..Span::new(from, to)
        };
        self.rows_of(span, max_rows, max_bytes)
    }

    /// Like [`Rows::range`], from the highest key down.
    pub fn range_backwards(
        &self,
        from: &[u8],
        to: &[u8],
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let (backwards, reach) = (true, self.reach);
        let span = Span {
            from,
            to,
            backwards,
            reach,
        };
        self.rows_of(span, max_rows, max_bytes)
    }

    fn rows_of(
        &self,
        span: Span<'_>,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        if max_rows == 0 || !span.is_before_end(span.from) {
            return Ok(rows);
        }
        let none = Layer::default();
        let frozen = self.frozen.as_deref().unwrap_or(&none);
        // What the overlay leaves of the span in the frozen one, and both in the base.
        let in_frozen = self.overlay.dropped.around(span, 0);
        let in_base = (in_frozen.iter()).flat_map(|piece| frozen.dropped.around(*piece, 0));
        let (overlay, frozen) = (self.overlay.ordered(), frozen.ordered());
        let hot = self.hot.range(span.from, span.to);
        let owned =
            |(key, value): Change<'_>| (Bytes::copy_from_slice(key), value.map(Value::to_bytes));
        // A row that is kept must not keep its whole block in memory.
        let copied = |(key, value): Row| {
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            match value {
                Some(value) => (copy(key), Some(copy(value))),
                None => (key, None),
            }
        };
        let of_frozen = in_frozen
            .iter()
            .flat_map(|p| source(span, frozen.range(p.from, p.to).map(owned)));
        let of_base = in_base.flat_map(|piece| self.base.read(piece));
        let layers = [
            source(span, hot.map(|(key, value)| (key, Some(value)))),
            source(span, overlay.range(span.from, span.to).map(owned)),
            Box::new(of_frozen),
            Box::new(of_base.map(|row| row.map(copied))),
        ];
        for row in Merged::new(layers, span) {
            let (key, Some(value)) = row? else { continue };
            bytes += key.len() + value.len();
            if bytes > max_bytes && !rows.is_empty() {
                break;
            }
            rows.push((key, value));
            if rows.len() >= max_rows || bytes >= max_bytes {
                break;
            }
        }
        Ok(rows)
    }
}

/// Rows in memory, which are in key order, in the direction of a span.
fn source<'a>(span: Span<'a>, mut rows: impl DoubleEndedIterator<Item = Row> + 'a) -> Source<'a> {
    Box::new(std::iter::from_fn(move || span.next(&mut rows).map(Ok)))
}
