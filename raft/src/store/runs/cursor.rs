//! Reading ranges: of one run, and of several sources of which the newest decides.

use super::block;
use super::run::Run;
use crate::store::StoreError;
use crate::store::cold::Reach;
use bytes::Bytes;
use std::ops::Range;

/// A key and its value. `None`: a deletion marker.
pub(in crate::store) type Row = (Bytes, Option<Bytes>);

/// Rows in the order of a [`Span`]. It is not used after an error.
pub(in crate::store) type Source<'a> = Box<dyn Iterator<Item = Result<Row, StoreError>> + 'a>;

/// The keys with `from <= key < to`, in one direction. An empty `to` means to the end.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Span<'a> {
    pub(in crate::store) from: &'a [u8],
    pub(in crate::store) to: &'a [u8],
    pub(in crate::store) backwards: bool,
    pub(in crate::store) reach: Reach,
}

impl<'a> Span<'a> {
    /// These keys, forwards.
    pub(in crate::store) fn new(from: &'a [u8], to: &'a [u8]) -> Span<'a> {
        Span {
            from,
            to,
            ..Span::default()
        }
    }

    pub(in crate::store) fn is_before_end(&self, key: &[u8]) -> bool {
        self.to.is_empty() || key < self.to
    }

    /// The next of items that are in key order.
    pub(in crate::store) fn next<T>(
        &self,
        items: &mut impl DoubleEndedIterator<Item = T>,
    ) -> Option<T> {
        match self.backwards {
            true => items.next_back(),
            false => items.next(),
        }
    }
}

impl Run {
    /// The rows and deletion markers of a span. They share the memory of their blocks.
    pub(in crate::store) fn read<'a>(&'a self, span: Span<'a>) -> Source<'a> {
        let first = self.index.count(|separator| separator <= span.from);
        let end = match *span.from <= *self.index.last {
            true => self.index.count(|separator| span.is_before_end(separator)),
            false => 0,
        };
        Box::new(Cursor {
            run: self,
            span,
            blocks: first.saturating_sub(1)..end,
            rows: Vec::new().into_iter(),
        })
    }
}

struct Cursor<'a> {
    run: &'a Run,
    span: Span<'a>,
    /// Those that are not read yet.
    blocks: Range<usize>,
    /// What is left of the last block.
    rows: std::vec::IntoIter<Row>,
}

impl Cursor<'_> {
    fn rows_of(&self, number: usize) -> Result<Vec<Row>, StoreError> {
        let contents = self.run.recent_block(number, self.span.reach)?;
        let (mut at, mut rows) = (0, Vec::new());
        while at < contents.len() {
            let (key, value, next) = block::row_at(&contents, at).ok_or_else(|| self.run.torn())?;
            if !self.span.is_before_end(&contents[key.clone()]) {
                break;
            }
            if contents[key.clone()] >= *self.span.from {
                rows.push((contents.slice(key), value.map(|at| contents.slice(at))));
            }
            at = next;
        }
        Ok(rows)
    }
}

impl Iterator for Cursor<'_> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.span.next(&mut self.rows) {
                return Some(Ok(row));
            }
            let number = self.span.next(&mut self.blocks)?;
            match self.rows_of(number) {
                Ok(rows) => self.rows = rows.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// The rows of several sources as one. Of those with one key, that of the first source counts.
pub(in crate::store) struct Merged<'a> {
    /// Each with its next row, once that is read.
    sources: Vec<(Option<Row>, Source<'a>)>,
    backwards: bool,
}

impl<'a> Merged<'a> {
    pub(in crate::store) fn new(
        newest_first: impl IntoIterator<Item = Source<'a>>,
        span: Span<'_>,
    ) -> Merged<'a> {
        Merged {
            sources: newest_first.into_iter().map(|rows| (None, rows)).collect(),
            backwards: span.backwards,
        }
    }

    fn advance(&mut self) -> Result<Option<Row>, StoreError> {
        for (head, rows) in self.sources.iter_mut().filter(|(head, _)| head.is_none()) {
            *head = rows.next().transpose()?;
        }
        self.sources.retain(|(head, _)| head.is_some());
        let mut best: Option<&mut Option<Row>> = None;
        for (head, _) in &mut self.sources {
            let order = match (best.as_deref(), &*head) {
                (Some(Some((best, _))), Some((key, _))) if self.backwards => best.cmp(key),
                (Some(Some((best, _))), Some((key, _))) => key.cmp(best),
                _ => std::cmp::Ordering::Less,
            };
            match order {
                std::cmp::Ordering::Less => best = Some(head),
                std::cmp::Ordering::Equal => *head = None,
                std::cmp::Ordering::Greater => {}
            }
        }
        Ok(best.and_then(Option::take))
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
